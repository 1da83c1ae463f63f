//! The settings whose text has a form of its own: profiles, addresses, networks, codecs and keys.

use std::fmt::Display;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::str::FromStr;

use base64ct::{Base64, Encoding};
use serfdom_proto::swim::{IpNet, LABEL_MAX};
use serfdom_proto::wire::encrypt::Key;

use super::error::ValueError;
use crate::address::{self, HostPort};
use crate::config::{Config, DEFAULT_PORT};
use crate::text::clean;

/// The configuration of a profile.
pub(super) fn profile(profile: &str, node_name: &str) -> Result<Config, ValueError> {
    match profile {
        "lan" => Ok(Config::lan(node_name)),
        "wan" => Ok(Config::wan(node_name)),
        "local" => Ok(Config::local(node_name)),
        "fast" => Ok(Config::fast(node_name)),
        _ => Err(ValueError::unexpected_text("one of lan, wan, local, fast", profile)),
    }
}

/// Parses the names of compressions or of checksums.
pub(super) fn codecs<T: FromStr<Err: Display>>(names: &[&str]) -> Result<Vec<T>, ValueError> {
    let parse = |name: &&str| name.parse().map_err(|error: T::Err| ValueError::Codec(error.to_string()));
    names.iter().map(parse).collect()
}

pub(super) fn bind(config: &mut Config, text: &str) -> Result<(), ValueError> {
    let (ip, port) = ip_and_port(text)?;
    config.bind = SocketAddr::new(ip.unwrap_or(IpAddr::V4(Ipv4Addr::UNSPECIFIED)), port);
    Ok(())
}

pub(super) fn advertise(config: &mut Config, text: &str) -> Result<(), ValueError> {
    let (ip, port) = ip_and_port(text)?;
    (config.advertise, config.advertise_port) = (ip, Some(port));
    Ok(())
}

pub(super) fn label(config: &mut Config, label: &str) -> Result<(), ValueError> {
    if label.len() > LABEL_MAX {
        return Err(ValueError::TooLong { max: LABEL_MAX, given: label.len() });
    }
    config.gossip.label = label.into();
    Ok(())
}

pub(super) fn networks(texts: &[&str]) -> Result<Vec<IpNet>, ValueError> {
    texts.iter().map(|&text| network(text).ok_or_else(|| ValueError::Network(text.to_owned()))).collect()
}

fn network(text: &str) -> Option<IpNet> {
    let (ip, bits) = text.trim().split_once('/')?;
    IpNet::new(ip.parse().ok()?, bits.parse().ok()?).ok()
}

/// An IP address with or without a port, or a port after a colon. Host names are not resolved.
fn ip_and_port(text: &str) -> Result<(Option<IpAddr>, u16), ValueError> {
    let wrong = |cause| ValueError::Address { text: text.to_owned(), cause };
    let HostPort { host, port } = HostPort::parse(text).map_err(|error| wrong(Some(error.to_string())))?;
    let ip = match address::ip(host) {
        Ok(None) if host.is_empty() && port.is_some() => None,
        Ok(None) => return Err(wrong(None)),
        Ok(ip) => ip,
        Err(error) => return Err(wrong(Some(error.reason.to_string()))),
    };
    Ok((ip, port.map_or(Ok(DEFAULT_PORT), str::parse).map_err(|_| wrong(None))?))
}

/// Parses an encryption key. Errors do not contain its text.
pub(super) fn key(text: &str) -> Result<Key, ValueError> {
    let bytes = Base64::decode_vec(&clean(text).replace(['\r', '\n'], ""));
    let bytes = bytes.map_err(|_| ValueError::KeyEncoding)?;
    Key::new(&bytes).map_err(|_| ValueError::KeyLength(bytes.len()))
}

#[cfg(feature = "trust")]
pub(super) fn identity(config: &mut Config, text: &str) -> Result<(), ValueError> {
    config.credential = Some(crate::trust::read_credential(text).map_err(ValueError::Identity)?);
    Ok(())
}

#[cfg(not(feature = "trust"))]
pub(super) fn identity(_: &mut Config, _: &str) -> Result<(), ValueError> {
    Err(ValueError::NeedsTrust)
}
