//! The keyring file, which stores the keys for the next start. It is rewritten whenever a key query changes them.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use base64ct::{Base64, Encoding};
use serfdom_proto::serf::{Command, QueryKey};
use tokio::sync::{mpsc, watch};
use zeroize::Zeroizing;

use crate::runtime::{Runtime, unblock};
use crate::{Key, NodeService, RequestSender, error_text, files};

/// Limit for the changes that wait for the disk. Further changes are not written, and their key queries get
/// no response. Key changes are rare, so this is never reached in normal use.
const WAITING_MAX: usize = 64;

/// Limit for the bytes of a line: 44 for the longest key in base64, and 6 for the punctuation.
const LINE_MAX: usize = 50;

/// Writes keys with [`files::replace`], as a JSON list in base64 with the primary key first. A new file can be read by
/// its owner only. An existing file keeps its mode, but users outside its group lose their access.
pub fn write_keyring(path: &Path, keys: &[Key]) -> io::Result<()> {
    // Allocated at full size: a growing string would leave copies of the keys in memory.
    let mut content = Zeroizing::new(String::with_capacity(3 + LINE_MAX * keys.len()));
    content.push('[');
    for (n, key) in keys.iter().enumerate() {
        let key = Zeroizing::new(Base64::encode_string(key.as_bytes()));
        content.extend([if n == 0 { "\n  \"" } else { ",\n  \"" }, &key, "\""]);
    }
    content.push_str(if keys.is_empty() { "]" } else { "\n]" });
    files::replace_revoking(path, content.as_bytes(), 0o007)
}

/// Queues the keys that a key query has changed.
pub(crate) type KeyringWriter = Box<dyn Fn(QueryKey, Vec<Key>) + Send>;

/// Starts a task that writes key changes one after another, and reports each result to the node. It ends after the
/// writer is dropped, which closes the returned channel.
pub(crate) fn start(
    path: PathBuf,
    node: RequestSender<NodeService>,
    runtime: &Arc<dyn Runtime>,
) -> (KeyringWriter, watch::Receiver<&'static str>) {
    let (ending, ended) = watch::channel("keyring");
    let (sender, mut changes) = mpsc::channel::<(QueryKey, Vec<Key>)>(WAITING_MAX);
    let task_runtime = runtime.clone();
    runtime.spawn(Box::pin(async move {
        let file = path.clone();
        unblock(&*task_runtime, move || files::remove_leftovers(&file)).await;

        while let Some((key, keys)) = changes.recv().await {
            let file = path.clone();
            let result = match unblock(&*task_runtime, move || write_keyring(&file, &keys)).await {
                Some(Ok(())) => Ok(()),
                Some(Err(error)) => Err(format!("open {}: {}", path.display(), error_text::errno(&error))),
                None => Err("interrupted".to_owned()),
            };
            let result = result.map_err(|cause| format!("Failed to write keyring file: {cause}"));
            // After the node has shut down, the remaining changes are written nevertheless.
            let _ = node.send_command(Command::KeysStored { key, result });
        }
        drop(ending);
    }));
    let write = move |key, keys| {
        if sender.try_send((key, keys)).is_err() {
            log::error!(target: "serf", "dropped a key change: too many wait for the keyring file");
        }
    };
    (Box::new(write), ended)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::Directory;

    #[test]
    fn keyring_file_has_one_line_per_key() {
        let directory = Directory::new();
        let path = directory.path().join("keyring");
        for (n, lines) in [(0, 1), (1, 3), (2, 4), (9, 11)] {
            let keys: Vec<Key> = (0..n).map(|n| Key::new(&[n; 32]).unwrap()).collect();
            write_keyring(&path, &keys).unwrap();
            assert_eq!(std::fs::read_to_string(&path).unwrap().lines().count(), lines);
        }
    }
}
