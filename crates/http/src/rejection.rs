//! Rewords the errors of the parsers for paths, parameters and bodies, which name Rust's types and no remedy.
//!
//! The extractors of axum have these errors only as text. `tests/agent/http.rs` has a request for each form.

use serfdom_support::text::quote;

/// The message for the client. `None` if the text is no error of a parser. `query` is the URL after its `?`.
pub(crate) fn reworded(text: &str, query: &str) -> Option<String> {
    if text.starts_with("Expected request with `Content-Type") {
        return Some("this route takes JSON; send the header 'Content-Type: application/json'".into());
    }

    let (source, error) = text.split_once(": ")?;
    Some(match source {
        "Invalid URL" => "the path is not UTF-8 after percent-decoding; write % as %25".into(),
        "Failed to deserialize query string" => of_parameter(error, query),
        "Failed to deserialize the JSON body into the target type" => of_body(error),
        "Failed to parse the request body as JSON" => of_syntax(error),
        // The parser for tags reports a position, but no key.
        "invalid body" if error.starts_with("invalid type: ") => {
            let (error, position) = error.rsplit_once(" at line ")?;
            format!("{} at line {position}", of_type(error, "a value in the body")?)
        }
        _ => return None,
    })
}

fn of_parameter(error: &str, query: &str) -> String {
    if let Some(message) = of_name(error, "parameter") {
        return message;
    }

    let Some((name, cause)) = error.split_once(": ") else { return format!("invalid parameters: {error}") };
    let remedy = match cause {
        "unsupported value" => return format!("the parameter '{name}' is repeated; give it only once"),
        "provided string was not `true` or `false`" => "give true or false",
        "invalid digit found in string" | "cannot parse integer from empty string" => {
            "give a whole number without a sign"
        }
        "number too large to fit in target type" => "give a smaller number",
        own => own,
    };
    let value = query.split('&').find_map(|pair| pair.strip_prefix(name)?.strip_prefix('='));
    format!("the parameter '{name}' is {}; {remedy}", quote(value.unwrap_or_default().as_bytes()))
}

/// The message for an unknown, missing or repeated name. `noun` is the word for such a name.
fn of_name(error: &str, noun: &str) -> Option<String> {
    let (start, rest) = error.split_once(" field `")?;
    let (name, rest) = rest.split_once('`')?;

    Some(match (start.rsplit(": ").next()?, rest.find('`')) {
        ("missing", _) => format!("the {noun} '{name}' is missing"),
        ("duplicate", _) => format!("the {noun} '{name}' is repeated; give it only once"),
        ("unknown", None) => format!("this route has no {noun} {}; remove it", quote(name.as_bytes())),
        ("unknown", Some(first)) => {
            let known = rest[first..].replace('`', "'").replace(" or ", ", ");
            format!("this route has no {noun} {}; it has {known}", quote(name.as_bytes()))
        }
        _ => return None,
    })
}

fn of_syntax(error: &str) -> String {
    if error == "EOF while parsing a value at line 1 column 0" {
        return "the body is empty; send a JSON object".into();
    }

    // The path of keys before the cause is unreliable in a broken document.
    let cause = error.rsplit_once(": ").map_or(error, |(_, cause)| cause);
    format!("the body is not valid JSON: {}", cause.replace("EOF while parsing", "it ends within"))
}

fn of_body(error: &str) -> String {
    let error = error.rsplit_once(" at line ").map_or(error, |(error, _)| error);
    of_name(error, "JSON key")
        .or_else(|| of_type(error, "the body"))
        .unwrap_or_else(|| format!("invalid body: {error}"))
}

/// Reads `KEY: invalid type: FOUND, expected TYPE`. `unnamed` is the subject of an error without a key.
fn of_type(error: &str, unnamed: &str) -> Option<String> {
    if error.starts_with("invalid length ") {
        return Some("the body must be an object, but is a list".into());
    }

    let (path, rest) = error.split_once("invalid type: ").or_else(|| error.split_once("invalid value: "))?;
    let (found, expected) = rest.rsplit_once(", expected ")?;

    let subject = path.strip_suffix(": ").map_or_else(|| unnamed.into(), |key| format!("'{key}'"));
    let found = match found {
        "sequence" => "a list",
        "map" => "an object",
        _ => found[found.find(['`', '"']).unwrap_or(0)..].trim_matches('`'),
    };
    let expected = match expected {
        "a string" => "a text in quotes",
        "a boolean" => "true or false",
        "a sequence" => "a list",
        "f64" => "a number",
        "u8" => "a whole number from 0 to 255",
        _ if expected == "a map" || expected.starts_with("struct ") => "an object",
        own => own,
    };
    Some(format!("{subject} must be {expected}, but is {found}"))
}
