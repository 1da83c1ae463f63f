//! Reads Consul's definitions from JSON values. Each function adds what has no effect to `remarks`.

mod check;
mod file_form;
mod object;
mod rejection;
mod service;

use serde_json::Value;
use serfdom_discovery::check::Outcome;
use serfdom_discovery::check::service::Origin;

use self::object::{Object, or_default};
pub(crate) use self::rejection::Unsupported;
pub use self::rejection::{Rejection, Remark};
use super::check::ConsulCheck;
use super::definition::ConsulService;

/// Reads the service in a request.
pub fn service(value: Value, remarks: &mut Vec<Remark>) -> Result<ConsulService, Rejection> {
    let service = service::read(value, Origin::Client, remarks)?;
    remarks.iter().find_map(Remark::rejection).map_or(Ok(service), Err)
}

pub(super) fn service_in_file(value: Value, remarks: &mut Vec<Remark>) -> Result<ConsulService, Rejection> {
    service::read(file_form::service(value), Origin::Configuration, remarks)
}

/// Reads a check that is registered alone. Also returns the ID of its service, or `None` for a check of the node.
pub fn check_of_service(
    value: Value,
    remarks: &mut Vec<Remark>,
) -> Result<(Option<String>, ConsulCheck), Rejection> {
    let read = single_check(value, Origin::Client, remarks)?;
    remarks.iter().find_map(Remark::rejection).map_or(Ok(read), Err)
}

/// Like [`check_of_service`], for a check outside a service. It needs only one of name and ID.
pub(super) fn check_in_file(
    value: Value,
    remarks: &mut Vec<Remark>,
) -> Result<(Option<String>, ConsulCheck), Rejection> {
    single_check(file_form::plain(value), Origin::Configuration, remarks)
}

/// Reads the report for a `TTL` check.
pub fn report(value: Value) -> Result<Outcome, Rejection> {
    let mut object = Object::of("the report", value)?;
    let status = object.status()?.ok_or(Rejection::NoStatus)?;
    Ok(Outcome::new(status.into(), object.text("Output")?))
}

/// The ID of a service or a check that may be invalid otherwise.
pub(super) fn id_of(value: &Value) -> Option<String> {
    let mut object = Object::of("the definition", value.clone()).ok()?;
    ["ID", "Name"].into_iter().filter_map(|key| object.text(key).ok()).find(|text| !text.is_empty())
}

fn single_check(
    value: Value,
    origin: Origin,
    remarks: &mut Vec<Remark>,
) -> Result<(Option<String>, ConsulCheck), Rejection> {
    let mut object = Object::of("the check", value)?;
    let mut check = check::read(&mut object, origin, remarks)?;
    let service = object.text("ServiceID")?;
    object.finish(remarks);

    if origin == Origin::Configuration {
        check.name = or_default(check.name, || check.id.clone());
    }
    if check.name.is_empty() {
        return Err(Rejection::NoName("the check"));
    }
    check.id = or_default(check.id, || check.name.clone());

    Ok(((!service.is_empty()).then_some(service), check))
}
