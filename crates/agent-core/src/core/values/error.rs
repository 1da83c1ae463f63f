//! Why shared values cannot be read or written, with the way out.

use serfdom::{Error, Failure, Serf, StateError};
use serfdom_client::remote::values::describe_wait;
use serfdom_config::grants::node_error_text;

/// The text is the message for the client.
#[derive(Debug, thiserror::Error)]
pub enum ValueError {
    /// Has the description of the wait.
    #[error("the agent has not caught up with its cluster yet: {0}")]
    NotCaughtUp(String),
    #[error("{}", with_remedy(.0))]
    State(StateError),
    #[error("{}", node_error_text(.0))]
    Node(Error),
}

impl ValueError {
    /// Adds the subject of a wait to an error of this node.
    pub fn of(serf: &Serf, error: impl Into<Error>) -> Self {
        let error: Error = error.into();
        match error {
            Error::Failed(Failure::State(StateError::NotCaughtUp)) => {
                let status = serf.values().status();
                Self::NotCaughtUp(describe_wait(&status.awaited, status.lacks_withheld_values))
            }
            Error::Failed(Failure::State(error)) => Self::State(error),
            error => Self::Node(error),
        }
    }
}

/// The library's texts name no commands.
fn with_remedy(error: &StateError) -> String {
    match error {
        StateError::TooManyDeletions => {
            format!(
                "{error}. `serf kv status` shows why they are kept, and `serf kv forget` clears out the old ones"
            )
        }
        StateError::NoDisk => {
            format!(
                "{error}; nothing was written. Set 'data_dir' on at least one agent, or start one that has it. Set \
                 \"write_disks\": 0 on this one if you can afford to lose the values"
            )
        }
        StateError::TooFewDisks { alive, .. } => {
            format!(
                "{error}; nothing was written. Start the others, or remove lost ones with `serf force-leave NAME`. To write \
                 anyway, pass -copies=1 (?copies=1 in the HTTP API), or set \"write_disks\": {alive}"
            )
        }
        StateError::NotApart => {
            format!(
                "{error}. Compare `serf kv status` on both sides. If you do mean this one, run `serf kv discard -force`"
            )
        }
        _ => error.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn full_budget_of_deletions_names_its_commands() {
        let text = ValueError::State(StateError::TooManyDeletions).to_string();
        assert!(text.contains("`serf kv status`") && text.contains("`serf kv forget`"), "{text}");
    }
}
