//! Key commands of RPC clients. They change or list the keys of all nodes.

use serfdom::{KeyReport, Serf};
use serfdom_client::message::KeyResponse;
use serfdom_client::{Request, reply_with};
use zeroize::Zeroizing;

use crate::config::keyring::decode_base64;
use crate::rpc::service::error_text;

/// Executes a key command. Returns the reply, which has the report about the nodes even after an error.
pub(crate) async fn execute(serf: &Serf, seq: u64, request: &Request) -> Vec<u8> {
    let (action, key) = match request {
        Request::InstallKey(request) => ("key installation", request.key.to_string()),
        Request::UseKey(request) => ("primary key change", request.key.to_string()),
        Request::RemoveKey(request) => ("key removal", request.key.to_string()),
        _ => ("key listing", String::new()),
    };
    log::info!(target: "agent", "Initiating {action}");
    let key = match decode_base64(&Zeroizing::new(key)) {
        Ok(key) => Zeroizing::new(key),
        Err(error) => return reply_with(seq, error.to_string(), &response(&KeyReport::new(0), false)),
    };
    let keys = serf.keys();
    let report = match request {
        Request::InstallKey(_) => keys.install(&key).await,
        Request::UseKey(_) => keys.use_primary(&key).await,
        Request::RemoveKey(_) => keys.remove(&key).await,
        _ => keys.list().await,
    };
    let (error, report) = match report {
        Ok(report) => (error_text(report.check()), report),
        Err(error) => (error.to_string(), KeyReport::new(0)),
    };
    reply_with(seq, error, &response(&report, *request == Request::ListKeys))
}

fn response(report: &KeyReport, listed: bool) -> KeyResponse {
    let count = |count: usize| i64::try_from(count).unwrap_or(i64::MAX);
    let texts = report.messages.iter().map(|(node, text)| (node.as_bytes(), text.as_str()));
    let counts = report.keys.iter().map(|(key, &nodes)| (key.as_str(), count(nodes)));
    KeyResponse {
        keys: listed.then(|| counts.collect()),
        messages: Some(texts.collect()),
        num_err: count(report.num_err),
        num_nodes: count(report.num_nodes),
        num_resp: count(report.num_resp),
    }
}
