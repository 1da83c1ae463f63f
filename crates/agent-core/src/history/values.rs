//! Records the changes of shared values. Each value has its writer and its time, so nothing is sent for this.

use std::time::{Duration, SystemTime};

use serfdom::{Serf, ValueChange};
use serfdom_discovery::history::action::micros;
use serfdom_discovery::history::series::{Write, add_write};
use tokio::task::coop::consume_budget;
use tokio::time::sleep;

use super::History;

/// The node merges the changes of a key within this time, which limits the work that a busy writer causes.
const READ_PAUSE: Duration = Duration::from_millis(50);

impl History {
    /// Runs until the node has shut down.
    pub(super) async fn follow_values(self, serf: Serf) {
        let mut watch = serf.values().watch("");
        let (opened, horizon) = {
            let state = self.state();
            (state.opened, state.horizon)
        };

        let mut is_first = true;
        while let Ok(changes) = watch.changed().await {
            // The first result has all values, whether they have changed or not.
            let now = micros(SystemTime::now());
            let start = now.saturating_sub(opened.elapsed().as_micros() as u64);
            let times = if is_first { start..=now } else { horizon..=u64::MAX };
            is_first = false;

            let mut writes = Vec::new();
            for change in changes {
                writes.extend(write_of(&serf, change).filter(|write| times.contains(&write.time)));
                consume_budget().await;
            }

            writes.sort_by_key(|write| write.time);
            for write in writes {
                self.record_write(&write);
                consume_budget().await;
            }
            sleep(READ_PAUSE).await;
        }
    }

    fn record_write(&self, write: &Write) {
        let state = &mut *self.state();
        let added = add_write(&mut state.queues, write, &state.local);
        state.keep(added);
    }
}

/// `None` if the value has disappeared without a deletion.
fn write_of(serf: &Serf, change: ValueChange) -> Option<Write> {
    let is_deleted = change.value.is_none();
    let (writer, time) = match change.value {
        Some(value) => (value.writer, value.time),
        None => {
            // The key may have been written again just now.
            let mut latest = serf.values().history(&change.key).into_iter().take(2);
            let deletion = latest.find(|version| version.value.is_none())?;
            (deletion.writer, deletion.time)
        }
    };

    let (sender, token) = writer.as_deref().map(split_writer).unzip();
    let (sender, token) = (sender.map(str::to_owned), token.flatten().map(str::to_owned));
    Some(Write { key: change.key, is_deleted, sender, token, time: micros(time) })
}

/// The member and the token in the writer of a value.
fn split_writer(writer: &str) -> (&str, Option<&str>) {
    writer.rsplit_once(" token=").map_or((writer, None), |(member, token)| (member, Some(token)))
}
