//! `serf trust export` and `serf trust import`: the roles, invitations and revocations in a file.

use base64ct::{Base64, Encoding};
use serde::{Deserialize, Serialize};
use serde_json::json;
use serfdom::proto::serf::trust::Record;
use serfdom::text::json::describe;
use serfdom_client::remote::trust::Request;

use crate::admin::{NAMED_MAX, await_live_members, request, required_status, warn_of_retained};
use crate::command::{Failure, Result};
use crate::connect::{connect, connect_to_read};
use crate::flags::Flags;
use crate::input::read_file_or_stdin;
use crate::output::{Output, counted, escape_control, first_of, warn};

const FORMAT: u32 = 1;
/// In bytes. That is room for about 200,000 invitations.
const FILE_MAX: u64 = 64 << 20;
/// A request ends with the record that exceeds this many bytes. The longest record then still fits.
const BATCH_BYTES: usize = 32 << 10;

#[derive(Deserialize, Serialize)]
struct Backup {
    format: u32,
    cluster: String,
    /// In base64.
    records: Vec<String>,
}

pub(super) async fn export(flags: &Flags, out: &mut Output) -> Result {
    let agent = connect_to_read(flags).await?;
    let status = required_status(&agent).await?;
    let records = request(&agent, Request::Export).await?;
    if status.possibly_stale {
        warn("the agent has not heard from most of its cluster, so this backup may lack recent changes");
    }

    out.line(format!("{:#}", json!(Backup { format: FORMAT, cluster: status.cluster.clone(), records })));
    Ok(())
}

pub(super) async fn import(flags: &Flags, path: &str, out: &mut Output) -> Result {
    let file = serfdom::text::decode(&read_file_or_stdin("records", path, FILE_MAX)?);
    let failure = |reason: Failure| -> Failure {
        escape_control(format!("Error reading the records in '{path}': {reason}; nothing was changed")).into()
    };
    let backup = parse(&file.text).map_err(failure)?;

    let agent = connect(flags).await?;
    let cluster = required_status(&agent).await?.status.cluster;
    if backup.cluster != cluster {
        let reason = format!("they belong to the cluster {}, but the agent is in {cluster}", backup.cluster);
        return Err(failure(reason.into()));
    }

    // A role would give its rights to an invitation whose revocation has not arrived yet.
    let count = backup.records.len();
    let is_role =
        |text: &String| decode(text).is_some_and(|record| record.key().as_bytes().starts_with(b"role/"));
    let (roles, others): (Vec<_>, Vec<_>) = backup.records.into_iter().partition(is_role);
    for mut records in [others, roles] {
        while !records.is_empty() {
            request::<()>(&agent, Request::Import(take_batch(&mut records))).await?;
        }

        let lagging = await_live_members(&agent).await?;
        if !lagging.is_empty() {
            let names = first_of(&lagging, NAMED_MAX);
            return Err(format!(
                "The import is not finished, because these members have not confirmed it: {names}. Run `serf doctor`, \
                 and then repeat the command."
            )
            .into());
        }
    }

    out.report(format!("==> Imported {}.", counted(count as u64, "record")), &json!({"records": count}));
    warn_of_retained(&agent).await;
    Ok(())
}

fn parse(text: &str) -> Result<Backup> {
    let document: serde_json::Value = serde_json::from_str(text).map_err(|error| describe(text, &error))?;
    // An export of values can have a format too.
    match document["format"].as_u64().filter(|_| document.get("values").is_none()) {
        Some(format) if format == u64::from(FORMAT) => {}
        None if document.get("records").is_some() => {
            return Err(format!("its 'format' must be the number {FORMAT}").into());
        }
        Some(format) => {
            return Err(
                format!("the file has format {format}, and this version reads format {FORMAT}").into()
            );
        }
        None => {
            return Err("the file is not from `serf trust export` (`serf kv import` restores values)".into());
        }
    }

    let backup: Backup = serde_json::from_str(text).map_err(|error| describe(text, &error))?;
    match backup.records.iter().position(|record| decode(record).is_none()) {
        Some(index) => Err(format!("record {} is damaged, or needs a later version", index + 1).into()),
        None => Ok(backup),
    }
}

fn decode(text: &str) -> Option<Record> {
    Record::from_bytes(&Base64::decode_vec(text).ok()?)
}

fn take_batch(records: &mut Vec<String>) -> Vec<String> {
    let (mut batch, mut bytes) = (Vec::new(), 0);
    while bytes < BATCH_BYTES
        && let Some(record) = records.pop()
    {
        bytes += record.len();
        batch.push(record);
    }
    batch
}
