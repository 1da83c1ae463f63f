//! Splits HCL into tokens.

use serde_json::Number;

use super::error::{Problem, SyntaxError};
use super::strings;

#[derive(PartialEq)]
pub(super) enum Token<'a> {
    Word(&'a str),
    Text(String),
    Number(Number),
    /// A brace, a bracket, a comma or `=`.
    Mark(char),
    End,
}

pub(super) struct Scanner<'a> {
    text: &'a str,
    offset: usize,
}

impl<'a> Scanner<'a> {
    pub(super) fn new(text: &'a str) -> Self {
        Self { text, offset: 0 }
    }

    /// The next token, with its offset.
    pub(super) fn token(&mut self) -> Result<(usize, Token<'a>), SyntaxError> {
        self.skip_space_and_comments()?;
        let start = self.offset;

        let token = match self.rest().chars().next() {
            None => Token::End,
            Some(mark @ ('{' | '}' | '[' | ']' | ',' | '=')) => {
                self.offset += 1;
                Token::Mark(mark)
            }
            Some('"') => Token::Text(strings::quoted(self.text, &mut self.offset)?),
            Some('<') if self.rest().starts_with("<<") => {
                Token::Text(strings::heredoc(self.text, &mut self.offset)?)
            }
            Some('0'..='9' | '-' | '.') => {
                let written = self.take_while(|it| it.is_ascii_alphanumeric() || "+-.".contains(it));
                Token::Number(number(written).ok_or_else(|| Problem::Number.at(start))?)
            }
            Some(first) if first.is_alphabetic() || first == '_' => {
                Token::Word(self.take_while(|it| it.is_alphanumeric() || "_-.".contains(it)))
            }
            Some(other) => return Err(Problem::Character(other).at(start)),
        };
        Ok((start, token))
    }

    fn skip_space_and_comments(&mut self) -> Result<(), SyntaxError> {
        loop {
            self.take_while(|it| it.is_ascii_whitespace());

            let rest = self.rest();
            if rest.starts_with('#') || rest.starts_with("//") {
                self.take_while(|it| it != '\n' && it != '\r');
            } else if let Some(comment) = rest.strip_prefix("/*") {
                let unclosed = Problem::Unclosed { what: "comment", end: "*/" }.at(self.offset);
                self.offset += comment.find("*/").ok_or(unclosed)? + "/**/".len();
            } else {
                return Ok(());
            }
        }
    }

    fn rest(&self) -> &'a str {
        &self.text[self.offset..]
    }

    fn take_while(&mut self, belongs: impl Fn(char) -> bool) -> &'a str {
        let rest = self.rest();
        let length = rest.find(|it| !belongs(it)).unwrap_or(rest.len());
        self.offset += length;
        &rest[..length]
    }
}

/// An integer with a leading 0 is octal.
fn number(written: &str) -> Option<Number> {
    let (sign, digits) = written.strip_prefix('-').map_or((1, written), |digits| (-1, digits));

    let (digits, radix) = match digits.split_at_checked(2) {
        Some(("0x" | "0X", digits)) => (digits, 16),
        _ if digits.contains(['.', 'e', 'E']) => return Number::from_f64(written.parse().ok()?),
        _ if digits.starts_with('0') => (digits, 8),
        _ => (digits, 10),
    };
    if digits.starts_with(['+', '-']) {
        return None;
    }
    Number::from_i128(sign * i128::from_str_radix(digits, radix).ok()?)
}
