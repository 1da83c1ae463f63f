//! Reads the keys of a check.

use std::num::NonZeroU32;

use serfdom_discovery::check::service::Origin;

use super::object::{Object, or_default};
use super::rejection::{Rejection, Remark, Unsupported};
use crate::consul::check::ConsulCheck;

const SWITCH: &str = "true or false";
/// The keys that run a command in a shell or in a container.
const COMMAND_KINDS: [&str; 2] = ["Script", "DockerContainerID"];

pub(super) fn read(
    object: &mut Object,
    origin: Origin,
    remarks: &mut Vec<Remark>,
) -> Result<ConsulCheck, Rejection> {
    object.reject_label("the check", origin)?;
    object.review_times(origin, remarks);

    if let Some(key) = COMMAND_KINDS.into_iter().find(|key| object.has(key)) {
        return Err(Rejection::Command(key));
    }
    if object.has("OSService") {
        return Err(Unsupported::Kind("OSService").into());
    }
    // Consul uses it only in a container.
    object.take("Shell");

    let (id, check_id) = (object.text("ID")?, object.text("CheckID")?);
    let mut args = object.texts("Args")?;
    args.extend(object.texts("ScriptArgs")?);

    let h2ping = object.text("H2PING")?;
    let h2ping_use_tls = object.read::<Option<bool>>("H2PingUseTLS", SWITCH)?.unwrap_or(!h2ping.is_empty());

    Ok(ConsulCheck {
        id: or_default(check_id, || id),
        former_id: None,
        name: object.text("Name")?,
        notes: object.text("Notes")?,
        status: object.status()?.unwrap_or_default(),
        http: object.text("HTTP")?,
        method: object.text("Method")?,
        header: object.list_map("Header")?,
        body: object.text("Body")?,
        disable_redirects: object.read("DisableRedirects", SWITCH)?,
        tls_server_name: object.text("TLSServerName")?,
        tls_skip_verify: object.read("TLSSkipVerify", SWITCH)?,
        tcp: object.text("TCP")?,
        tcp_use_tls: object.read("TCPUseTLS", SWITCH)?,
        udp: object.text("UDP")?,
        grpc: object.text("GRPC")?,
        grpc_use_tls: object.read("GRPCUseTLS", SWITCH)?,
        h2ping,
        h2ping_use_tls,
        args,
        alias_node: object.text("AliasNode")?,
        alias_service: object.text("AliasService")?,
        ttl: object.time("TTL")?,
        interval: object.time("Interval")?,
        timeout: object.time("Timeout")?,
        deregister_critical_service_after: object.time("DeregisterCriticalServiceAfter")?,
        success_before_passing: count(object, "SuccessBeforePassing")?,
        failures_before_critical: count(object, "FailuresBeforeCritical")?,
        failures_before_warning: NonZeroU32::new(count(object, "FailuresBeforeWarning")?),
        output_max_size: NonZeroU32::new(object.read("OutputMaxSize", "a number of bytes")?),
    })
}

/// A negative number of attempts has the effect of 0.
fn count(object: &mut Object, key: &'static str) -> Result<u32, Rejection> {
    let number: i64 = object.read(key, "a number")?;
    Ok(number.max(0).try_into().unwrap_or(u32::MAX))
}
