//! Reads the services and checks in the files of `consul_config_dir`.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::{fs, io, mem, slice};

use serde_json::Value;
use serfdom_checks::dialect::Dialect;
use serfdom_checks::target;
use serfdom_discovery::check::service::Origin;
use serfdom_support::files;
use serfdom_support::files::FileError;
use serfdom_support::text::logged_name;

use super::check::{ConsulCheck, validate};
use super::definition::ConsulService;
use super::document::{Document, Entry, Malformed, has_suffix};
use super::json;
use super::json::{Rejection, Remark, Unsupported};
use super::unused::{Defined, files_below};
use crate::collector::Collector;
use crate::diagnostic::{Kind, Location};
use crate::doubts::hidden_warning;

const KEY: &str = "consul_config_dir";

/// The definitions with their places, in the order of the names of the files. They are not validated.
#[derive(Default)]
pub(crate) struct Definitions {
    pub(crate) services: Vec<(Location, ConsulService)>,
    pub(crate) node_checks: Vec<(Location, ConsulCheck)>,
    pub(crate) settings: Vec<Entry>,
}

/// As in Consul, the last definition of an ID holds, and checks outside a service follow all services.
///
/// Release 0.1.0 skipped HCL, and its users have rewritten such services. So a service in HCL that the agent cannot
/// use is only a warning. `native` has the IDs in the setting `services`.
pub(crate) fn read(collector: &mut Collector, directory: &Path, native: &BTreeSet<&str>) -> Definitions {
    let listed = entries(directory).map_err(FileError::of("readdir", directory));
    let remedy = "set 'consul_config_dir' to a directory with Consul's service files";
    let Some(paths) = collector.ok_or_report(Kind::Value, KEY, listed, remedy) else {
        return Definitions::default();
    };

    let (used, unused): (Vec<_>, Vec<_>) = paths.iter().partition(|path| is_read(path));
    let documents: Vec<_> = used.into_iter().filter_map(|path| read_file(collector, path)).collect();

    let mut reader = Reader {
        collector,
        native,
        defined: Defined::default(),
        files: BTreeSet::new(),
        services: Vec::new(),
        checks: Vec::new(),
    };
    let (mut checks, mut settings) = (Vec::new(), Vec::new());
    for document in documents {
        for (location, value) in document.services {
            reader.read_service(location, value);
        }
        checks.extend(document.checks);
        settings.extend(document.settings);
    }
    for (location, value) in checks {
        reader.read_check(location, value);
    }

    for path in unused {
        reader.warn_of_unused(path);
    }
    reader.finish(settings)
}

/// Whether the agent reads this entry of the directory.
fn is_read(path: &Path) -> bool {
    (has_suffix(path, ".json") || has_suffix(path, ".hcl")) && !path.is_dir()
}

fn file_of(location: &Location) -> Option<&Path> {
    match location {
        Location::File(path) | Location::Position(path, ..) => Some(path),
        Location::Variable(_) | Location::Flag(_) => None,
    }
}

fn is_hcl(location: &Location) -> bool {
    file_of(location).is_some_and(|path| has_suffix(path, ".hcl"))
}

fn entries(directory: &Path) -> io::Result<BTreeSet<PathBuf>> {
    let entries = fs::read_dir(directory)?.collect::<io::Result<Vec<_>>>()?;
    Ok(entries.iter().map(fs::DirEntry::path).collect())
}

fn read_file(collector: &mut Collector, path: &Path) -> Option<Document> {
    let whole = Location::File(path.into());
    let file = match files::read_text(path) {
        Ok(file) => file,
        // Consul's packages let only their own user read consul.hcl.
        Err(error) if is_hcl(&whole) && error.source.kind() != io::ErrorKind::FileTooLarge => {
            warn(
                collector,
                &whole,
                format!("all services, checks and DNS settings of this file are missing: {error}"),
            );
            return None;
        }
        Err(error) => {
            collector.report_source(Kind::Read, &whole, error, "");
            return None;
        }
    };
    if let Some(warning) = file.warning() {
        warn(collector, &whole, warning);
    }

    match Document::parse(path, &file.text) {
        Ok(document) => {
            for (location, text) in &document.warnings {
                warn(collector, location, text);
            }
            Some(document)
        }
        Err(Malformed { location, text, remedy }) => {
            collector.report_source(Kind::Decode, &location, text, &remedy);
            None
        }
    }
}

struct Reader<'a> {
    collector: &'a mut Collector,
    native: &'a BTreeSet<&'a str>,
    /// It includes the services that are left out.
    defined: Defined,
    /// The ID of each service with each file that defines it.
    files: BTreeSet<(String, Option<PathBuf>)>,
    /// Their checks are in `checks`.
    services: Vec<(Location, ConsulService)>,
    checks: Vec<(Location, OwnedCheck)>,
}

struct OwnedCheck {
    /// `None` for a check of the node.
    service: Option<String>,
    check: ConsulCheck,
}

impl Reader<'_> {
    fn read_service(&mut self, location: Location, value: Value) {
        let id = json::id_of(&value).unwrap_or_default();
        let shown = logged_name(id.as_bytes());
        self.defined.services.insert(id.clone());
        self.files.insert((id.clone(), file_of(&location).map(Path::to_owned)));
        if is_hcl(&location) && self.native.contains(id.as_str()) {
            let text = format!("the service '{shown}' is replaced by the one in the setting 'services'");
            return warn(self.collector, &location, text);
        }

        let mut remarks = Vec::new();
        let mut service = match json::service_in_file(value, &mut remarks) {
            Ok(service) => service,
            Err(Rejection::Unsupported(Unsupported::Mesh)) => {
                let text = format!(
                    "the service '{shown}' is missing: it needs a service mesh, and Serfdom has none"
                );
                return warn(self.collector, &location, text);
            }
            Err(problem @ (Rejection::Command(_) | Rejection::Unsupported(_))) if is_hcl(&location) => {
                return warn(
                    self.collector,
                    &location,
                    format!("the service '{shown}' of this file is missing: {problem}"),
                );
            }
            Err(problem) => return self.reject(&location, "service", problem),
        };

        for remark in remarks {
            warn(self.collector, &location, format!("service '{shown}': {remark}"));
            if let Remark::Sidecar(sidecar) = remark {
                self.defined.services.insert(sidecar);
            }
        }
        if let Some(warning) =
            [&service.name, &service.address].into_iter().find_map(|text| hidden_warning(text))
        {
            warn(self.collector, &location, warning);
        }
        self.review_former_ids(&location, &mut service.checks);
        for check in mem::take(&mut service.checks) {
            self.add_check(location.clone(), Some(service.id.clone()), check);
        }
        self.services.push((location, service));
    }

    /// Keeps the IDs of release 0.1.0 that are unambiguous, and warns of the others. That release read no HCL.
    fn review_former_ids(&mut self, location: &Location, checks: &mut [ConsulCheck]) {
        let taken: Vec<_> = checks.iter().filter(|it| it.has_ttl()).map(|it| it.id.clone()).collect();
        for check in checks {
            if is_hcl(location) {
                check.former_id = None;
            } else if let Some(former) = check.former_id.take_if(|former| taken.contains(former)) {
                let [id, former] = [&check.id, &former].map(|id| logged_name(id.as_bytes()));
                let text = format!(
                    "the check '{id}' was '{former}' in Serfdom 0.1.0, and reports for that ID now reach another check"
                );
                self.collector.report_source(Kind::Warning, location, text, "set 'id' on each 'ttl' check");
            }
        }
    }

    fn read_check(&mut self, location: Location, value: Value) {
        let mut remarks = Vec::new();
        let (service, check) = match json::check_in_file(value, &mut remarks) {
            Ok(read) => read,
            Err(problem) => return self.reject(&location, "check", problem),
        };
        for remark in remarks {
            warn(
                self.collector,
                &location,
                format!("check '{}': {remark}", logged_name(check.id.as_bytes())),
            );
        }

        if let Some(id) = service.as_ref().filter(|id| !self.defined.services.contains(*id)) {
            let id = logged_name(id.as_bytes());
            let problem = format!("no service in '{KEY}' has the ID '{id}'; correct 'service_id'");
            return self.reject(&location, "check", problem);
        }
        // After it has joined its service, an error would have the place of the service.
        if let Err(problem) = validate(slice::from_ref(&check), Origin::Configuration) {
            return self.reject(&location, "check", problem);
        }
        self.add_check(location, service, check);
    }

    fn add_check(&mut self, location: Location, service: Option<String>, check: ConsulCheck) {
        let ConsulCheck { http, tcp, udp, grpc, h2ping, .. } = &check;
        for (key, text) in [("http", http), ("tcp", tcp), ("udp", udp), ("grpc", grpc), ("h2ping", h2ping)] {
            if let Some(warning) = target::warning(key, text, Dialect::Consul) {
                warn(self.collector, &location, format!("'{key}': {warning}"));
            }
        }

        self.defined.checks.insert(check.id.clone());
        self.checks.push((location, OwnedCheck { service, check }));
    }

    fn warn_of_unused(&mut self, entry: &Path) {
        let (reason, remedy) = if entry.is_dir() {
            ("it is in a subdirectory", "move it into 'consul_config_dir' itself")
        } else {
            ("its name does not end in .hcl or .json", "save it as HCL or JSON under such a name")
        };

        for path in files_below(entry) {
            if let Some(missing) = self.defined.possibly_missing(&path) {
                let text = format!("{missing}: the file is skipped, because {reason}");
                self.collector.report_source(Kind::Warning, &Location::File(path.into()), text, remedy);
            }
        }
    }

    fn reject(&mut self, location: &Location, kind: &str, problem: impl Display) {
        self.collector.report_source(Kind::Decode, location, format!("Invalid {kind}: {problem}"), "");
    }

    /// Gives each check to its owner.
    fn finish(self, settings: Vec<Entry>) -> Definitions {
        let mut services = last_of_each_id(self.collector, "service", self.services, |it| &it.id);
        let checks = last_of_each_id(self.collector, "check", self.checks, |it| &it.check.id);

        let mut lists: BTreeMap<_, _> =
            services.iter_mut().map(|(place, it)| (it.id.as_str(), (&*place, &mut it.checks))).collect();
        let mut node_checks = Vec::new();
        for (location, OwnedCheck { service, check }) in checks {
            let Some(service) = service else {
                node_checks.push((location, check));
                continue;
            };

            if let Some((place, list)) = lists.get_mut(service.as_str()) {
                let file = file_of(&location);
                if file != file_of(place) && self.files.contains(&(service.clone(), file.map(Path::to_owned)))
                {
                    warn_of_remaining_check(self.collector, &location, &check.id, place);
                }
                list.push(check);
            } else {
                let [check, service] = [check.id, service].map(|id| logged_name(id.as_bytes()));
                warn(
                    self.collector,
                    &location,
                    format!("the check '{check}' is missing, as is its service '{service}'"),
                );
            }
        }
        drop(lists);
        Definitions { services, node_checks, settings }
    }
}

fn last_of_each_id<T>(
    collector: &mut Collector,
    kind: &str,
    written: Vec<(Location, T)>,
    id_of: fn(&T) -> &str,
) -> Vec<(Location, T)> {
    let mut places = BTreeMap::new();
    let mut kept = Vec::new();
    for (location, definition) in written.into_iter().rev() {
        let id = id_of(&definition);
        if let Some(later) = places.get(id) {
            let text =
                format!("the {kind} '{}' is replaced by the one at {later}", logged_name(id.as_bytes()));
            let remedy = if is_hcl(&location) == is_hcl(later) {
                "to keep both, set another 'id'"
            } else {
                "Serfdom 0.1.0 skipped HCL, so delete the HCL file if you have converted it to JSON, or else set another 'id'"
            };
            collector.report_source(Kind::Warning, &location, text, remedy);
        } else {
            places.insert(id.to_owned(), location.clone());
            kept.push((location, definition));
        }
    }

    kept.reverse();
    kept
}

/// As in Consul, a check outlives the definition of its service that another file replaces.
fn warn_of_remaining_check(collector: &mut Collector, location: &Location, id: &str, service: &Location) {
    let id = logged_name(id.as_bytes());
    let text = format!("the check '{id}' still runs, and can take the service at {service} out of rotation");
    collector.report_source(Kind::Warning, location, text, "delete the definition that you no longer need");
}

fn warn(collector: &mut Collector, location: &Location, text: impl Display) {
    collector.report_source(Kind::Warning, location, text, "");
}
