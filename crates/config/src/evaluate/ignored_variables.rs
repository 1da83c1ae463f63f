//! Warnings about the variables that would be settings with `-config-env`.

use std::collections::BTreeSet;

use serfdom::settings_table::{
    Row, {self as table},
};
use serfdom::text::trim;
use serfdom_support::text::{list, logged_name};

use crate::collector::Collector;
use crate::settings::Settings;
use crate::sources::Sources;

/// Warns of these variables, first of the ones whose loss leaves the agent unprotected.
pub(super) fn warn(collector: &mut Collector, sources: &Sources, settings: &Settings) {
    if !sources.ignores_environment() || !collector.is_complete() {
        return;
    }

    let has_token = !settings.rpc_auth.is_empty();

    let mut for_clients = BTreeSet::new();
    let mut others = BTreeSet::new();
    for (name, _) in sources.environment.iter().filter(|(_, value)| !value.is_empty()) {
        let Some(name) = name.to_str().map(trim) else { continue };
        let Some(row) = row_of(name) else { continue };

        let names = match row.key {
            "rpc_auth" if !has_token => &mut for_clients,
            _ if row.is_for_commands => continue,
            _ => &mut others,
        };
        names.insert(logged_name(name.as_bytes()));
    }

    warn_of(collector, "clients need NO TOKEN: ", for_clients);
    warn_of(collector, "", others);
}

/// The key that a variable is meant for. A misspelt variable for the encryption key counts, too.
fn row_of(name: &str) -> Option<&'static Row> {
    if name.starts_with("SERF_ENCRYPT") {
        return table::find("encrypt_key");
    }
    table::variable(name).map(|variable| variable.row)
}

fn warn_of(collector: &mut Collector, effect: &str, names: BTreeSet<String>) {
    if names.is_empty() {
        return;
    }

    let verb = if names.len() == 1 { "is" } else { "are" };
    let remedy = "the agent reads variables only with -config-env or SERF_CONFIG_ENV=true";
    collector.warn("", format!("{effect}{} {verb} ignored; {remedy}", list(names)));
}
