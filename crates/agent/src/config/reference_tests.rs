//! The tables of all settings in the manual. They are generated from the rows of agent and library.

use super::keys;
use super::profile::Profile;
use super::row::{Owner, Row};
use super::settings::EXAMPLE;
use super::value_type::ValueType;

/// The page with the tables.
const PAGE: &str = "docs/configuration.md";
const UPDATE: &str = "WRITE_DOCS=1 cargo test -p serfdom-agent --lib reference";

/// The table of the keys outside of `gossip`, in Markdown.
fn settings() -> String {
    let mut table = "| key | value | default | reload | |\n|---|---|---|---|---|\n".to_owned();
    for row in keys::rows().filter(|row| !row.key.starts_with(EXAMPLE)) {
        table += &line_of(row);
    }

    for node in serfdom::Settings::keys() {
        if !node.key.contains('.') && keys::row(node.key).is_none() {
            table += &format!(
                "| `{}` | {} | {} | – | {} |\n",
                node.key,
                node.values(),
                default_of(node),
                node.help
            );
        }
    }
    table
}

fn line_of(row: &Row) -> String {
    let values;
    let help;
    if row.owner == Owner::Agent {
        values = type_name(row.value_type).to_owned();
        help = without_sentence_form(row.help);
    } else {
        let node = serfdom::Settings::keys().iter().find(|node| node.key == row.key).expect(row.key);
        values = node.values();
        help = node.help.to_owned();
    }

    let unset = if row.value_type == ValueType::Boolean { "false" } else { "" };
    let default = row.default.unwrap_or(unset);
    let reload = if row.reloads { "yes" } else { "–" };
    format!("| `{}` | {values} | {default} | {reload} | {help} |\n", row.key)
}

/// A doc comment without its capital letter and its full stop, because the tables have no sentences.
fn without_sentence_form(comment: &str) -> String {
    let (initial, rest) = comment.trim().split_at(1);
    initial.to_lowercase() + rest.trim_end_matches('.')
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

fn type_name(value_type: ValueType) -> &'static str {
    match value_type {
        ValueType::Text => "string",
        ValueType::Boolean => "true or false",
        ValueType::Number => "number",
        ValueType::Duration => "duration",
        ValueType::Tags => "object",
        ValueType::List | ValueType::Handlers => "list",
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
