//! Help and usage texts, generated from the command tables.

use serfdom_client::Text;

use crate::command::{CONNECTION_FLAGS, Command, Subcommand};
use crate::flags::{Flag, Kind};
use crate::output::listed;

/// Maximum line width, in characters.
const WIDTH: usize = 80;
/// Column where the descriptions of flags begin.
const EXPLANATION_COLUMN: usize = 28;

/// The help of the subcommand that the words select, or else of the whole command.
pub(crate) fn for_words(parent: &Command, words: &[Text]) -> String {
    parent.subcommand_in(words).map_or_else(|| command(parent), |selected| subcommand(parent, selected))
}

/// The full help text of a command, without a line break at the end.
pub(crate) fn command(command: &Command) -> String {
    let text = sections([
        ("Usage: ", command.usage_line() + "\n"),
        ("", paragraphs(command.about)),
        ("\nSubcommands:\n\n", subcommands(command)),
        ("\nOptions:\n\n", options(command)),
        ("\nCommon options:\n\n", common_options(command)),
        ("\nOutput:\n", paragraphs(command.output)),
        ("\nExit codes:\n\n", exit_codes(command)),
        ("\nExamples:\n", examples(command.examples)),
    ]);
    text.trim_end().to_owned()
}

fn subcommand(command: &Command, subcommand: &Subcommand) -> String {
    let flags = command.flags.iter().copied().filter(|&flag| command.allows(subcommand, flag));
    let text = sections([
        ("Usage: ", subcommand.usages(command).join("\n       ") + "\n"),
        ("", paragraphs(subcommand.about)),
        ("\nOptions:\n\n", flags.map(|flag| option(flag, &explanation(flag))).collect()),
        ("\nCommon options:\n\n", common_options(command)),
        ("\nOutput:\n", paragraphs(subcommand.output)),
        ("\nExit codes:\n\n", exit_codes(&Command { failure: subcommand.failure, ..*command })),
        ("\nExamples:\n", examples(subcommand.examples)),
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

fn paragraphs(text: &str) -> String {
    text.lines().map(|line| format!("\n{}", wrapped(line, 2))).collect()
}

fn subcommands(command: &Command) -> String {
    if command.subcommands.is_empty() {
        return String::new();
    }

    let rows: String =
        command.subcommands.iter().map(|it| format!("  {:12}{}\n", it.name, it.synopsis)).collect();
    format!("{rows}\n  Run `serf {} SUBCOMMAND -h` for details and examples.\n", command.name)
}

fn exit_codes(command: &Command) -> String {
    let entry = |(code, meaning): (u8, &str)| {
        let start = format!("  {code}  ");
        format!("{start}{}", wrapped(meaning, start.len()).trim_start())
    };
    command.exit_codes().into_iter().map(entry).collect()
}

fn examples(examples: &[(&str, &str)]) -> String {
    examples.iter().map(|(line, meaning)| format!("\n  $ {line}\n{}", wrapped(meaning, 6))).collect()
}

/// The flags of single subcommands are left to their own help.
fn options(command: &Command) -> String {
    let mut text = String::new();
    for flag in command.flags.iter().copied().filter(|&flag| command.owners(flag).is_empty()) {
        if let Some((heading, _)) = command.flag_groups.iter().find(|(_, first)| *first == flag.name) {
            let gap = if text.is_empty() { "" } else { "\n" };
            text += &format!("{gap} {heading}:\n");
        }
        text += &option(flag, &explanation(flag));
    }
    text
}

/// One line for each flag of the connection. The manual has the details.
fn common_options(command: &Command) -> String {
    let summaries = ["The agent's address", "Errors to stderr", "A token", "A file with a token"];
    let line = |(flag, summary): (Flag, &str)| {
        option(flag, &format!("{summary}, or {}.", flag.env.unwrap_or_default()))
    };
    CONNECTION_FLAGS.into_iter().zip(summaries).filter(|_| command.connects).map(line).collect()
}

/// An entry of the list of options: the flag's form and its description.
fn option(flag: Flag, description: &str) -> String {
    let (form, text) = (format!("  {}", flag.form()), wrapped(description, EXPLANATION_COLUMN));
    match form.len() + 1 < EXPLANATION_COLUMN {
        true => format!("{form:EXPLANATION_COLUMN$}{}", text.trim_start()),
        false => format!("{form}\n{text}"),
    }
}

/// The description of a flag in the list of all flags. It begins with the subcommands that the flag is limited to.
pub(crate) fn scoped_explanation(command: &Command, flag: Flag) -> String {
    match &command.owners(flag)[..] {
        [] => explanation(flag),
        owners => format!("For {}: {}", listed(owners), explanation(flag)),
    }
}

/// The description of a flag, with its default and environment variable.
fn explanation(flag: Flag) -> String {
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
            let of_subcommands = command.subcommands.iter().map(|it| subcommand(command, it) + "\n");
            let text: String = of_subcommands.chain([text]).collect();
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
    fn subcommands_name_existing_flags_and_have_valid_examples() {
        for command in COMMANDS {
            for subcommand in command.subcommands {
                let name = subcommand.name;
                assert!(subcommand.flags.iter().all(|flag| command.flag(flag).is_some()), "flags of {name}");
                assert!(!subcommand.examples.is_empty(), "examples of {name}");

                for (line, _) in subcommand.examples {
                    let (_, rest) = line.split_once(&format!("serf {}", command.name)).expect(line);
                    let words: Vec<_> =
                        rest.split_whitespace().take_while(|it| *it != "|").map(Text::from).collect();
                    assert_eq!(command.check_flags(name, &command.parse(&words).expect(line)), Ok(()));
                }
            }
        }
    }

    #[test]
    fn text_is_wrapped_between_words() {
        let text = wrapped(&"four ".repeat(40), 4);
        assert!(text.lines().all(|line| line.starts_with("    four") && line.len() <= WIDTH));
        assert_eq!(text.split_whitespace().count(), 40);
    }
}
