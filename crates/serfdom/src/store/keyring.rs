//! The keyring file, which stores the keys for the next start. It is rewritten whenever a key query changes
//! them.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use base64ct::{Base64, Encoding};
use serfdom_proto::wire::encrypt::Key;
use tokio::sync::mpsc;
use zeroize::Zeroizing;

use crate::error_text;
use crate::runtime::{Runtime, unblock};
use crate::store::files;
use crate::store::flush::Flush;

/// Limit for the changes that wait for the disk. Further changes are not written, and their key queries get
/// no response. Key changes are rare, so this is never reached in normal use.
const WAITING_MAX: usize = 64;
/// Limit for the bytes of a line: 44 for the longest key in base64, and 6 for the punctuation.
const LINE_MAX: usize = 50;
/// The permissions of users outside the file's group.
const OTHER_USERS: u32 = 0o007;

/// Writes keys with [`files::replace`], as a JSON list in base64 with the primary key first. A new file can
/// be read by its owner only. An existing file keeps its mode, but users outside its group lose their access.
///
/// # Errors
/// The file cannot be written; see [`files::replace`].
pub fn write_keyring(path: &Path, keys: &[Key]) -> io::Result<()> {
    // Allocated at full size: a growing string would leave copies of the keys in memory.
    let mut content = Zeroizing::new(String::with_capacity(3 + LINE_MAX * keys.len()));

    content.push('[');
    for (index, key) in keys.iter().enumerate() {
        if index > 0 {
            content.push(',');
        }
        let encoded = Zeroizing::new(Base64::encode_string(key.as_bytes()));
        content.extend(["\n  \"", &encoded, "\""]);
    }
    if !keys.is_empty() {
        content.push('\n');
    }
    content.push(']');

    files::replace_revoking(path, content.as_bytes(), OTHER_USERS)
}

/// Names a gossip key without revealing it.
#[cfg(feature = "trust")]
pub fn key_fingerprint(key: &Key) -> u64 {
    let mut hash = ring::digest::Context::new(&ring::digest::SHA256);
    hash.update(b"serfdom gossip key 1");
    hash.update(key.as_bytes());
    u64::from_be_bytes(*hash.finish().as_ref().first_chunk().expect("a hash has 32 bytes"))
}

/// Why the keys were not stored. The message is sent to the node that requested the change.
#[derive(Debug, thiserror::Error)]
pub(crate) enum KeyringWriteError {
    #[error("Failed to write keyring file: open {}: {}", .path.display(), error_text::errno(.error))]
    Io { path: PathBuf, error: io::Error },
    /// The runtime has shut down, or the write panicked.
    #[error("Failed to write keyring file: interrupted")]
    Interrupted,
}

/// Receives the keys after each successful write. It may block.
pub(crate) type KeyObserver = Arc<dyn Fn(&[Key]) + Send + Sync>;

/// Keys that wait for the disk.
struct Change {
    keys: Vec<Key>,
    on_written: Box<dyn FnOnce(Result<(), KeyringWriteError>) + Send>,
}

/// Passes key changes to a task that writes them one after another. The task ends after this is dropped and
/// all changes are written.
pub(crate) struct KeyringWriter {
    changes: mpsc::Sender<Change>,
    flush: Flush,
}

impl KeyringWriter {
    /// Starts the task. It first removes the temporary files of killed processes.
    pub(crate) fn start(path: PathBuf, observer: Option<KeyObserver>, runtime: &Arc<dyn Runtime>) -> Self {
        let (changes, queue) = mpsc::channel(WAITING_MAX);
        let (flush, guard) = Flush::new("keyring");

        let task_runtime = runtime.clone();
        runtime.spawn(Box::pin(async move {
            write_changes(&path, observer, queue, &*task_runtime).await;
            drop(guard);
        }));

        Self { changes, flush }
    }

    /// Queues keys, and calls `on_written` with the result. A full queue drops both.
    pub(crate) fn write(
        &self,
        keys: Vec<Key>,
        on_written: impl FnOnce(Result<(), KeyringWriteError>) + Send + 'static,
    ) {
        let change = Change { keys, on_written: Box::new(on_written) };
        if self.changes.try_send(change).is_err() {
            log::error!(target: "serf", "dropped a key change: too many wait for the keyring file");
        }
    }

    pub(crate) fn flush(&self) -> Flush {
        self.flush.clone()
    }
}

async fn write_changes(
    path: &Path,
    observer: Option<KeyObserver>,
    mut queue: mpsc::Receiver<Change>,
    runtime: &dyn Runtime,
) {
    let file = path.to_owned();
    unblock(runtime, move || files::remove_leftovers(&file)).await;

    while let Some(Change { keys, on_written }) = queue.recv().await {
        let (file, observer) = (path.to_owned(), observer.clone());
        let write = move || -> io::Result<()> {
            write_keyring(&file, &keys)?;
            if let Some(observer) = observer {
                observer(&keys);
            }
            Ok(())
        };

        let result = match unblock(runtime, write).await {
            Some(Ok(())) => Ok(()),
            Some(Err(error)) => Err(KeyringWriteError::Io { path: path.to_owned(), error }),
            None => Err(KeyringWriteError::Interrupted),
        };
        on_written(result);
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use tokio::sync::oneshot;

    use super::*;
    use crate::runtime;
    use crate::testing::{Directory, within};

    #[test]
    fn keyring_file_has_one_line_per_key() {
        let directory = Directory::new();
        let path = directory.path().join("keyring");
        for (n, lines) in [(0, 1), (1, 3), (2, 4), (9, 11)] {
            let keys: Vec<Key> = (0..n).map(|n| Key::new(&[n; 32]).unwrap()).collect();
            write_keyring(&path, &keys).unwrap();
            assert_eq!(fs::read_to_string(&path).unwrap().lines().count(), lines);
        }
    }

    #[tokio::test]
    async fn dropped_writer_finishes_its_changes_before_the_flush_ends() {
        let directory = Directory::new();
        let path = directory.path().join("keyring");
        let runtime = runtime::current().unwrap();
        let writer = KeyringWriter::start(path.clone(), None, &runtime);
        let flush = writer.flush();

        let key = Key::new(&[0; 16]).unwrap();
        writer.write(vec![key.clone()], drop);
        writer.write(vec![key, Key::new(&[0xff; 16]).unwrap()], drop);
        drop(writer);
        flush.wait(&*runtime).await;

        let expected = "[\n  \"AAAAAAAAAAAAAAAAAAAAAA==\",\n  \"/////////////////////w==\"\n]";
        assert_eq!(fs::read_to_string(&path).unwrap(), expected);
    }

    #[tokio::test]
    async fn callback_receives_the_error_of_a_write() {
        let directory = Directory::new();
        let path = directory.path().join("missing/keyring");
        let writer = KeyringWriter::start(path.clone(), None, &runtime::current().unwrap());

        let (sender, result) = oneshot::channel();
        writer.write(Vec::new(), |written| drop(sender.send(written)));

        let message = within(result).await.unwrap().unwrap_err().to_string();
        let start = format!("Failed to write keyring file: open {}: ", path.display());
        assert!(message.starts_with(&start), "{message}");
    }
}
