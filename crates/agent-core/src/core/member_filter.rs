//! Filters members for clients, by name, status and tags.
//!
//! A regular expression is matched in linear time, but a large one on many members takes seconds. The filters
//! therefore run one at a time, in short turns. The node runs between two turns.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use serfdom::Member;
use serfdom::proto::serf::Pattern;
use serfdom_proto::wire::tags;
use tokio::sync::{Mutex, MutexGuard};
use tokio::task::yield_now;

/// Maximum number of expressions in one filter. Each may take a few dozen milliseconds to compile.
const EXPRESSIONS_MAX: usize = 16;
/// Number of compiled expressions that are kept for later filters. Tools repeat the same few.
const EXPRESSIONS_KEPT: usize = 8;
/// Time limit for one filter, without the time in which others run. Usual filters take a hundredth of that in a
/// cluster of ten thousand.
const MATCH_TIME: Duration = Duration::from_secs(2);
/// Duration of a turn. Then the node and other filters run.
const TURN: Duration = Duration::from_millis(1);
/// Number of bytes that are matched before the clock is read again.
const BYTES_PER_CHECK: usize = 1024;

/// Why a filter selected no members. The text is sent to the client.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MatchError {
    #[error("Failed to compile regex: {0}")]
    Expression(String),
    #[error("filter has {0} expressions: the limit is {EXPRESSIONS_MAX}")]
    TooMany(usize),
    #[error("filter takes longer than {MATCH_TIME:?} to match: simplify its expressions")]
    TooSlow,
}

/// The regular expressions that a member must match. Each is anchored by `^` and `$` as text, as in HashiCorp's agent.
#[derive(Debug, PartialEq, Eq)]
pub struct Filter {
    conditions: Vec<Condition>,
}

#[derive(Debug, PartialEq, Eq)]
struct Condition {
    property: Property,
    expression: Vec<u8>,
}

/// What a condition applies to.
#[derive(Debug, PartialEq, Eq)]
enum Property {
    Name,
    Status,
    /// The value of this tag. A missing tag has an empty value.
    Tag(Vec<u8>),
}

impl Filter {
    /// An empty expression matches every name, or every status.
    pub fn new(name: &[u8], status: &[u8]) -> Self {
        let mut conditions = Vec::new();
        if !name.is_empty() {
            conditions.push(Condition { property: Property::Name, expression: name.into() });
        }
        if !status.is_empty() {
            conditions.push(Condition { property: Property::Status, expression: status.into() });
        }
        Self { conditions }
    }

    /// An empty expression matches only a tag that is missing or empty.
    pub fn require_tag(&mut self, key: &[u8], expression: &[u8]) {
        self.conditions
            .push(Condition { property: Property::Tag(key.into()), expression: expression.into() });
    }
}

/// Matches the filters of all clients.
#[derive(Debug, Default)]
pub(super) struct FilterMatcher {
    /// The expressions compiled last. A filter holds the lock during its turn.
    compiled: Mutex<VecDeque<Compiled>>,
}

#[derive(Debug)]
struct Compiled {
    expression: Vec<u8>,
    pattern: Arc<Pattern>,
}

impl FilterMatcher {
    /// Returns the positions of the members that meet every condition of the filter.
    pub(super) async fn select(&self, filter: &Filter, members: &[Member]) -> Result<Vec<usize>, MatchError> {
        self.select_within(MATCH_TIME, filter, members).await
    }

    async fn select_within(
        &self,
        limit: Duration,
        filter: &Filter,
        members: &[Member],
    ) -> Result<Vec<usize>, MatchError> {
        let conditions = &filter.conditions;
        if conditions.is_empty() {
            return Ok((0..members.len()).collect());
        }
        let expressions = conditions.iter().filter(|condition| !is_plain(&condition.expression)).count();
        if expressions > EXPRESSIONS_MAX {
            return Err(MatchError::TooMany(expressions));
        }

        let mut turn = Turn::begin(self, limit).await;
        let mut tests = Vec::new();
        for condition in conditions {
            tests.push(turn.compile(&condition.expression)?);
            turn = turn.pause_if_over().await?;
        }

        let mut matchers: Vec<_> = tests.iter().map(Test::matcher).collect();
        let mut selected = Vec::new();
        'members: for (position, member) in members.iter().enumerate() {
            for (condition, matches) in conditions.iter().zip(&mut matchers) {
                let text = match &condition.property {
                    Property::Name => member.name.as_bytes(),
                    Property::Status => member.status.as_str().as_bytes(),
                    Property::Tag(key) => {
                        turn.unchecked += member.meta.len();
                        tags::find(&member.meta, key).unwrap_or_default()
                    }
                };
                let is_met = matches(text);

                turn.unchecked += 1 + text.len();
                if turn.unchecked >= BYTES_PER_CHECK {
                    turn = turn.pause_if_over().await?;
                }
                if !is_met {
                    continue 'members;
                }
            }
            selected.push(position);
        }
        Ok(selected)
    }
}

/// What a whole text must match. Most expressions are words, which need no compilation.
enum Test<'a> {
    Word(&'a [u8]),
    /// A word and `.*`. Its pattern only decides about a text with unusual characters.
    Prefix(&'a [u8], Arc<Pattern>),
    Pattern(Arc<Pattern>),
}

type Matcher<'a> = Box<dyn FnMut(&[u8]) -> bool + Send + 'a>;

impl<'a> Test<'a> {
    fn of(expression: &'a [u8], pattern: Arc<Pattern>) -> Self {
        match expression.strip_suffix(b".*") {
            Some(prefix) if is_plain(prefix) => Self::Prefix(prefix, pattern),
            _ => Self::Pattern(pattern),
        }
    }

    fn matcher(&self) -> Matcher<'_> {
        match self {
            Self::Word(word) => Box::new(move |text| *word == text),
            Self::Prefix(prefix, pattern) => Box::new(move |text| {
                let is_usual = text.is_ascii() && !text.contains(&b'\n');
                text.starts_with(prefix) && (is_usual || pattern.matcher()(text))
            }),
            Self::Pattern(pattern) => Box::new(pattern.matcher()),
        }
    }
}

/// Whether an expression matches itself and nothing else.
fn is_plain(expression: &[u8]) -> bool {
    expression.iter().all(|byte| byte.is_ascii_alphanumeric() || b"-_:/=, ".contains(byte))
}

/// The time in which a filter runs, and no other one.
struct Turn<'a> {
    matcher: &'a FilterMatcher,
    compiled: MutexGuard<'a, VecDeque<Compiled>>,
    begin: Instant,
    /// Number of bytes that were matched since the clock was read.
    unchecked: usize,
    /// The time left after this turn.
    rest: Duration,
}

impl<'a> Turn<'a> {
    async fn begin(matcher: &'a FilterMatcher, rest: Duration) -> Self {
        let compiled = matcher.compiled.lock().await;
        Self { matcher, compiled, begin: Instant::now(), unchecked: 0, rest }
    }

    /// After [`TURN`], lets the node and other filters run.
    async fn pause_if_over(mut self) -> Result<Self, MatchError> {
        self.unchecked = 0;
        let used = self.begin.elapsed();
        if used < TURN {
            return Ok(self);
        }

        let Self { matcher, compiled, rest, .. } = self;
        let rest = rest.checked_sub(used).ok_or(MatchError::TooSlow)?;
        // The lock is still held, so the sockets are read before the next filter runs.
        yield_now().await;
        drop(compiled);
        Ok(Self::begin(matcher, rest).await)
    }

    fn compile<'e>(&mut self, expression: &'e [u8]) -> Result<Test<'e>, MatchError> {
        if is_plain(expression) {
            return Ok(Test::Word(expression));
        }
        if let Some(kept) = self.compiled.iter().find(|kept| kept.expression == expression) {
            return Ok(Test::of(expression, kept.pattern.clone()));
        }

        let Ok(text) = str::from_utf8(expression) else {
            return Err(MatchError::Expression("error parsing regexp: invalid UTF-8".into()));
        };
        let pattern = Pattern::anchored(text).map_err(|error| MatchError::Expression(error.to_string()))?;
        let pattern = Arc::new(pattern);

        self.compiled.truncate(EXPRESSIONS_KEPT - 1);
        self.compiled.push_front(Compiled { expression: expression.into(), pattern: pattern.clone() });
        Ok(Test::of(expression, pattern))
    }
}

#[cfg(test)]
mod tests {
    use serfdom::{Address, Status};

    use super::*;

    fn member(name: &[u8], tags: &[(&str, &str)]) -> Member {
        let tags = tags.iter().map(|&(key, value)| (key.as_bytes(), value.as_bytes()));
        Member {
            name: name.into(),
            addr: Address::new(&[127, 0, 0, 1], 7946),
            meta: tags::encode_pairs(5, tags).into(),
            status: Status::Alive,
            versions: [1, 5, 2, 2, 5, 5].into(),
        }
    }

    fn request(name: &str, status: &str, tags: &[(&str, &str)]) -> Filter {
        let mut filter = Filter::new(name.as_bytes(), status.as_bytes());
        for (key, expression) in tags {
            filter.require_tag(key.as_bytes(), expression.as_bytes());
        }
        filter
    }

    async fn names(request: &Filter) -> Result<Vec<String>, MatchError> {
        let members = [
            member(b"web-1", &[("role", "web")]),
            member(b"web-12", &[("role", "web:x")]),
            member(b"db", &[]),
        ];
        let selected = FilterMatcher::default().select(request, &members).await?;
        Ok(selected.into_iter().map(|position| members[position].name.to_string()).collect())
    }

    /// Returns a filter and members that take longer than many turns to match.
    fn slow() -> (Filter, Vec<Member>) {
        (request("(.?){300}", "", &[]), vec![member(&[b'a'; 1000], &[]); 100])
    }

    #[test]
    fn prefix_matches_the_same_texts_as_its_pattern() {
        let texts: [&[u8]; 8] =
            [b"", b"we", b"web", b"web-1", b"a-web", b"web\n", "web-ü".as_bytes(), b"web-\xff"];
        for expression in ["web.*", ".*", "w.b.*", "web|a.*", r"web\.*"] {
            let pattern = Arc::new(Pattern::anchored(expression).unwrap());
            let test = Test::of(expression.as_bytes(), pattern.clone());

            assert_eq!(texts.map(test.matcher()), texts.map(pattern.matcher()), "{expression}");
        }
    }

    #[tokio::test]
    async fn filter_selects_members_that_meet_every_condition() {
        for (name, status, tags, expected) in [
            ("", "", &[][..], &["web-1", "web-12", "db"][..]),
            ("web-1", "", &[], &["web-1"]),
            ("web-.", "", &[], &["web-1"]),
            ("web|x", "", &[], &["web-1", "web-12"]),
            ("web", "", &[], &[]),
            ("", "alive", &[], &["web-1", "web-12", "db"]),
            ("", "left|failed", &[], &[]),
            ("", "", &[("role", "web")], &["web-1"]),
            ("", "", &[("role", "web.*")], &["web-1", "web-12"]),
            ("", "", &[("role", "")], &["db"]),
            ("", "", &[("role", "web:x"), ("dc", "")], &["web-12"]),
            ("db", "alive", &[("role", "web")], &[]),
        ] {
            let found = names(&request(name, status, tags)).await;
            let expected = expected.iter().map(|&name| name.into()).collect();
            assert_eq!(found, Ok(expected), "{name} {status} {tags:?}");
        }
    }

    #[tokio::test]
    async fn invalid_and_large_filters_are_rejected() {
        let invalid = names(&request("(", "", &[])).await.expect_err("it is no expression").to_string();
        assert!(invalid.starts_with("Failed to compile regex: error parsing regexp: "), "{invalid}");
        let keys: Vec<_> = (0..=EXPRESSIONS_MAX).map(|i| format!("k{i}")).collect();
        let all = |it| keys.iter().map(|key| (key.as_str(), it)).collect::<Vec<_>>();
        let found = names(&request("", "", &all("a+"))).await;
        assert_eq!(found, Err(MatchError::TooMany(EXPRESSIONS_MAX + 1)));
        assert_eq!(names(&request("", "", &all("word"))).await, Ok(vec![]), "words are not counted");
    }

    #[tokio::test]
    async fn slow_filter_ends_at_its_time_limit() {
        let (request, members) = slow();
        let found = FilterMatcher::default().select_within(Duration::ZERO, &request, &members).await;
        assert_eq!(found, Err(MatchError::TooSlow));
    }

    #[tokio::test]
    async fn slow_filter_delays_neither_tasks_nor_other_filters() {
        let filter = FilterMatcher::default();
        let (request_slow, members) = slow();
        let quick = async {
            yield_now().await;
            filter.select(&request("b.*", "", &[]), &members).await
        };
        tokio::select! {
            biased;
            _ = filter.select(&request_slow, &members) => panic!("the quick filter waits for the slow one"),
            found = quick => assert_eq!(found, Ok(vec![])),
        }
    }

    #[tokio::test]
    async fn latest_expressions_are_kept() {
        let filter = FilterMatcher::default();
        for n in 0..=EXPRESSIONS_KEPT {
            let found = filter.select(&request(&format!("{n}.*"), "a.*", &[]), &[]).await;
            assert_eq!(found, Ok(vec![]));
        }
        let kept = filter.compiled.lock().await;
        assert_eq!(kept.len(), EXPRESSIONS_KEPT);
        let is_kept = |expression: &[u8]| kept.iter().any(|compiled| compiled.expression == expression);
        assert!(is_kept(b"8.*") && !is_kept(b"0.*"));
    }
}
