//! The parser of filter expressions. It imports nothing of the agent, so that the fuzzer can include it.

/// The longest expression, in bytes. No longer one fits into a URL.
pub(crate) const LENGTH_MAX: usize = 4096;
/// The deepest nesting of parentheses and `not`. It bounds the recursion of all that reads an expression.
pub(crate) const DEPTH_MAX: usize = 64;

/// Conditions with the logic that connects them.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Expression<C> {
    Or(Vec<Self>),
    And(Vec<Self>),
    Not(Box<Self>),
    Condition(C),
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Condition {
    /// The offset of its first byte.
    pub(crate) offset: usize,
    pub(crate) selector: Vec<String>,
    pub(crate) operator: Operator,
    /// This differs from `not` before the condition if the selector passes through a list.
    pub(crate) is_negated: bool,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Operator {
    Equals(String),
    Contains(String),
    Matches(String),
    IsEmpty,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct SyntaxError {
    /// In bytes, at the boundary of a character.
    pub(crate) offset: usize,
    pub(crate) problem: Problem,
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Problem {
    #[error("the expression is longer than {LENGTH_MAX} bytes; shorten it")]
    TooLong,
    #[error("parentheses and 'not' are nested more than {DEPTH_MAX} deep; remove some")]
    TooDeep,
    #[error("expected {0}")]
    Expected(&'static str),
    #[error("the text does not end; add the closing quote")]
    Unterminated,
    #[error("invalid escape; double the backslash, or put the text between backticks")]
    Escape,
}

type Parsed<T> = Result<T, SyntaxError>;

pub(crate) fn parse(text: &str) -> Parsed<Expression<Condition>> {
    let mut parser = Parser { text, offset: 0 };
    if text.len() > LENGTH_MAX {
        return Err(parser.error(Problem::TooLong));
    }

    let expression = parser.alternatives(0)?;
    if !parser.rest().is_empty() {
        return Err(parser.error(Problem::Expected("'and', 'or' or the end")));
    }
    Ok(expression)
}

#[derive(Clone, Copy)]
struct Parser<'a> {
    text: &'a str,
    offset: usize,
}

impl<'a> Parser<'a> {
    fn alternatives(&mut self, depth: usize) -> Parsed<Expression<Condition>> {
        let mut parts = vec![self.conjunction(depth)?];
        while self.keyword("or") {
            parts.push(self.conjunction(depth)?);
        }
        Ok(if parts.len() == 1 { parts.remove(0) } else { Expression::Or(parts) })
    }

    fn conjunction(&mut self, depth: usize) -> Parsed<Expression<Condition>> {
        let mut parts = vec![self.operand(depth)?];
        while self.keyword("and") {
            parts.push(self.operand(depth)?);
        }
        Ok(if parts.len() == 1 { parts.remove(0) } else { Expression::And(parts) })
    }

    fn operand(&mut self, depth: usize) -> Parsed<Expression<Condition>> {
        if depth > DEPTH_MAX {
            return Err(self.error(Problem::TooDeep));
        }

        if self.keyword("not") {
            Ok(Expression::Not(Box::new(self.operand(depth + 1)?)))
        } else if self.symbol("(") {
            let inner = self.alternatives(depth + 1)?;
            self.require(")", "'and', 'or' or ')'")?;
            Ok(inner)
        } else {
            self.condition().map(Expression::Condition)
        }
    }

    fn condition(&mut self) -> Parsed<Condition> {
        let start = *self;
        let offset = self.offset;

        // A selector is also a valid value, so only the operator shows which of them comes first.
        let value = self.value("a condition")?;
        let is_negated = self.keyword("not");
        if self.keyword("in") {
            let operator = Operator::Contains(value);
            return Ok(Condition { offset, selector: self.selector()?, operator, is_negated });
        }

        *self = start;
        let selector = self.selector()?;
        let (operator, is_negated) = self.operator()?;
        Ok(Condition { offset, selector, operator, is_negated })
    }

    /// An operator after its selector, and whether it is negated.
    fn operator(&mut self) -> Parsed<(Operator, bool)> {
        const VALUE: &str = "a word, a number, or a text between double quotes or backticks";

        for (symbol, is_negated) in [("==", false), ("!=", true)] {
            if self.symbol(symbol) {
                return Ok((Operator::Equals(self.value(VALUE)?), is_negated));
            }
        }

        let has_is = self.keyword("is");
        let is_negated = self.keyword("not");
        let operator = if has_is && self.keyword("empty") {
            Operator::IsEmpty
        } else if has_is {
            return Err(self.error(Problem::Expected("'empty'")));
        } else if self.keyword("contains") {
            Operator::Contains(self.value(VALUE)?)
        } else if self.keyword("matches") {
            Operator::Matches(self.value(VALUE)?)
        } else {
            return Err(
                self.error(Problem::Expected("'==', '!=', 'in', 'contains', 'matches' or 'is empty'"))
            );
        };
        Ok((operator, is_negated))
    }

    fn selector(&mut self) -> Parsed<Vec<String>> {
        self.skip_space();
        if !self.rest().starts_with(|first: char| first.is_ascii_alphabetic()) {
            return Err(self.error(Problem::Expected("a selector")));
        }

        let mut names = vec![self.take_while(is_in_word).to_owned()];
        loop {
            if self.take(".") {
                let name = self.take_while(is_in_word);
                if name.is_empty() {
                    return Err(self.error(Problem::Expected("a name")));
                }
                names.push(name.to_owned());
            } else if self.take("[") {
                names.push(self.quoted("a key between double quotes")?);
                self.require("]", "']'")?;
            } else {
                return Ok(names);
            }
        }
    }

    fn value(&mut self, expected: &'static str) -> Parsed<String> {
        self.skip_space();
        match self.rest().chars().next() {
            Some('a'..='z' | 'A'..='Z') => Ok(self.selector()?.join(".")),
            Some('-' | '0'..='9') => self.number(),
            _ => self.quoted(expected),
        }
    }

    fn number(&mut self) -> Parsed<String> {
        let error = self.error(Problem::Expected("a number, or double quotes around this value"));
        let text = self.take_while(|it| !it.is_ascii_whitespace() && it != ')');

        let mut parts = text.strip_prefix('-').unwrap_or(text).splitn(2, '.');
        let is_number = parts.all(|part| !part.is_empty() && part.bytes().all(|it| it.is_ascii_digit()));
        if is_number { Ok(text.to_owned()) } else { Err(error) }
    }

    /// A string literal of Go.
    fn quoted(&mut self, expected: &'static str) -> Parsed<String> {
        self.skip_space();
        let start = *self;
        if self.take("`") {
            let text = self.take_while(|it| it != '`').to_owned();
            return if self.take("`") { Ok(text) } else { Err(start.error(Problem::Unterminated)) };
        }

        self.require("\"", expected)?;
        let mut bytes = Vec::new();
        loop {
            bytes.extend(self.take_while(|it| it != '"' && it != '\\').bytes());
            let invalid = self.error(Problem::Escape);
            if self.take("\"") {
                return String::from_utf8(bytes).map_err(|_| start.error(Problem::Escape));
            } else if self.take("\\") {
                self.escape(&mut bytes).ok_or(invalid)?;
            } else {
                return Err(start.error(Problem::Unterminated));
            }
        }
    }

    /// Appends what the text after a backslash stands for.
    fn escape(&mut self, bytes: &mut Vec<u8>) -> Option<()> {
        if let Some(at) = "abfnrtv\\\"".find(self.rest().chars().next()?) {
            self.offset += 1;
            bytes.push(b"\x07\x08\x0c\n\r\t\x0b\\\""[at]);
            return Some(());
        }

        for (letter, count) in [("u", 4), ("U", 8)] {
            if self.take(letter) {
                bytes.extend(char::from_u32(self.digits(count, 16)?)?.to_string().bytes());
                return Some(());
            }
        }

        let byte = if self.take("x") { self.digits(2, 16)? } else { self.digits(3, 8)? };
        bytes.push(u8::try_from(byte).ok()?);
        Some(())
    }

    fn digits(&mut self, count: usize, radix: u32) -> Option<u32> {
        let digits = self.rest().get(..count)?;
        self.offset += count;
        digits.chars().try_fold(0, |number, digit| Some(number * radix + digit.to_digit(radix)?))
    }

    fn keyword(&mut self, word: &str) -> bool {
        self.skip_space();
        let next_word = self.rest().split(|it| !is_in_word(it) && it != '.').next();
        next_word == Some(word) && self.take(word)
    }

    fn symbol(&mut self, symbol: &str) -> bool {
        self.skip_space();
        self.take(symbol)
    }

    fn require(&mut self, symbol: &str, expected: &'static str) -> Parsed<()> {
        if self.symbol(symbol) { Ok(()) } else { Err(self.error(Problem::Expected(expected))) }
    }

    fn skip_space(&mut self) {
        self.take_while(|it| it.is_ascii_whitespace());
    }

    fn take(&mut self, prefix: &str) -> bool {
        let is_next = self.rest().starts_with(prefix);
        if is_next {
            self.offset += prefix.len();
        }
        is_next
    }

    fn take_while(&mut self, is_taken: impl Fn(char) -> bool) -> &'a str {
        let rest = self.rest();
        let length = rest.find(|it| !is_taken(it)).unwrap_or(rest.len());
        self.offset += length;
        &rest[..length]
    }

    fn rest(&self) -> &'a str {
        &self.text[self.offset..]
    }

    fn error(&self, problem: Problem) -> SyntaxError {
        SyntaxError { offset: self.offset, problem }
    }
}

fn is_in_word(character: char) -> bool {
    character.is_ascii_alphanumeric() || matches!(character, '_' | '/')
}
