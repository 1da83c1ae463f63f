//! Looks up host names, with the same search domains for every C library.
//!
//! glibc and Go try a name with each search domain until one has an address. musl skips the domains for a name with
//! `ndots` dots, stops at a domain that has the name without an address, and derives no domain from the host name.

use std::net::{SocketAddr, ToSocketAddrs};
use std::{env, fs, io};

/// The addresses of a host, in the order of the system's resolver. The call blocks, possibly for seconds.
///
/// # Errors
/// The resolver does not find the host, or fails.
pub fn lookup(host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    let ask = |name: &str| (name, port).to_socket_addrs().map(Iterator::collect);
    let found = ask(host);
    if found.is_ok() || !cfg!(target_env = "musl") {
        return found;
    }

    let domains = system_search_domains(&read("/etc/resolv.conf"));
    search(host, &domains, ask).map_or(found, Ok)
}

/// The search domains of this machine, separated by spaces. The argument is the content of `/etc/resolv.conf`.
pub fn system_search_domains(resolv_conf: &str) -> String {
    let configured = |_| search_domains(resolv_conf, &read("/proc/sys/kernel/hostname")).to_owned();
    env::var("LOCALDOMAIN").unwrap_or_else(configured)
}

fn read(path: &str) -> String {
    String::from_utf8_lossy(&fs::read(path).unwrap_or_default()).into_owned()
}

/// The search domains, separated by spaces: those of the last line that has some, or the domain of the host name.
fn search_domains<'a>(resolv_conf: &'a str, host_name: &'a str) -> &'a str {
    let lines = resolv_conf.lines().filter_map(|line| line.split_once([' ', '\t']));
    match lines.rev().find(|(keyword, _)| matches!(*keyword, "search" | "domain")) {
        Some((_, domains)) => domains.split(['#', ';']).next().unwrap_or_default(),
        None => host_name.split_once('.').map_or("", |(_, domain)| domain.trim_end()),
    }
}

/// Asks for a name in each domain, and then for the name alone. A final dot keeps the C library from searching.
fn search<T>(host: &str, domains: &str, mut ask: impl FnMut(&str) -> io::Result<T>) -> Option<T> {
    let domains = domains.split_whitespace().map(|domain| domain.trim_matches('.'));
    let mut names: Vec<_> = domains.filter(|it| !it.is_empty()).map(|it| format!("{host}.{it}.")).collect();
    if names.is_empty() || host.ends_with('.') {
        return None;
    }
    names.push(format!("{host}."));

    for name in names {
        match ask(&name) {
            Ok(found) => return Some(found),
            // No server answers, so each further name would take another timeout.
            Err(error) if error.to_string().ends_with("Try again") => return None,
            Err(_) => {}
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn last_line_or_host_name_gives_the_search_domains() {
        for (resolv_conf, domains) in [
            ("nameserver ::1\nsearch a b\n", "a b"),
            ("search a\ndomain\tb# c\n#search d\n", "b"),
            ("nameserver ::1\n", "dc1.test"),
        ] {
            assert_eq!(search_domains(resolv_conf, "web.dc1.test\n"), domains, "{resolv_conf}");
        }
    }

    #[test]
    fn search_ends_at_an_address_or_a_timeout() {
        for (host, domains, asked, is_found) in [
            ("seed.dc1", "a good. c", &["seed.dc1.a.", "seed.dc1.good."][..], true),
            ("seed.dc1", "a .", &["seed.dc1.a.", "seed.dc1."], false),
            ("seed.dc1", "silent good", &["seed.dc1.silent."], false),
            ("seed.dc1.", "good", &[], false),
            ("seed.dc1", "", &[], false),
        ] {
            let mut names = Vec::new();
            let found = search(host, domains, |name| {
                names.push(name.to_owned());
                let reason = if name.ends_with("silent.") { "Try again" } else { "Name does not resolve" };
                if name.ends_with("good.") { Ok(()) } else { Err(io::Error::other(reason)) }
            });
            assert_eq!(found.is_some(), is_found, "{host} in {domains}");
            assert_eq!(names, asked);
        }
    }
}
