//! The parser of the parameter `filter` of Consul's API.

#[path = "../../crates/consul/src/filter/syntax.rs"]
mod syntax;

use syntax::{Problem, parse};

/// Input: an expression. An error points into it, and a valid one is also valid as a part of another.
pub fn filter(bytes: &[u8]) {
    let text = String::from_utf8_lossy(bytes);
    if let Err(error) = parse(&text) {
        assert!(text.is_char_boundary(error.offset));
    } else if let Err(error) = parse(&format!("not ({text})")) {
        assert!(matches!(error.problem, Problem::TooLong | Problem::TooDeep), "{error:?}");
    }
}

pub(crate) fn seeds() -> Vec<(String, Vec<u8>)> {
    let seeds = [
        ("logic", "not (A.b == 1 or c != -2.5) and d is not empty"),
        ("texts", r#""\x41\u00e4\101\n" not in A["b-c"] or d matches `\w` or e contains f"#),
        ("unterminated", "a == \"ä"),
    ];
    seeds.map(|(name, text)| (name.to_owned(), text.into())).into()
}
