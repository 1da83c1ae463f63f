//! One attempt of a check.

use hyper::Request;
use hyper::client::conn::http1;
use hyper::header::{CONNECTION, HOST, USER_AGENT};
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::config::{Check, Target};
use crate::shell;
use crate::text::os_error;

/// Tests the target once. The error is the reason for the log.
pub(super) async fn attempt(check: &Check) -> Result<(), String> {
    let result = timeout(check.timeout, async {
        match &check.target {
            Target::Http { address, host, path } => get(connect(address).await?, host, path).await,
            Target::Tcp(address) => connect(address).await.map(drop),
            Target::Command(command) => shell::run(command, None, check.timeout).await,
        }
    });
    result.await.unwrap_or_else(|_| Err(format!("timed out after {:?}", check.timeout)))
}

async fn connect(address: &str) -> Result<TcpStream, String> {
    TcpStream::connect(address)
        .await
        .map_err(|error| format!("cannot connect to {address}: {}", os_error(&error)))
}

/// Sends a request. A status from 200 to 399 is a success. The body is not read.
async fn get(stream: TcpStream, host: &str, path: &str) -> Result<(), String> {
    let invalid = |error: hyper::Error| format!("no valid HTTP response: {error}");
    let request =
        Request::get(path).header(HOST, host).header(CONNECTION, "close").header(USER_AGENT, "serf-check");
    let request = request.body(String::new()).map_err(|error| error.to_string())?;
    let (mut client, connection) = http1::handshake(TokioIo::new(stream)).await.map_err(invalid)?;
    let response = tokio::select! {
        biased;
        response = client.send_request(request) => response,
        Err(error) = connection => Err(error),
    };
    let status = response.map_err(invalid)?.status();
    if status.is_success() || status.is_redirection() { Ok(()) } else { Err(format!("HTTP status {status}")) }
}
