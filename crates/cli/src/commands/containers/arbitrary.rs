//! What holds for all labels. The property test and the fuzz target share it.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};

use serde_json::{Value, json};

use super::container::{Container, Labels};
use super::label::SERVICES_MAX;
use super::parser::{Validate, parse};

pub(super) const NODE: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(10, 0, 0, 1));

/// The container `shop-1` as an engine describes it. Each line of `labels` is `KEY=VALUE`. Each word of `ports` is
/// `PORT=IP:HOST_PORT`, or only `PORT` for the network of the host.
pub(super) fn document(labels: &str, ports: &str) -> Value {
    let pairs = labels.split('\n').map(|line| line.split_once('=').unwrap_or((line, "")));
    let labels: Labels = pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).collect();
    let mut document = json!({
        "Name": "/shop-1",
        "State": {"Status": "running", "StartedAt": "1970-01-01T00:01:00Z"},
        "Config": {"Image": "example.com:5000/team/shop.v2:17", "Labels": labels},
    });

    for word in ports.split_whitespace() {
        let Some((port, address)) = word.split_once('=') else {
            document["HostConfig"]["NetworkMode"] = "host".into();
            document["Config"]["ExposedPorts"][word] = json!({});
            continue;
        };

        let (ip, number) = address.rsplit_once(':').unwrap_or_default();
        let slot = &mut document["NetworkSettings"]["Ports"][port];
        let mut bindings = slot.as_array().cloned().unwrap_or_default();
        bindings.push(json!({"HostIp": ip, "HostPort": number}));
        *slot = bindings.into();
    }
    document
}

pub(super) fn container(document: Value) -> Container {
    serde_json::from_value(document).expect("the fields of an engine")
}

/// Panics unless the labels are rejected, or give valid services whose checks reach only the service itself.
pub(super) fn check(labels: &str, ports: &str, validate: Validate) {
    let services = match parse(&container(document(labels, ports)), NODE, validate) {
        Ok(parsed) => parsed.services,
        Err(error) => return assert!(!error.to_string().contains('\n'), "{error}"),
    };

    assert!(services.len() <= SERVICES_MAX);
    assert_eq!(BTreeSet::from_iter(services.iter().map(|service| &service.id)).len(), services.len());
    for service in &services {
        assert_eq!(validate(service), Ok(()));
        assert_ne!(service.port, 0);

        let endpoint = SocketAddr::new(service.address.unwrap_or(NODE), service.port).to_string();
        for check in &service.checks {
            let host = check.http.split('/').nth(2).unwrap_or_default();
            assert_eq!([host, &check.tcp, &check.grpc, &check.run].concat(), endpoint);
        }
    }
}
