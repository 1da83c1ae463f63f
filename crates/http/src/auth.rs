//! Authentication and authorization of HTTP requests.

use std::net::{IpAddr, Ipv4Addr};

use axum::http::header::{AUTHORIZATION, HOST, HeaderMap, HeaderName, ORIGIN};
use axum::http::uri::{Authority, Uri};
use serfdom_support::server::CHECK_HEADER;
use subtle::ConstantTimeEq;

const USE_TOKEN: &str = "set rpc_auth and send it as a bearer token";
/// The `Host` with which a proxy marks its requests. No foreign site can have this name. An agent that lacks this rule
/// rejects the name, while it would ignore a header and allow writes.
const PROXY_HOST: &str = "proxy.localhost";
/// The headers that proxies add by themselves, or in their usual configuration.
const PROXY_HEADERS: [&str; 4] = ["forwarded", "via", "x-forwarded-for", "x-real-ip"];

/// A local program that sends requests for others. They must not get the rights of its user.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Relay {
    /// Its clients count as other hosts.
    Proxy,
    /// An agent's HTTP check. It counts as another local user, who may have registered it.
    Check,
}

/// The access rules of a listener. They are displayed in the words that the web page expects.
#[derive(derive_more::Display)]
pub(crate) enum Auth {
    /// A client that presents this token (`rpc_auth`) may do everything. Others need one of `tokens`.
    #[display("token")]
    Token(Vec<u8>),
    /// On loopback without a token, local programs may do everything, but web pages in a local browser must
    /// not. `Host` must be an IP address or `localhost`, which prevents DNS rebinding. [`axum::Json`]
    /// requires that a body is declared as JSON: a browser sends that for a foreign page only after a
    /// preflight request, which fails.
    #[display("full")]
    Local,
    /// Without a token on other addresses or through a proxy, every client may read.
    #[display("read-only")]
    ReadOnly,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum AuthError {
    #[error(
        "a token is required: send 'Authorization: Bearer TOKEN' with the agent's rpc_auth, or with a token from `serf token add`"
    )]
    MissingToken,
    #[error("wrong token: send the agent's rpc_auth, or a token from `serf token add` on its machine")]
    WrongToken,
    #[error(
        "Host header not allowed; on this machine, use localhost or an IP address; behind a proxy, {USE_TOKEN}"
    )]
    HostNotAllowed,
    #[error("cross-site request not allowed (headers Origin and Sec-Fetch-Site); {USE_TOKEN}")]
    CrossSite,
    #[error(
        "without a token, the API is read-only on a non-loopback address or through a proxy; set rpc_auth \
         in the agent's configuration and send it as a bearer token"
    )]
    ReadOnly,
}

impl Auth {
    pub(crate) fn new(token: &[u8], listens_on: IpAddr) -> Self {
        match token {
            [] if listens_on.to_canonical().is_loopback() => Self::Local,
            [] => Self::ReadOnly,
            token => Self::Token(token.to_vec()),
        }
    }

    /// Checks a request. `is_read_only` is false for requests that change something or send a query.
    pub(crate) fn check(&self, headers: &HeaderMap, is_read_only: bool) -> Result<(), AuthError> {
        match self {
            Self::Token(token) => verify_token(headers, token),
            // The page could not read the response, but would use up streams.
            _ if is_cross_site_request(headers) => Err(AuthError::CrossSite),
            Self::Local if !is_host_allowed(headers) => Err(AuthError::HostNotAllowed),
            Self::ReadOnly if !is_read_only => Err(AuthError::ReadOnly),
            Self::Local | Self::ReadOnly => Ok(()),
        }
    }
}

fn verify_token(headers: &HeaderMap, token: &[u8]) -> Result<(), AuthError> {
    let is_equal = bool::from(bearer_token(headers)?.ct_eq(token));
    if is_equal { Ok(()) } else { Err(AuthError::WrongToken) }
}

/// The token that a request has sent.
pub(crate) fn bearer_token(headers: &HeaderMap) -> Result<&[u8], AuthError> {
    const SCHEME: &[u8] = b"Bearer ";

    let value = single_value(headers, &AUTHORIZATION).ok_or(AuthError::MissingToken)?;
    let (scheme, sent) = value.split_at_checked(SCHEME.len()).ok_or(AuthError::WrongToken)?;
    if !scheme.eq_ignore_ascii_case(SCHEME) {
        return Err(AuthError::WrongToken);
    }

    Ok(sent.trim_ascii())
}

impl Relay {
    pub(crate) fn of(headers: &HeaderMap) -> Option<Self> {
        let host = single_value(headers, &HOST).unwrap_or_default();
        let has_proxy_header = PROXY_HEADERS.iter().any(|name| headers.contains_key(*name));
        if has_proxy_header || host.eq_ignore_ascii_case(PROXY_HOST.as_bytes()) {
            return Some(Self::Proxy);
        }
        headers.contains_key(CHECK_HEADER).then_some(Self::Check)
    }
}

/// Whether `Host` is an IP address or `localhost`.
fn is_host_allowed(headers: &HeaderMap) -> bool {
    let Some(host) = host(headers) else { return false };
    ip(&host).is_some()
}

/// The value of a header that occurs exactly once.
fn single_value<'a>(headers: &'a HeaderMap, name: &HeaderName) -> Option<&'a [u8]> {
    let mut values = headers.get_all(name).iter();
    let first = values.next()?;
    if values.next().is_some() {
        return None;
    }
    Some(first.as_bytes())
}

/// Whether a browser sent the request for a page of another site. Pages from loopback do not count as
/// foreign.
fn is_cross_site_request(headers: &HeaderMap) -> bool {
    if headers.get_all("sec-fetch-site").iter().any(|site| site == "cross-site") {
        return true;
    }

    headers.get_all(ORIGIN).iter().any(|origin| !is_own_origin(origin.as_bytes(), headers))
}

/// Whether an origin is on loopback, or is the host of the request.
fn is_own_origin(origin: &[u8], headers: &HeaderMap) -> bool {
    let Ok(origin) = Uri::try_from(origin) else { return false };
    let Some(authority) = origin.authority() else { return false };

    let is_loopback = ip(authority).is_some_and(|ip| ip.to_canonical().is_loopback());
    is_loopback || host(headers).as_ref() == Some(authority)
}

fn host(headers: &HeaderMap) -> Option<Authority> {
    Authority::try_from(single_value(headers, &HOST)?).ok()
}

/// The IP address of a host. `localhost` is 127.0.0.1; other names have none.
fn ip(host: &Authority) -> Option<IpAddr> {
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
            assert!(matches!(auth, Auth::ReadOnly));
            assert_eq!(auth.check(&headers(&[("host", "serf.example")]), true), Ok(()));
            let json = headers(&[("host", "localhost"), ("content-type", "application/json")]);
            assert_eq!(auth.check(&json, false), Err(AuthError::ReadOnly));
        }
        assert_eq!(auth("secret", "0.0.0.0").to_string(), "token");
        assert_eq!(auth("", "127.0.0.1").to_string(), "full");
    }
}
