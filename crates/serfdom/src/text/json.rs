//! Removes the comments of JSON, and names the cause of an error: a trailing comma, another format, and more.

use std::borrow::Cow;
use std::iter::Peekable;
use std::str::Chars;

use super::{is_invisible, trim};

/// The advice for a backslash that begins an escape by accident.
pub const BACKSLASH: &str =
    r"a backslash begins an escape in JSON; write a Windows path as C:\\serf or C:/serf";

const COMMENT: &str = "JSON has no comments; remove the comment";
const OPEN_COMMENT: &str = "this comment does not end; add */";
const PLACEHOLDER: &str = "a template placeholder was not filled in; replace it with its value";
const TYPOGRAPHIC_QUOTES: &str = "JSON has no typographic quotes; replace them with \"";

/// Replaces each character of a comment by a space, so that all else keeps its line and column. A comment runs from
/// `#` or `//` to the end of its line, or from `/*` to `*/`. The text is borrowed if it has none.
pub fn without_comments(text: &str) -> Cow<'_, str> {
    let bytes = text.as_bytes();
    let mut result = String::new();
    let (mut at, mut copied, mut is_in_string) = (0, 0, false);

    while at < bytes.len() {
        let length = match bytes[at..] {
            [b'\\', ..] if is_in_string => {
                at += 2;
                continue;
            }
            [b'#', ..] | [b'/', b'/', ..] if !is_in_string => {
                text[at..].find(['\r', '\n']).unwrap_or(text.len() - at)
            }
            [b'/', b'*', ..] if !is_in_string => match text[at + 2..].find("*/") {
                Some(inner) => inner + "/**/".len(),
                // The parser reports it, with its place.
                None => break,
            },
            _ => {
                is_in_string ^= bytes[at] == b'"';
                at += 1;
                continue;
            }
        };

        result.push_str(&text[copied..at]);
        result.extend(text[at..at + length].chars().map(|it| if it == '\n' { it } else { ' ' }));
        at += length;
        copied = at;
    }

    if copied == 0 { text.into() } else { (result + &text[copied..]).into() }
}

/// Whether a text has comments and nothing else, as a file whose settings are all commented out.
pub fn has_only_comments(text: &str) -> bool {
    matches!(without_comments(text), Cow::Owned(rest) if trim(&rest).is_empty())
}

/// The message of the parser, followed by the [`cause`].
pub fn describe(text: &str, error: &serde_json::Error) -> String {
    cause(text, error).map_or_else(|| error.to_string(), |cause| format!("{error}: {cause}"))
}

/// Why the parser has rejected this text, with the remedy. `None` if the text has none of the usual mistakes.
pub fn cause(text: &str, error: &serde_json::Error) -> Option<&'static str> {
    if error.is_data() && error.to_string().contains(", expected u64") {
        return Some("write a whole number there, without quotes, a sign or a point");
    }

    let parsed: usize = text.split_inclusive('\n').take(error.line().max(1)).map(str::len).sum();
    match other_format(text).or_else(|| first_mistake(&text[..parsed]))? {
        COMMENT if first_mistake(&without_comments(text)) == Some(COMMENT) => Some(OPEN_COMMENT),
        cause => Some(cause),
    }
}

/// Recognizes another format by its first line that is not a comment.
fn other_format(text: &str) -> Option<&'static str> {
    if trim(text).is_empty() {
        return Some("the file is empty");
    }
    let line = text.lines().map(trim).find(|line| !line.is_empty() && !line.starts_with(['#', '/', ';']))?;
    let after_word = line.trim_start_matches(|it: char| it.is_alphanumeric() || "_-.".contains(it));
    let after_key = if after_word.len() < line.len() { after_word.trim_start() } else { "" };
    // A key in base64 also ends in equals signs.
    let is_assignment = after_key.starts_with('=') && !after_key.trim_start_matches('=').is_empty();
    let section = line.strip_prefix('[').map(|rest| rest.trim_start_matches('['));
    let is_section = section.is_some_and(|name| name.starts_with(char::is_alphabetic) && name.ends_with(']'));

    Some(if line.starts_with("SERF_") || line.starts_with("export ") {
        "this looks like a list of environment variables; only JSON is supported"
    } else if line.starts_with("---") || line.starts_with("- ") || after_key.starts_with(':') {
        "this looks like YAML; only JSON is supported"
    } else if is_assignment || after_key.ends_with('{') || is_section && text.lines().nth(1).is_some() {
        "this looks like TOML or HCL; only JSON is supported"
    } else if line.starts_with("{\\rtf") {
        "this is rich text; save it as plain text"
    } else if line.starts_with("```") {
        "this is a code block of Markdown; remove the lines with backticks"
    } else if line.starts_with('<') {
        "this looks like XML or HTML; only JSON is supported"
    } else if line.starts_with('"') && line.contains("\":") {
        "the braces around the object are missing"
    } else {
        return None;
    })
}

fn first_mistake(text: &str) -> Option<&'static str> {
    let mut input = text.chars().peekable();
    // The last character of the previous token. A word counts as a string.
    let mut previous = ' ';
    while let Some(character) = input.next() {
        let follows_value = matches!(previous, '"' | '}' | ']');
        previous = match character {
            ' ' | '\t' | '\r' | '\n' => continue,
            '#' => return Some(COMMENT),
            '/' if matches!(input.peek(), Some('/' | '*')) => return Some(COMMENT),
            '}' | ']' if previous == ',' => return Some("JSON allows no trailing comma; remove it"),
            '\'' => return Some("JSON has no single quotes; replace them with \""),
            '“' | '”' | '„' | '‘' | '’' => return Some(TYPOGRAPHIC_QUOTES),
            '$' => return Some(PLACEHOLDER),
            '{' if matches!(input.peek(), Some('{' | '%')) => return Some(PLACEHOLDER),
            '=' => return Some("JSON has a colon between key and value, not an equals sign"),
            '"' if follows_value => return Some("a comma or a colon is missing before this text"),
            '"' => match mistake_in_string(&mut input) {
                None => '"',
                mistake => return mistake,
            },
            _ if is_invisible(character) => {
                return Some(
                    "JSON allows no non-breaking space or other invisible character here; delete it",
                );
            }
            _ if character.is_alphanumeric() => match mistake_in_word(character, &mut input) {
                None => '"',
                mistake => return mistake,
            },
            _ => character,
        };
    }
    None
}

/// Reads up to the end of a string.
fn mistake_in_string(input: &mut Peekable<Chars<'_>>) -> Option<&'static str> {
    let mut has_typographic_quote = false;
    loop {
        match input.next() {
            Some('"') => return None,
            Some('\\') => match input.next()? {
                '"' | '\\' | '/' | 'b' | 'f' | 'n' | 'r' | 't' => {}
                'u' if input.clone().take(4).all(|it| it.is_ascii_hexdigit()) => {}
                _ => return Some(BACKSLASH),
            },
            Some('“' | '”') => has_typographic_quote = true,
            Some('\r' | '\n') | None if has_typographic_quote => return Some(TYPOGRAPHIC_QUOTES),
            Some('\r' | '\n') => return Some("a string is missing its closing quote on this line"),
            Some('\t') => return Some(r"JSON allows no tab in a text; write \t"),
            Some(_) => {}
            None => return None,
        }
    }
}

/// Reads up to the end of a number or a word without quotes.
fn mistake_in_word(first: char, input: &mut Peekable<Chars<'_>>) -> Option<&'static str> {
    let mut word = String::from(first);
    while let Some(character) = input.next_if(|it| it.is_alphanumeric() || "_+-.".contains(*it)) {
        word.push(character);
    }
    match word.as_str() {
        "true" | "false" | "null" => None,
        "True" | "TRUE" | "False" | "FALSE" | "None" | "NULL" => {
            Some("JSON writes true, false and null in lower case")
        }
        "NaN" | "Infinity" => Some("JSON has only finite numbers"),
        _ if first.is_ascii_digit() && word.parse::<f64>().is_ok() => None,
        _ => Some("keys and strings need double quotes in JSON"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cause_of(text: &str) -> Option<&'static str> {
        cause(text, &serde_json::from_str::<serde_json::Value>(text).expect_err(text))
    }

    #[test]
    fn usual_mistakes_are_named() {
        for (text, words) in [
            ("/* a */ {}", "comments"),
            ("# a\n{}", "comments"),
            ("{\"a\": \"http://b/#\" // c\n}", "comments"),
            ("/* a\n*/ {}", "comments"),
            ("{ /* a\n}", "does not end"),
            ("[1,\r\n]", "trailing comma"),
            ("# a\n---\nb: c", "YAML"),
            ("tags:\n  a: b", "YAML"),
            ("[tags]\na = \"b\"", "TOML"),
            ("tags {\n}", "HCL"),
            ("SERF_BIND=::1", "environment variables"),
            ("\"a\": 1", "braces"),
            ("{\\rtf1", "rich text"),
            ("```json\n{}\n```", "Markdown"),
            ("[NaN]", "finite"),
            (" \n", "empty"),
            ("{\"a\": \"b”\n}", "typographic"),
            (r#"{"a": "C:\users"}"#, "backslash"),
            ("{\"a\": True}", "lower case"),
            ("{a: 1}", "double quotes"),
            ("{\"a\": 5s}", "double quotes"),
            ("MDEyMzQ1Njc4OWFiY2RlZg==\n", "double quotes"),
            ("{\"a\": -1.5e+3\n\"b\": 2}", "comma or a colon is missing"),
            ("{\"a\": {{ b }}}", "placeholder"),
            ("{\"a\": \"b\n}", "closing quote"),
        ] {
            assert!(
                cause_of(text).is_some_and(|cause| cause.contains(words)),
                "{text}: {:?}",
                cause_of(text)
            );
        }
    }

    #[test]
    fn comments_become_spaces_and_strings_stay() {
        for (text, wanted) in [
            ("1 # ä\"\r\n2 // /*\n3 //", "1     \r\n2      \n3   "),
            ("1/* ä\n// */2/*/*/3", "1    \n     2     3"),
            (r##""//\"#" "\\"#"##, r##""//\"#" "\\" "##),
            (r#""\ä/*" "*/" / \"#, r#""\ä/*" "*/" / \"#),
            ("# a\n/* b # c", "   \n/* b # c"),
        ] {
            assert_eq!(without_comments(text), wanted);
        }
    }

    #[test]
    fn strings_and_later_lines_are_not_the_cause() {
        for text in [r#"{"a": "it's // \" ,}""#, "{,\n// later\n}"] {
            assert_eq!(cause_of(text), None, "{text}");
        }
    }
}
