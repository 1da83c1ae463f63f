//! `serf manual`: prints or installs manual pages.

use std::mem::take;

use roff::{Inline, Roff, bold, italic, roman};
use serfdom_client::os_error;

use crate::command::{CONNECTION_FLAGS, Command, Result, Subcommand};
use crate::commands::{COMMANDS, named, version};
use crate::flags::{Flag, Flags};
use crate::help::{scoped_explanation, sections};
use crate::output::Output;

pub(crate) const COMMAND: Command = Command {
    name: "manual",
    synopsis: "Print manual pages",
    usage: "[options] [COMMAND]",
    about: "Print the man page for one command, or for serf as a whole. You do not need a running agent.",
    flags: &[
        Flag::text("dir", "DIR")
            .help("Write all pages to this directory, which must exist: serf.1, serf-agent.1 and so on."),
        Flag::text("markup", "MARKUP")
            .or("roff")
            .help("Choose roff for `man`, or markdown for a single page that covers all commands."),
    ],
    connects: false,
    failure: "The command does not exist, or a page could not be written.",
    examples: &[
        ("serf manual members | man -l -", "Read a command's man page."),
        ("serf manual -dir=/usr/local/share/man/man1", "Install all pages."),
    ],
    run,
    ..Command::PLAIN
};

fn run(flags: &Flags, out: &mut Output) -> Result {
    let dir = flags.text("dir");
    let text = match (&*flags.text("markup"), flags.arguments.first(), &*dir) {
        ("markdown", None, "") => reference(),
        ("markdown", ..) => {
            Err("-markup=markdown prints one page about all commands: omit -dir and the command name.")?
        }
        ("roff", None, "") => overview(),
        ("roff", Some(name), "") => page(named(&name.to_string())?),
        ("roff", None, _) => install(&dir)?,
        ("roff", Some(_), _) => Err("-dir writes the pages of all commands: omit the command name.")?,
        (other, ..) => Err(format!("Invalid markup '{other}': use roff or markdown."))?,
    };
    out.line(text.trim_end());
    Ok(())
}

/// Writes all manual pages to a directory. Returns the message for the user.
fn install(dir: &str) -> Result<String> {
    let pages = COMMANDS.iter().map(|command| (format!("serf-{}.1", command.name), page(command)));
    for (name, text) in [("serf.1".into(), overview())].into_iter().chain(pages) {
        let path = std::path::Path::new(dir).join(name);
        let not_written = |error| format!("Error writing {}: {}", path.display(), os_error(&error));
        std::fs::write(&path, text).map_err(not_written)?;
    }
    Ok(format!("{} pages written to {dir}", COMMANDS.len() + 1))
}

/// The manual page of a command, `serf-NAME(1)`.
fn page(command: &Command) -> String {
    let option = |flag: Flag| {
        let form = flag.form();
        entry(
            [bold(&form[..form.len() - flag.value.len()]), italic(flag.value)],
            &scoped_explanation(command, flag),
        )
    };
    let variable = |it: Flag| Some(entry([bold(it.env?)], &format!("Used if `-{}` is not given.", it.name)));
    let mut output = paragraphs(command.output);
    if !command.document.is_empty() {
        output.extend([paragraphs("Example with `-format=json`:")]);
        output.control("PP", []).control("RS", ["4"]).control("nf", []);
        output.text([roman(command.document)]).control("fi", []).control("RE", []);
    }
    let codes =
        command.exit_codes().into_iter().map(|(code, meaning)| entry([roman(code.to_string())], meaning));
    let sections = vec![
        ("SYNOPSIS", Roff::from_iter([bold(format!("serf {}", command.name)), italic(command.usage)])),
        ("DESCRIPTION", paragraphs(command.about)),
        ("SUBCOMMANDS", command.subcommands.iter().map(|it| subsection(command, it)).collect()),
        ("OPTIONS", command.flags().map(option).collect()),
        ("OUTPUT", output),
        ("EXIT STATUS", Roff::from_iter(codes)),
        ("ENVIRONMENT", command.flags().filter_map(variable).collect()),
        ("EXAMPLES", examples(command.examples)),
        ("SEE ALSO", paragraphs("`serf`(1)")),
    ];
    render(&format!("serf-{}", command.name), command.synopsis, sections)
}

/// The part of a manual page about one subcommand.
fn subsection(command: &Command, subcommand: &Subcommand) -> Roff {
    let mut text = Roff::new();
    text.control("SS", [subcommand.name]).control("nf", []);
    for usage in subcommand.usages(command) {
        text.text([bold(usage)]);
    }

    text.control("fi", []).extend([
        paragraphs(subcommand.about),
        paragraphs(subcommand.output),
        paragraphs(&format!("Exit code 1: {}", subcommand.failure)),
        examples(subcommand.examples),
    ]);
    text
}

fn examples(examples: &[(&str, &str)]) -> Roff {
    examples.iter().map(|&(line, meaning)| entry([bold(line)], meaning)).collect()
}

/// The manual page of the program, `serf(1)`.
fn overview() -> String {
    let about = "You run `serf agent` on each machine, and the agents form a cluster. The other commands \
        talk to an agent, usually the one on the same machine. Each command has its own manual page.";
    let command =
        |it: &&Command| entry(prose(&format!("`serf-{}`(1)", it.name)), &format!("{}.", it.synopsis));
    let codes = [
        entry([roman("0")], "Success."),
        entry([roman("1")], "Failure. Most commands print the error to standard output."),
        entry([roman("127")], "The command is missing or unknown."),
    ];
    let sections = vec![
        ("SYNOPSIS", Roff::from_iter([bold("serf"), italic("COMMAND [options] [arguments]")])),
        ("DESCRIPTION", paragraphs(about)),
        ("COMMANDS", COMMANDS.iter().map(command).collect()),
        ("EXIT STATUS", Roff::from_iter(codes)),
    ];
    render("serf", "cluster membership, failure detection, events and queries", sections)
}

/// Formats a page with the macros of `man`. Leaves out empty sections.
fn render(name: &str, synopsis: &str, sections: Vec<(&str, Roff)>) -> String {
    let mut page = Roff::new();
    page.control("TH", [&*name.to_uppercase(), "1", "\"\"", &format!("serf {}", version::VERSION), "Serf"]);
    page.control("SH", ["NAME"]).text([roman(format!("{name} - {synopsis}"))]);
    for (heading, body) in sections.into_iter().filter(|(_, body)| *body != Roff::new()) {
        page.control("SH", [heading]).extend([body]);
    }
    page.render()
}

fn paragraphs(text: &str) -> Roff {
    text.lines().map(|line| take(Roff::new().control("PP", []).text(prose(line)))).collect()
}

/// A term and its description.
fn entry(term: impl Into<Vec<Inline>>, description: &str) -> Roff {
    take(Roff::new().control("TP", []).text(term).text(prose(description)))
}

/// Text between backticks becomes bold.
fn prose(text: &str) -> Vec<Inline> {
    text.split('`').enumerate().map(|(at, it)| if at % 2 == 1 { bold(it) } else { roman(it) }).collect()
}

const HEAD: &str = "\
# Commands

Flags, output and exit codes of every command. This page is generated by `serf manual -markup=markdown`.
`serf COMMAND -h` prints a shorter version, and `serf manual COMMAND | man -l -` shows the manual page.

Common to all commands:

- **Flags** are written as `-name=value` or `-name value`, with one dash or two. Switches are written as `-name` or
  `-name=false`. Flags end at `--`, or at the first other argument. Only
  `checks`, `deploy`, `doctor`, `drain`, `history`, `invite`, `kv`, `once`, `reload`, `render`, `revoke`, `services`, `setup`, `token` and `trust` also take flags after arguments.
- **A misplaced flag** is refused, and the error shows the corrected line. If a payload looks like a flag, put `--` in
  front of it. [Some of HashiCorp's flags](hashicorp-serf.md#misplaced-and-repeated-flags) only get a note.
- **A repeated flag** adds to its list if it is marked as repeatable. Otherwise the last value wins, so you can override
  a wrapper script's defaults. You get a note, except for a setting such as `-rpc-addr`, `-format` or `-timeout`.
- **`-node`, `-where` and `-service` select members** in `members`, `query` and `restart`. A member must have one of the
  names, all of the tags, and the service. `drain` and `services weight` take `-node` and `-where` in the same way.
- **`-dry-run`**, or `-dry`, shows what a command would do and changes nothing. It goes by what the agent knows, so a member
  may still refuse the real change. In JSON, `event`, `keys`, `query` and `restart` print `dry_run`, the `batches` of member
  names, and the `skipped` members with their reasons.
- **Results and errors** go to standard output, as in HashiCorp's Serf. Flag errors and notes go to standard error. So do the
  errors of `containers`, `inventory`, `kv`, `once`, `render` and `setup`, of the subcommands of `token`, of a rotation of `keys`, and of a `query` with `-results` or `-at-a-time`. With
  `-errors-stderr` or `SERF_ERRORS_STDERR=1`, all errors go to standard error. The exit code is 0 for success, 1 for
  failure, and 127 for an unknown command.
- **`-format=json`** prints the result as a JSON document. If the agent is not reached or rejects the request, the error is
  a line of text, as without the flag: check the exit code first. Commands that run until interrupted (`monitor`,
  `members -watch`) print one document per line, and the reason for their end to standard error. Invalid UTF-8 in names and
  texts becomes U+FFFD. Later versions may add fields to documents.
- **On a terminal**, `members` and `keys -list` print tables with a heading and colours, and control characters in text
  from other nodes are escaped. Colours are off if `NO_COLOR` is set, or if `TERM` is `dumb` or missing. Output to a pipe or
  a file never has headings or colours.
- **A closed pipe** (`serf monitor | head -1`) ends the command without an error. A full disk is an error.
  In both cases a rolling query fails before its next batch, and `render -to` continues to write its file.
- **Timeouts**: connecting takes at most 10 seconds. A response has no time limit; Ctrl-C stops waiting.
";

/// The command reference in Markdown, which is checked in as `docs/reference/commands.md`.
fn reference() -> String {
    let row = |command: &&Command| format!("| [`{0}`](#{0}) | {1} |\n", command.name, cell(command.synopsis));
    let connection = "\n## Connection flags\n\nAll commands that connect to an agent have these flags:\n";
    sections([
        (HEAD, "\n| command | |\n|---|---|\n".to_owned() + &COMMANDS.iter().map(row).collect::<String>()),
        (connection, flag_table(&Command { flags: &CONNECTION_FLAGS, ..Command::PLAIN })),
        ("", COMMANDS.iter().copied().map(chapter).collect()),
    ])
}

fn chapter(command: &Command) -> String {
    let link =
        if command.connects { "The [connection flags](#connection-flags) are also valid." } else { "" };
    sections([
        ("\n## ", format!("{}\n\n    {}\n", command.name, command.usage_line())),
        ("", markdown(command.about) + &flag_table(command)),
        ("", markdown(link) + &markdown(command.output)),
        ("\n```json\n", code(command.document)),
        ("\nExit code 1: ", format!("{}\n", command.failure)),
        (
            "",
            command
                .other_codes
                .iter()
                .map(|(code, meaning)| format!("\nExit code {code}: {meaning}\n"))
                .collect(),
        ),
        ("\n```sh\n", script(command.examples)),
        ("", command.subcommands.iter().map(|it| subchapter(command, it)).collect()),
    ])
}

fn subchapter(command: &Command, subcommand: &Subcommand) -> String {
    sections([
        ("\n### ", format!("{} {}\n", command.name, subcommand.name)),
        ("\n    ", subcommand.usages(command).join("\n    ") + "\n"),
        ("", markdown(subcommand.about) + &markdown(subcommand.output)),
        ("\nExit code 1: ", format!("{}\n", subcommand.failure)),
        ("\n```sh\n", script(subcommand.examples)),
    ])
}

/// Makes a Markdown paragraph of each line.
fn markdown(text: &str) -> String {
    text.lines().map(|line| format!("\n{line}\n")).collect()
}

/// The content of a code block, with its closing fence.
fn code(text: &str) -> String {
    if text.is_empty() { String::new() } else { format!("{}\n```\n", text.trim_end()) }
}

fn script(examples: &[(&str, &str)]) -> String {
    code(&examples.iter().map(|(line, about)| format!("# {about}\n{line}\n")).collect::<String>())
}

fn flag_table(command: &Command) -> String {
    let row =
        |&flag: &Flag| format!("| `{}` | {} |\n", flag.form(), cell(&scoped_explanation(command, flag)));
    sections([("\n| flag | |\n|---|---|\n", command.flags.iter().map(row).collect())])
}

/// Escapes text for a cell of a Markdown table.
fn cell(text: &str) -> String {
    text.replace('|', "\\|").replace('<', "&lt;")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reference_names_the_commands_that_take_flags_after_arguments() {
        let sentence = HEAD.lines().find(|line| line.contains("flags after arguments")).expect("the rule");
        for command in COMMANDS {
            let is_named = sentence.contains(&format!("`{}`", command.name));
            assert_eq!(is_named, command.has_trailing_flags, "{}", command.name);
        }
    }

    #[test]
    fn pages_have_all_flags_and_commands() {
        for command in COMMANDS {
            let text = page(command);
            for flag in command.flags() {
                let name = format!("\n\\fB\\-{}", flag.name.replace('-', "\\-"));
                assert!(text.contains(&name), "{}", flag.name);
            }
            assert!(overview().contains(&format!("serf\\-{}", command.name.replace('-', "\\-"))));
        }
    }
}
