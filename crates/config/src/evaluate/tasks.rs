//! The lists of event handlers, checks and templates. An invalid item is reported and left out.

use serfdom::proto::serf;
use serfdom::proto::serf::PROTOCOL_VERSION_MIN;
use serfdom_checks::CheckSettings;
use serfdom_checks::settings::{InvalidCheck, node_check};
use serfdom_discovery::check::{Check, all_failing};
use serfdom_discovery::health::with_failing;
use serfdom_discovery::tags::fit;
use serfdom_templates::{Template, TemplateSettings};

use crate::collector::Collector;
use crate::diagnostic::{Fault, Kind};
use crate::handlers::EventHandlers;
use crate::settings::Settings;

pub(super) fn event_handlers(collector: &mut Collector, settings: &Settings) -> EventHandlers {
    let mut list = Vec::new();
    for (index, handler) in settings.event_handlers.iter().enumerate() {
        match handler.parse() {
            Ok(handlers) => list.extend(handlers),
            Err(error) => {
                let key = format!("event_handlers[{index}]");
                collector.reject(&key, format!("Invalid event script: {error}"), &error.hint());
            }
        }
    }

    let timeout = settings.event_handler_timeout.to_std();
    EventHandlers {
        list,
        patience: settings.event_handler_patience.to_std(),
        timeout: if timeout.is_zero() { None } else { Some(timeout) },
        json: settings.event_handler_json,
    }
}

pub(super) fn checks(collector: &mut Collector, settings: &Settings, node: &serf::Config) -> Vec<Check> {
    let mut checks = Vec::new();
    for (index, written) in settings.checks.iter().enumerate() {
        match validate_check(written, &checks, node) {
            Ok(check) => checks.push(check),
            Err(problem) => {
                collector.reject(&format!("checks[{index}]"), format!("Invalid check: {problem}"), "")
            }
        }
    }

    if !checks.is_empty() && !fit(&with_failing(&node.announced_tags(&node.tags), &all_failing(&checks))) {
        let text = "The tags leave no room for the names of failing checks";
        let remedy = "shorten tags or names: together they may have 512 bytes";
        collector.report_fault(Fault::TagSize, Kind::Value, "checks", text, remedy);
    }
    checks
}

fn validate_check(
    written: &CheckSettings,
    earlier: &[Check],
    node: &serf::Config,
) -> Result<Check, InvalidCheck> {
    let check = node_check(written)?;

    if earlier.iter().any(|other| other.name == check.name) {
        return Err(InvalidCheck::NameTaken(check.name));
    }
    if node.protocol_version == PROTOCOL_VERSION_MIN {
        return Err(InvalidCheck::OldProtocol);
    }
    Ok(check)
}

pub(super) fn templates(collector: &mut Collector, settings: &Settings, is_exposed: bool) -> Vec<Template> {
    let mut templates = Vec::new();
    for (index, written) in settings.templates.iter().enumerate() {
        let key = format!("templates[{index}]");
        let template = match load_template(written, &settings.templates[..index]) {
            Ok(template) => template,
            Err(problem) => {
                collector.reject(&key, format!("Invalid template: {problem}"), "");
                continue;
            }
        };

        // Only a warning: a broken template must not keep the node out of its cluster.
        if let Some(error) = template.certain_error() {
            collector.warn(&key, format!("the template cannot be rendered: {error}"));
        }
        if is_exposed && template.reads_values() {
            collector.warn(&key, super::exposure::NO_VALUES);
        }
        templates.push(template);
    }
    templates
}

fn load_template(written: &TemplateSettings, earlier: &[TemplateSettings]) -> Result<Template, String> {
    let name = &written.name;
    if written.to.is_empty() && name.is_empty() {
        return Err("set 'to' to write a file, or 'name' to serve it over HTTP".to_owned());
    }
    if earlier.iter().any(|other| other.writes(&written.to)) {
        return Err(format!("another template writes {}; remove one of them", written.to));
    }
    if !name.is_empty() && earlier.iter().any(|other| other.name == *name) {
        return Err(format!("another template has the name '{name}'; rename one of them"));
    }

    written.clone().load()
}
