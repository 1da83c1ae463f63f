//! The tables of all settings in the manual. They consist of the doc comments in `settings.rs` and the help
//! texts of the library.

use serde_json::Value;

use super::Profile;
use super::settings::{DEFAULTS, EMPTY, RELOADED};

/// The page with the tables.
const PAGE: &str = "docs/configuration.md";
const UPDATE: &str = "WRITE_DOCS=1 cargo test -p serfdom-agent --lib reference";

/// The keys of the agent, each with its doc comment.
fn descriptions() -> Vec<(String, String)> {
    let source = include_str!("settings.rs");
    let fields = source.split("pub struct Settings {").nth(1).and_then(|text| text.split("\n}").next());
    let (mut keys, mut help, mut renamed) = (Vec::new(), String::new(), None);
    for line in fields.expect("the fields").lines().map(str::trim) {
        if let Some(text) = line.strip_prefix("/// ") {
            help += if help.is_empty() { "" } else { " " };
            help += text;
        } else if let Some(rest) = line.strip_prefix("#[serde(rename = \"") {
            renamed = rest.split('"').next();
        } else if let Some(rest) = line.strip_prefix("pub ") {
            let name = renamed.take().or_else(|| rest.split(':').next());
            // The tables have no sentences.
            let text = std::mem::take(&mut help);
            let (initial, rest) = text.split_at(text.len().min(1));
            let help = initial.to_lowercase() + rest.trim_end_matches('.');
            keys.push((name.expect("a name").to_owned(), help));
        }
    }
    keys
}

/// The table of the keys outside of `gossip`, in Markdown.
fn settings() -> String {
    let mut rows = "| key | value | default | reload | |\n|---|---|---|---|---|\n".to_owned();
    let own = descriptions();
    assert!(own.iter().map(|(key, _)| key).eq(EMPTY.keys()), "each field is found");
    for (key, help) in &own {
        let node = serfdom::Settings::keys().iter().find(|node| node.key == key);
        let values = node.map_or_else(|| values(&EMPTY[key]).to_owned(), serfdom::Setting::values);
        let help = node.map_or(help.as_str(), |node| node.help);
        let default = DEFAULTS.iter().find(|(with_default, _)| with_default == key);
        let unset = if EMPTY[key].is_boolean() { "false" } else { "" };
        let default = default.map_or(unset, |(_, value)| value);
        let reload = if RELOADED.contains(&key.as_str()) { "yes" } else { "–" };
        rows += &format!("| `{key}` | {values} | {default} | {reload} | {help} |\n");
    }
    for node in serfdom::Settings::keys() {
        if !node.key.contains('.') && !EMPTY.contains_key(node.key) {
            let (values, default) = (node.values(), default_of(node));
            rows += &format!("| `{}` | {values} | {default} | – | {} |\n", node.key, node.help);
        }
    }
    rows
}

/// The table of the keys in `gossip`, in Markdown.
fn gossip() -> String {
    let mut rows = "| key | value | default | |\n|---|---|---|---|\n".to_owned();
    for node in serfdom::Settings::keys() {
        if let Some(key) = node.key.strip_prefix("gossip.") {
            rows += &format!("| `{key}` | {} | {} | {} |\n", node.values(), default_of(node), node.help);
        }
    }
    rows
}

/// The default, or those of all profiles if they differ.
fn default_of(setting: &serfdom::Setting) -> String {
    let mut defaults = Profile::ALL.map(|profile| {
        let value = setting.get(&mut profile.node(""));
        value.map_or_else(String::new, |value| value.to_string().replace('"', ""))
    });
    if defaults.iter().all(|default| *default == defaults[0]) {
        std::mem::take(&mut defaults[0])
    } else {
        defaults.join(" / ")
    }
}

fn values(empty: &Value) -> &'static str {
    match empty {
        Value::String(text) if text.is_empty() => "string",
        Value::String(_) => "duration",
        Value::Bool(_) => "true or false",
        Value::Array(_) => "list",
        Value::Object(_) => "object",
        _ => "number",
    }
}

#[test]
fn manual_has_current_tables() {
    let path = format!("{}/../../{PAGE}", env!("CARGO_MANIFEST_DIR"));
    let page = std::fs::read_to_string(&path).expect(PAGE);
    let mut current = page.clone();
    for table in [settings(), gossip()] {
        let header = table.lines().next().expect("a header");
        let start = current.find(&format!("{header}\n")).expect(header);
        let end = current[start..].find("\n\n").expect("an empty line after the table");
        current.replace_range(start..=start + end, &table);
    }
    if std::env::var_os("WRITE_DOCS").is_some() {
        std::fs::write(path, current).expect(PAGE);
    } else {
        assert!(page == current, "{PAGE} is stale: {UPDATE}");
    }
}
