//! The requests of clients for a reload. The process reads the files, as it does at SIGHUP.

use std::sync::OnceLock;

use serfdom_client::remote::reload::ReloadReport;
use tokio::sync::{mpsc, oneshot};

/// Receives the result of a reload.
pub type Request = oneshot::Sender<ReloadReport>;

#[derive(Clone, Copy, Debug, thiserror::Error)]
pub enum ReloadFailure {
    #[error("this agent is embedded in another program, so reload it through that program")]
    Unsupported,
    /// For Consul's clients. It omits the error, which may quote a file that the client cannot read.
    #[error("the configuration has an error; see the agent's output, or run 'serf agent -check-config'")]
    Invalid,
    #[error("the agent is shutting down")]
    ShuttingDown,
}

#[derive(Default)]
pub struct Reloads {
    /// Empty in an agent without a process of its own.
    requests: OnceLock<mpsc::Sender<Request>>,
}

impl Reloads {
    /// Returns the requests from now on.
    pub fn accept_requests(&self) -> mpsc::Receiver<Request> {
        let (sender, requests) = mpsc::channel(1);
        let _ = self.requests.set(sender);
        requests
    }

    /// Returns when the agent has applied the files as they are now.
    pub(crate) async fn request(&self) -> Result<ReloadReport, ReloadFailure> {
        let requests = self.requests.get().ok_or(ReloadFailure::Unsupported)?;

        let (request, result) = oneshot::channel();
        let _ = requests.send(request).await;
        result.await.map_err(|_| ReloadFailure::ShuttingDown)
    }
}
