//! The request of an HTTP check, and how a redirect changes it.

use serfdom_support::server::CHECK_HEADER;

use crate::dialect::Dialect;
use crate::url::{Url, has_scheme};

/// The headers that say where a message ends. A check cannot replace them.
const FRAMING_HEADERS: [&str; 3] = ["Connection", "Content-Length", "Transfer-Encoding"];
/// The headers that only the first host and its subdomains receive.
const SECRET_HEADERS: [&str; 6] =
    ["Authorization", "WWW-Authenticate", "Cookie", "Cookie2", "Proxy-Authorization", "Proxy-Authenticate"];

#[derive(Clone, derive_more::Debug, PartialEq, Eq)]
#[debug("Request({method})")] // The URL, the headers and the body may be secret.
pub struct Request {
    pub(crate) url: Url,
    pub method: String,
    /// Valid names and values. They replace the default headers with these names.
    pub headers: Vec<(String, String)>,
    pub body: String,
    /// The name in the `Host` header, if it is not the host of the URL.
    pub(crate) virtual_host: Option<String>,
    /// The URL that has redirected to this one.
    referer: Option<String>,
}

impl Request {
    pub fn get(url: Url) -> Self {
        Self {
            url,
            method: "GET".to_owned(),
            headers: Vec::new(),
            body: String::new(),
            virtual_host: None,
            referer: None,
        }
    }

    pub(crate) fn encode(&self, dialect: Dialect) -> String {
        let Self { url, method, headers, body, .. } = self;

        let mut request = format!("{method} {} HTTP/1.1\r\n", url.target);
        for (name, value) in self.default_headers(dialect) {
            if !headers.iter().any(|(other, _)| other.eq_ignore_ascii_case(name)) {
                request += &format!("{name}: {value}\r\n");
            }
        }
        for (name, value) in headers {
            if !is_among(name, &FRAMING_HEADERS) {
                request += &format!("{name}: {value}\r\n");
            }
        }

        if !body.is_empty() || !matches!(method.as_str(), "GET" | "HEAD") {
            request += &format!("Content-Length: {}\r\n", body.len());
        }
        request + CHECK_HEADER + ": 1\r\nConnection: close\r\n\r\n" + body
    }

    fn default_headers(&self, dialect: Dialect) -> Vec<(&'static str, String)> {
        let mut headers = vec![("Host", self.url.authority(self.virtual_host.as_deref()))];
        if let Some(credentials) = &self.url.credentials {
            headers.push(("Authorization", format!("Basic {credentials}")));
        }
        if let Some(referer) = &self.referer {
            headers.push(("Referer", referer.clone()));
        }

        let accept = match dialect {
            Dialect::Native => "*/*",
            Dialect::Consul => "text/plain, text/*, */*",
        };
        headers.extend([("User-Agent", dialect.user_agent().to_owned()), ("Accept", accept.to_owned())]);
        headers
    }

    /// Becomes the request that Go's client sends after this redirect. `first` is the URL of the check.
    pub(crate) fn redirect(&mut self, status: u16, location: &str, first: &Url) -> Result<(), &'static str> {
        let next = self.url.join(location)?;

        if !matches!(status, 307 | 308) {
            self.body.clear();
            if self.method != "HEAD" {
                "GET".clone_into(&mut self.method);
            }
        }

        if has_scheme(location) {
            self.headers.retain(|(name, _)| !name.eq_ignore_ascii_case("Host"));
        }
        if !next.is_in_domain_of(first) {
            self.headers.retain(|(name, _)| !is_among(name, &SECRET_HEADERS));
        }

        let leaves_tls = self.url.is_https() && !next.is_https();
        self.referer = if leaves_tls { None } else { Some(self.url.without_credentials()) };
        self.url = next;
        Ok(())
    }

    /// The path and the query of a redirect that stays on this server. The error names where it leads instead, without
    /// the path, which may be secret.
    pub(crate) fn target_on_server(&self, location: &str) -> Result<String, String> {
        let next = self.url.join(location).map_err(|_| "a URL that no check can request".to_owned())?;

        // A redirect to the same page shows that the server has not believed the headers.
        let is_as_told =
            next.target != self.url.target && self.told_origin().is_some_and(|it| next.has_origin_of(&it));
        if is_as_told || next.has_origin_of(&self.url) { Ok(next.target) } else { Err(next.origin()) }
    }

    /// The origin that the headers tell the server. It builds its own links from that.
    fn told_origin(&self) -> Option<Url> {
        let header = |wanted: &str| {
            let (_, value) = self.headers.iter().find(|(name, _)| name.eq_ignore_ascii_case(wanted))?;
            Some(value.clone())
        };
        let own_scheme = if self.url.is_https() { "https" } else { "http" };
        let scheme = header("X-Forwarded-Proto").unwrap_or_else(|| own_scheme.to_owned());
        let host = header("Host").unwrap_or_else(|| self.url.authority(self.virtual_host.as_deref()));
        Url::parse(&format!("{scheme}://{host}"), Dialect::Native).ok()
    }
}

fn is_among(name: &str, names: &[&str]) -> bool {
    names.iter().any(|other| other.eq_ignore_ascii_case(name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn url_gives_the_host_and_the_request() {
        for (text, host, port, start) in [
            ("http://web", "web", 80, "GET / HTTP/1.1\r\nHost: web\r\n"),
            ("HTTPS://web:?a=b#c", "web", 443, "GET /?a=b HTTP/1.1\r\nHost: web\r\n"),
            ("web:81/a/./b/../ü/..", "web", 81, "GET /a/ HTTP/1.1\r\nHost: web:81\r\n"),
            ("web/ü?to=http://x/..", "web", 80, "GET /%C3%BC?to=http://x/.. HTTP/1.1\r\n"),
            ("http://[fe80::1%25lo]:81", "fe80::1%lo", 81, "GET / HTTP/1.1\r\nHost: [fe80::1]:81\r\n"),
            ("http://a@web", "web", 80, "GET / HTTP/1.1\r\nHost: web\r\nAuthorization: Basic YTo=\r\n"),
        ] {
            let url = Url::parse(text, Dialect::Native).expect(text);
            assert_eq!((url.host.as_str(), url.port), (host, port));
            assert!(Request::get(url).encode(Dialect::Native).starts_with(start), "{text}");
        }
    }

    #[test]
    fn redirect_stays_on_the_server_if_it_has_the_origin_of_the_url_or_of_the_headers() {
        let plain: &[(&str, &str)] = &[];
        let proxied: &[(&str, &str)] = &[("host", "shop.test"), ("X-Forwarded-Proto", "https")];

        for (headers, location, wanted) in [
            (plain, "/login?a", Ok("/login?a")),
            (plain, "http://WEB:81/up/", Ok("/up/")),
            (plain, "https://web:81/up?s3cret", Err("https://web:81")),
            (plain, "http://web/up/", Err("http://web")),
            (plain, "//a:s3cret@other:81/", Err("http://other:81")),
            (proxied, "https://shop.test/login", Ok("/login")),
            (proxied, "https://shop.test/up", Err("https://shop.test")),
            (proxied, "https://login.test/", Err("https://login.test")),
        ] {
            let mut request = Request::get(Url::parse("http://web:81/up", Dialect::Native).expect("valid"));
            request.headers =
                headers.iter().map(|&(name, value)| (name.to_owned(), value.to_owned())).collect();

            assert_eq!(request.target_on_server(location), wanted.map(str::to_owned).map_err(str::to_owned));
        }
    }

    #[test]
    fn secret_headers_stay_in_the_first_domain() {
        let first = Url::parse("http://web.test", Dialect::Consul).expect("valid");
        for (locations, is_sent) in [
            (["/a", "https://WEB.test:8443/"], true),
            (["//a.web.test", "//b.web.test"], true),
            (["/a", "//otherweb.test"], false),
            (["/a", "//web.test@other.test"], false),
            (["/a", "//[::1%25.web.test]"], false),
            (["//other.test", "//web.test"], false),
        ] {
            let mut request = Request::get(first.clone());
            request.headers.push(("cookie".to_owned(), "s3cret".to_owned()));
            for location in locations {
                request.redirect(302, location, &first).expect(location);
            }
            assert_eq!(request.encode(Dialect::Consul).contains("s3cret"), is_sent, "{locations:?}");
        }
    }

    #[test]
    fn no_location_changes_the_form_of_the_request() {
        let parts =
            ["", "/", "//", "..", "?", "#", "%0a", "%", " ", "\r\n", "ü", "http:", ":", "[::1", "]", "a"];
        let first = Url::parse("http://web.test/a/b?c", Dialect::Consul).expect("valid");

        for number in 0..parts.len().pow(4) {
            let location: String =
                (0..4).map(|place| parts[number / parts.len().pow(place) % parts.len()]).collect();
            let mut request = Request::get(first.clone());
            if request.redirect(302, &location, &first).is_ok() {
                let target = &request.url.target;
                assert!(
                    target.starts_with('/') && target.bytes().all(|byte| byte.is_ascii_graphic()),
                    "{location:?}"
                );
                assert_eq!(request.encode(Dialect::Consul).lines().count(), 8, "{location:?}");
            }
        }
    }
}
