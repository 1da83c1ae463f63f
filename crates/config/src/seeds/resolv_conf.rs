//! The name servers and the search list of this machine, as resolv.conf(5) describes them.

use std::net::{IpAddr, Ipv4Addr, SocketAddr, ToSocketAddrs};
use std::time::Duration;
use std::{env, fs};

use serfdom::address::{ip, system_search_domains};

const DNS_PORT: u16 = 53;
/// The C libraries ignore further servers.
const SERVERS_MAX: usize = 3;

#[derive(Debug, PartialEq, Eq)]
pub(super) struct ResolvConf {
    /// Never empty.
    pub(super) servers: Vec<SocketAddr>,
    /// What in the file may explain a failed lookup.
    pub(super) flaw: Option<&'static str>,
    /// The wait for one server.
    pub(super) timeout: Duration,
    /// How often each server is asked.
    pub(super) attempts: usize,
    pub(super) is_tcp_only: bool,
    rotates: bool,
    pub(super) domains: Vec<String>,
    /// A name with this many dots is tried without a search domain first.
    ndots: usize,
}

impl ResolvConf {
    /// Reads the file and the variables that override it. A missing file leaves the defaults.
    pub(super) fn read() -> Self {
        let text = read_text();
        let options = env::var("RES_OPTIONS").unwrap_or_default();
        Self::parse(&format!("{text}\noptions {options}"), &system_search_domains(&text))
    }

    fn parse(text: &str, domains: &str) -> Self {
        let domains = domains.split_whitespace().map(|domain| domain.trim_matches('.').to_owned());
        let mut conf = Self {
            servers: Vec::new(),
            flaw: flaw_in_form(text),
            timeout: Duration::from_secs(5),
            attempts: 2,
            is_tcp_only: false,
            rotates: false,
            domains: domains.filter(|domain| !domain.is_empty()).collect(),
            ndots: 1,
        };

        for line in text.lines() {
            let mut words = line.split(['#', ';']).next().unwrap_or_default().split_whitespace();
            match words.next() {
                Some("nameserver") => conf.servers.extend(words.next().and_then(server)),
                Some("options") => words.for_each(|option| conf.set_option(option)),
                _ => {}
            }
        }

        conf.servers.truncate(SERVERS_MAX);
        if conf.servers.is_empty() {
            conf.servers.push((Ipv4Addr::LOCALHOST, DNS_PORT).into());
            conf.flaw.get_or_insert("has no valid line 'nameserver ADDRESS'");
        }
        conf
    }

    /// The ranges are those of glibc.
    fn set_option(&mut self, option: &str) {
        let (name, value) = option.split_once(':').unwrap_or((option, ""));
        match (name, value.parse::<usize>()) {
            ("ndots", Ok(dots)) => self.ndots = dots.min(15),
            ("timeout", Ok(seconds)) => self.timeout = Duration::from_secs(seconds.clamp(1, 30) as u64),
            ("attempts", Ok(attempts)) => self.attempts = attempts.clamp(1, 5),
            ("use-vc", _) => self.is_tcp_only = true,
            ("rotate", _) => self.rotates = true,
            _ => {}
        }
    }

    /// The full names to try for a name, in their order. A final dot turns the search off.
    pub(super) fn candidates(&self, name: &str) -> Vec<String> {
        if name.ends_with('.') {
            return vec![name.to_owned()];
        }

        let mut names: Vec<String> = self.domains.iter().map(|domain| format!("{name}.{domain}.")).collect();
        let position = if name.matches('.').count() >= self.ndots { 0 } else { names.len() };
        names.insert(position, format!("{name}."));
        names
    }
}

/// What in the file may explain a failed lookup of the system's resolver.
pub fn resolver_flaw() -> Option<String> {
    flaw_in_form(&read_text()).map(|flaw| format!("/etc/resolv.conf {flaw}"))
}

/// The server that this machine's programs ask first. `None` if they take turns among several.
pub fn first_name_server() -> Option<IpAddr> {
    let conf = ResolvConf::read();
    (!conf.rotates || conf.servers.len() == 1).then(|| conf.servers[0].ip())
}

fn read_text() -> String {
    String::from_utf8_lossy(&fs::read("/etc/resolv.conf").unwrap_or_default()).into_owned()
}

/// These forms are not corrected, because the C library misreads them too when it looks up the targets.
fn flaw_in_form(text: &str) -> Option<&'static str> {
    let is_indented_search =
        |line: &str| line != line.trim_start() && line.trim_start().starts_with("search");

    if text.contains(['\u{feff}', '\0', '\r']) {
        Some("must be saved as ASCII, with Unix line ends")
    } else if text.lines().any(is_indented_search) {
        Some("has a space before 'search', so that line is ignored")
    } else {
        None
    }
}

/// The C library converts the zone of a link-local address, as in `fe80::1%eth0`.
fn server(text: &str) -> Option<SocketAddr> {
    ip(text).ok().flatten()?;
    (text, DNS_PORT).to_socket_addrs().ok()?.next()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn servers_and_options_are_read() {
        let text = "#nameserver 10.0.0.9\nnameserver\t10.0.0.1 # first\r\nnameserver wrong\nnameserver ::1\n\
                    nameserver 10.0.0.3\nnameserver 10.0.0.4\noptions edns0 timeout:0 attempts:9 use-vc\n";
        let conf = ResolvConf::parse(text, "");

        let servers: Vec<String> = conf.servers.iter().map(SocketAddr::to_string).collect();
        assert_eq!(servers, ["10.0.0.1:53", "[::1]:53", "10.0.0.3:53"]);
        assert_eq!((conf.timeout.as_secs(), conf.attempts, conf.is_tcp_only), (1, 5, true));
        assert_eq!(ResolvConf::parse("", "").servers[0].to_string(), "127.0.0.1:53");
    }

    #[test]
    fn ndots_decides_whether_the_search_list_comes_first() {
        for (options, name, names) in [
            ("", "_s._tcp.a", &["_s._tcp.a.", "_s._tcp.a.x.", "_s._tcp.a.y.z."][..]),
            ("options ndots:5", "_s._tcp.a", &["_s._tcp.a.x.", "_s._tcp.a.y.z.", "_s._tcp.a."]),
            ("options ndots:5", "_s._tcp.a.", &["_s._tcp.a."]),
        ] {
            assert_eq!(ResolvConf::parse(options, "x . y.z.").candidates(name), names);
        }
    }
}
