//! Replaces the keys of this node alone, in its file and in memory.

use std::io;

use serfdom_proto::serf::Command;
use serfdom_proto::swim::KeyChange;
use serfdom_proto::wire::encrypt::Key;
use tokio::sync::oneshot;

use crate::driver::requests::{RequestSender, new_command_id};
use crate::node::serf::handler::SerfHandler;

/// Writes the keyring file, after the changes of earlier key queries.
pub(super) async fn store_keys(requests: &RequestSender<SerfHandler>, keys: Vec<Key>) -> io::Result<()> {
    let (sender, written) = oneshot::channel();
    let queued = requests.run(move |handler, _| {
        if let Some(writer) = handler.keyring_writer() {
            writer.write(keys, move |result| drop(sender.send(result)));
        }
    });
    queued.map_err(io::Error::other)?;

    let result = written.await.map_err(|_| io::Error::other("the keyring file was not written"))?;
    result.map_err(io::Error::other)
}

/// Replaces the `old` keys in memory. The first of the `new` ones becomes the primary key.
pub(super) async fn use_keys(
    requests: &RequestSender<SerfHandler>,
    old: &[Key],
    new: &[Key],
) -> io::Result<()> {
    let mut changes: Vec<_> = new.iter().cloned().map(KeyChange::Install).collect();
    changes.extend(new.first().cloned().map(KeyChange::Use));
    changes.extend(old.iter().filter(|key| !new.contains(key)).cloned().map(KeyChange::Remove));

    // All are queued at once, so that a caller that stops waiting leaves no old key behind.
    let Some(change) = changes.pop() else { return Ok(()) };
    for change in changes {
        requests.send(Command::ChangeKeys { id: new_command_id(), change }).map_err(io::Error::other)?;
    }
    requests.execute(|id| Command::ChangeKeys { id, change }).await.map(drop).map_err(io::Error::other)
}
