//! The parameter `filter`: an expression that selects the items of a result by their fields in JSON.

pub(crate) mod shapes;
mod syntax;
#[cfg(test)]
mod tests;

use serde::Serialize;
use serde_json::Value;
use serfdom::proto::serf::{Pattern, PatternError};
use serfdom_support::text::{logged_name, printable};

use self::shapes::Shape;
use self::syntax::{Condition, Expression, Operator};
use crate::error::{ApiError, ApiResult, bad_request};
use crate::request::{Context, parse_flag};

/// Maximum number of regular expressions in a filter. Each may take 256 KiB.
const PATTERNS_MAX: usize = 16;

/// An expression whose selectors and operators fit one kind of object. Without an expression, all items match.
pub(crate) struct Filter(Option<Expression<Test>>);

struct Test {
    path: Vec<Step>,
    predicate: Predicate,
    is_negated: bool,
}

enum Step {
    /// An absent field counts as empty, 0 or false.
    Field(&'static str),
    Key(String),
    AnyItem,
}

enum Predicate {
    IsText(String),
    IsNumber(i64),
    IsFlag(bool),
    HasSubstring(String),
    HasItem(String),
    HasKey(String),
    Matches(Box<Pattern>),
    IsEmpty,
}

#[derive(Debug, thiserror::Error)]
enum Problem {
    #[error(transparent)]
    Syntax(syntax::Problem),
    #[error("unknown selector '{name}'; use one of {known}")]
    UnknownField { name: String, known: String },
    #[error("unknown selector '{0}'; remove it, because the field before it has no parts")]
    NoFields(String),
    #[error("the operator does not fit the selector; {0}")]
    Operator(&'static str),
    #[error("the value does not fit the selector; use {0}")]
    Value(&'static str),
    #[error(transparent)]
    Pattern(#[from] PatternError),
    #[error("the filter has more than {PATTERNS_MAX} regular expressions; join some with '|'")]
    TooManyPatterns,
}

impl Filter {
    /// The filter of a request for items of this shape.
    pub(crate) fn of(cx: &Context, shape: Shape) -> ApiResult<Self> {
        Self::new(cx.value("filter").unwrap_or_default(), shape)
    }

    pub(crate) fn new(text: &str, shape: Shape) -> ApiResult<Self> {
        if text.is_empty() {
            return Ok(Self(None));
        }

        let mut compiler = Compiler { text, shape, patterns: 0 };
        match syntax::parse(text) {
            Ok(expression) => Ok(Self(Some(compiler.expression(expression)?))),
            Err(error) => Err(compiler.error(error.offset, &Problem::Syntax(error.problem))),
        }
    }

    /// Builds the item only if there is an expression.
    pub(crate) fn matches<T: Serialize>(&self, item: impl FnOnce() -> T) -> bool {
        let Some(expression) = &self.0 else { return true };
        holds(expression, &serde_json::to_value(item()).expect("the objects have string keys"))
    }

    /// Whether a selector begins with this field.
    pub(crate) fn reads(&self, field: &str) -> bool {
        self.0.as_ref().is_some_and(|expression| reads(expression, field))
    }

    pub(crate) fn select<T: Serialize>(&self, items: impl IntoIterator<Item = T>) -> Vec<T> {
        let mut items = Vec::from_iter(items);
        items.retain(|item| self.matches(|| item));
        items
    }
}

/// Checks the conditions of an expression against a shape.
struct Compiler<'a> {
    text: &'a str,
    shape: Shape,
    patterns: usize,
}

impl Compiler<'_> {
    fn expression(&mut self, expression: Expression<Condition>) -> ApiResult<Expression<Test>> {
        Ok(match expression {
            Expression::Or(parts) => Expression::Or(self.expressions(parts)?),
            Expression::And(parts) => Expression::And(self.expressions(parts)?),
            Expression::Not(inner) => Expression::Not(Box::new(self.expression(*inner)?)),
            Expression::Condition(condition) => {
                let offset = condition.offset;
                Expression::Condition(self.test(condition).map_err(|problem| self.error(offset, &problem))?)
            }
        })
    }

    fn expressions(&mut self, parts: Vec<Expression<Condition>>) -> ApiResult<Vec<Expression<Test>>> {
        parts.into_iter().map(|part| self.expression(part)).collect()
    }

    fn test(&mut self, condition: Condition) -> Result<Test, Problem> {
        let (path, shape) = resolve(self.shape, condition.selector)?;

        let predicate = match (shape, condition.operator) {
            (Shape::Text, Operator::Equals(text)) => Predicate::IsText(text),
            (Shape::Text, Operator::Contains(text)) => Predicate::HasSubstring(text),
            (Shape::Text, Operator::Matches(text)) => Predicate::Matches(Box::new(self.pattern(&text)?)),
            (Shape::Number, Operator::Equals(text)) => {
                Predicate::IsNumber(text.parse().map_err(|_| Problem::Value("a whole decimal number"))?)
            }
            (Shape::Flag, Operator::Equals(text)) => {
                Predicate::IsFlag(parse_flag(&text).ok_or(Problem::Value("true or false"))?)
            }
            (Shape::List(Shape::Text), Operator::Contains(text)) => Predicate::HasItem(text),
            (Shape::Map(_), Operator::Contains(text)) => Predicate::HasKey(text),
            (Shape::List(_) | Shape::Map(_), Operator::IsEmpty) => Predicate::IsEmpty,
            _ => return Err(Problem::Operator(operators_of(shape))),
        };
        Ok(Test { path, predicate, is_negated: condition.is_negated })
    }

    fn pattern(&mut self, text: &str) -> Result<Pattern, Problem> {
        self.patterns += 1;
        if self.patterns > PATTERNS_MAX {
            return Err(Problem::TooManyPatterns);
        }
        Ok(Pattern::new(text)?)
    }

    fn error(&self, offset: usize, problem: &Problem) -> ApiError {
        let position = self.text[..offset].chars().count() + 1;
        bad_request(format!("invalid 'filter' at position {position}: {}", printable(&problem.to_string())))
    }
}

/// The steps from an object of this shape to what a selector names, and the shape of that.
fn resolve(mut shape: Shape, selector: Vec<String>) -> Result<(Vec<Step>, Shape), Problem> {
    let mut path = Vec::new();
    for name in selector {
        if let Shape::List(item) = shape {
            path.push(Step::AnyItem);
            shape = *item;
        }

        match shape {
            Shape::Map(value) => {
                path.push(Step::Key(name));
                shape = *value;
            }
            Shape::Object(fields) => {
                let Some(&(field, inner)) = fields.iter().find(|(field, _)| *field == name) else {
                    let known = fields.iter().map(|(field, _)| *field).collect::<Vec<_>>().join(", ");
                    return Err(Problem::UnknownField { name: logged_name(name.as_bytes()), known });
                };
                path.push(Step::Field(field));
                shape = inner;
            }
            _ => return Err(Problem::NoFields(logged_name(name.as_bytes()))),
        }
    }
    Ok((path, shape))
}

fn operators_of(shape: Shape) -> &'static str {
    match shape {
        Shape::Text => "use '==', '!=', 'in', 'contains' or 'matches'",
        Shape::Number | Shape::Flag => "use '==' or '!='",
        Shape::List(Shape::Text) | Shape::Map(_) => "use 'in', 'contains' or 'is empty'",
        Shape::List(_) => "use 'is empty', or select a field",
        Shape::Object(_) => "select a field",
    }
}

fn reads(expression: &Expression<Test>, field: &str) -> bool {
    match expression {
        Expression::Or(parts) | Expression::And(parts) => parts.iter().any(|part| reads(part, field)),
        Expression::Not(inner) => reads(inner, field),
        Expression::Condition(test) => matches!(test.path[..], [Step::Field(first), ..] if first == field),
    }
}

fn holds(expression: &Expression<Test>, item: &Value) -> bool {
    match expression {
        Expression::Or(parts) => parts.iter().any(|part| holds(part, item)),
        Expression::And(parts) => parts.iter().all(|part| holds(part, item)),
        Expression::Not(inner) => !holds(inner, item),
        Expression::Condition(test) => test.holds_at(&test.path, item),
    }
}

impl Test {
    fn holds_at(&self, path: &[Step], value: &Value) -> bool {
        let Some((step, rest)) = path.split_first() else {
            return self.predicate.holds(value) != self.is_negated;
        };

        match step {
            Step::Field(name) => self.holds_at(rest, &value[name]),
            Step::AnyItem => items(value).iter().any(|item| self.holds_at(rest, item)),
            Step::Key(key) => match value.get(key) {
                Some(inner) => self.holds_at(rest, inner),
                // In Consul, an absent key satisfies both `matches` and `not matches`.
                None => self.is_negated || matches!(self.predicate, Predicate::Matches(_)),
            },
        }
    }
}

impl Predicate {
    fn holds(&self, value: &Value) -> bool {
        let text = value.as_str().unwrap_or_default();
        match self {
            Self::IsText(wanted) => text == wanted,
            Self::IsNumber(wanted) => value.as_i64().unwrap_or_default() == *wanted,
            Self::IsFlag(wanted) => value.as_bool().unwrap_or_default() == *wanted,
            Self::HasSubstring(wanted) => text.contains(wanted.as_str()),
            Self::HasItem(wanted) => items(value).iter().any(|item| item == wanted),
            Self::HasKey(wanted) => value.get(wanted).is_some(),
            Self::Matches(pattern) => pattern.matches(text.as_bytes()),
            Self::IsEmpty => items(value).is_empty() && value.as_object().is_none_or(|map| map.is_empty()),
        }
    }
}

fn items(value: &Value) -> &[Value] {
    value.as_array().map(Vec::as_slice).unwrap_or_default()
}
