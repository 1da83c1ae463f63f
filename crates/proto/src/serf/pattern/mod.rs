//! Regular expressions, matched in linear time. The syntax is that of the crate `regex`, which is almost that
//! of HashiCorp's Serf (RE2). As there, `\d`, `\w`, `\s` and `\b` only match ASCII characters.

mod alphabet;

use alloc::format;
use alloc::string::String;
use core::convert::Infallible;
use core::fmt;

use regex_automata::nfa::thompson::pikevm::PikeVM;
use regex_automata::nfa::thompson::{NFA, WhichCaptures};
use regex_syntax::ast::parse::Parser;
use regex_syntax::ast::{self, Ast, ClassSetBinaryOp, ClassSetItem, Flag};
use regex_syntax::hir::Hir;
use regex_syntax::hir::translate::TranslatorBuilder;

use self::alphabet::Alphabet;

/// Longest accepted expression, in bytes.
pub const PATTERN_MAX: usize = 4096;
/// Largest compiled expression, in bytes. 300 host names fit. Matching a tag takes at most a few dozen milliseconds.
pub(super) const COMPILED_MAX: usize = 256 << 10;
/// The number of Unicode code points. Case folding of a class with all of them takes about 10 ms.
const CODE_POINTS: u64 = char::MAX as u64 + 1;
/// The [`ClassCost`] allowed per byte of the size limit. [`COMPILED_MAX`] allows two classes with all code points.
const COST_PER_BYTE: u64 = 9;
/// The cost of parsing one byte of a translated expression, in the unit of [`ClassCost`].
const PARSE_COST: u64 = 144;

/// A compiled regular expression.
///
/// ```
/// use serfdom_proto::serf::Pattern;
///
/// assert!(Pattern::new(r"web-\d")?.matches(b"old-web-1"));
/// assert!(!Pattern::anchored(r"web-\d")?.matches(b"old-web-1"));
/// assert!(Pattern::new("(").unwrap_err().is_malformed());
/// # Ok::<(), serfdom_proto::serf::PatternError>(())
/// ```
#[derive(Debug, Clone)]
pub struct Pattern {
    /// The simplest engine of the crate `regex`. Tags are short, so faster engines would only add code.
    regex: PikeVM,
    /// Set if the expression is too large for the whole of Unicode.
    alphabet: Option<Alphabet>,
}

/// Why an expression was rejected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("error parsing regexp: {reason}")]
pub struct PatternError {
    reason: String,
    is_malformed: bool,
}

impl PatternError {
    /// Whether HashiCorp's Serf certainly rejects the expression too, for example because a group is not closed.
    pub fn is_malformed(&self) -> bool {
        self.is_malformed
    }

    pub(super) fn new(reason: String) -> Self {
        Self { reason, is_malformed: false }
    }

    pub(super) fn too_complex() -> Self {
        Self::new("expression is too complex: use fewer repetitions and Unicode classes".into())
    }

    pub(super) fn of_tag(self, tag: &str) -> Self {
        Self { reason: format!("{} (tag {tag:?})", self.reason), ..self }
    }
}

/// Whether RE2 has the same syntax error. Unlike the crate `regex`, it reads a brace without a count as text.
fn is_malformed(error: &ast::Error) -> bool {
    use ast::ErrorKind::{
        ClassUnclosed, EscapeUnexpectedEof, GroupUnclosed, GroupUnopened, RepetitionMissing,
        UnsupportedLookAround,
    };
    match error.kind() {
        ClassUnclosed | EscapeUnexpectedEof | GroupUnclosed | GroupUnopened | UnsupportedLookAround => true,
        RepetitionMissing => !error.pattern().contains('{'),
        _ => false,
    }
}

impl Pattern {
    /// Compiles an expression that may match anywhere in a text.
    ///
    /// # Errors
    ///
    /// Fails if the expression is invalid, longer than [`PATTERN_MAX`], or too complex to compile.
    pub fn new(expression: &str) -> Result<Self, PatternError> {
        Self::of_peer(COMPILED_MAX, expression.as_bytes(), &mut |_| true)?
            .ok_or_else(PatternError::too_complex)
    }

    /// Compiles `^expression$`, as HashiCorp's Serf does. So `a|b` means `(^a)|(b$)`.
    ///
    /// # Errors
    ///
    /// Fails as [`Pattern::new`] does.
    pub fn anchored(expression: &str) -> Result<Self, PatternError> {
        Self::new(&format!("^{expression}$"))
    }

    /// Compiles an expression from a peer, which can be invalid UTF-8 or expensive. Returns None if it needs
    /// more than `compiled_max` bytes when compiled, or too much time for that size.
    ///
    /// `charge` receives the estimated cost of each step, in code points. If it returns false, the result is None.
    pub(crate) fn of_peer(
        compiled_max: usize,
        expression: &[u8],
        charge: &mut dyn FnMut(usize) -> bool,
    ) -> Result<Option<Self>, PatternError> {
        let expression = str::from_utf8(expression).map_err(|_| PatternError::new("invalid UTF-8".into()))?;
        if expression.len() > PATTERN_MAX {
            return Err(PatternError::new(format!("expression is longer than {PATTERN_MAX} bytes")));
        }
        let invalid = |cause: &dyn fmt::Display| PatternError::new(format!("{cause}: `{expression}`"));
        let mut is_allowed = |cost| cost <= compiled_max as u64 * COST_PER_BYTE && charge(cost as usize);
        let text = translate(expression)?;
        if !is_allowed(text.len() as u64 * PARSE_COST) {
            return Ok(None);
        }
        let parsed = Parser::new().parse(&text);
        let tree = parsed
            .map_err(|error| PatternError { is_malformed: is_malformed(&error), ..invalid(error.kind()) })?;
        let Ok(cost) = ast::visit(&tree, ClassCost::default());
        if !is_allowed(cost) {
            return Ok(None);
        }
        let mut translator = TranslatorBuilder::new().utf8(false).build();
        let hir = translator.translate(&text, &tree).map_err(|error| invalid(error.kind()))?;
        // With captures, matching needs memory for each group in each state: up to hundreds of megabytes.
        let config = NFA::config()
            .which_captures(WhichCaptures::Implicit)
            .nfa_size_limit(Some(compiled_max))
            .utf8(false);
        let build = |hir: &Hir| match NFA::compiler().configure(config.clone()).build_from_hir(hir) {
            Ok(nfa) => PikeVM::new_from_nfa(nfa).map(Some).map_err(|error| invalid(&error)),
            Err(error) if error.size_limit().is_some() => Ok(None),
            Err(error) => Err(invalid(&error)),
        };
        if let Some(regex) = build(&hir)? {
            return Ok(Some(Self { regex, alphabet: None }));
        }

        // A second attempt, with a small alphabet, is too slow for the generous quota of small expressions.
        if compiled_max < COMPILED_MAX {
            return Ok(None);
        }
        let Some(alphabet) = Alphabet::of(&hir) else { return Ok(None) };
        let regex = build(&alphabet.reduce(&hir))?;
        Ok(regex.map(|regex| Self { regex, alphabet: Some(alphabet) }))
    }

    /// Whether the expression matches somewhere in the text.
    pub fn matches(&self, text: &[u8]) -> bool {
        self.matcher()(text)
    }

    /// Returns a function that does what [`Pattern::matches`] does. It reuses its memory, so it is
    /// faster for many short texts.
    pub fn matcher(&self) -> impl FnMut(&[u8]) -> bool + Send {
        let mut cache = self.regex.create_cache();
        move |text| match &self.alphabet {
            Some(alphabet) => self.regex.is_match(&mut cache, &alphabet.encode(text)),
            None => self.regex.is_match(&mut cache, text),
        }
    }
}

/// Estimates the work of building the character classes of an expression, in code points. With the flag `i`,
/// the compiler visits each code point of a class before it checks the size limit. That can take seconds.
#[derive(Default)]
struct ClassCost {
    /// Whether the flag `i` has occurred. The estimate ignores where its scope ends.
    folds_case: bool,
    /// The number of enclosing classes and set operations. Each of them folds its content again.
    depth: u64,
    total: u64,
}

impl ClassCost {
    fn fold(&mut self, code_points: u64) {
        if self.folds_case {
            self.total += code_points * self.depth.max(1);
        }
    }

    /// Adds a class such as `\pL`. Copying its table also takes time without case folding.
    fn unicode_class(&mut self) {
        self.total += CODE_POINTS / 32;
        self.fold(CODE_POINTS);
    }
}

impl ast::Visitor for ClassCost {
    type Output = u64;
    type Err = Infallible;

    fn finish(self) -> Result<u64, Infallible> {
        Ok(self.total)
    }

    fn visit_pre(&mut self, node: &Ast) -> Result<(), Infallible> {
        let folds_case = |flags: &ast::Flags| flags.flag_state(Flag::CaseInsensitive) == Some(true);
        self.depth = u64::from(matches!(node, Ast::ClassBracketed(_)));
        match node {
            Ast::Flags(set) => self.folds_case |= folds_case(&set.flags),
            Ast::Group(group) => self.folds_case |= group.flags().is_some_and(folds_case),
            Ast::ClassUnicode(_) => self.unicode_class(),
            _ => {}
        }
        Ok(())
    }

    fn visit_class_set_item_pre(&mut self, item: &ClassSetItem) -> Result<(), Infallible> {
        match item {
            ClassSetItem::Range(range) => self.fold(u64::from(range.end.c) - u64::from(range.start.c)),
            ClassSetItem::Unicode(_) | ClassSetItem::Perl(_) => self.unicode_class(),
            ClassSetItem::Ascii(class) if class.negated => self.fold(CODE_POINTS),
            ClassSetItem::Bracketed(class) if class.negated => self.fold(CODE_POINTS),
            _ => {}
        }
        self.depth += u64::from(matches!(item, ClassSetItem::Bracketed(_)));
        Ok(())
    }

    fn visit_class_set_item_post(&mut self, item: &ClassSetItem) -> Result<(), Infallible> {
        self.depth -= u64::from(matches!(item, ClassSetItem::Bracketed(_)));
        Ok(())
    }

    fn visit_class_set_binary_op_pre(&mut self, _: &ClassSetBinaryOp) -> Result<(), Infallible> {
        self.depth += 1;
        Ok(())
    }
}

/// Translates what the crate `regex` understands differently from RE2. A class may contain other classes, so the
/// replacements are valid inside brackets too.
fn translate(expression: &str) -> Result<String, PatternError> {
    let mut out = String::with_capacity(expression.len());
    let mut chars = expression.chars();
    // The number of characters since the start of a class in brackets.
    let mut class = None;
    while let Some(c) = chars.next() {
        match (c, &mut class) {
            ('[', None) => class = Some(0),
            (']', Some(1..)) => class = None,
            ('[', Some(_)) if chars.as_str().starts_with(':') && chars.as_str()[1..].contains(":]") => {
                let name = chars.as_str()[1..].split(":]").next().unwrap_or_default();
                if ast::ClassAsciiKind::from_name(name.trim_start_matches('^')).is_none() {
                    return Err(PatternError::new(format!("unknown class [:{name}:]: `{expression}`")));
                }
                out.push('[');
                out.extend(chars.by_ref().take(name.len() + 3));
                class = Some(1);
                continue;
            }
            ('^', Some(0)) => {}
            // Inside a class, these characters only have a meaning in the crate `regex`.
            ('[' | '&' | '~' | '-', Some(length)) if c != '-' || out.ends_with('-') => {
                *length += 1;
                out.push('\\');
            }
            (_, Some(length)) => *length += 1,
            _ => {}
        }
        if c != '\\' {
            out.push(c);
            continue;
        }
        match chars.next() {
            Some('d') => out.push_str("[0-9]"),
            Some('D') => out.push_str("[^0-9]"),
            Some('w') => out.push_str("[0-9A-Za-z_]"),
            Some('W') => out.push_str("[^0-9A-Za-z_]"),
            Some('s') => out.push_str("[\\t\\n\\f\\r ]"),
            Some('S') => out.push_str("[^\\t\\n\\f\\r ]"),
            Some('b') => out.push_str("(?-u:\\b)"),
            Some('B') => out.push_str("(?-u:\\B)"),
            Some(c @ ('<' | '>')) => out.push(c),
            Some('Q') => {
                let (text, rest) = chars.as_str().split_once("\\E").unwrap_or((chars.as_str(), ""));
                out += &regex_syntax::escape(text);
                chars = rest.chars();
            }
            Some(c @ ('u' | 'U')) => {
                return Err(PatternError::new(format!(
                    "invalid escape \\{c}, write \\x{{...}}: `{expression}`"
                )));
            }
            other => out.extend(['\\'].into_iter().chain(other)),
        }
    }
    Ok(out)
}

#[cfg(test)]
mod tests {
    use alloc::string::ToString;

    use super::*;

    fn is_match(expression: &str, text: &str) -> bool {
        Pattern::new(expression).unwrap().matches(text.as_bytes())
    }

    #[test]
    fn expressions_match_as_in_re2() {
        for (expression, text, want) in [
            ("w.b", "my web", true),
            (r"^\d+$", "123", true),
            (r"^\d$", "٣", false),
            (r"^\w+$", "é", false),
            (r"^\W.$", "éa", true),
            (r"\s", "\u{a0}", false),
            (r"[\d]x", "5x", true),
            (r"^[\w-]+$", "a-5", true),
            (r"[^\w]", "_", false),
            (r"[\D]", "5", false),
            (r"\bfoo\b", "a foo b", true),
            (r"\\d", r"\d", true),
            ("[]a]", "]", true),
            ("[^]a]", "]", false),
            ("[a-]", "-", true),
            ("[[:alpha:]]+", "abc", true),
            ("[[:^alpha:]]", "a", false),
            ("a{2}", "aa", true),
            ("x{2,}?", "xx", true),
            (r"\pL", "é", true),
            (r"[\PL]", "é", false),
            ("(?i)S1", "s1", true),
            (r"(?i)^\pL+[\s\S]é$", "ab-É", true),
            ("(?P<n>a)b", "ab", true),
            (r"\x{e9}", "é", true),
            (r"\_\-\/\.", "_-/.", true),
            (r"^\<a\>$", "<a>", true),
            ("^[[:alpha:][:digit:]_]+$", "a5_", true),
            ("^[[:alpha:]]:]$", "a:]", true),
            ("[:foo:]", "o", true),
            ("^[a[b&&c]+$", "[&", true),
            ("^a[+--]b$", "a-b", true),
            ("^a[[:]b$", "a:b", true),
            (r"^\Qa.b\E.$", "a.bc", true),
            ("", "anything", true),
        ] {
            assert_eq!(is_match(expression, text), want, "{expression} in {text}");
        }
    }

    #[test]
    fn invalid_expressions_are_rejected_with_one_line() {
        for expression in [
            "(",
            "[a",
            "(?=a)",
            "\\",
            "*",
            r"(web)\1",
            r"\é",
            "[[:foo:]]",
            r"\u0041",
            &"a".repeat(PATTERN_MAX + 1),
        ] {
            let error = Pattern::new(expression).expect_err(expression).to_string();
            assert!(error.starts_with("error parsing regexp: ") && !error.contains('\n'), "{error}");
        }
        let error = Pattern::new("(").unwrap_err().to_string();
        assert_eq!(error, "error parsing regexp: unclosed group: `(`");
    }

    #[test]
    fn expressions_that_are_slow_to_compile_are_rejected() {
        let is_too_complex =
            |text: &str| Pattern::new(text).is_err_and(|error| error.reason.contains("too complex"));
        for class in [r"\p{Any}", r"\P{Any}", r"[\Wa]", "[[:^alpha:]a]", r"[!-\x{10ffff}]"] {
            let classes = class.repeat(3);
            assert!(Pattern::new(&classes).is_ok(), "{classes}");
            assert!(Pattern::new(&format!("(?i){class}")).is_ok(), "{class}");
            for expression in [format!("(?i){classes}"), format!("(?si:{classes})")] {
                assert!(is_too_complex(&expression), "{expression}");
            }
        }
        // The comments hide the nested classes from `translate`.
        let nested = format!("(?xi){}!-\u{10ffff}{}", "[a#]\n".repeat(5), "]".repeat(5));
        assert!(is_too_complex(&nested));
        assert!(is_too_complex(&format!("[{}]", r"\W".repeat(2000))));
        assert!(is_too_complex(&format!("[{}]", r"\pL".repeat(200))));
        assert!(Pattern::new(&r"(?i)[a-zа-я\d]\W[^a]".repeat(20)).is_ok());
    }

    #[test]
    fn unicode_classes_can_be_repeated() {
        for (expression, text, want) in [
            (r"^\pL{1,20}$", "Zürich", true),
            (r"^\pL{1,20}$", "Zürich 1", false),
            (r"^\pL{1,20}$", &"語".repeat(21), false),
            (r"^[\pL\pN_-]{1,255}$", "東京-٣", true),
            (r"^\p{Lu}\p{Ll}{2,63}$", "москва", false),
            (r"(?i)^é\pL{1,63}$", "ÉCOLE", true),
            (r"^.{1,512}$", "😀", true),
            (r"^\pL{1,1000}$", "é", true),
        ] {
            assert_eq!(is_match(expression, text), want, "{expression} in {text}");
        }
        assert_eq!(Pattern::new(r"(\pL{1,1000}-){1,1000}").unwrap_err(), PatternError::too_complex());
    }

    #[test]
    fn matcher_keeps_nothing_of_earlier_texts() {
        let pattern = Pattern::anchored("web-[0-9]+").unwrap();
        let mut matches = pattern.matcher();
        let results = ["web-1", "web-", "1", "", "web-22"].map(|text| matches(text.as_bytes()));
        assert_eq!(results, [true, false, false, false, true]);
    }

    #[test]
    fn anchors_bind_to_the_outer_alternatives_only() {
        let p = Pattern::anchored("ali|zz").unwrap();
        assert!(p.matches(b"alive") && p.matches(b"fizz") && !p.matches(b"zzz!"));
        assert!(!Pattern::anchored("s1").unwrap().matches(b"s10"));
        assert!(Pattern::anchored("").unwrap().matches(b""));
    }
}
