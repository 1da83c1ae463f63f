//! Reads the keys of a service.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;
use serfdom_discovery::check::service::Origin;
use serfdom_discovery::definition::default_check_id;
use serfdom_discovery::service::WEIGHT_DEFAULT;
use serfdom_discovery::service::details::{NamedPort, ServiceLocality, TaggedAddress};

use super::check;
use super::object::{Object, is_blank, or_default};
use super::rejection::{Rejection, Remark, Unsupported};
use crate::consul::check::ConsulCheck;
use crate::consul::definition::ConsulService;

const NUMBER: &str = "a number from 0 to 65535, without quotes";

pub(super) fn read(
    value: Value,
    origin: Origin,
    remarks: &mut Vec<Remark>,
) -> Result<ConsulService, Rejection> {
    let mut object = Object::of("the service", value)?;
    object.reject_label("the service", origin)?;
    let name = object.text("Name")?;
    let id = or_default(object.text("ID")?, || name.clone());

    read_mesh(&mut object, &id, remarks)?;
    if name.is_empty() {
        return Err(Rejection::NoName("the service"));
    }

    let checks = checks(&mut object, &id, &name, origin, remarks)?;
    let (passing_weight, warning_weight) = weights(&mut object, origin, remarks)?;
    let ports = named_ports(&mut object, remarks)?;

    let service = ConsulService {
        id,
        name,
        address: object.text("Address")?,
        port: default_port(port(&mut object, remarks)?, &ports)?,
        ports,
        socket_path: object.text("SocketPath")?,
        locality: locality(&mut object, remarks)?,
        passing_weight,
        warning_weight,
        tags: object.texts("Tags")?,
        meta: object.text_map("Meta")?,
        tagged_addresses: tagged_addresses(&mut object, remarks)?,
        enable_tag_override: object.read("EnableTagOverride", "true or false")?,
        checks,
    };
    object.finish(remarks);
    Ok(service)
}

/// Proxies, gateways and native services cannot work without the mesh. A service with a sidecar has its own port.
fn read_mesh(service: &mut Object, id: &str, remarks: &mut Vec<Remark>) -> Result<(), Rejection> {
    let mut connect = Object::of("'Connect'", service.take("Connect").unwrap_or_default())?;
    if connect.has("Native") || !matches!(service.text("Kind")?.as_str(), "" | "typical") {
        return Err(Unsupported::Mesh.into());
    }

    // An empty sidecar asks for one with all defaults.
    if connect.take("SidecarService").is_some() {
        remarks.push(Remark::Sidecar(format!("{id}-sidecar-proxy")));
    }
    connect.finish(remarks);
    Ok(())
}

fn checks(
    service: &mut Object,
    id: &str,
    name: &str,
    origin: Origin,
    remarks: &mut Vec<Remark>,
) -> Result<Vec<ConsulCheck>, Rejection> {
    let is_file = origin == Origin::Configuration;
    let mut written = check_objects(match service.take("Check") {
        Some(Value::Array(blocks)) if is_file => blocks,
        single => Vec::from_iter(single),
    })?;

    // The order decides the default IDs. As in Consul, `check` is the last in a file. In release 0.1.0 it was the first.
    let moved = if is_file { written.len() } else { 0 };
    written.extend(check_objects(service.read("Checks", "a list of checks")?)?);
    written.rotate_left(moved);

    let count = written.len();
    let mut ids = BTreeSet::new();
    let mut checks = Vec::new();
    for (index, mut object) in written.into_iter().enumerate().rev() {
        let mut check = check::read(&mut object, origin, remarks)?;
        object.finish(remarks);

        let former_index = (index + moved) % count;
        if check.id.is_empty() && check.has_ttl() && former_index != index {
            check.former_id = Some(default_check_id(id, former_index, count));
        }
        check.id = or_default(check.id, || default_check_id(id, index, count));
        check.name = or_default(check.name, || format!("Service '{name}' check"));
        if ids.insert(check.id.clone()) {
            checks.push(check);
        }
    }

    if checks.len() < count {
        remarks.push(Remark::ReplacedCheck);
    }
    checks.reverse();
    Ok(checks)
}

/// The checks that set anything.
fn check_objects(values: Vec<Value>) -> Result<Vec<Object>, Rejection> {
    let mut objects = Vec::new();
    // PHP and Lua write an empty object as an empty list.
    for value in values.into_iter().filter(|value| !is_blank(value)) {
        objects.push(Object::of("a check", value)?);
    }
    objects.retain(|check| !check.is_unset());
    Ok(objects)
}

/// The weights while the service passes, and while it warns. Only in a file, each has a default of its own.
fn weights(service: &mut Object, origin: Origin, remarks: &mut Vec<Remark>) -> Result<(u16, u16), Rejection> {
    let Some(value) = service.take("Weights") else { return Ok((WEIGHT_DEFAULT, WEIGHT_DEFAULT)) };
    let default = if origin == Origin::Configuration { WEIGHT_DEFAULT } else { 0 };

    let mut object = Object::of("'Weights'", value)?;
    let passing = object.read::<Option<u16>>("Passing", NUMBER)?.unwrap_or(default);
    let warning = object.read::<Option<u16>>("Warning", NUMBER)?.unwrap_or(default);
    object.finish(remarks);

    if passing == 0 {
        return Err(Rejection::NoWeight);
    }
    Ok((passing, warning))
}

/// Java has -1 for no port.
fn port(object: &mut Object, remarks: &mut Vec<Remark>) -> Result<u16, Rejection> {
    let number: i64 = object.read("Port", NUMBER)?;
    if number < 0 {
        remarks.push(Remark::NegativePort);
    }
    number.max(0).try_into().map_err(|_| Rejection::Type { key: "Port", expected: NUMBER })
}

fn named_ports(service: &mut Object, remarks: &mut Vec<Remark>) -> Result<Vec<NamedPort>, Rejection> {
    let mut names = BTreeSet::new();
    let mut ports = Vec::new();
    for value in service.read::<Vec<Value>>("Ports", "a list of objects")? {
        let mut object = Object::of("an item of 'Ports'", value)?;
        let (name, port) = (object.text("Name")?, object.read("Port", NUMBER)?);
        let default = object.read("Default", "true or false")?;
        object.finish(remarks);

        if name.is_empty() || port == 0 || !names.insert(name.clone()) {
            return Err(Rejection::Type {
                key: "Ports",
                expected: "a unique 'Name' and a 'Port' in each item",
            });
        }
        ports.push(NamedPort { name, port, default });
    }
    Ok(ports)
}

/// The port for DNS, and for clients that do not read named ports.
fn default_port(port: u16, named: &[NamedPort]) -> Result<u16, Rejection> {
    let defaults: Vec<u16> = named.iter().filter(|it| it.default).map(|it| it.port).collect();
    match defaults[..] {
        [] if named.is_empty() => Ok(port),
        [default] if port == 0 || port == default => Ok(default),
        [_] => Err(Rejection::Type { key: "Port", expected: "either 'Port' or 'Ports'" }),
        _ => Err(Rejection::Type { key: "Ports", expected: "'Default' to true in exactly one item" }),
    }
}

fn locality(
    service: &mut Object,
    remarks: &mut Vec<Remark>,
) -> Result<Option<Box<ServiceLocality>>, Rejection> {
    let mut object = Object::of("'Locality'", service.take("Locality").unwrap_or_default())?;
    let locality = ServiceLocality { region: object.text("Region")?, zone: object.text("Zone")? };
    object.finish(remarks);

    Ok((locality != ServiceLocality::default()).then(|| Box::new(locality)))
}

fn tagged_addresses(
    service: &mut Object,
    remarks: &mut Vec<Remark>,
) -> Result<BTreeMap<String, TaggedAddress>, Rejection> {
    let mut addresses = BTreeMap::new();
    for (name, value) in service.read::<BTreeMap<String, Value>>("TaggedAddresses", "an object")? {
        let mut object = Object::of("a tagged address", value)?;
        let address = TaggedAddress { address: object.text("Address")?, port: port(&mut object, remarks)? };
        object.finish(remarks);
        addresses.insert(name, address);
    }
    Ok(addresses)
}
