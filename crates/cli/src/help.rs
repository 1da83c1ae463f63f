//! Help and usage texts, generated from the command tables.

use crate::command::Command;
use crate::flags::{Flag, Kind};

/// Maximum line width, in characters.
const WIDTH: usize = 80;
/// Column where the descriptions of flags begin.
const EXPLANATION_COLUMN: usize = 28;

/// The full help text of a command, without a line break at the end.
pub(crate) fn command(command: &Command) -> String {
    let paragraphs = |text: &str| text.lines().map(|it| format!("\n{}", wrapped(it, 2))).collect();
    let example = |(line, meaning): &(&str, &str)| format!("\n  $ {line}\n{}", wrapped(meaning, 6));
    let text = sections([
        ("Usage: ", format!("serf {} {}\n", command.name, command.usage)),
        ("", paragraphs(command.about)),
        ("\nOptions:\n\n", options(command)),
        ("\nOutput:\n", paragraphs(command.output)),
        ("\nExit codes:\n\n", command.exit_codes().into_iter().map(exit_code).collect()),
        ("\nExamples:\n", command.examples.iter().map(example).collect()),
    ]);
    text.trim_end().to_owned()
}

/// Joins headings and their texts. Leaves out the heading of an empty text.
pub(crate) fn sections<const N: usize>(sections: [(&str, String); N]) -> String {
    sections
        .iter()
        .filter(|(_, text)| !text.is_empty())
        .flat_map(|(heading, text)| [*heading, text])
        .collect()
}

fn exit_code((code, meaning): (u8, &str)) -> String {
    let start = format!("  {code}  ");
    format!("{start}{}", wrapped(meaning, start.len()).trim_start())
}

fn options(command: &Command) -> String {
    let mut text = String::new();
    for flag in command.flags() {
        if let Some((heading, _)) = command.flag_groups.iter().find(|(_, first)| *first == flag.name) {
            let gap = if text.is_empty() { "" } else { "\n" };
            text += &format!("{gap} {heading}:\n");
        }
        text += &option(flag);
    }
    text
}

/// An entry of the list of options: the flag's form and its description.
fn option(flag: Flag) -> String {
    let (form, text) = (format!("  {}", flag.form()), wrapped(&explanation(flag), EXPLANATION_COLUMN));
    match form.len() + 1 < EXPLANATION_COLUMN {
        true => format!("{form:EXPLANATION_COLUMN$}{}", text.trim_start()),
        false => format!("{form}\n{text}"),
    }
}

/// The description of a flag, with its default and environment variable.
pub(crate) fn explanation(flag: Flag) -> String {
    // These defaults mean "not set". The form of a switch already shows its default.
    let has_default = flag.kind != Kind::Switch && !["", "0", "-1", "0s"].contains(&flag.default);
    let default = if has_default { format!(" Default: {}.", flag.default) } else { String::new() };
    let repeatable = if flag.kind == Kind::List { " Repeatable." } else { "" };
    let variable = flag.env.map(|name| format!(" Environment: {name}.")).unwrap_or_default();
    [flag.help, repeatable, &default, &variable].concat()
}

/// Wraps text at [`WIDTH`] and indents each line by `indent` spaces.
fn wrapped(text: &str, indent: usize) -> String {
    let mut lines: Vec<String> = Vec::new();
    for word in text.split_whitespace() {
        match lines.last_mut() {
            Some(line) if line.chars().count() + word.chars().count() < WIDTH => line.extend([" ", word]),
            _ => lines.push(" ".repeat(indent) + word),
        }
    }
    lines.join("\n") + "\n"
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::COMMANDS;

    #[test]
    fn help_describes_every_flag_within_line_width() {
        for command in COMMANDS {
            let text = super::command(command);
            assert!(text.starts_with(&format!("Usage: serf {}", command.name)));
            for (heading, first) in command.flag_groups {
                assert!(text.contains(&format!("\n\n {heading}:\n  -{first}")), "{heading}");
            }
            for flag in command.flags() {
                let found = text.lines().any(|line| {
                    let rest = line.strip_prefix("  -").and_then(|rest| rest.strip_prefix(flag.name));
                    rest.is_some_and(|rest| rest.is_empty() || rest.starts_with(['=', ' ']))
                });
                assert!(found, "-{} of {}", flag.name, command.name);
            }
            assert!(
                text.lines().all(|line| line.chars().count() <= WIDTH),
                "width of the help of {}",
                command.name
            );
        }
    }

    #[test]
    fn commands_are_sorted_and_flags_are_unique_with_valid_defaults() {
        assert!(COMMANDS.is_sorted_by_key(|command| command.name));
        for command in COMMANDS {
            let mut names: Vec<_> = command.flags().map(|flag| flag.name).collect();
            names.sort_unstable();
            names.dedup();
            assert_eq!(names.len(), command.flags().count(), "flags of {} are unique", command.name);
            // The getters parse defaults like given values, and panic if one is invalid.
            let defaults = command
                .flags()
                .filter(|flag| flag.kind != Kind::List)
                .map(|flag| format!("-{}={}", flag.name, flag.default).into())
                .collect::<Vec<_>>();
            assert!(command.parse(&defaults).is_ok(), "defaults of {}", command.name);
        }
    }

    #[test]
    fn text_is_wrapped_between_words() {
        let text = wrapped(&"four ".repeat(40), 4);
        assert!(text.lines().all(|line| line.starts_with("    four") && line.len() <= WIDTH));
        assert_eq!(text.split_whitespace().count(), 40);
    }
}
