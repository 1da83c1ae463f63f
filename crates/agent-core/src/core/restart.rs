//! The requests for a restart, and how far it has come. The process runs the restart.

use std::sync::OnceLock;

use tokio::sync::{mpsc, oneshot, watch};

/// Why an agent does not restart. It runs on.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RestartError {
    #[error(
        "the agent runs on Windows or inside another program such as `serf demo`, and cannot replace itself: stop it, and start it again"
    )]
    Unsupported,
    #[error("a restart is already under way: wait for it to finish")]
    UnderWay,
    #[error("{0}")]
    Rejected(String),
}

/// A request that waits for the check of the program and the configuration.
pub struct Request {
    /// The sender, for the log.
    pub by: String,
    pub result: oneshot::Sender<Result<(), String>>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Phase {
    Idle,
    /// The agent checks its successor, or waits for its handlers.
    Preparing,
    /// The agent ends its connections.
    Closing,
}

pub struct Restarts {
    /// Empty in an agent that cannot restart.
    requests: OnceLock<mpsc::UnboundedSender<Request>>,
    phase: watch::Sender<Phase>,
    failure: Option<String>,
}

impl Restarts {
    pub(super) fn new(failure: Option<String>) -> Self {
        Self { requests: OnceLock::new(), phase: watch::Sender::new(Phase::Idle), failure }
    }

    /// Returns the requests from now on. There is one at a time: the next follows only after [`Phase::Idle`].
    pub fn accept_requests(&self) -> mpsc::UnboundedReceiver<Request> {
        let (sender, requests) = mpsc::unbounded_channel();
        let _ = self.requests.set(sender);
        requests
    }

    /// Returns when the new program and the configuration are checked. The restart then goes on by itself.
    pub(crate) async fn request(&self, by: &str) -> Result<(), RestartError> {
        let requests = self.requests.get().ok_or(RestartError::Unsupported)?;
        if self.is_under_way() {
            return Err(RestartError::UnderWay);
        }
        self.set_phase(Phase::Preparing);

        let (result, checked) = oneshot::channel();
        let _ = requests.send(Request { by: by.to_owned(), result });
        checked
            .await
            .unwrap_or_else(|_| Err("the agent is stopping".to_owned()))
            .map_err(RestartError::Rejected)
    }

    pub fn set_phase(&self, phase: Phase) {
        self.phase.send_replace(phase);
    }

    pub(crate) fn is_under_way(&self) -> bool {
        *self.phase.borrow() != Phase::Idle
    }

    pub fn is_closing(&self) -> bool {
        *self.phase.borrow() == Phase::Closing
    }

    /// Waits until [`Self::is_closing`].
    pub async fn closing(&self) {
        let _ = self.phase.subscribe().wait_for(|phase| *phase == Phase::Closing).await;
    }

    /// Why the last restart has started the old program again.
    pub(crate) fn failure(&self) -> Option<String> {
        self.failure.clone()
    }
}
