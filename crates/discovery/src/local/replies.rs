//! The clients whose change is in effect, and that wait until it is stored and announced.

use tokio::sync::oneshot;

use super::actions::{Target, WriteError};
use super::error::{Cause, RegistryError, TagsError};
use super::schedule::WriteId;

pub type TagsResult = Result<Changed, TagsError>;
/// The result of a change of a service. A success may carry a warning that a restart will undo the change.
pub type ServiceResult = Result<Option<String>, RegistryError>;

/// What a successful change of the tags concerned.
#[derive(Debug, PartialEq, Eq)]
pub enum Changed {
    OtherTags,
    /// The change has set or deleted the tag of the drain. There is a warning if a restart undoes that.
    Drain {
        warning: Option<String>,
    },
}

/// The receiver of a reply.
pub(super) enum Client {
    Tags(oneshot::Sender<TagsResult>),
    /// A client whose change sets or deletes the tag `drained`.
    NodeDrain(oneshot::Sender<TagsResult>),
    Service(oneshot::Sender<ServiceResult>),
    /// The agent waits for the end of the writes, whatever their result.
    Agent(oneshot::Sender<()>),
    /// The log receives the error of a change of the tag `failing`.
    FailingTag,
}

/// A change that a restart undoes unless it is stored.
#[derive(Clone, Copy, Debug)]
pub(super) enum Volatile {
    Registration,
    Deregistration,
    Drain,
    EndOfServiceDrain,
    EndOfNodeDrain,
    Weight,
}

/// A reply that is not sent yet.
pub(super) struct Reply {
    client: Client,
    volatile: Option<Volatile>,
    /// Why the change could not be stored. Only the first reason is kept.
    unsaved: Option<String>,
    unannounced: Option<Cause>,
}

/// The replies, each with the writes that it waits for.
#[derive(Default)]
pub(super) struct Replies(Vec<(Reply, Vec<WriteId>)>);

impl Replies {
    /// Sends a reply when these writes have ended.
    pub(super) fn send_after(&mut self, reply: Reply, writes: Vec<WriteId>) {
        // Drop the replies to clients that are gone, so that a hung disk holds at most one for each open
        // connection.
        self.0.retain(|(reply, _)| !reply.client.is_gone());

        if writes.is_empty() {
            reply.send();
        } else {
            self.0.push((reply, writes));
        }
    }

    pub(super) fn end_write(&mut self, id: WriteId, result: &Result<(), WriteError>) {
        for (reply, writes) in self.0.iter_mut().filter(|(_, writes)| writes.contains(&id)) {
            writes.retain(|other| *other != id);
            if let Err(error) = result {
                reply.record_failure(id.target, error);
            }
        }

        for (reply, _) in self.0.extract_if(.., |(_, writes)| writes.is_empty()) {
            reply.send();
        }
    }
}

impl Reply {
    pub(super) fn to(client: Client) -> Self {
        Self { client, volatile: None, unsaved: None, unannounced: None }
    }

    /// Adds a warning that a restart undoes the change, if a file write fails or `unsaved` has a reason.
    pub(super) fn warning_of(self, change: Volatile, unsaved: Option<String>) -> Self {
        Self { volatile: Some(change), unsaved, ..self }
    }

    fn record_failure(&mut self, target: Target, error: &WriteError) {
        // These two targets only have the reason of a node's drain, which works without it. So their failure
        // doesn't reach a client that changes tags. The writes are logged and repeated.
        let is_of_services = matches!(target, Target::MemberState | Target::ServicesFile);
        if is_of_services && !matches!(self.client, Client::Service(_)) {
            return;
        }

        match error {
            WriteError::File(reason) => _ = self.unsaved.get_or_insert_with(|| reason.clone()),
            WriteError::Node(error) => self.unannounced = Some(error.clone()),
        }
    }

    fn send(self) {
        let warning = self.volatile.zip(self.unsaved).map(|(change, reason)| change.warning(&reason));
        let announced = self.unannounced.map_or(Ok(()), Err);

        match self.client {
            Client::Tags(client) => {
                let _ = client.send(announced.map(|()| Changed::OtherTags).map_err(TagsError::NotAnnounced));
            }
            Client::NodeDrain(client) => {
                let changed = Changed::Drain { warning };
                let _ = client.send(announced.map(|()| changed).map_err(TagsError::NotAnnounced));
            }
            Client::Service(client) => {
                let _ = client.send(announced.map(|()| warning).map_err(RegistryError::NotAnnounced));
            }
            Client::Agent(client) => _ = client.send(()),
            Client::FailingTag => {
                if let Err(error) = announced {
                    log::warn!(target: "agent", "the results of the checks have not reached other members yet: {error}");
                }
            }
        }
    }
}

impl Client {
    fn is_gone(&self) -> bool {
        match self {
            Self::Tags(client) | Self::NodeDrain(client) => client.is_closed(),
            Self::Service(client) => client.is_closed(),
            Self::Agent(client) => client.is_closed(),
            Self::FailingTag => false,
        }
    }
}

impl Volatile {
    fn warning(self, reason: &str) -> String {
        let result = match self {
            Self::Registration => "the registration will not survive",
            Self::Deregistration => "the service may return after",
            Self::Weight => "the change of the weight will not survive",
            Self::Drain => "the drain will not survive",
            Self::EndOfServiceDrain => "the service may be drained again after",
            Self::EndOfNodeDrain => "the node will be drained again after",
        };
        format!("{result} a restart of the agent: {reason}")
    }
}
