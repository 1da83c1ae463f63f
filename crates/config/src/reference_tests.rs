//! The tables of all settings in the manual. They are generated from the table of settings.

use serfdom::settings_table::{GROUPS, Group, Owner, Row, ValueType};

use crate::profile::Profile;

/// The page with the tables.
const PAGE: &str = "docs/reference/configuration.md";
const UPDATE: &str = "WRITE_DOCS=1 cargo test -p serfdom-config --lib reference";

/// The table of a group, in Markdown. The keys in `gossip` have no column for the reload, which applies none of them.
fn table(group: &Group) -> String {
    let mut table = if group.rows.iter().all(Row::is_gossip) {
        "| key | value | default | |\n|---|---|---|---|\n".to_owned()
    } else {
        "| key | value | default | reload | |\n|---|---|---|---|---|\n".to_owned()
    };
    table.extend(group.rows.iter().map(line));
    table
}

fn line(row: &Row) -> String {
    let node = serfdom::Settings::keys().iter().find(|setting| setting.key == row.key);
    let values = node.map_or_else(|| type_name(row.value_type).to_owned(), serfdom::Setting::values);
    let unset = if row.value_type == ValueType::Boolean { "false" } else { "" };
    let default = match node {
        Some(setting) if row.owner == Owner::Library => default_of(setting),
        _ => row.default.unwrap_or(unset).to_owned(),
    };

    let (key, help) = (row.key, row.help);
    let reload = if row.reloads { "yes" } else { "–" };
    match key.strip_prefix("gossip.") {
        Some(name) => format!("| `{name}` | {values} | {default} | {help} |\n"),
        None => format!("| `{key}` | {values} | {default} | {reload} | {help} |\n"),
    }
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
        _ => "list",
    }
}

/// Replaces the first table below the heading.
fn replace_table(page: &mut String, heading: &str, table: &str) {
    let section = page.find(&format!("\n### {heading}\n")).expect(heading);
    let start = section + page[section..].find("\n|").expect("a table below the heading") + 1;
    let end = start + page[start..].find("\n\n").expect("an empty line after the table");
    page.replace_range(start..=end, table);
}

#[test]
fn manual_has_current_tables() {
    let path = format!("{}/../../{PAGE}", env!("CARGO_MANIFEST_DIR"));
    let page = std::fs::read_to_string(&path).expect(PAGE);

    let mut current = page.clone();
    for group in GROUPS {
        replace_table(&mut current, group.title, &table(group));
    }

    if std::env::var_os("WRITE_DOCS").is_some() {
        std::fs::write(path, current).expect(PAGE);
    } else {
        assert!(page == current, "{PAGE} is stale: {UPDATE}");
    }
}
