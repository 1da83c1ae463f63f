//! The progress and the result of the event handlers that a member runs for a query.

use serde::{Deserialize, Serialize};

/// Maximum number of bytes of output in a result. The start of a longer output is left out.
pub const OUTPUT_MAX: usize = 64 << 10;

/// How far a member is with a query.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Progress {
    /// The member has not received the query.
    Waiting,
    /// A handler runs, or waits for its turn.
    Running,
    /// All handlers have ended.
    Ended(HandlerResult),
    /// The member does not have the watch. Its agent has restarted, or the watch has expired.
    Unknown,
}

/// The result of the handlers of one member.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[non_exhaustive]
pub struct HandlerResult {
    /// Whether the handler has succeeded.
    pub status: HandlerStatus,
    /// Why the handler has failed or was skipped, such as `exit status 3`. Empty after a success.
    pub reason: String,
    /// `None` if the handler has not run, has timed out, or was ended by a signal.
    pub exit_code: Option<i32>,
    /// The last [`OUTPUT_MAX`] bytes of standard output and standard error. Invalid UTF-8 is replaced by U+FFFD.
    pub output: String,
    /// The number of bytes before `output` that are left out.
    pub omitted_bytes: u64,
    /// Whether no handler has dealt with the query, and an RPC client or the program around the agent may still respond.
    pub may_respond: bool,
}

/// Whether a handler has succeeded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum HandlerStatus {
    /// The handler has exited with 0.
    Ok,
    /// The handler has ended in any other way, could not run, or does not exist.
    Failed,
    /// The handler's `where` or `one_of` does not select this member.
    Skipped,
}

/// Constructors that the agent uses.
#[doc(hidden)]
impl HandlerResult {
    /// A result without an exit code and without output.
    pub fn new(status: HandlerStatus, reason: impl Into<String>) -> Self {
        Self {
            status,
            reason: reason.into(),
            exit_code: None,
            output: String::new(),
            omitted_bytes: 0,
            may_respond: false,
        }
    }

    /// A failure without an exit code and without output.
    pub fn failed(reason: impl Into<String>) -> Self {
        Self::new(HandlerStatus::Failed, reason)
    }
}
