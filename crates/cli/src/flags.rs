//! Command-line flags. Each command has a table of its flags, which is used for parsing and for help texts.
//!
//! The syntax is that of Go's `flag` package: `-name value` or `-name=value`, with one dash or two. Parsing stops
//! at the first argument that is not a flag.

use std::borrow::Cow;
use std::ffi::OsString;

use serfdom_agent::config::duration::GoDuration;
use serfdom_agent::text::{nearest, quote};

use crate::help::form;

/// The type of a flag's value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// `-name` or `-name=BOOL`. Never takes the next argument.
    Switch,
    Text,
    Integer,
    /// A Go duration, such as `1m30s`.
    Duration,
    /// Text. Repeatable; all values are kept.
    List,
}

/// An entry in the flag table of a command.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Flag {
    pub(crate) name: &'static str,
    pub(crate) kind: Kind,
    /// Placeholder for the value in help texts.
    pub(crate) value: &'static str,
    /// Value if the flag is not given, written as on the command line.
    pub(crate) default: &'static str,
    /// Variable that overrides the default unless it is empty.
    pub(crate) env: Option<&'static str>,
    pub(crate) help: &'static str,
}

impl Flag {
    pub(crate) const fn switch(name: &'static str) -> Self {
        Self { name, kind: Kind::Switch, value: "", default: "false", env: None, help: "" }
    }

    pub(crate) const fn text(name: &'static str, value: &'static str) -> Self {
        Self { name, kind: Kind::Text, value, default: "", env: None, help: "" }
    }

    pub(crate) const fn integer(name: &'static str, value: &'static str) -> Self {
        Self { kind: Kind::Integer, default: "0", ..Self::text(name, value) }
    }

    pub(crate) const fn duration(name: &'static str, value: &'static str) -> Self {
        Self { kind: Kind::Duration, default: "0s", ..Self::text(name, value) }
    }

    pub(crate) const fn list(name: &'static str, value: &'static str) -> Self {
        Self { kind: Kind::List, ..Self::text(name, value) }
    }

    pub(crate) const fn help(self, help: &'static str) -> Self {
        Self { help, ..self }
    }

    pub(crate) const fn or(self, default: &'static str) -> Self {
        Self { default, ..self }
    }

    pub(crate) const fn env(self, variable: &'static str) -> Self {
        Self { env: Some(variable), ..self }
    }
}

/// The parsed flags, and the arguments after them.
#[derive(Debug)]
pub(crate) struct Flags {
    table: Vec<Flag>,
    /// In the order of the command line.
    given: Vec<(&'static str, String)>,
    pub(crate) arguments: Vec<OsString>,
    /// Whether `--` ended the flags. Later arguments are then never meant as flags.
    ended: bool,
}

/// Adds a valid example to the message about a missing or invalid value.
fn with_example(message: &str, flag: Flag) -> String {
    let name = flag.name;
    let example = match flag.kind {
        Kind::Duration => {
            format!("a number with a unit, as in -{name}=500ms, -{name}=10s or -{name}=1m30s")
        }
        Kind::Integer => format!("a whole number, as in -{name}=3"),
        Kind::Switch => format!("-{name}, -{name}=true or -{name}=false"),
        Kind::Text | Kind::List => form(flag),
    };
    format!("{message}\nWrite {example}.")
}

/// Parses a command line. The first line of an error is as in Go's `flag` package, and the second is a hint, if any.
/// The error is empty for a help flag with a value, such as `-help=1`: only the help is printed.
pub(crate) fn parse(table: impl IntoIterator<Item = Flag>, arguments: &[OsString]) -> Result<Flags, String> {
    let mut flags =
        Flags { table: table.into_iter().collect(), given: Vec::new(), arguments: Vec::new(), ended: false };
    let mut rest = arguments;
    while let Some((first, tail)) = rest.split_first() {
        let argument = first.to_string_lossy();
        let name = match argument.strip_prefix('-') {
            None | Some("") => break,
            Some("-") => {
                flags.ended = true;
                rest = tail;
                break;
            }
            Some(name) => name.strip_prefix('-').unwrap_or(name),
        };
        rest = tail;
        if name.is_empty() || name.starts_with(['-', '=']) {
            return Err(format!("bad flag syntax: {argument}"));
        }
        let (name, value) = match name.split_once('=') {
            Some((name, value)) => (name, Some(value.to_owned())),
            None => (name, None),
        };
        let Some(&flag) = flags.table.iter().find(|flag| flag.name == name) else {
            if ["h", "help"].contains(&name) {
                return Err(String::new());
            }
            let meant = nearest(name, flags.table.iter().map(|flag| flag.name));
            let hint = meant.map(|meant| format!("\nDid you mean -{meant}?")).unwrap_or_default();
            return Err(format!("flag provided but not defined: -{name}{hint}"));
        };
        // Reject invalid UTF-8: a lossy conversion would change names and paths.
        let not_utf8 = |value: &[u8]| format!("invalid value {} for flag -{name}: not UTF-8", quote(value));
        let value = match (value, flag.kind) {
            (Some(_), _) if first.to_str().is_none() => {
                let bytes = first.as_encoded_bytes();
                let at = bytes.iter().position(|&byte| byte == b'=').map_or(0, |at| at + 1);
                return Err(not_utf8(&bytes[at..]));
            }
            (Some(value), _) => value,
            (None, Kind::Switch) => "true".to_owned(),
            (None, _) => {
                let (next, tail) = rest
                    .split_first()
                    .ok_or_else(|| with_example(&format!("flag needs an argument: -{name}"), flag))?;
                rest = tail;
                next.to_str().ok_or_else(|| not_utf8(next.as_encoded_bytes()))?.to_owned()
            }
        };
        check(flag, &value)?;
        flags.given.push((flag.name, value));
    }
    flags.arguments = rest.to_vec();
    Ok(flags)
}

fn check(flag: Flag, value: &str) -> Result<(), String> {
    let (name, shown) = (flag.name, quote(value.as_bytes()));
    let message = match flag.kind {
        Kind::Text | Kind::List => return Ok(()),
        Kind::Switch if boolean(value).is_some() => return Ok(()),
        Kind::Switch => format!("invalid boolean value {shown} for -{name}: parse error"),
        Kind::Integer => match integer(value) {
            Ok(_) => return Ok(()),
            Err(reason) => format!("invalid value {shown} for flag -{name}: {reason}"),
        },
        Kind::Duration if value.parse::<GoDuration>().is_ok() => return Ok(()),
        Kind::Duration => format!("invalid value {shown} for flag -{name}: parse error"),
    };
    Err(with_example(&message, flag))
}

impl Flags {
    /// Also parses the flags between and after the arguments.
    pub(crate) fn with_trailing(mut self) -> Result<Self, String> {
        let mut kept = 1;
        while !self.ended && kept < self.arguments.len() {
            let rest = parse(self.table.clone(), &self.arguments.split_off(kept))?;
            self.given.extend(rest.given);
            self.arguments.extend(rest.arguments);
            self.ended = rest.ended;
            kept += 1;
        }
        Ok(self)
    }

    /// Whether a switch is on. A value from the environment that is not a boolean turns it on.
    pub(crate) fn is_on(&self, name: &str) -> bool {
        boolean(&self.value(name, Kind::Switch)).unwrap_or(true)
    }

    /// `None` if the flag was not on the command line.
    pub(crate) fn given_text(&self, name: &str) -> Option<&str> {
        debug_assert_eq!(self.row(name).kind, Kind::Text);
        self.last(name)
    }

    /// The value in JSON. `None` if the flag was not on the command line.
    pub(crate) fn given(&self, name: &str) -> Option<serde_json::Value> {
        let text = self.last(name)?;
        Some(match self.row(name).kind {
            Kind::Switch => boolean(text)?.into(),
            Kind::Integer => integer(text).ok()?.into(),
            Kind::List => self.list(name).into(),
            Kind::Text | Kind::Duration => text.into(),
        })
    }

    pub(crate) fn integer(&self, name: &str) -> i64 {
        integer(&self.value(name, Kind::Integer)).expect("value was checked by parse")
    }

    pub(crate) fn duration(&self, name: &str) -> GoDuration {
        self.value(name, Kind::Duration).parse().expect("value was checked by parse")
    }

    pub(crate) fn text(&self, name: &str) -> String {
        self.value(name, Kind::Text)
    }

    /// All values of a list flag.
    pub(crate) fn list(&self, name: &str) -> Vec<String> {
        self.lists(&[name])
    }

    /// All values of several list flags, in the order of the command line.
    pub(crate) fn lists(&self, names: &[&str]) -> Vec<String> {
        debug_assert!(names.iter().all(|name| self.row(name).kind == Kind::List));
        self.given.iter().filter(|(given, _)| names.contains(given)).map(|(_, value)| value.clone()).collect()
    }

    /// The first argument that names a flag but was not parsed, because it follows another argument.
    pub(crate) fn flag_after_arguments(&self) -> Option<Cow<'_, str>> {
        let mut arguments = self.arguments.iter().map(|argument| argument.to_string_lossy());
        arguments.find(|argument| {
            let name = argument.strip_prefix("--").or_else(|| argument.strip_prefix('-')).unwrap_or("");
            let name = name.split('=').next().unwrap_or(name);
            !self.ended && self.table.iter().any(|flag| flag.name == name)
        })
    }

    fn row(&self, name: &str) -> Flag {
        *self.table.iter().find(|flag| flag.name == name).expect("flag is in the command's table")
    }

    fn last(&self, name: &str) -> Option<&str> {
        self.given.iter().rev().find(|(given, _)| *given == name).map(|(_, value)| value.as_str())
    }

    fn value(&self, name: &str, kind: Kind) -> String {
        let flag = self.row(name);
        assert_eq!(flag.kind, kind, "the table's kind of -{name}");
        let from_env = || {
            let value = flag.env.and_then(std::env::var_os)?;
            Some(value.to_string_lossy().into_owned()).filter(|text| !text.is_empty())
        };
        let given = self.last(name).map(str::to_owned);
        given.or_else(from_env).unwrap_or_else(|| flag.default.to_owned())
    }
}

fn boolean(text: &str) -> Option<bool> {
    match text {
        "1" | "t" | "T" | "true" | "TRUE" | "True" => Some(true),
        "0" | "f" | "F" | "false" | "FALSE" | "False" => Some(false),
        _ => None,
    }
}

/// Parses an integer like Go's `strconv.ParseInt` with base 0: with sign, base prefix and underscores.
fn integer(text: &str) -> Result<i64, &'static str> {
    const SYNTAX: &str = "parse error";
    let (negative, digits) = match text.as_bytes().first() {
        Some(b'-') => (true, &text[1..]),
        Some(b'+') => (false, &text[1..]),
        _ => (false, text),
    };
    let lower = digits.to_ascii_lowercase();
    let (radix, digits) = match lower.as_bytes() {
        [b'0', b'x', ..] => (16, &lower[2..]),
        [b'0', b'o', ..] => (8, &lower[2..]),
        [b'0', b'b', ..] => (2, &lower[2..]),
        [b'0', _, ..] => (8, &lower[1..]),
        _ => (10, &lower[..]),
    };
    // Underscores are valid only between digits. A base prefix counts as a digit, as in `0x_ff`.
    let misplaced = digits.ends_with('_') || digits.contains("__") || radix == 10 && digits.starts_with('_');
    if digits.is_empty() || misplaced {
        return Err(SYNTAX);
    }
    let mut value: i128 = 0;
    for character in digits.chars().filter(|&c| c != '_') {
        let digit = character.to_digit(radix).ok_or(SYNTAX)?;
        value = value.saturating_mul(i128::from(radix)).saturating_add(i128::from(digit));
    }
    i64::try_from(if negative { -value } else { value }).map_err(|_| "value out of range")
}

#[cfg(test)]
mod tests {
    use super::*;

    const TABLE: [Flag; 5] = [
        Flag::switch("coalesce").or("true"),
        Flag::text("addr", "HOST:PORT").or("here"),
        Flag::integer("factor", ""),
        Flag::duration("timeout", ""),
        Flag::list("tag", "KEY=VALUE"),
    ];

    fn read(arguments: &[&str]) -> Result<Flags, String> {
        let arguments: Vec<OsString> = arguments.iter().map(OsString::from).collect();
        parse(TABLE, &arguments)
    }

    #[test]
    fn missing_flags_have_their_defaults() {
        let flags = read(&[]).expect("valid flags");
        assert!(flags.is_on("coalesce"));
        assert_eq!(flags.given("coalesce"), None);
        assert_eq!(flags.text("addr"), "here");
        assert_eq!((flags.given("factor"), flags.integer("factor")), (None, 0));
        assert_eq!(flags.duration("timeout"), GoDuration::default());
        assert!(flags.list("tag").is_empty() && flags.arguments.is_empty());
    }

    #[test]
    fn every_flag_syntax_is_accepted() {
        for form in [&["-addr", "x"][..], &["-addr=x"], &["--addr", "x"], &["--addr=x"]] {
            assert_eq!(read(form).expect("valid flags").text("addr"), "x", "{form:?}");
        }
        let flags =
            read(&["-addr=1", "-addr", "-2", "-tag=a=b", "-tag", "c", "-coalesce=F"]).expect("valid flags");
        assert_eq!(flags.text("addr"), "-2", "the last one wins, and may look like a flag");
        assert_eq!(flags.list("tag"), ["a=b", "c"]);
        assert_eq!(flags.given("coalesce"), Some(false.into()));
        assert_eq!(read(&["-addr="]).expect("valid flags").text("addr"), "");
        let flags = read(&["-factor=-0x10", "-timeout=1.5s", "-timeout", "-2ms"]).expect("valid flags");
        assert_eq!((flags.integer("factor"), flags.duration("timeout").as_nanos()), (-16, -2_000_000));
    }

    #[test]
    fn parsing_stops_at_first_other_argument() {
        for (given, rest) in [
            (&["-coalesce", "false", "-addr=x"][..], &["false", "-addr=x"][..]),
            (&["--", "-addr=x"], &["-addr=x"]),
            (&["-", "-addr=x"], &["-", "-addr=x"]),
            (&["", "-addr=x"], &["", "-addr=x"]),
        ] {
            let flags = read(given).expect("valid flags");
            assert_eq!(flags.arguments, rest);
            assert_eq!(flags.text("addr"), "here");
        }
    }

    #[test]
    fn flags_after_arguments_are_detected() {
        for (given, flag_after_arguments) in [
            (&["x", "-addr=y"][..], Some("-addr=y")),
            (&["x", "--coalesce"], Some("--coalesce")),
            (&["x", "-5", "-", "--", "-other"], None),
            (&["--", "x", "-addr=y"], None),
            (&["-addr=y", "x"], None),
        ] {
            assert_eq!(
                read(given).expect("valid flags").flag_after_arguments().as_deref(),
                flag_after_arguments,
                "{given:?}"
            );
        }
    }

    #[test]
    fn error_messages_match_go() {
        for (given, message) in [
            (&["-foo"][..], "flag provided but not defined: -foo"),
            (&["--foo=1"], "flag provided but not defined: -foo"),
            (&["-addr"], "flag needs an argument: -addr"),
            (&["---x"], "bad flag syntax: ---x"),
            (&["-=x"], "bad flag syntax: -=x"),
            (&["--=x"], "bad flag syntax: --=x"),
            (&["-coalesce=x"], "invalid boolean value \"x\" for -coalesce: parse error"),
            (&["-coalesce="], "invalid boolean value \"\" for -coalesce: parse error"),
            (&["-timeout=abc"], "invalid value \"abc\" for flag -timeout: parse error"),
            (&["-timeout", "5"], "invalid value \"5\" for flag -timeout: parse error"),
            (&["-factor=x"], "invalid value \"x\" for flag -factor: parse error"),
            (
                &["-factor=9223372036854775808"],
                "invalid value \"9223372036854775808\" for flag -factor: value out of range",
            ),
            (&["-help=1"], ""),
        ] {
            assert_eq!(read(given).expect_err("refused").lines().next().unwrap_or_default(), message);
        }
    }

    #[test]
    fn errors_have_hints() {
        for (given, hint) in [
            (&["-adr=x"][..], "Did you mean -addr?"),
            (&["-addr"], "Write -addr=HOST:PORT."),
            (&["-tag"], "Write -tag KEY=VALUE."),
            (&["-coalesce=x"], "Write -coalesce, -coalesce=true or -coalesce=false."),
            (
                &["-timeout=5"],
                "Write a number with a unit, as in -timeout=500ms, -timeout=10s or -timeout=1m30s.",
            ),
            (&["-factor=x"], "Write a whole number, as in -factor=3."),
            (&["-nosuch"], ""),
            (&["---x"], ""),
        ] {
            let error = read(given).expect_err("refused");
            assert_eq!(error.lines().nth(1).unwrap_or_default(), hint, "{given:?}");
        }
    }

    #[test]
    fn integers_of_every_base_are_parsed() {
        for (text, value) in [
            ("0", 0),
            ("-7", -7),
            ("+7", 7),
            ("0x1F", 31),
            ("0o17", 15),
            ("017", 15),
            ("0b101", 5),
            ("0_17", 15),
            ("0x_ff", 255),
            ("1_000", 1000),
            ("9223372036854775807", i64::MAX),
            ("-9223372036854775808", i64::MIN),
        ] {
            assert_eq!(integer(text), Ok(value), "{text}");
        }
        for text in ["", "-", "0x", "1__0", "0x1_", "0x1__2", "_1", "08", "1.0", " 1", "--1"] {
            assert_eq!(integer(text), Err("parse error"), "{text}");
        }
    }
}
