//! Each setting in each form, from each source. The rows of the table drive these tests, so they include a new setting.

use serde_json::{Value, json};
use serfdom::settings_table::{
    Row, ValueType, {self as table},
};
use serfdom_testing::Directory;

use crate::form::Form;
use crate::item::Shape;
use crate::validate::{accepts, validate};
use crate::{HostNames, Sources, keys, load, read};

#[derive(Clone, Copy, Debug, PartialEq)]
enum Source {
    File,
    Variable,
    Flag,
}

const SOURCES: [Source; 3] = [Source::File, Source::Variable, Source::Flag];

impl Source {
    fn with(self, row: &Row, value: &Value, directory: &Directory) -> Sources {
        let mut sources = Sources::default();
        match self {
            Self::File => {
                let document = row.key.rsplit('.').fold(value.clone(), |inner, key| json!({key: inner}));
                sources.files.push(directory.write("a.json", &document.to_string()));
            }
            Self::Variable => {
                let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
                sources.environment.push((format!("SERF_{}", row.variable_name()).into(), text.into()));
            }
            Self::Flag => sources.flags.push((row.key, row.key, value.clone())),
        }
        sources
    }

    /// The value that the agent uses, and all errors and warnings about its form.
    fn read(self, row: &Row, value: impl Into<Value>) -> (Value, String) {
        let collector = read::all(&self.with(row, &value.into(), &Directory::new()));
        let used = collector.values().with_defaults().remove(row.key).unwrap_or_default();
        (used, collector.into_diagnostics().iter().map(ToString::to_string).collect())
    }

    #[track_caller]
    fn expect_value(self, row: &Row, written: impl Into<Value>, wanted: impl Into<Value>) {
        let written = written.into();
        assert_eq!(
            self.read(row, written.clone()),
            (wanted.into(), String::new()),
            "{self:?} {}: {written}",
            row.key
        );
    }

    #[track_caller]
    fn expect_message(self, row: &Row, written: impl Into<Value>, wanted: &str) {
        let written = written.into();
        let (_, message) = self.read(row, written.clone());
        assert!(
            message.contains(row.key) && message.contains(wanted),
            "{self:?} {}: {written}: {message}",
            row.key
        );
    }
}

fn row(key: &str) -> &'static Row {
    keys::row(key).expect(key)
}

/// A text as shells, editors and web pages leave it.
fn wrapped(text: &str) -> [String; 6] {
    [("", ""), (" ", "\r"), ("\u{feff}", "\u{a0}"), ("\"", "\""), ("'", "' "), ("“", "”")]
        .map(|(before, after)| format!("{before}{text}{after}"))
}

#[test]
fn every_setting_is_read_in_every_form_of_its_type() {
    for row in table::rows() {
        for source in SOURCES {
            match row.value_type {
                ValueType::Text => text_forms(row, source),
                ValueType::Duration => duration_forms(row, source),
                ValueType::Number => number_forms(row, source),
                ValueType::Boolean => boolean_forms(row, source),
                ValueType::List | ValueType::Addresses => list_forms(row, source),
                ValueType::Tags => tag_forms(row, source),
                other => item_forms(row, source, Shape::of(other).expect("a new type needs its forms here")),
            }
        }
    }
}

fn text_forms(row: &Row, source: Source) {
    if row.is_verbatim && source != Source::Variable {
        assert_eq!(source.read(row, "a ").0, "a ");
        return source.expect_message(row, "a ", "is used as written");
    }
    for written in wrapped("a") {
        assert_eq!(source.read(row, written).0, "a", "{source:?} {}", row.key);
    }
}

fn duration_forms(row: &Row, source: Source) {
    for written in wrapped("7s") {
        source.expect_value(row, written, "7s");
    }
    for written in
        [json!(7), json!("7"), json!("7 s"), json!("7S"), json!("1,5s"), json!("1d"), json!("0:07")]
    {
        // The command line has only texts.
        if source != Source::Flag || written.is_string() {
            source.expect_message(row, written, "duration");
        }
    }
}

fn number_forms(row: &Row, source: Source) {
    let number =
        [4, 1024, 1 << 20].into_iter().find(|number| accepts(row.key, &json!(number))).expect(row.key);
    source.expect_value(row, number, number);

    for written in wrapped(&number.to_string()) {
        match source {
            Source::Variable => source.expect_value(row, written, number),
            _ => source.expect_message(row, written, "number"),
        }
    }
    for written in ["1,024", "4k", "010"] {
        source.expect_message(row, written, "number");
    }
}

fn boolean_forms(row: &Row, source: Source) {
    for (words, wanted) in [(["True", "yes", "'ON'", "1"], true), (["FALSE", "no\r", "\"off\"", "0"], false)]
    {
        source.expect_value(row, wanted, wanted);
        for word in words {
            match source {
                Source::Variable => source.expect_value(row, word, wanted),
                _ => source.expect_message(row, word, "boolean"),
            }
        }
    }
}

fn list_forms(row: &Row, source: Source) {
    let samples = [["a", "b"], ["10.0.0.0/8", "::/0"], ["lzw", "lzw"], ["crc32", "crc32"]];
    let [a, b] = samples.into_iter().find(|list| accepts(row.key, &json!(list))).expect(row.key);
    source.expect_value(row, [a, b], [a, b]);

    let mut texts = vec![format!("{a}, {b},"), format!("{a}\r\n{b}"), format!("['{a}', '{b}']")];
    texts.extend(wrapped(&format!("{a},{b}")));
    if !row.is_verbatim {
        texts.extend([format!("{a} {b}"), format!("{a};{b}")]);
    }

    for text in texts {
        match source {
            Source::Variable => source.expect_value(row, text, [a, b]),
            _ if row.is_verbatim => assert_eq!(source.read(row, [&*text]).0, json!([text])),
            _ => source.expect_value(row, [text], [a, b]),
        }
    }
    Source::Variable.expect_message(row, format!(r#"[ "{a}", ]"#), "trailing comma");
    Source::File.expect_message(row, a, "a list of");
}

fn tag_forms(row: &Row, source: Source) {
    let tags = json!({"role": "web", "rack": "7"});
    source.expect_value(row, tags.clone(), tags.clone());
    source.expect_message(row, json!({"rack": 7}), "expected a string");
    if source != Source::Variable {
        return;
    }

    for text in ["role=web,rack=7", "role = web, rack = 7", r#"role="web",rack='7'"#, "'role=web,rack=7'"] {
        for written in wrapped(text) {
            source.expect_value(row, written, tags.clone());
        }
    }
    source.expect_value(row, r#"dn="a=1,b=2",owner=o'brien"#, json!({"dn": "a=1,b=2", "owner": "o'brien"}));
    source.expect_value(row, r#""a=","b=""#, json!({"a": "", "b": ""}));

    for (written, message) in [
        (r#""role=web,rack=7" # web"#, "Invalid tag"),
        (r#"\"role=web\""#, "Invalid tag"),
        (r#"role="web"#, "remove its quotes"),
        (r#""role=web" "rack=7""#, "separate tags with commas"),
        ("role=web # front", "comment"),
        (r#"{"a": "1", "a": "2"}"#, "duplicate key"),
    ] {
        source.expect_message(row, written, message);
    }
}

fn item_forms(row: &Row, source: Source, shape: Shape) {
    let unknown = validate(row.key, &json!([{"?": 1}])).expect_err(row.key).to_string();
    let fields: Vec<_> = unknown.split('`').skip(3).step_by(2).collect();
    assert_eq!(fields, shape.0.iter().map(|(key, _)| *key).collect::<Vec<_>>(), "each key needs its form");

    let plain: Value = shape.0.iter().map(|&(key, form)| (key, samples(form).0.remove(0))).collect();
    for &(key, form) in shape.0 {
        let with = |value| {
            let mut item = plain.clone();
            item.as_object_mut().expect("an object").remove(key);
            item[key.to_uppercase()] = value;
            json!([item])
        };

        let (equal, invalid) = samples(form);
        for value in equal {
            source.expect_value(row, with(value), json!([plain]));
        }
        for value in invalid {
            source.expect_message(row, with(value), &format!("'{key}'"));
        }
    }
    Source::Variable.expect_message(row, format!("[\n  {plain},\n]"), "trailing comma");
}

/// A plain value with its other spellings, and invalid values.
fn samples(form: Form) -> (Vec<Value>, Vec<Value>) {
    let lists = match form {
        Form::Text | Form::Path => json!([["a"], [5, ["a"]]]),
        Form::Host => json!([wrapped("a"), [5]]),
        Form::Target => json!([wrapped("a:80"), [80, "127.0.0.010:80", "10.0.5:80", "$HOST:80"]]),
        Form::Ip => json!([["::1", "[::1]", " '::1'"], ["a", "10.0.0.010", "10.0.0.1:80", " "]]),
        Form::Duration => json!([wrapped("7s"), [5, "5", "5 s", "1d", " "]]),
        Form::Switch => json!([[true], ["true", 1]]),
        Form::Count | Form::Ranged => json!([[2, 2.0], ["2", 2.5, -1]]),
        Form::Texts => json!([[["a"]], ["a,b", [1], ["a "]]]),
        Form::Tags => json!([[{"A": "b"}, {"A": "b", "c": null}], ["a=b", {"a": 1}, {"a": "b "}]]),
        Form::Headers => json!([[{"A": "b"}, {"A": "b", "c": null}], ["a: b", {"a": 1}, {"a": ["b"]}]]),
        Form::Needs => json!([[{"a=b": 1}, {"a=b": 1.0}], [2, {"a=b": "1"}, {"a=b c=d": 1}]]),
        Form::Deploy => {
            json!([[{"timeout": "1s"}, {"Timeout": "1s ", "run": null}], ["sh a", {"timeout": 5}]])
        }
        Form::Checks => json!([[[{"ttl": "1s"}], [{"TTL": "1s ", "tcp": null}]], [{"ttl": "1s"}]]),
    };
    serde_json::from_value(lists).expect("two lists")
}

fn is_address(row: &Row) -> bool {
    row.key.ends_with("_addr")
        || row.value_type == ValueType::Addresses
        || row.flag.is_some_and(|flag| matches!(flag.placeholder, "ADDRESS" | "HOST:PORT"))
}

#[test]
fn every_address_has_the_same_forms_and_mistakes() {
    let directory = Directory::new();
    for row in table::rows().filter(|row| is_address(row)) {
        for source in SOURCES {
            let messages = |text: &str| -> String {
                let value = if row.value_type == ValueType::Text { json!(text) } else { json!([text]) };
                let loaded = load(&source.with(row, &value, &directory), HostNames::Skip);
                loaded.diagnostics.iter().map(ToString::to_string).collect()
            };

            for valid in ["127.0.0.1:80", " '[::1]:80'\r", "localhost:80"] {
                assert_eq!(messages(valid), "", "{source:?} {}: {valid}", row.key);
            }
            for (invalid, cause) in [
                ("127.0.0.010:80", "no leading zeros"),
                ("10.0.5:80", "four numbers"),
                ("http://a:80", "a URL is not an address"),
                ("a:80:80", "too many colons"),
                ("a:99999", "invalid port"),
                ("${HOST}:80", "placeholder"),
            ] {
                let message = messages(invalid);
                assert!(message.contains(cause), "{source:?} {}: {invalid}: {message}", row.key);
            }
        }
    }
}

#[test]
fn check_keeps_the_forms_of_ipv4_that_have_one_meaning() {
    for address in ["127.1:80", "0:80", "127.000.000.001:80"] {
        assert!(accepts("checks", &json!([{"tcp": address}])), "{address}");
    }
    assert!(!accepts("checks", &json!([{"tcp": "127.0.0.010:80"}])));
}

#[test]
fn comment_in_a_variable_is_never_read_silently() {
    // The shell ignores the comment after a command.
    for row in table::rows().filter(|row| row.value_type != ValueType::Handlers) {
        assert_ne!(Source::Variable.read(row, "1 # one").1, "", "{}", row.key);
    }
}

#[test]
fn blank_item_does_not_allow_all_networks() {
    for item in ["", " ", ",", "[]"] {
        Source::File.expect_message(row("gossip.cidrs_allowed"), [item], "invalid network");
    }
}

#[test]
fn variable_of_handlers_is_a_command_or_valid_json() {
    let row = row("event_handlers");
    for command in [r#"[ "$A" ] && [ "$B" ]"#, "[ -f a ]", "[[ -f a ]] && b", "{ \"a\" b; }", "{\n a\n}"] {
        Source::Variable.expect_value(row, command, [command]);
    }
    let object = json!({"on": "user", "run": "a"});
    Source::Variable.expect_value(row, object.clone(), [object]);

    for (written, message) in [
        (r#"[ "a \"b\"", ]"#, "trailing comma"),
        (r#"[ "a" "b" ]"#, "a comma or a colon is missing"),
        (r#"{ "on": "user", "run": "a", }"#, "trailing comma"),
        ("[ 'a' ]", "single quotes"),
        ("[a, b]", "double quotes"),
        ("user=a,query=b", "its own item"),
        ("user:deploy = a", "ends with a space"),
    ] {
        Source::Variable.expect_message(row, written, message);
    }
}
