//! Key commands of RPC clients. They change or list the keys of all nodes.

use serfdom::{KeyReport, Serf};
use serfdom_client::message::{KeyRequest, KeyResponse};
use serfdom_client::{Request, reply_with};
use zeroize::Zeroizing;

use crate::config::keyring::decode_base64;
use crate::rpc::service::error_text;

/// Executes a key command. Returns the reply, which has the report about the nodes even after an error.
pub(crate) async fn execute(serf: &Serf, seq: u64, request: &Request) -> Vec<u8> {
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
    reply_with(seq, error, &KeyResponse { keys, messages, num_err, num_nodes, num_resp })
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
