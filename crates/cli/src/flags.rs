//! Command-line flags. Each command has a table of its flags, which is used for parsing and for help texts.
//!
//! The syntax is that of Go's `flag` package: `-name value` or `-name=value`, with one dash or two. Parsing stops
//! at the first argument that is not a flag.

use std::fmt;

use serde_json::Value;
use serfdom::text::{clean, quote, variable};
use serfdom_agent::config::duration::GoDuration;
use serfdom_client::Text;
use serfdom_support::text::nearest;

/// The remedy for an argument that was taken for a flag.
pub(crate) const DASH_HINT: &str = "Write -- before the arguments if one of them begins with '-'.";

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
    /// The key of the agent's configuration that the flag sets.
    pub(crate) key: Option<&'static str>,
    pub(crate) help: &'static str,
}

impl Flag {
    pub(crate) const fn text(name: &'static str, value: &'static str) -> Self {
        Self { name, kind: Kind::Text, value, default: "", env: None, key: None, help: "" }
    }

    pub(crate) const fn switch(name: &'static str) -> Self {
        Self { kind: Kind::Switch, default: "false", ..Self::text(name, "") }
    }

    pub(crate) const fn integer(name: &'static str) -> Self {
        Self { kind: Kind::Integer, default: "0", ..Self::text(name, "N") }
    }

    pub(crate) const fn duration(name: &'static str) -> Self {
        Self { kind: Kind::Duration, default: "0s", ..Self::text(name, "DURATION") }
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

    /// The flag with a placeholder for its value, such as `-name=VALUE`.
    pub(crate) fn form(self) -> String {
        match self.kind {
            // The switch is on by default, so only `=false` has an effect.
            Kind::Switch if self.default == "true" => format!("-{}=false", self.name),
            Kind::Switch => format!("-{}", self.name),
            // The value itself contains `=`, so a space is easier to read.
            _ if self.value.contains('=') => format!("-{} {}", self.name, self.value),
            _ => format!("-{}={}", self.name, self.value),
        }
    }

    /// Converts a value to JSON.
    fn parse(self, text: &str) -> Result<Value, FlagError> {
        let value = match self.kind {
            Kind::Text | Kind::List => Ok(text.into()),
            Kind::Switch => boolean(text).map(Value::from).ok_or("parse error"),
            Kind::Integer => integer(text).map(Value::from),
            Kind::Duration => text.parse::<GoDuration>().map(|_| text.into()).map_err(|_| "parse error"),
        };
        let (name, text) = (self.name, quote(text.as_bytes()));
        value.map_err(|reason| match self.kind {
            Kind::Switch => self.with_example(&format!("invalid boolean value {text} for -{name}: {reason}")),
            _ => self.with_example(&format!("invalid value {text} for flag -{name}: {reason}")),
        })
    }

    /// Adds a valid example to the message about a missing or invalid value.
    fn with_example(self, message: &str) -> FlagError {
        let flag = format!("-{}", self.name);
        let example = match self.kind {
            Kind::Duration => format!("a number with a unit, as in {flag}=500ms, {flag}=10s or {flag}=1m30s"),
            Kind::Integer => format!("a whole number, as in {flag}=3"),
            Kind::Switch => format!("{flag}, {flag}=true or {flag}=false"),
            Kind::Text | Kind::List => self.form(),
        };
        format!("{message}\nWrite {example}.").into()
    }
}

/// Why a command line is invalid.
#[derive(Debug)]
pub(crate) struct FlagError {
    /// The first line is as in Go's `flag` package; a hint may follow. It is empty for a help flag with a value, such
    /// as `-help=1`: only the help is printed.
    message: String,
    /// The name of the flag, if the command does not have it.
    pub(crate) unknown: Option<String>,
    /// A guess at the flag that was meant, as a line that follows the first one.
    pub(crate) guess: Option<String>,
}

impl From<String> for FlagError {
    fn from(message: String) -> Self {
        Self { message, unknown: None, guess: None }
    }
}

impl fmt::Display for FlagError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut lines: Vec<_> = self.message.split('\n').collect();
        lines.splice(1..1, self.guess.as_deref());
        f.write_str(&lines.join("\n"))
    }
}

/// What the command line of one command may contain.
#[derive(Debug)]
pub(crate) struct Syntax {
    pub(crate) flags: Vec<Flag>,
    /// Whether flags may follow arguments.
    pub(crate) has_trailing_flags: bool,
    /// Whether the arguments are arbitrary data, such as a negative number.
    pub(crate) handles_data: bool,
}

impl Syntax {
    /// `-dry` and `-dry-run` are two spellings of one flag.
    fn flag(&self, name: &str) -> Option<Flag> {
        let is_preview = |name| matches!(name, "dry" | "dry-run");
        self.flags
            .iter()
            .copied()
            .find(|flag| flag.name == name || (is_preview(flag.name) && is_preview(name)))
    }

    /// The first word that is neither a flag nor a flag's value. Unknown flags count as switches.
    pub(crate) fn first_argument<'a>(&self, words: &'a [Text]) -> Option<&'a Text> {
        let mut words = words.iter();
        loop {
            let word = words.next()?;
            let Some((name, value)) = split(word) else { return Some(word) };
            if value.is_none() && self.flag(&name).is_some_and(|flag| flag.kind != Kind::Switch) {
                words.next();
            }
        }
    }
}

/// The parsed flags of a command, and its other arguments.
#[derive(Debug)]
pub(crate) struct Flags {
    syntax: Syntax,
    /// In the order of the command line.
    given: Vec<(&'static str, Value)>,
    pub(crate) arguments: Vec<Text>,
    /// The number of arguments before `--`, if that ended the flags. Later arguments are never meant as flags.
    ended_at: Option<usize>,
    /// Each flag whose value was the next word although that names a flag, with the flag that it names.
    pub(crate) taken_as_values: Vec<(Flag, Flag)>,
}

impl Flags {
    /// An empty command line.
    pub(crate) fn new(syntax: Syntax) -> Self {
        Self { syntax, given: Vec::new(), arguments: Vec::new(), ended_at: None, taken_as_values: Vec::new() }
    }

    /// Parses a command line.
    pub(crate) fn parse(syntax: Syntax, words: &[Text]) -> Result<Self, FlagError> {
        let (mut flags, mut words) = (Self::new(syntax), words.iter());
        while let Some(word) = words.next() {
            // `NAME -- PAYLOAD`. As the last word, `--` is itself the payload.
            if *word == "--" && flags.ended_at.is_none() && flags.arguments.len() == 1 && words.len() == 1 {
                flags.ended_at = Some(1);
                continue;
            }
            let takes_flags =
                flags.ended_at.is_none() && (flags.arguments.is_empty() || flags.syntax.has_trailing_flags);
            let follows_data = flags.syntax.handles_data && !flags.arguments.is_empty();
            let is_negative_number = follows_data && matches!(word.as_bytes(), [b'-', b'0'..=b'9', ..]);
            let may_be_flag = takes_flags && *word != "-" && !is_negative_number;
            let Some((name, value)) = split(word).filter(|_| may_be_flag) else {
                flags.arguments.push(word.clone());
                continue;
            };
            if *word == "--" {
                flags.ended_at = Some(flags.arguments.len());
                continue;
            }
            let hint = if follows_data { format!("\n{DASH_HINT}") } else { String::new() };
            if name.is_empty() || name.starts_with('-') {
                return Err(format!("bad flag syntax: {word}{hint}").into());
            }
            let Some(flag) = flags.syntax.flag(&name) else {
                if name == "h" || name == "help" {
                    return Err(String::new().into());
                }
                let meant = nearest(&name, flags.syntax.flags.iter().map(|flag| flag.name));
                let guess = meant.map(|meant| format!("Did you mean -{meant}?"));
                let message = format!("flag provided but not defined: -{name}{hint}");
                return Err(FlagError { message, unknown: Some(name), guess });
            };
            let value = value.or_else(|| (flag.kind == Kind::Switch).then_some(b"true"));
            if value.is_none() {
                let next = words.as_slice().first().and_then(flag_name).and_then(|it| flags.syntax.flag(&it));
                flags.taken_as_values.extend(next.map(|next| (flag, next)));
            }
            let value = value.or_else(|| words.next().map(Text::as_bytes));
            let value =
                value.ok_or_else(|| flag.with_example(&format!("flag needs an argument: -{name}")))?;
            // A lossy conversion would change names and paths.
            let not_utf8 = |_| format!("invalid value {} for flag -{name}: not UTF-8", quote(value));
            flags.given.push((flag.name, flag.parse(str::from_utf8(value).map_err(not_utf8)?)?));
        }
        Ok(flags)
    }

    /// The value in JSON. `None` if the flag was not on the command line.
    pub(crate) fn given(&self, name: &str) -> Option<Value> {
        let Flag { name, kind, .. } = self.row(name);
        let (_, last) = self.given.iter().rfind(|(given, _)| *given == name)?;
        Some(if kind == Kind::List { self.list(&[name]).into() } else { last.clone() })
    }

    /// Each flag on the command line with its value, in order.
    pub(crate) fn all_given(&self) -> Vec<(Flag, String)> {
        let text = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        self.given.iter().map(|(name, value)| (self.row(name), text(value))).collect()
    }

    /// Whether the command has this flag.
    pub(crate) fn has(&self, name: &str) -> bool {
        self.syntax.flag(name).is_some()
    }

    /// The arguments before `--`, and those after it.
    pub(crate) fn split_arguments(&self) -> (&[Text], &[Text]) {
        self.arguments.split_at(self.ended_at.unwrap_or(self.arguments.len()))
    }

    /// Whether the command line or the flag's variable replaces the default.
    pub(crate) fn is_set(&self, name: &str) -> bool {
        let variable = self.row(name).env.and_then(std::env::var_os).unwrap_or_default();
        self.given(name).is_some() || !clean(&variable.to_string_lossy()).is_empty()
    }

    /// A value from the environment that is not a boolean turns a switch on.
    pub(crate) fn is_on(&self, name: &str) -> bool {
        self.value(name).as_bool().expect("the flag is a switch")
    }

    pub(crate) fn integer(&self, name: &str) -> i64 {
        self.value(name).as_i64().expect("the flag is an integer")
    }

    pub(crate) fn duration(&self, name: &str) -> GoDuration {
        self.text(name).parse().expect("the flag is a duration")
    }

    pub(crate) fn text(&self, name: &str) -> String {
        self.value(name).as_str().expect("the flag is a text").to_owned()
    }

    /// `None` if the flag was not on the command line.
    pub(crate) fn given_text(&self, name: &str) -> Option<String> {
        self.given(name).map(|_| self.text(name))
    }

    /// All values of one or several list flags, in the order of the command line.
    pub(crate) fn list(&self, names: &[&str]) -> Vec<String> {
        debug_assert!(names.iter().all(|name| self.row(name).kind == Kind::List));
        let given = self.given.iter().filter(|(name, _)| names.contains(name));
        given.filter_map(|(_, value)| Some(value.as_str()?.to_owned())).collect()
    }

    /// The first argument that names a flag but was not parsed, because it follows another argument.
    pub(crate) fn flag_after_arguments(&self) -> Option<&Text> {
        let is_flag = |word| split(word).is_some_and(|(name, _)| self.syntax.flag(&name).is_some());
        self.arguments.iter().find(|word| self.ended_at.is_none() && is_flag(word))
    }

    /// Whether the argument at this position follows `--`, so that even `-` stands for itself.
    pub(crate) fn is_literal(&self, position: usize) -> bool {
        self.ended_at.is_some_and(|end| position >= end)
    }

    fn row(&self, name: &str) -> Flag {
        self.syntax.flag(name).expect("the flag is in the command's table")
    }

    /// The value from the command line, from the environment, or the default.
    fn value(&self, name: &str) -> Value {
        let flag = self.row(name);
        let variable = flag.env.and_then(std::env::var_os).unwrap_or_default();
        let variable = variable.to_string_lossy();
        let text = match clean(&variable) {
            "" => flag.default,
            text if flag.kind == Kind::Switch && variable::boolean(text) == Some(false) => "false",
            text => text,
        };
        // Only the variable of a switch can be invalid.
        self.given(name).or_else(|| flag.parse(text).ok()).unwrap_or(Value::Bool(true))
    }
}

/// The name in a word that looks like a flag.
pub(crate) fn flag_name(word: &Text) -> Option<String> {
    split(word).map(|(name, _)| name)
}

/// Splits `-name=value` or `--name=value`. `None` if the word has no dash.
fn split(word: &Text) -> Option<(String, Option<&[u8]>)> {
    let word = word.as_bytes().strip_prefix(b"-")?;
    let mut parts = word.strip_prefix(b"-").unwrap_or(word).splitn(2, |&byte| byte == b'=');
    Some((String::from_utf8_lossy(parts.next()?).into_owned(), parts.next()))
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
    let text = text.to_ascii_lowercase();
    let (sign, number) = text.split_at(usize::from(text.starts_with(['-', '+'])));
    let prefixes = [("0x", 16), ("0o", 8), ("0b", 2)];
    let prefixed = prefixes.iter().find_map(|&(prefix, radix)| Some((number.strip_prefix(prefix)?, radix)));
    let plain_radix = if number.starts_with('0') { 8 } else { 10 };
    let (digits, radix) = prefixed.unwrap_or((number, plain_radix));
    let digits = digits.replace('_', "");
    // Underscores are valid only between digits. A base prefix counts as a digit, as in `0x_ff`.
    if digits.is_empty()
        || number.split('_').any(str::is_empty)
        || digits.contains(|c: char| !c.is_digit(radix))
    {
        return Err("parse error");
    }
    i64::from_str_radix(&(sign.to_owned() + &digits), radix).map_err(|_| "value out of range")
}

#[cfg(test)]
mod tests {
    use super::*;

    const TABLE: [Flag; 6] = [
        Flag::switch("coalesce").or("true"),
        Flag::text("addr", "HOST:PORT").or("here"),
        Flag::integer("factor"),
        Flag::duration("timeout"),
        Flag::list("tag", "KEY=VALUE"),
        Flag::text("format", "FORMAT").or("text"),
    ];

    fn syntax() -> Syntax {
        Syntax { flags: TABLE.into(), has_trailing_flags: false, handles_data: false }
    }

    fn read(arguments: &[&str]) -> Result<Flags, String> {
        let arguments: Vec<Text> = arguments.iter().map(|&word| word.into()).collect();
        Flags::parse(syntax(), &arguments).map_err(|error| error.to_string())
    }

    #[test]
    fn missing_flags_have_their_defaults() {
        let flags = read(&[]).expect("valid flags");
        assert!(flags.is_on("coalesce"));
        assert_eq!(flags.given("coalesce"), None);
        assert_eq!(flags.text("addr"), "here");
        assert_eq!((flags.given("factor"), flags.integer("factor")), (None, 0));
        assert_eq!(flags.duration("timeout"), GoDuration::default());
        assert!(flags.list(&["tag"]).is_empty() && flags.arguments.is_empty());
    }

    #[test]
    fn every_flag_syntax_is_accepted() {
        for form in [&["-addr", "x"][..], &["-addr=x"], &["--addr", "x"], &["--addr=x"]] {
            assert_eq!(read(form).expect("valid flags").text("addr"), "x", "{form:?}");
        }
        let flags =
            read(&["-addr=1", "-addr", "-2", "-tag=a=b", "-tag", "c", "-coalesce=F"]).expect("valid flags");
        assert_eq!(flags.text("addr"), "-2", "the last one wins, and may look like a flag");
        assert_eq!(flags.list(&["tag"]), ["a=b", "c"]);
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
                read(given).expect("valid flags").flag_after_arguments().map(Text::to_string).as_deref(),
                flag_after_arguments,
                "{given:?}"
            );
        }
    }

    #[test]
    fn trailing_flags_are_parsed_until_two_dashes() {
        let trailing = Syntax { has_trailing_flags: true, ..syntax() };
        let words = ["a", "-addr", "x", "-", "--", "-factor=2"].map(Text::from);
        let flags = Flags::parse(trailing, &words).expect("valid flags");
        assert_eq!(flags.arguments, ["a", "-", "-factor=2"]);
        assert_eq!((flags.text("addr"), flags.integer("factor")), ("x".into(), 0));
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
