//! The versions and minimums of services in a backup. Restoring an old version would make machines install it.

use serfdom::proto::serf::trust::{PLAN_PREFIX, is_spared};
use serfdom_client::Client;
use serfdom_client::remote::values::{Change, Value};
use serfdom_client::remote::{CallError, Refusal, values};
use serfdom_discovery::shell::shell_argument;

use crate::command::Result;
use crate::commands::kv::call_failed;
use crate::output::{counted, warn};

pub(super) struct Reserved<'a> {
    /// Those to restore.
    pub(super) values: Vec<Value>,
    path: &'a str,
}

impl<'a> Reserved<'a> {
    /// Takes them out of `values`, unless `prefix` names them. It keeps them only for an empty store, which has no
    /// version to set back.
    pub(super) async fn take(
        agent: &Client,
        values: &mut Vec<Value>,
        prefix: &str,
        path: &'a str,
    ) -> Result<Self> {
        let mut reserved =
            Self { values: values.extract_if(.., |it| is_spared(prefix, &it.key)).collect(), path };
        if reserved.values.is_empty() {
            return Ok(reserved);
        }

        let status = values::status(agent).await.map_err(call_failed)?;
        if !status.is_some_and(|status| status.confirmed && status.keys == 0) {
            reserved.warn(reserved.values.len(), "because they could change what is deployed", "");
            reserved.values.clear();
        }
        Ok(reserved)
    }

    /// Returns how many it has written. It must precede the other values, after which the store is no longer empty.
    pub(super) async fn restore(&self, agent: &Client) -> Result<usize> {
        let (mut count, mut refusal, mut condition) = (0, None, "");
        // One at a time, because a role may have the right for some services only.
        for value in &self.values {
            match values::restore_batch(agent, &[Change::Put(value.clone())]).await {
                Ok(written) => {
                    count += written.count;
                    refusal = written.rejected.map(|rejected| rejected.reason).or(refusal);
                }
                Err(CallError::Client(error)) if Refusal::of_error(&error) == Some(Refusal::Denied) => {
                    refusal = Some(error.to_string());
                    condition = " with the agent's 'rpc_auth' instead of a token";
                }
                Err(error) => return Err(call_failed(error)),
            }
        }

        if let Some(refusal) = refusal {
            self.warn(
                self.values.len() - count,
                &format!("which the agent has refused ({refusal})"),
                condition,
            );
        }
        Ok(count)
    }

    fn warn(&self, count: usize, reason: &str, condition: &str) {
        let (keys, path) = (counted(count as u64, "key"), shell_argument(self.path, "FILE"));
        warn(&format!(
            "skipping {keys} with the versions and minimums of services, {reason}. To restore them too, run \
             `serf kv import {path} {PLAN_PREFIX}`{condition}"
        ));
    }
}
