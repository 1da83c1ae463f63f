//! Query filters: conditions that are sent with a query, and that each node evaluates for itself.

use crate::prelude::*;
use crate::serf::pattern::COMPILED_MAX;
use crate::serf::{Pattern, PatternError, Query, Record, Serf};
use crate::swim::{Name, Severity, Topic};
use crate::wire::List;
use crate::wire::serf::Filter;

/// Most filters evaluated for one query. Real queries have far fewer, but a datagram could hold thousands.
const FILTERS_MAX: usize = 64;
/// Compiled size in bytes of ordinary regular expressions. The slowest one costs a millisecond.
const SMALL: usize = 16 << 10;
/// Largest compiled size in bytes of a regular expression: enough for repetitions of up to about a thousand. The
/// slowest one costs tens of milliseconds, so fewer of them are evaluated.
const LARGE: usize = COMPILED_MAX;
/// Most large expressions in one query: the whole quota of a recipient for one second.
const LARGE_MAX: usize = 16;
/// Like [`LARGE_MAX`], for the cost of parsing and case folding, in code points.
const COST_MAX: usize = 5_000_000;

impl Query {
    /// Checks that nodes of this library can evaluate the filters. They do not answer a query that fails this
    /// check. Such a query can still be sent, because HashiCorp's Serf accepts a few more expressions.
    ///
    /// # Errors
    ///
    /// Fails if the query has more than 64 filters, if an expression is invalid, or if the expressions are too
    /// complex, alone or together.
    pub fn check_filters(&self) -> Result<(), PatternError> {
        let count = self.tags.len() + usize::from(!self.nodes.is_empty());
        if count > FILTERS_MAX {
            return Err(PatternError::new(format!("{count} filters exceed the limit of {FILTERS_MAX}")));
        }

        let (mut large, mut cost) = (0, 0);
        let mut charge = |amount: usize| {
            cost += amount;
            cost <= COST_MAX
        };
        for (tag, expr) in &self.tags {
            let with_tag = |error: PatternError| error.of_tag(tag);
            let mut compile = |size| Pattern::of_peer(size, expr.as_bytes(), &mut charge).map_err(with_tag);
            if compile(SMALL)?.is_some() {
                continue;
            }
            large += 1;
            if large > LARGE_MAX || compile(LARGE)?.is_none() {
                return Err(with_tag(PatternError::too_complex()));
            }
        }
        Ok(())
    }
}

/// Encodes the filters of a query: one for all node names, if there are any, then one for each tag.
pub(crate) fn encode(query: &Query) -> Vec<Cow<'static, [u8]>> {
    let names: Vec<&[u8]> = query.nodes.iter().map(Name::as_bytes).collect();
    let nodes = (!names.is_empty()).then_some(Filter::Nodes(List::of(&names)));
    let tags = query.tags.iter().map(|(k, v)| Filter::Tag { tag: k.as_bytes(), expr: v.as_bytes() });
    let encode = |filter: Filter<'_>| {
        let mut bytes = Vec::new();
        filter.write(&mut bytes);
        Cow::Owned(bytes)
    };
    nodes.into_iter().chain(tags).map(encode).collect()
}

impl Serf {
    /// Whether a query is for this node. An invalid filter matches no node. `by_member`: the sender is a member.
    pub(crate) fn is_recipient(&mut self, filters: List<'_, Cow<'_, [u8]>>, by_member: bool) -> bool {
        if filters.len() > FILTERS_MAX {
            self.bad_filter(format_args!("{} filters exceed the limit of {FILTERS_MAX}", filters.len()));
            return false;
        }
        filters.iter().all(|filter| match Filter::read(&filter) {
            Ok(Filter::Nodes(nodes)) => nodes.iter().any(|name| self.is_me(name)),
            Ok(Filter::Tag { tag, expr }) => self.tag_matches(tag, expr, by_member),
            Err(err) => {
                self.bad_filter(format_args!("invalid filter: {err}"));
                false
            }
        })
    }

    fn tag_matches(&mut self, tag: &[u8], expr: &[u8], by_member: bool) -> bool {
        let [small, large, cost] = &mut self.patterns[usize::from(by_member)];
        let mut compile = |size| Pattern::of_peer(size, expr, &mut |amount| cost.take_many(self.now, amount));
        let pattern = if small.take(self.now) { compile(SMALL) } else { Ok(None) };
        let pattern = match pattern {
            Ok(None) if large.take(self.now) => compile(LARGE),
            other => other,
        };
        match pattern {
            Ok(Some(pattern)) => {
                let value = str::from_utf8(tag).ok().and_then(|tag| self.config.tags.get(tag));
                return pattern.matches(value.map_or(&[], |value| value.as_bytes()));
            }
            Ok(None) => self.bad_filter(format_args!("filter regexes are too large or too many")),
            Err(err) => {
                let expr = String::from_utf8_lossy(expr);
                self.bad_filter(format_args!("failed to compile filter regex ({expr}): {err}"));
            }
        }
        false
    }

    fn bad_filter(&mut self, reason: fmt::Arguments<'_>) {
        self.stats.bad_filters += 1;
        self.notice(Severity::Warn, Topic::Serf, format_args!("{reason}; query not answered"));
    }

    /// The present members that match the filters. `None` if a regex does not compile here: it may on other nodes.
    pub(crate) fn expected_responders(&self, query: &Query) -> Option<BTreeSet<Name>> {
        let nodes: BTreeSet<&Name> = query.nodes.iter().collect();
        let mut tags: Vec<(&String, Pattern)> = Vec::new();
        for (tag, expr) in &query.tags {
            tags.push((tag, Pattern::of_peer(LARGE, expr.as_bytes(), &mut |_| true).ok()??));
        }
        let is_recipient = |record: &&Record| {
            let value = |tag: &str| crate::wire::tags::find(&record.meta, tag.as_bytes()).unwrap_or_default();
            record.status().is_present()
                && (nodes.is_empty() || nodes.contains(&record.name))
                && tags.iter().all(|(tag, pattern)| pattern.matches(value(tag)))
        };
        Some(self.table.iter().filter(is_recipient).map(|record| record.name.clone()).collect())
    }
}
