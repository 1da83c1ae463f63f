//! Authentication and authorization of HTTP requests. With a token (`rpc_auth`), a client that presents it
//! may do everything. Without a token, access depends on the listen address:
//!
//! - On loopback, local programs may do everything, but web pages must not be able to use a local browser to
//!   send requests. `Host` must be an IP address or `localhost`, which prevents DNS rebinding. Requests with a
//!   body must declare it as JSON, which [`axum::Json`] checks: a browser sends that for a foreign page only
//!   after a preflight request, which the API rejects.
//! - On other addresses, the API is read-only.
//! - Browser requests for pages of other sites are rejected at any address. The page could not read the
//!   response, but would use up streams.

use std::net::{IpAddr, Ipv4Addr};

use axum::http::header::{AUTHORIZATION, HOST, HeaderMap, HeaderName, ORIGIN};
use axum::http::uri::Authority;
use axum::http::{StatusCode, Uri};
use subtle::ConstantTimeEq;

/// The access rules of one listener.
#[derive(Debug, Clone)]
pub(super) struct Auth {
    /// The token that clients must present. Empty: none is required.
    token: Vec<u8>,
    is_loopback: bool,
}

/// Why a request is denied. The message includes the remedy.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(super) enum AuthError {
    #[error("a token is required: send 'Authorization: Bearer TOKEN' with the agent's rpc_auth")]
    MissingToken,
    #[error("wrong token: send the agent's rpc_auth")]
    WrongToken,
    #[error(
        "Host header not allowed; use localhost or an IP address, or set rpc_auth and send it as a bearer token"
    )]
    HostNotAllowed,
    #[error(
        "cross-site request not allowed (headers Origin and Sec-Fetch-Site); set rpc_auth and send it as a bearer \
         token"
    )]
    CrossSite,
    #[error(
        "without a token, a non-loopback listener is read-only; set rpc_auth in the agent's configuration and send it \
         as a bearer token"
    )]
    ReadOnly,
}

impl AuthError {
    pub(super) fn status(self) -> StatusCode {
        match self {
            Self::MissingToken | Self::WrongToken => StatusCode::UNAUTHORIZED,
            Self::HostNotAllowed | Self::CrossSite | Self::ReadOnly => StatusCode::FORBIDDEN,
        }
    }
}

impl Auth {
    pub(super) fn new(token: &[u8], listens_on: IpAddr) -> Self {
        Self { token: token.to_vec(), is_loopback: listens_on.to_canonical().is_loopback() }
    }

    /// Returns whether every client that reaches the listener can read the API.
    pub(super) fn allows_anonymous_reads(&self) -> bool {
        self.token.is_empty() && !self.is_loopback
    }

    /// What a client without a token may do, in the words that the web page expects.
    pub(super) fn access(&self) -> &'static str {
        match (self.token.is_empty(), self.is_loopback) {
            (false, _) => "token",
            (true, true) => "full",
            (true, false) => "read-only",
        }
    }

    /// Checks a request. `is_read_only` is false for requests that fire an event or send a query.
    pub(super) fn check(&self, headers: &HeaderMap, is_read_only: bool) -> Result<(), AuthError> {
        if !self.token.is_empty() {
            return match single_value(headers, &AUTHORIZATION).map(bearer) {
                None => Err(AuthError::MissingToken),
                Some(Some(token)) if bool::from(token.ct_eq(&self.token)) => Ok(()),
                Some(_) => Err(AuthError::WrongToken),
            };
        }
        if is_cross_site_request(headers) {
            return Err(AuthError::CrossSite);
        }
        if !self.is_loopback {
            return if is_read_only { Ok(()) } else { Err(AuthError::ReadOnly) };
        }
        // `address` returns `None` for all names except `localhost`.
        let is_local = host(headers).is_some_and(|host| address(&host).is_some());
        if is_local { Ok(()) } else { Err(AuthError::HostNotAllowed) }
    }
}

/// The value of a header that occurs exactly once.
fn single_value<'a>(headers: &'a HeaderMap, name: &HeaderName) -> Option<&'a [u8]> {
    let mut values = headers.get_all(name).iter();
    let value = values.next()?.as_bytes();
    values.next().is_none().then_some(value)
}

/// The token after the scheme `Bearer`.
fn bearer(value: &[u8]) -> Option<&[u8]> {
    let (scheme, token) = value.split_at_checked(7)?;
    scheme.eq_ignore_ascii_case(b"bearer ").then(|| token.trim_ascii())
}

/// Whether a browser sent the request for a page of another site. Pages served from loopback do not
/// count as foreign.
fn is_cross_site_request(headers: &HeaderMap) -> bool {
    let is_own = |origin: &[u8]| {
        let origin = Uri::try_from(origin).unwrap_or_default();
        origin.authority().is_some_and(|origin| {
            address(origin).is_some_and(|ip| ip.to_canonical().is_loopback())
                || host(headers).is_some_and(|host| host == *origin)
        })
    };
    headers.get_all("sec-fetch-site").iter().any(|site| site == "cross-site")
        || headers.get_all(ORIGIN).iter().any(|origin| !is_own(origin.as_bytes()))
}

fn host(headers: &HeaderMap) -> Option<Authority> {
    Authority::try_from(single_value(headers, &HOST)?).ok()
}

/// The IP address of a host. `localhost` is 127.0.0.1; other names have none.
fn address(host: &Authority) -> Option<IpAddr> {
    let host = host.host().trim_matches(['[', ']']);
    if host.eq_ignore_ascii_case("localhost") { Some(Ipv4Addr::LOCALHOST.into()) } else { host.parse().ok() }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(pairs: &[(&'static str, &str)]) -> HeaderMap {
        let mut map = HeaderMap::new();
        for (name, value) in pairs {
            map.append(*name, value.parse().expect("a header value"));
        }
        map
    }

    fn auth(token: &str, at: &str) -> Auth {
        Auth::new(token.as_bytes(), at.parse().expect("an address"))
    }

    #[test]
    fn token_grants_full_access_from_any_address() {
        for at in ["127.0.0.1", "0.0.0.0", "::1"] {
            for (values, outcome) in [
                (&[][..], Err(AuthError::MissingToken)),
                (&["Bearer secret"], Ok(())),
                (&["bearer  secret "], Ok(())),
                (&["Bearer secre"], Err(AuthError::WrongToken)),
                (&["Bearer secret2"], Err(AuthError::WrongToken)),
                (&["Bearer "], Err(AuthError::WrongToken)),
                (&["Bearer"], Err(AuthError::WrongToken)),
                (&["Basic secret"], Err(AuthError::WrongToken)),
                (&["secret"], Err(AuthError::WrongToken)),
                (&["Bearer secret", "Bearer secret"], Err(AuthError::MissingToken)),
            ] {
                let pairs: Vec<_> = values.iter().map(|value| ("authorization", *value)).collect();
                for is_read_only in [true, false] {
                    assert_eq!(
                        auth("secret", at).check(&headers(&pairs), is_read_only),
                        outcome,
                        "{values:?}"
                    );
                }
            }
        }
    }

    #[test]
    fn loopback_without_token_rejects_requests_that_web_pages_can_cause() {
        for at in ["127.0.0.1", "127.7.7.7", "::1", "::ffff:127.0.0.1"] {
            for (host, local) in [
                ("127.0.0.1:7374", true),
                ("localhost", true),
                ("LocalHost:80", true),
                ("10.0.0.1", true),
                ("[::1]:7374", true),
                ("[::1]", true),
                ("evil.example:7374", false),
                ("127.0.0.1.evil.example", false),
                ("localhost.evil.example", false),
                ("localhost:80:80", false),
                ("[evil]", false),
                ("", false),
            ] {
                let outcome = if local { Ok(()) } else { Err(AuthError::HostNotAllowed) };
                assert_eq!(auth("", at).check(&headers(&[("host", host)]), true), outcome, "{host}");
            }
            assert_eq!(auth("", at).check(&headers(&[]), true), Err(AuthError::HostNotAllowed));
            let two = headers(&[("host", "localhost"), ("host", "localhost")]);
            assert_eq!(auth("", at).check(&two, true), Err(AuthError::HostNotAllowed));
        }
    }

    #[test]
    fn cross_site_request_is_rejected_without_token() {
        for (name, value, outcome) in [
            ("origin", "https://evil.example", Err(AuthError::CrossSite)),
            ("origin", "http://203.0.113.9", Err(AuthError::CrossSite)),
            ("origin", "http://localhost.evil.example", Err(AuthError::CrossSite)),
            ("origin", "null", Err(AuthError::CrossSite)),
            ("origin", "http://localhost:3000", Ok(())),
            ("origin", "http://[::1]:3000", Ok(())),
            ("origin", "http://10.0.0.1:7374", Ok(())),
            ("sec-fetch-site", "cross-site", Err(AuthError::CrossSite)),
            ("sec-fetch-site", "same-origin", Ok(())),
            ("sec-fetch-site", "same-site", Ok(())),
            ("sec-fetch-site", "none", Ok(())),
        ] {
            let headers =
                headers(&[("host", "10.0.0.1:7374"), (name, value), ("authorization", "Bearer secret")]);
            for at in ["127.0.0.1", "0.0.0.0"] {
                assert_eq!(auth("", at).check(&headers, true), outcome, "{name}: {value}");
                assert_eq!(auth("secret", at).check(&headers, true), Ok(()), "the token is enough");
            }
        }
    }

    #[test]
    fn non_loopback_without_token_is_read_only() {
        for at in ["0.0.0.0", "10.0.0.1", "::", "2001:db8::1"] {
            let auth = auth("", at);
            assert!(auth.allows_anonymous_reads());
            assert_eq!(auth.check(&headers(&[("host", "serf.example")]), true), Ok(()));
            let json = headers(&[("host", "localhost"), ("content-type", "application/json")]);
            assert_eq!(auth.check(&json, false), Err(AuthError::ReadOnly));
        }
        assert!(!auth("secret", "0.0.0.0").allows_anonymous_reads());
        assert!(!auth("", "127.0.0.1").allows_anonymous_reads());
    }
}
