//! `serf inventory`: prints the members as a dynamic inventory for Ansible.

use serfdom_agent::catalog::{Entry, Outages, identifier};

use super::catalog::{request_catalog, require_complete};
use super::*;

pub(crate) const COMMAND: Command = Command {
    name: "inventory",
    synopsis: "Print the members as an inventory for Ansible",
    about: "Print the members that are alive, pass their checks and are not drained, as a dynamic inventory for \
        Ansible. Each member is in the group serf, and in tag_KEY_VALUE for each of its tags.\n\
        Unreachable members are left out, but never more than half of a group.",
    flags: &[
        Flag::switch("list").help("Print all groups and hosts. This is the default."),
        Flag::text("host", "NODE").help("Print only the variables of this host."),
        Flag::switch("all").help("Also list live members that are unreachable, fail a check or are drained."),
    ],
    output: "The output is JSON. Each host has the variables `ansible_host`, `serf_name` and `serf_tags`. Ansible does \
        not evaluate templates in them.",
    examples: &[("serf inventory --list", "Print the inventory, as Ansible requests it.")],
    // Ansible shows only the standard error of an inventory script.
    run: |flags, out| block_on(run(flags, out)).map_err(Failure::on_stderr),
    ..Command::PLAIN
};

async fn run(flags: &Flags, out: &mut Output) -> Result {
    let (mut catalog, outages) = request_catalog(&connect(flags).await?, String::new()).await?;
    require_complete(&catalog)?;
    let all = flags.is_on("all");
    for entry in catalog.entries.iter_mut().filter(|entry| is_reserved(&entry.hostname)) {
        entry.hostname += ".node";
    }
    let mut hosts = catalog.entries.iter().filter(|it| it.is_available() || all && it.status == "alive");
    let document = match flags.given_text("host") {
        Some(name) => hosts.find(|host| host.hostname == name).map_or_else(|| json!({}), variables),
        None if all => inventory(hosts, &Outages::default()),
        None => inventory(hosts, &outages),
    };
    out.json(serfdom_agent::json::to_string_pretty(&document));
    Ok(())
}

/// Whether Ansible would prefer a host with this name to a group, or to the control machine. A name that already
/// has the suffix for such hosts gets another one, so that all names stay unique.
fn is_reserved(name: &str) -> bool {
    let name = name.trim_end_matches(".node");
    name.starts_with("tag_") || ["all", "ungrouped", "serf", "localhost", "127.0.0.1"].contains(&name)
}

fn inventory<'a>(hosts: impl Iterator<Item = &'a Entry> + Clone, outages: &Outages) -> Value {
    let mut groups = BTreeMap::from([("serf".to_owned(), BTreeMap::new())]);
    for host in hosts.clone() {
        let by_tag = host.tags.iter().map(|(key, value)| identifier(&format!("tag_{key}_{value}")));
        for group in by_tag.chain(["serf".to_owned()]) {
            groups.entry(group).or_default().insert(&host.hostname, host.name.as_str());
        }
    }

    let mut listed = BTreeSet::new();
    for group in groups.values_mut() {
        let withdrawn = outages.withdrawn(group.values().copied());
        group.retain(|_, name| !withdrawn.contains(name));
        listed.extend(group.keys().copied());
    }

    let hosts = hosts.filter(|host| listed.contains(&host.hostname));
    let variables: Value = hosts.map(|host| (&host.hostname, variables(host))).collect();
    let groups =
        groups.into_iter().map(|(name, hosts)| (name, json!({"hosts": Vec::from_iter(hosts.keys())})));
    groups.chain([("_meta".to_owned(), json!({"hostvars": variables}))]).collect()
}

fn variables(host: &Entry) -> Value {
    // Ansible evaluates `{{ ... }}` in unmarked values. A member could then run commands on the control machine.
    let literal = |text: &String| json!({"__ansible_unsafe": text});
    let tags = host.tags.iter().map(|(key, value)| (identifier(key), literal(value)));
    // Keys such as `__ansible_vault` change how Ansible reads the whole object.
    let tags: Value = tags.filter(|(key, _)| !key.starts_with("__")).collect();
    json!({"ansible_host": host.ip.to_string(), "serf_name": literal(&host.name), "serf_tags": tags})
}
