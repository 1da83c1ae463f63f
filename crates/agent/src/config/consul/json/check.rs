//! Reads the keys of a check.

use super::{Object, Rejection, Unsupported, or_default};
use crate::config::consul::check::ConsulCheck;

/// The keys that select a kind of check that the agent cannot run.
const OTHER_KINDS: [&str; 5] = ["GRPC", "H2PING", "UDP", "OSService", "TCPUseTLS"];
/// The keys that run a command in a shell or in a container.
const COMMAND_KINDS: [&str; 2] = ["Script", "DockerContainerID"];

pub(super) fn read(object: &mut Object) -> Result<ConsulCheck, Rejection> {
    if let Some(key) = COMMAND_KINDS.into_iter().find(|key| object.has(key)) {
        return Err(Rejection::Command(key));
    }
    if let Some(key) = OTHER_KINDS.into_iter().find(|key| object.has(key)) {
        return Err(Unsupported::Kind(key).into());
    }

    let (id, check_id) = (object.text("ID")?, object.text("CheckID")?);
    let mut args: Vec<String> = object.read("Args", "a list of texts")?;
    args.extend(object.read::<Vec<String>>("ScriptArgs", "a list of texts")?);

    Ok(ConsulCheck {
        id: or_default(check_id, || id),
        name: object.text("Name")?,
        notes: object.text("Notes")?,
        status: object.status()?.unwrap_or_default(),
        http: object.text("HTTP")?,
        method: object.text("Method")?,
        header: object.read("Header", "an object whose values are lists of texts")?,
        body: object.text("Body")?,
        tls_server_name: object.text("TLSServerName")?,
        tls_skip_verify: object.read("TLSSkipVerify", "true or false")?,
        tcp: object.text("TCP")?,
        args,
        alias_node: object.text("AliasNode")?,
        alias_service: object.text("AliasService")?,
        ttl: object.time("TTL")?,
        interval: object.time("Interval")?,
        timeout: object.time("Timeout")?,
        deregister_critical_service_after: object.time("DeregisterCriticalServiceAfter")?,
        success_before_passing: object.read("SuccessBeforePassing", "a number")?,
        failures_before_critical: object.read("FailuresBeforeCritical", "a number")?,
    })
}
