//! `serf inventory`: prints the members as a dynamic inventory for Ansible.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};
use serfdom_agent::catalog::{Entry, Outages, identifier};
use serfdom_client::Client;
use serfdom_client::message::Status;
use serfdom_client::remote::if_supported;
use serfdom_client::remote::services::{InstanceDocument, announced_instances};
use serfdom_support::json::to_string_pretty;

use crate::catalog::{request_catalog, require_complete};
use crate::command::{Command, Failure, Result, failed};
use crate::connect::{block_on, connect_to_read};
use crate::flags::{Flag, Flags};
use crate::output::Output;

pub(crate) const COMMAND: Command = Command {
    name: "inventory",
    synopsis: "Print the members as an Ansible inventory",
    about: "Print a dynamic inventory for Ansible, with the members that are alive, healthy and not \
        drained. Every member goes into the group serf, into tag_KEY_VALUE for each of its tags, and into \
        service_NAME for each of its available services.\n\
        Unreachable members are left out, but if many stop answering at once, at least half of each group \
        is kept.",
    flags: &[
        Flag::switch("list").help("Print all groups and hosts. This is the default."),
        Flag::text("host", "NODE").help("Print only the variables of this host."),
        Flag::switch("all")
            .help("Include live members and instances that are unreachable, failing or drained."),
    ],
    output: "The output is always JSON. Each host gets the variables `ansible_host`, `serf_name` and \
        `serf_tags`, plus `serf_services` if it runs any services. Ansible does not evaluate templates in \
        these variables.",
    examples: &[("serf inventory --list", "Print the inventory the way Ansible asks for it.")],
    // Ansible shows only the standard error of an inventory script.
    run: |flags, out| block_on(run(flags, out)).map_err(Failure::on_stderr),
    ..Command::PLAIN
};

/// The instances of each member, by its name.
type Instances = BTreeMap<String, Vec<InstanceDocument>>;

async fn run(flags: &Flags, out: &mut Output) -> Result {
    let agent = connect_to_read(flags).await?;
    let (mut catalog, outages) = request_catalog(&agent, String::new()).await?;
    require_complete(&catalog)?;
    let instances = request_instances(&agent).await?;

    let service_groups: BTreeSet<_> = instances.values().flatten().map(service_group).collect();
    for entry in catalog.entries.iter_mut().filter(|entry| is_reserved(&entry.hostname, &service_groups)) {
        entry.hostname += ".node";
    }

    let all = flags.is_on("all");
    let hosts = catalog.entries.iter().filter(|it| it.is_available() || all && it.status() == Status::Alive);
    let hosts: Vec<_> = hosts.map(|entry| Host::new(entry, &instances)).collect();

    if let Some(name) = flags.given_text("host") {
        let host = hosts.iter().find(|host| host.entry.hostname == name);
        out.json(to_string_pretty(&host.map_or_else(|| json!({}), Host::variables)));
        return Ok(());
    }

    let mut groups = tag_groups(&hosts, &if all { Outages::default() } else { outages });
    groups.extend(service_groups.into_iter().map(|name| (name, BTreeSet::new())));
    for host in &hosts {
        for instance in host.instances.iter().filter(|instance| all || instance.available) {
            groups.entry(service_group(instance)).or_default().insert(&host.entry.hostname);
        }
    }
    out.json(to_string_pretty(&inventory(&hosts, &groups)));
    Ok(())
}

async fn request_instances(agent: &Client) -> Result<Instances> {
    let list = if_supported(announced_instances(agent).await).map_err(failed("Error retrieving services"))?;

    let mut instances = Instances::new();
    for instance in list.into_iter().flatten() {
        instances.entry(instance.node.clone()).or_default().push(instance);
    }
    Ok(instances)
}

fn service_group(instance: &InstanceDocument) -> String {
    identifier(&format!("service_{}", instance.name.to_ascii_lowercase()))
}

/// Whether Ansible would prefer a host with this name to a group, or to the control machine. A name that already
/// has the suffix for such hosts gets another one, so that all names stay unique.
fn is_reserved(name: &str, service_groups: &BTreeSet<String>) -> bool {
    let name = name.trim_end_matches(".node");
    name.starts_with("tag_")
        || service_groups.contains(name)
        || ["all", "ungrouped", "serf", "localhost", "127.0.0.1"].contains(&name)
}

/// Host names by the name of their group.
type Groups<'a> = BTreeMap<String, BTreeSet<&'a str>>;

/// The group `serf` and those of the tags, without the unreachable members that leave each.
fn tag_groups<'a>(hosts: &[Host<'a>], outages: &Outages) -> Groups<'a> {
    let mut members = BTreeMap::from([("serf".to_owned(), BTreeMap::new())]);
    for &Host { entry, .. } in hosts {
        let by_tag = entry.tags.iter().map(|(key, value)| identifier(&format!("tag_{key}_{value}")));
        for group in by_tag.chain(["serf".to_owned()]) {
            members.entry(group).or_default().insert(entry.hostname.as_str(), entry.name.as_str());
        }
    }

    let mut groups = Groups::new();
    for (name, mut group) in members {
        let withdrawn = outages.withdrawn(group.values().copied());
        group.retain(|_, name| !withdrawn.contains(name));
        groups.insert(name, group.into_keys().collect());
    }
    groups
}

fn inventory(hosts: &[Host<'_>], groups: &Groups<'_>) -> Value {
    let listed: BTreeSet<_> = groups.values().flatten().copied().collect();
    let hosts = hosts.iter().filter(|host| listed.contains(host.entry.hostname.as_str()));
    let variables: Value = hosts.map(|host| (&host.entry.hostname, host.variables())).collect();

    let groups = groups.iter().map(|(name, hosts)| (name.as_str(), json!({"hosts": Vec::from_iter(hosts)})));
    groups.chain([("_meta", json!({"hostvars": variables}))]).collect()
}

/// A member with its instances.
struct Host<'a> {
    entry: &'a Entry,
    instances: &'a [InstanceDocument],
}

impl<'a> Host<'a> {
    fn new(entry: &'a Entry, instances: &'a Instances) -> Self {
        Self { entry, instances: instances.get(&entry.name).map_or(&[], Vec::as_slice) }
    }

    fn variables(&self) -> Value {
        let Entry { ip, name, tags, .. } = self.entry;
        let mut variables =
            json!({"ansible_host": ip.to_string(), "serf_name": literal(name), "serf_tags": literals(tags)});

        if !self.instances.is_empty() {
            variables["serf_services"] = self.instances.iter().map(service_variables).collect();
        }
        variables
    }
}

fn service_variables(instance: &InstanceDocument) -> Value {
    json!({
        "name": literal(&instance.name),
        "id": literal(&instance.id),
        "addr": instance.raw_addr.as_deref().map_or_else(|| json!(instance.addr), literal),
        "port": instance.port,
        "weight": instance.weight,
        "tags": Value::from_iter(instance.tags.iter().map(|tag| literal(tag))),
        "meta": literals(&instance.meta),
        "status": literal(&instance.status),
        "available": instance.available,
    })
}

/// Ansible evaluates `{{ ... }}` in unmarked values. A member could then run commands on the control machine.
fn literal(text: &str) -> Value {
    json!({"__ansible_unsafe": text})
}

fn literals(map: &BTreeMap<String, String>) -> Value {
    let entries = map.iter().map(|(key, value)| (identifier(key), literal(value)));
    // Keys such as `__ansible_vault` change how Ansible reads the whole object.
    entries.filter(|(key, _)| !key.starts_with("__")).collect()
}
