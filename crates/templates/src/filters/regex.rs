//! Filters and tests with regular expressions. Replacements have Python's syntax.

use minijinja::value::{Kwargs, Rest, ValueOrKwargs, from_args};
use minijinja::{Error, Value};
use regex_lite::{Captures, Regex, RegexBuilder};

use super::invalid;

/// Compiles a pattern. It reads the last options, so any other is an error.
fn compile(pattern: &str, options: &Kwargs) -> Result<Regex, Error> {
    let mut builder = RegexBuilder::new(pattern);
    builder.case_insensitive(options.get::<Option<bool>>("ignorecase")?.unwrap_or(false));
    builder.multi_line(options.get::<Option<bool>>("multiline")?.unwrap_or(false));
    options.assert_all_used()?;

    builder.build().map_err(|error| invalid(format!("invalid regular expression '{pattern}': {error}")))
}

pub(super) fn is_match(text: String, pattern: &str, options: Kwargs) -> Result<bool, Error> {
    Ok(compile(pattern, &options)?.find(&text).is_some_and(|found| found.start() == 0))
}

pub(super) fn is_found(text: String, pattern: &str, options: Kwargs) -> Result<bool, Error> {
    Ok(compile(pattern, &options)?.is_match(&text))
}

pub(super) fn escape(text: String) -> String {
    regex_lite::escape(&text)
}

/// The first match, or a list of its groups that the further arguments name. `none` without a match.
pub(super) fn search(text: String, pattern: &str, further: Rest<ValueOrKwargs>) -> Result<Value, Error> {
    let further = further.into_values();
    let (groups, options): (&[Value], Kwargs) = from_args(&further)?;
    let regex = compile(pattern, &options)?;

    let Some(captures) = regex.captures(&text) else { return Ok(Value::from(())) };
    if groups.is_empty() {
        return Ok(captures[0].into());
    }
    groups.iter().map(|group| expand(&group.to_string(), &regex, &captures)).collect()
}

/// All matches. With groups in the pattern, the group or the list of groups of each match.
pub(super) fn find_all(text: String, pattern: &str, options: Kwargs) -> Result<Value, Error> {
    let regex = compile(pattern, &options)?;
    let item = |captures: Captures<'_>| -> Value {
        let group = |n| captures.get(n).map_or("", |group| group.as_str());
        match captures.len() {
            1 => group(0).into(),
            2 => group(1).into(),
            len => (1..len).map(group).collect(),
        }
    };
    Ok(regex.captures_iter(&text).map(item).collect())
}

pub(super) fn replace(
    text: String,
    pattern: &str,
    replacement: Option<String>,
    options: Kwargs,
) -> Result<String, Error> {
    let replacement = replacement.unwrap_or_default();
    let count = match options.get::<Option<usize>>("count")? {
        None | Some(0) => usize::MAX,
        Some(count) => count,
    };
    let regex = compile(pattern, &options)?;

    let (mut result, mut copied) = (String::new(), 0);
    for captures in regex.captures_iter(&text).take(count) {
        let Some(found) = captures.get(0) else { continue };
        result.push_str(&text[copied..found.start()]);
        result.push_str(&expand(&replacement, &regex, &captures)?);
        copied = found.end();
    }
    Ok(result + &text[copied..])
}

/// Replaces `\1`, `\g<1>` and `\g<name>` by their groups, and `\\`, `\n` and `\t` by their characters.
fn expand(replacement: &str, regex: &Regex, captures: &Captures<'_>) -> Result<String, Error> {
    // The engine reads '\1' as a control character.
    if replacement.contains(|character| ('\u{1}'..='\u{7}').contains(&character)) {
        return Err(invalid("a reference to a group needs two backslashes in a string; write '\\1'".into()));
    }

    let (mut result, mut rest) = (String::new(), replacement);
    while let Some((before, escape)) = rest.split_once('\\') {
        result.push_str(before);

        let digits = escape.bytes().take(2).take_while(u8::is_ascii_digit).count();
        let (text, after) = if digits > 0 {
            (group(&escape[..digits], regex, captures)?, &escape[digits..])
        } else if let Some((name, after)) = escape.strip_prefix("g<").and_then(|it| it.split_once('>')) {
            (group(name, regex, captures)?, after)
        } else {
            match escape.split_at_checked(1) {
                Some(("\\", after)) => ("\\", after),
                Some(("n", after)) => ("\n", after),
                Some(("t", after)) => ("\t", after),
                _ => ("\\", escape),
            }
        };
        result.push_str(text);
        rest = after;
    }
    Ok(result + rest)
}

/// The text of a group, by name or number. It is empty if the group is not part of the match.
fn group<'a>(name: &str, regex: &Regex, captures: &Captures<'a>) -> Result<&'a str, Error> {
    let number = name.parse().ok().or_else(|| regex.capture_names().position(|it| it == Some(name)));
    match number {
        Some(number) if number < captures.len() => Ok(captures.get(number).map_or("", |it| it.as_str())),
        _ => Err(invalid(format!("the regular expression '{regex}' has no group '{name}'"))),
    }
}
