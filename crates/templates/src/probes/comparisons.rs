//! Tags, metadata and values are always text, and the engine ranks any text above any number. It has no hook for its
//! operators, so the probe rewrites `a >= b` as `(a) is ge(b)`, and uses tests that fail on such a pair. Those tests also
//! serve `selectattr`. It finds the pairs whose kinds only show with data, such as the parameters of a macro.

use minijinja::{Environment, Error, ErrorKind, State, Value, tests};
use regex_lite::Regex;

/// The detail of the error with which a test ends the probe.
const FINDING: &str = "text is compared with a number";

/// A comment, or the start of a tag up to its first expression.
const TAG_START: &str = r"(?s)\{#.*?#\}|\{\{[-+]?|\{%[-+]?\s*(?:for\s.*?\sin\b|\w+)";
/// A part of an expression. Strings, tests and attributes are one part each, because they may look like an operator.
const TOKEN: &str =
    r#"(?s)"(?:\\.|[^"\\])*"|'(?:\\.|[^'\\])*'|is\s+(?:not\s+)?\w+|not\s+in\b|\.?\w+|[=!<>]=|[-+]?[%}]\}|\S"#;

/// The operand that is being read within a pair of brackets.
struct Operand {
    /// Its position in the rewritten text.
    start: usize,
    /// Whether it is the right side of a comparison, which needs a closing parenthesis.
    is_right: bool,
}

/// `None` if the template compares nothing.
pub(super) fn as_tests(text: &str) -> Option<String> {
    let [tag_start, token] = [TAG_START, TOKEN].map(|it| Regex::new(it).expect("a valid expression"));
    let mut rewritten = String::new();
    let mut rest = text;

    while let Some(start) = tag_start.find(rest) {
        rewritten.push_str(&rest[..start.end()]);
        rest = &rest[start.end()..];
        if !start.as_str().starts_with("{#") {
            rest = rewrite_tag(rest, &token, &mut rewritten);
        }
    }
    rewritten.push_str(rest);

    let has_tests = [" is ", "select", "reject", "min", "max"].iter().any(|word| rewritten.contains(word));
    has_tests.then_some(rewritten)
}

/// Rewrites the expressions up to the end of a tag, and returns the text after it.
fn rewrite_tag<'a>(mut rest: &'a str, token: &Regex, out: &mut String) -> &'a str {
    let mut operand = Operand { start: out.len(), is_right: false };
    let mut enclosing = Vec::new();

    while let Some(found) = token.find(rest) {
        // Within brackets, `}}` closes two maps.
        let word = if found.as_str() == "}}" && !enclosing.is_empty() { "}" } else { found.as_str() };
        let is_tag_end = word.len() > 1 && word.ends_with('}');
        let is_closing = matches!(word, ")" | "]" | "}");
        let is_separator =
            matches!(word, "and" | "or" | "not" | "if" | "else" | "recursive" | "," | ":" | "=");
        let test = test_for(word);

        out.push_str(&rest[..found.start()]);
        rest = &rest[found.start() + word.len()..];
        if operand.is_right && (is_tag_end || is_closing || is_separator || test.is_some()) {
            out.push(')');
        }

        if let Some(test) = test {
            out.insert(operand.start, '(');
            out.push_str(&format!(") is {test}("));
            operand.is_right = true;
            continue;
        }

        out.push_str(word);
        let next = Operand { start: out.len(), is_right: false };
        match word {
            _ if is_tag_end => break,
            _ if is_separator => operand = next,
            _ if is_closing => operand = enclosing.pop().unwrap_or(next),
            "(" | "[" | "{" => enclosing.push(std::mem::replace(&mut operand, next)),
            _ => {}
        }
    }
    rest
}

fn test_for(operator: &str) -> Option<&'static str> {
    Some(match operator {
        "==" => "eq",
        "!=" => "ne",
        "<" => "lt",
        "<=" => "le",
        ">" => "gt",
        ">=" => "ge",
        "in" => "in",
        _ if operator.split_whitespace().eq(["not", "in"]) => "not in",
        _ => return None,
    })
}

/// Replaces the tests and filters that compare.
pub(super) fn guard_tests(engine: &mut Environment<'_>) {
    type Relation = fn(&Value, &Value) -> bool;
    let relations: [(&str, Relation, Relation); 6] = [
        ("eq equalto ==", Value::eq, spells_number),
        ("ne !=", Value::ne, spells_number),
        ("lt lessthan <", Value::lt, is_mixed),
        ("le <=", Value::le, is_mixed),
        ("gt greaterthan >", Value::gt, is_mixed),
        ("ge >=", Value::ge, is_mixed),
    ];

    for (names, holds, is_mistake) in relations {
        for name in names.split(' ') {
            engine.add_test(name, move |one: &Value, other: &Value| {
                if is_mistake(one, other) { Err(finding()) } else { Ok(holds(one, other)) }
            });
        }
    }
    engine.add_test("in", is_in);
    engine.add_filter("min", |list: &Value| alike(list).map(|it| it.into_iter().min()));
    engine.add_filter("max", |list: &Value| alike(list).map(|it| it.into_iter().max()));
}

/// The items of a list, unless it has both texts and numbers.
fn alike(list: &Value) -> Result<Vec<Value>, Error> {
    let items: Vec<Value> = list.try_iter()?.collect();
    if items.windows(2).any(|pair| is_mixed(&pair[0], &pair[1])) { Err(finding()) } else { Ok(items) }
}

/// A list with both texts and numbers shows that its author has thought of both.
fn is_in(state: &State<'_, '_>, item: &Value, list: &Value) -> Result<bool, Error> {
    let is_list = list.as_str().is_none() && list.len().is_some_and(|count| count > 0);
    if is_list && list.try_iter()?.all(|other| spells_number(item, &other)) {
        return Err(finding());
    }
    tests::is_in(state, item, list)
}

fn is_mixed(one: &Value, other: &Value) -> bool {
    (one.is_number() && other.as_str().is_some()) || (other.is_number() && one.as_str().is_some())
}

/// Text that spells no number, as in `limit == "none"`, is rightly unequal to one.
fn spells_number(one: &Value, other: &Value) -> bool {
    let text = one.as_str().or(other.as_str());
    is_mixed(one, other) && text.is_some_and(|text| text.trim().parse().is_ok_and(f64::is_finite))
}

fn finding() -> Error {
    Error::new(ErrorKind::InvalidOperation, FINDING)
}

/// `None` for any other error.
pub(super) fn line_of(error: &Error) -> Option<usize> {
    error.line().filter(|_| error.detail() == Some(FINDING))
}
