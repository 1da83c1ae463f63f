//! The settings of a health check, as they appear in a configuration file or a registration.

use std::collections::BTreeMap;
use std::ops::Not;
use std::time::Duration;

use serde::{Deserialize, Deserializer, Serialize};
use serfdom::duration::GoDuration;

use crate::remote::duration_text::{self, is_unset};

const FALLS_DEFAULT: u32 = 3;

/// A health check of a node or of a service. An empty string means that a setting is not set.
#[derive(Clone, derive_more::Debug, PartialEq, Eq, Deserialize, Serialize)]
#[cfg_attr(feature = "utoipa", derive(utoipa::ToSchema))]
// The OpenAPI schema is derived from this struct, but the JSON is read and written through `Written`.
#[serde(default, deny_unknown_fields, from = "Written", into = "Written")]
#[non_exhaustive]
pub struct CheckSettings {
    /// The name of the check. It is optional for a check of a service, where the default is the kind of
    /// check, such as `http`, or `http-2` for the second one.
    pub name: String,
    /// A URL that must answer with a status from 200 to 399.
    pub http: String,
    /// Further headers for the request of `http`. Other members never see them.
    #[debug(skip)]
    pub headers: BTreeMap<String, String>,
    /// The name in the `Host` header and in the certificate, if it is not the host of `http` or `grpc`.
    pub server_name: String,
    /// A PEM file with the authorities to trust in place of the system's. Only a configuration file can set it.
    pub tls_ca_file: String,
    /// Whether to accept every certificate.
    pub tls_skip_verify: bool,
    /// `HOST:PORT`, which must accept a connection.
    pub tcp: String,
    /// `HOST:PORT` or `HOST:PORT/SERVICE`, for which the standard health call of gRPC must return `SERVING`.
    pub grpc: String,
    /// Whether the connection of `grpc` has TLS.
    pub grpc_tls: bool,
    /// A command that must exit with 0. Only a configuration file can set it.
    pub run: String,
    /// Only for a service: the check fails if the application sends no report for this long, such as `30s`.
    #[cfg_attr(feature = "utoipa", schema(value_type = String, default = ""))]
    pub ttl: GoDuration,
    /// Only for a registered service: the agent removes the service when the check has failed for this long.
    #[cfg_attr(feature = "utoipa", schema(value_type = String, default = ""))]
    pub remove_after: GoDuration,
    /// Time between the starts of two attempts.
    #[cfg_attr(feature = "utoipa", schema(value_type = String, default = "5s"))]
    pub every: GoDuration,
    /// Time after which an attempt has failed.
    #[cfg_attr(feature = "utoipa", schema(value_type = String, default = "5s"))]
    pub timeout: GoDuration,
    /// Failed attempts in a row after which a passing check fails. Unless you set it above 1, the check is suspect much
    /// sooner, which takes its instance out of rotation if others can replace it.
    pub falls: u32,
    /// Successful attempts in a row after which a failing check passes.
    pub rises: u32,
    /// Whether `falls` was explicitly set to its default number, which is not the same as leaving it out.
    #[serde(skip)]
    has_default_falls: bool,
}

/// A check in JSON, where `falls` can be absent.
#[derive(Deserialize, Serialize)]
#[serde(default, deny_unknown_fields, expecting = "an object with a name and one of http, tcp, grpc and run")]
struct Written {
    name: String,
    http: String,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    headers: BTreeMap<String, String>,
    #[serde(skip_serializing_if = "String::is_empty")]
    server_name: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    tls_ca_file: String,
    #[serde(skip_serializing_if = "Not::not")]
    tls_skip_verify: bool,
    tcp: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    grpc: String,
    #[serde(skip_serializing_if = "Not::not")]
    grpc_tls: bool,
    run: String,
    #[serde(with = "duration_text", skip_serializing_if = "is_unset")]
    ttl: GoDuration,
    #[serde(with = "duration_text", skip_serializing_if = "is_unset")]
    remove_after: GoDuration,
    #[serde(with = "duration_text")]
    every: GoDuration,
    #[serde(with = "duration_text")]
    timeout: GoDuration,
    #[serde(deserialize_with = "present", skip_serializing_if = "Option::is_none")]
    falls: Option<u32>,
    rises: u32,
}

/// Unlike the default for an `Option`, this rejects `null`.
fn present<'de, D: Deserializer<'de>>(input: D) -> Result<Option<u32>, D::Error> {
    u32::deserialize(input).map(Some)
}

impl CheckSettings {
    /// Sets `falls` explicitly. Unlike an assignment to the field, this counts as set even if the number is
    /// the default, so a number above 1 keeps the check from becoming suspect.
    pub fn set_falls(&mut self, falls: u32) {
        (self.falls, self.has_default_falls) = (falls, falls == FALLS_DEFAULT);
    }

    /// Whether `falls` was set explicitly, or differs from its default.
    #[must_use]
    pub fn has_falls(&self) -> bool {
        self.has_default_falls || self.falls != FALLS_DEFAULT
    }

    /// Whether the check connects to a port. Only then does it matter whether `falls` was set explicitly.
    fn has_port(&self) -> bool {
        !(self.http.is_empty() && self.tcp.is_empty() && self.grpc.is_empty())
    }
}

impl Default for CheckSettings {
    fn default() -> Self {
        let five_seconds = Duration::from_secs(5).into();
        Self {
            name: String::new(),
            http: String::new(),
            headers: BTreeMap::new(),
            server_name: String::new(),
            tls_ca_file: String::new(),
            tls_skip_verify: false,
            tcp: String::new(),
            grpc: String::new(),
            grpc_tls: false,
            run: String::new(),
            ttl: GoDuration::default(),
            remove_after: GoDuration::default(),
            every: five_seconds,
            timeout: five_seconds,
            falls: FALLS_DEFAULT,
            rises: 2,
            has_default_falls: false,
        }
    }
}

impl Default for Written {
    fn default() -> Self {
        let mut written = Self::from(CheckSettings::default());
        written.falls = None;
        written
    }
}

impl From<Written> for CheckSettings {
    fn from(written: Written) -> Self {
        let settings = Self {
            name: written.name,
            http: written.http,
            headers: written.headers,
            server_name: written.server_name,
            tls_ca_file: written.tls_ca_file,
            tls_skip_verify: written.tls_skip_verify,
            tcp: written.tcp,
            grpc: written.grpc,
            grpc_tls: written.grpc_tls,
            run: written.run,
            ttl: written.ttl,
            remove_after: written.remove_after,
            every: written.every,
            timeout: written.timeout,
            falls: written.falls.unwrap_or(FALLS_DEFAULT),
            rises: written.rises,
            has_default_falls: false,
        };
        Self { has_default_falls: written.falls == Some(FALLS_DEFAULT) && settings.has_port(), ..settings }
    }
}

impl From<CheckSettings> for Written {
    fn from(settings: CheckSettings) -> Self {
        Self {
            falls: (settings.has_falls() || !settings.has_port()).then_some(settings.falls),
            name: settings.name,
            http: settings.http,
            headers: settings.headers,
            server_name: settings.server_name,
            tls_ca_file: settings.tls_ca_file,
            tls_skip_verify: settings.tls_skip_verify,
            tcp: settings.tcp,
            grpc: settings.grpc,
            grpc_tls: settings.grpc_tls,
            run: settings.run,
            ttl: settings.ttl,
            remove_after: settings.remove_after,
            every: settings.every,
            timeout: settings.timeout,
            rises: settings.rises,
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn falls_stays_set_or_absent_through_json_even_if_it_is_the_default() {
        for falls in [None, Some(3), Some(1)] {
            let mut written = json!({"tcp": ":80"});
            falls.inspect(|falls| written["falls"] = json!(falls));
            let settings: CheckSettings = serde_json::from_value(written).expect("it is valid");

            assert_eq!((settings.has_falls(), settings.falls), (falls.is_some(), falls.unwrap_or(3)));
            assert_eq!(json!(settings)["falls"], json!(falls));
        }
        assert!(serde_json::from_value::<CheckSettings>(json!({"falls": null})).is_err());
    }
}
