//! The entries of `start_join` and `retry_join`. No command runs here, and no name is looked up.

use serfdom::address::SourceEntry;

use crate::address::join_warning;
use crate::collector::Collector;
use crate::seeds::{PROVIDER_PREFIX, srv_name};
use crate::settings::Settings;

pub(super) fn validate(collector: &mut Collector, settings: &Settings) {
    for (index, entry) in settings.start_join.iter().enumerate() {
        let key = format!("start_join[{index}]");
        if SourceEntry::parse(entry).is_some() {
            let remedy = "use 'retry_join' or -retry-join";
            collector.reject(&key, "exec= and dnssrv+ work only in 'retry_join'", remedy);
        } else {
            warn_of_address(collector, &key, entry);
        }
    }

    for (index, entry) in settings.retry_join.iter().enumerate() {
        let key = format!("retry_join[{index}]");
        match SourceEntry::parse(entry) {
            None => warn_of_address(collector, &key, entry),
            Some(SourceEntry::Command("")) => {
                collector.reject(&key, "the command is missing", "write exec=COMMAND");
            }
            Some(SourceEntry::Srv(name)) if srv_name(name).is_none() => {
                let remedy = "write dnssrv+NAME, or dnssrv+NAME:PORT with a port from 1 to 65535";
                collector.reject(&key, format!("{name:?} is not a domain name"), remedy);
            }
            Some(_) => {}
        }
    }
}

fn warn_of_address(collector: &mut Collector, key: &str, address: &str) {
    if address.starts_with(PROVIDER_PREFIX) {
        let remedy = "write exec=discover -q addrs provider=... in 'retry_join'";
        collector.warn(key, format!("the agent has no cloud providers, so this join will fail; {remedy}"));
    } else if let Some(text) = join_warning(address) {
        collector.warn(key, text);
    }
}
