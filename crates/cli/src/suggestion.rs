//! The corrected command line in an error, ready to paste into a shell.

use std::fmt;

use serfdom_client::Text;
use serfdom_discovery::shell::shell_word;

use crate::command::Command;
use crate::flags::{Flag, Flags, Kind};

/// The placeholders of values that must stay out of logs.
const SECRETS: [&str; 2] = ["TOKEN", "KEY"];

/// A copy of a command line to edit and print.
pub(crate) struct Suggestion<'a> {
    command: &'a Command,
    flags: Vec<(Flag, String)>,
    arguments: Vec<Text>,
    /// The arguments after `--`.
    literals: Vec<Text>,
}

impl<'a> Suggestion<'a> {
    pub(crate) fn of(command: &'a Command, flags: &Flags) -> Self {
        let (arguments, literals) = flags.split_arguments();
        Self { command, flags: flags.all_given(), arguments: arguments.to_vec(), literals: literals.to_vec() }
    }

    pub(crate) fn with(mut self, name: &str, value: &str) -> Self {
        self.flags.extend(self.command.flag(name).map(|flag| (flag, value.to_owned())));
        self
    }

    /// Turns the arguments into values of a flag, except for the `kept` words, and switches that lack their dash.
    pub(crate) fn arguments_as(mut self, name: &str, kept: &[&str]) -> Self {
        for word in [std::mem::take(&mut self.arguments), std::mem::take(&mut self.literals)].concat() {
            if kept.iter().any(|kept| word == *kept) {
                self.arguments.push(word);
            } else if self.command.flag(&word.to_string()).is_some_and(|flag| flag.kind == Kind::Switch) {
                self = self.with(&word.to_string(), "true");
            } else {
                self = self.with(name, &word.to_string());
            }
        }
        self
    }
}

impl fmt::Display for Suggestion<'_> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let quoted = |words: &[Text]| words.iter().map(shell_word).collect::<Vec<_>>();
        let (arguments, literals) = (quoted(&self.arguments), quoted(&self.literals));
        let flags: Vec<_> = self.flags.iter().map(|(flag, value)| flag_word(*flag, value)).collect();
        let end = Vec::from_iter((!literals.is_empty()).then(|| "--".to_owned()));

        let words = match self.command.has_trailing_flags {
            true => [arguments, flags, end, literals],
            false => [flags, end, arguments, literals],
        };
        write!(formatter, "serf {}", self.command.name)?;
        words.iter().flatten().try_for_each(|word| write!(formatter, " {word}"))
    }
}

fn flag_word(flag: Flag, value: &str) -> String {
    if flag.kind == Kind::Switch && value == "true" {
        return format!("-{}", flag.name);
    }

    // The KEY of a list is that of a tag.
    let is_secret = flag.kind == Kind::Text && SECRETS.contains(&flag.value);
    format!("-{}={}", flag.name, shell_word(if is_secret { flag.value } else { value }))
}
