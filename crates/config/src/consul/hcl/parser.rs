//! Builds values from the tokens of HCL.

use std::mem;

use serde_json::{Map, Value};

use super::error::{DEPTH_MAX, Problem, SIZE_MAX, SyntaxError};
use super::scanner::{Scanner, Token};

/// An assignment or a block. Offsets count the bytes of the text.
#[derive(Debug)]
pub(crate) struct Item {
    pub(crate) key: String,
    pub(crate) offset: usize,
    /// The elements of a list, or else one value, each with its offset.
    pub(crate) values: Vec<(usize, Value)>,
    is_list: bool,
}

/// Returns the items of the top level, as written.
pub(crate) fn parse(text: &str) -> Result<Vec<Item>, SyntaxError> {
    if text.len() > SIZE_MAX {
        return Err(Problem::Size.at(0));
    }

    let mut parser = Parser { scanner: Scanner::new(text), token: Token::End, offset: 0 };
    parser.advance()?;

    let mut items = Vec::new();
    while parser.token != Token::End {
        items.push(parser.item(0)?);
        parser.skip(',')?;
    }
    Ok(items)
}

struct Parser<'a> {
    scanner: Scanner<'a>,
    /// The next token, and its offset.
    token: Token<'a>,
    offset: usize,
}

impl Parser<'_> {
    fn item(&mut self, depth: usize) -> Result<Item, SyntaxError> {
        let offset = self.offset;
        let key = self.key("a key")?;

        let (values, is_list) = if !self.skip('=')? || self.token == Token::Mark('{') {
            (vec![(offset, self.block(depth)?)], true)
        } else if self.token == Token::Mark('[') {
            (self.list(depth)?, true)
        } else {
            (vec![(offset, self.value(depth)?)], false)
        };
        Ok(Item { key, offset, values, is_list })
    }

    fn key(&mut self, expected: &'static str) -> Result<String, SyntaxError> {
        let key = match &mut self.token {
            Token::Word(word) => (*word).to_owned(),
            Token::Text(text) => mem::take(text),
            _ => return Err(Problem::Expected(expected).at(self.offset)),
        };
        self.advance()?;
        Ok(key)
    }

    /// Any labels, and items in braces.
    fn block(&mut self, depth: usize) -> Result<Value, SyntaxError> {
        let (start, depth) = (self.offset, self.deeper(depth)?);
        let mut members = Map::new();

        if !self.skip('{')? {
            let label = self.key("KEY = VALUE or KEY { ... } before this place")?;
            members.insert(label, Value::Array(vec![self.block(depth)?]));
            return Ok(Value::Object(members));
        }

        while !self.skip('}')? {
            if self.token == Token::End {
                return Err(Problem::Unclosed { what: "block", end: "}" }.at(start));
            }
            insert(&mut members, self.item(depth)?);
            self.skip(',')?;
        }
        Ok(Value::Object(members))
    }

    fn list(&mut self, depth: usize) -> Result<Vec<(usize, Value)>, SyntaxError> {
        let (start, depth) = (self.offset, self.deeper(depth)?);
        self.advance()?;

        let mut values = Vec::new();
        let mut needs_comma = false;
        while !self.skip(']')? {
            if self.token == Token::End {
                return Err(Problem::Unclosed { what: "list", end: "]" }.at(start));
            }

            if self.skip(',')? {
                needs_comma = false;
            } else if needs_comma {
                return Err(Problem::Expected("a comma or ]").at(self.offset));
            } else {
                needs_comma = self.token != Token::Mark('[');
                values.push((self.offset, self.value(depth)?));
            }
        }
        Ok(values)
    }

    fn value(&mut self, depth: usize) -> Result<Value, SyntaxError> {
        let value = match &mut self.token {
            Token::Mark('{') => return self.block(depth),
            Token::Mark('[') => return Ok(self.list(depth)?.into_iter().map(|(_, value)| value).collect()),
            Token::Text(text) => Value::String(mem::take(text)),
            Token::Number(number) => Value::Number(number.clone()),
            Token::Word("true") => Value::Bool(true),
            Token::Word("false") => Value::Bool(false),
            _ => return Err(Problem::Expected("a value; put a text in double quotes").at(self.offset)),
        };
        self.advance()?;
        Ok(value)
    }

    fn deeper(&self, depth: usize) -> Result<usize, SyntaxError> {
        if depth < DEPTH_MAX { Ok(depth + 1) } else { Err(Problem::Depth.at(self.offset)) }
    }

    /// Advances if this mark is next.
    fn skip(&mut self, mark: char) -> Result<bool, SyntaxError> {
        let is_next = self.token == Token::Mark(mark);
        if is_next {
            self.advance()?;
        }
        Ok(is_next)
    }

    fn advance(&mut self) -> Result<(), SyntaxError> {
        (self.offset, self.token) = self.scanner.token()?;
        Ok(())
    }
}

/// A list extends an earlier list. Any other value replaces the earlier one.
fn insert(members: &mut Map<String, Value>, item: Item) {
    let mut values = item.values.into_iter().map(|(_, value)| value);
    match members.entry(item.key).or_insert(Value::Null) {
        Value::Array(earlier) if item.is_list => earlier.extend(values),
        earlier if item.is_list => *earlier = values.collect(),
        earlier => *earlier = values.next().unwrap_or_default(),
    }
}
