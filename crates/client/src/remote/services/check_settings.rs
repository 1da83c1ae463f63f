//! A check as a file or a client describes it.

use std::ops::Not;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serfdom::duration::GoDuration;

use crate::remote::duration_text::{self, is_unset};

/// A check of a node or of a service, as written. An empty text means that a key is not set.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[cfg_attr(feature = "utoipa", derive(utoipa::ToSchema))]
#[serde(default, deny_unknown_fields, expecting = "an object with a name and one of http, tcp, grpc and run")]
#[non_exhaustive]
pub struct CheckSettings {
    /// A check of a service needs none: the default is its kind, such as `http`, then `http-2`.
    pub name: String,
    /// A URL that must answer with a status from 200 to 399.
    pub http: String,
    /// The name in the `Host` header and in the certificate, if it is not the host of `http` or `grpc`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub server_name: String,
    /// A PEM file with the authorities to trust in place of the system's. Only a configuration file can set it.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub tls_ca_file: String,
    /// Whether to accept every certificate.
    #[serde(skip_serializing_if = "Not::not")]
    pub tls_skip_verify: bool,
    /// `HOST:PORT`, which must accept a connection.
    pub tcp: String,
    /// `HOST:PORT` or `HOST:PORT/SERVICE`, for which the standard health call of gRPC must return `SERVING`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub grpc: String,
    /// Whether the connection of `grpc` has TLS.
    #[serde(skip_serializing_if = "Not::not")]
    pub grpc_tls: bool,
    /// A command that must exit with 0. Only a configuration file can set it.
    pub run: String,
    /// Only for a service: the check fails if the application sends no report for this long, such as `30s`.
    #[serde(with = "duration_text", skip_serializing_if = "is_unset")]
    #[cfg_attr(feature = "utoipa", schema(value_type = String, default = ""))]
    pub ttl: GoDuration,
    /// Only for a registered service: the agent removes the service when the check has failed for this long.
    #[serde(with = "duration_text", skip_serializing_if = "is_unset")]
    #[cfg_attr(feature = "utoipa", schema(value_type = String, default = ""))]
    pub remove_after: GoDuration,
    /// Time between the starts of two attempts.
    #[serde(with = "duration_text")]
    #[cfg_attr(feature = "utoipa", schema(value_type = String, default = "5s"))]
    pub every: GoDuration,
    /// Time after which an attempt has failed.
    #[serde(with = "duration_text")]
    #[cfg_attr(feature = "utoipa", schema(value_type = String, default = "5s"))]
    pub timeout: GoDuration,
    /// Failed attempts in a row after which a passing check fails.
    pub falls: u32,
    /// Successful attempts in a row after which a failing check passes.
    pub rises: u32,
}

impl Default for CheckSettings {
    fn default() -> Self {
        let five_seconds = Duration::from_secs(5).into();
        Self {
            name: String::new(),
            http: String::new(),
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
            falls: 3,
            rises: 2,
        }
    }
}
