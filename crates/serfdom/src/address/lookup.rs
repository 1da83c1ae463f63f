//! Looks up host names, with the same search domains for every C library.
//!
//! glibc and Go try a name with each search domain until one has an address. musl skips the domains for a name with
//! `ndots` dots, and derives no domain from the host name. It also stops at a domain that has the name without an
//! address, or whose server fails. An agent's own DNS server does that until the agent has joined.

use std::net::{IpAddr, SocketAddr, ToSocketAddrs};
use std::sync::mpsc::{Receiver, channel};
use std::time::Duration;
use std::{env, fs, io, thread};

/// How long musl searches alone. It waits 5 s for a server that fails, and a lookup has no time for two such waits.
const HEAD_START: Duration = Duration::from_millis(500);

/// The addresses of a host, in the order of the system's resolver. The call blocks, possibly for seconds.
///
/// # Errors
/// The resolver does not find the host, or fails.
pub fn lookup(host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    let ask = move |name: &str| (name, port).to_socket_addrs().map(Iterator::collect);
    if !cfg!(target_env = "musl") || host.ends_with('.') || host.parse::<IpAddr>().is_ok() {
        return ask(host);
    }

    search(host, &system_search_domains(&read("/etc/resolv.conf")), HEAD_START, ask)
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

/// Leaves the name to the C library first. If that fails or is slow, it also asks for the name in each domain, and for
/// the name alone. The first of them that has an address wins.
fn search<T: Send + 'static>(
    host: &str,
    domains: &str,
    head_start: Duration,
    ask: impl Fn(&str) -> io::Result<T> + Clone + Send + 'static,
) -> io::Result<T> {
    // A final dot keeps the C library from searching.
    let domains = domains.split_whitespace().map(|domain| domain.trim_matches('.'));
    let mut names: Vec<_> = domains.filter(|it| !it.is_empty()).map(|it| format!("{host}.{it}.")).collect();
    if names.is_empty() {
        return ask(host);
    }
    names.push(format!("{host}."));

    let begin = |name: String| -> io::Result<Receiver<io::Result<T>>> {
        let ((sender, receiver), ask) = (channel(), ask.clone());
        thread::Builder::new().spawn(move || _ = sender.send(ask(&name)))?;
        Ok(receiver)
    };

    let first = begin(host.to_owned())?;
    let early = first.recv_timeout(head_start);
    if let Ok(Ok(found)) = early {
        return Ok(found);
    }

    let others = names.into_iter().map(begin).collect::<io::Result<Vec<_>>>()?;
    let result = early.or_else(|_| first.recv()).map_err(io::Error::other)?;
    result.or_else(|error| others.iter().find_map(|other| other.recv().ok()?.ok()).ok_or(error))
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

    /// Finds `seed` in the domains that end with `good`, and `local` without a domain.
    fn ask(name: &str) -> io::Result<String> {
        match name {
            _ if name == "local" || name.ends_with("good.") => Ok(name.to_owned()),
            _ if name.ends_with("failing.") => Err(io::Error::other("Try again")),
            _ => Err(io::Error::other(format!("no {name}"))),
        }
    }

    #[test]
    fn first_domain_with_an_address_wins_also_after_a_failing_one() {
        for (host, domains, wanted) in [
            ("seed.dc1", "a good. also.good", "seed.dc1.good."),
            ("seed", "failing good", "seed.good."),
            ("seed.good", "failing", "seed.good."),
            ("local", "good", "local"),
            ("seed", "a . failing", "no seed"),
            ("seed", "", "no seed"),
        ] {
            for head_start in [Duration::ZERO, Duration::MAX] {
                let found = search(host, domains, head_start, ask).unwrap_or_else(|error| error.to_string());
                assert_eq!(found, wanted, "{host} in {domains}");
            }
        }
    }
}
