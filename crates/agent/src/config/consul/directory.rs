//! Reads the services in the files of `consul_config_dir`.

use std::path::Path;
use std::sync::Arc;

use serde_json::Deserializer;
use serde_json::value::RawValue;
use serfdom::text::json::cause;

use super::check::ConsulCheck;
use super::definition::ConsulService;
use super::json;
use crate::config::collector::Collector;
use crate::config::diagnostic::{Kind, Location};
use crate::config::members;
use crate::config::read::directory::{files_in, is_json};
use crate::config::read::file::{Cursor, location_of, without_position};
use crate::support::files::{self, FileError};
use crate::support::text::logged_name;

const KEY: &str = "consul_config_dir";

/// The definitions with their places, in the order of the names of the files. They are not validated.
#[derive(Default)]
pub(in crate::config) struct Definitions {
    pub(in crate::config) services: Vec<(Location, ConsulService)>,
    pub(in crate::config) node_checks: Vec<(Location, ConsulCheck)>,
}

pub(in crate::config) fn read(collector: &mut Collector, directory: &Path) -> Definitions {
    let listed = files_in(directory).map_err(FileError::of("readdir", directory));
    let remedy = "set 'consul_config_dir' to a directory with Consul's service files";
    let Some(paths) = collector.ok_or_report(Kind::Value, KEY, listed, remedy) else {
        return Definitions::default();
    };

    let mut found = Definitions::default();
    for path in paths {
        let extension = path.extension().unwrap_or_default();
        if is_json(&path) {
            read_file(collector, &path, &mut found);
        } else if extension.eq_ignore_ascii_case("hcl") || extension.eq_ignore_ascii_case("json") {
            let text = "the file is skipped, because its name does not end in .json";
            let remedy = "if it has services, save them as JSON under such a name";
            collector.report_source(Kind::Warning, &Location::File(path.into()), text, remedy);
        }
    }
    found
}

fn read_file(collector: &mut Collector, path: &Path, found: &mut Definitions) {
    let whole = Location::File(path.into());
    let file = match files::read_text(path) {
        Ok(file) => file,
        Err(error) => return collector.report_source(Kind::Read, &whole, error, ""),
    };
    if let Some(warning) = file.warning() {
        collector.report_source(Kind::Warning, &whole, warning, "");
    }

    let text = file.text.as_str();
    let mut input = Deserializer::from_str(text);
    let members = match members::read(&mut input).and_then(|members| input.end().map(|()| members)) {
        Ok(members) => members,
        Err(error) => {
            let remedy = cause(text, &error).unwrap_or_default();
            let location = location_of(&error, path);
            return collector.report_source(Kind::Decode, &location, without_position(&error), remedy);
        }
    };

    let mut reader = Reader { collector, path: path.into(), text, cursor: Cursor::START, found };
    for member in members {
        reader.read_member(member.key, member.value);
    }
}

/// A file with valid JSON that is being read.
struct Reader<'a> {
    collector: &'a mut Collector,
    path: Arc<Path>,
    text: &'a str,
    cursor: Cursor,
    found: &'a mut Definitions,
}

impl Reader<'_> {
    fn read_member(&mut self, key: &RawValue, value: &RawValue) {
        let location = self.cursor.locate(&self.path, self.text, key);
        let key: String = serde_json::from_str(key.get()).unwrap_or_default();

        let items: Vec<&RawValue> = match serde_json::from_str::<Option<_>>(value.get()) {
            Ok(list) => list.unwrap_or_default(),
            Err(_) => vec![value],
        };
        match key.to_ascii_lowercase().as_str() {
            "service" | "services" => items.into_iter().for_each(|item| self.read_service(item)),
            "check" | "checks" => items.into_iter().for_each(|item| self.read_check(item)),
            _ => {
                let key = logged_name(key.as_bytes());
                let text = format!(
                    "'{key}' is ignored: the agent reads only 'service' and 'services' from this file"
                );
                self.collector.report_source(Kind::Warning, &location, text, "");
            }
        }
    }

    fn read_check(&mut self, raw: &RawValue) {
        let location = self.cursor.locate(&self.path, self.text, raw);
        let problem = match json::check_of_service(serde_json::from_str(raw.get()).unwrap_or_default()) {
            Ok((None, check)) => return self.found.node_checks.push((location, check)),
            Ok(_) => "move it into its service".to_owned(),
            Err(problem) => problem.to_string(),
        };
        self.collector.report_source(Kind::Decode, &location, format!("Invalid check: {problem}"), "");
    }

    fn read_service(&mut self, raw: &RawValue) {
        let location = self.cursor.locate(&self.path, self.text, raw);

        let mut ignored = Vec::new();
        let value = serde_json::from_str(raw.get()).map_err(|error| without_position(&error));
        let service =
            match value.and_then(|value| json::service(value, &mut ignored).map_err(|it| it.to_string())) {
                Ok(service) => service,
                Err(problem) => {
                    return self.collector.report_source(
                        Kind::Decode,
                        &location,
                        format!("Invalid service: {problem}"),
                        "",
                    );
                }
            };

        let describe = |key: String| format!("'{}' in this service is ignored", logged_name(key.as_bytes()));
        for text in ignored.into_iter().map(describe).chain(members::duplicate_warning(raw.get())) {
            self.collector.report_source(Kind::Warning, &location, text, "");
        }
        self.found.services.push((location, service));
    }
}
