//! Key commands of RPC clients. They change or list the keys of all nodes.

use serfdom::proto::serf::Status;
use serfdom::{KeyReport, Member, Serf};
use serfdom_client::message::{KeyRequest, KeyResponse};
use serfdom_client::{Request, reply_with};
use zeroize::Zeroizing;

use crate::api::rpc::service::error_text;
use crate::config::keyring::decode_base64;
use crate::support::text::logged_name;

/// Maximum number of members that one warning names. It counts the others.
const NAMED_MAX: usize = 100;

/// Executes a key command. Returns the reply, which has the report about the nodes even after an error, and the
/// warnings about a change.
pub(crate) async fn execute(serf: &Serf, seq: u64, request: &Request) -> (Vec<u8>, Option<Vec<String>>) {
    let (error, report) = match apply(serf, request).await {
        Ok(report) => (error_text(report.check()), report),
        Err(error) => (error.to_string(), KeyReport::new(0)),
    };
    let messages =
        Some(report.messages.iter().map(|(node, text)| (node.as_bytes(), text.as_str())).collect());
    let keys = report.keys.iter().map(|(key, &nodes)| (key.as_str(), nodes as i64));
    let keys = (*request == Request::ListKeys).then(|| keys.collect());
    let [num_err, num_nodes, num_resp] =
        [report.num_err, report.num_nodes, report.num_resp].map(|n| n as i64);
    let reply = reply_with(seq, error, &KeyResponse { keys, messages, num_err, num_nodes, num_resp });

    let warnings = (*request != Request::ListKeys).then(|| warnings(&report, &serf.members()));
    warnings.iter().flatten().for_each(|warning| log::warn!(target: "agent", "{warning}"));
    (reply, warnings)
}

/// Names the members that have missed a change, and those that lose it at a restart.
fn warnings(report: &KeyReport, members: &[Member]) -> Vec<String> {
    // No member has applied the change.
    if report.num_err == report.num_resp {
        return Vec::new();
    }

    let (mut absent, mut silent) = (Vec::new(), Vec::new());
    for member in members {
        if report.stores_keys.contains_key(&member.name) || report.messages.contains_key(&member.name) {
            continue;
        }
        let name = logged_name(member.name.as_bytes());
        match member.status {
            Status::Failed | Status::Left => absent.push(format!("{name} ({})", member.status)),
            _ => silent.push(name),
        }
    }
    let with_storage = |wanted: Option<bool>| -> Vec<String> {
        let names = report.stores_keys.iter().filter(|(_, stores)| **stores == wanted);
        names.map(|(name, _)| logged_name(name.as_bytes())).collect()
    };

    let groups = [
        (absent, "have missed the key change", "they need the new keys before they return"),
        (silent, "have not responded, and may have missed the key change", "repeat the command"),
        (
            with_storage(Some(false)),
            "have no keyring_file, and lose the key change at a restart",
            "change their configuration too",
        ),
        (
            with_storage(None),
            "do not report whether they have a keyring_file",
            "without one, they lose the key change at a restart",
        ),
    ];
    let groups = groups.into_iter().filter(|(names, ..)| !names.is_empty());
    groups
        .map(|(names, fact, remedy)| format!("these members {fact}: {}; {remedy}", first_of(&names)))
        .collect()
}

/// Joins the first [`NAMED_MAX`] names with commas, and counts the others.
fn first_of(names: &[String]) -> String {
    let named = names[..names.len().min(NAMED_MAX)].join(", ");
    match names.len().saturating_sub(NAMED_MAX) {
        0 => named,
        others => format!("{named} and {others} more"),
    }
}

async fn apply(serf: &Serf, request: &Request) -> Result<KeyReport, Box<dyn std::error::Error>> {
    let begin = |action, request: &KeyRequest| {
        log::info!(target: "agent", "Initiating {action}");
        decode_base64(&Zeroizing::new(request.key.to_string())).map(Zeroizing::new)
    };
    Ok(match request {
        Request::InstallKey(key) => serf.keys().install(&begin("key installation", key)?).await?,
        Request::UseKey(key) => serf.keys().use_primary(&begin("primary key change", key)?).await?,
        Request::RemoveKey(key) => serf.keys().remove(&begin("key removal", key)?).await?,
        _ => {
            log::info!(target: "agent", "Initiating key listing");
            serf.keys().list().await?
        }
    })
}
