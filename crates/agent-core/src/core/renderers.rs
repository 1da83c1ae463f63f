//! Remembers the files that `serf render` keeps up to date, so that the agent also misses a renderer after a restart.

use std::io::ErrorKind;
use std::path::Path;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use serfdom::files::{replace, set_aside};
use serfdom_support::json::to_string_pretty;
use serfdom_support::text::os_error;
use serfdom_templates::failures::ExpectedRenderer;
use tokio::sync::Mutex;
use tokio::task::spawn_blocking;

use super::Core;
use crate::problems::{Fault, Source};

const FILE: &str = "renderers.json";
const FORMAT: u32 = 1;
const CONTENT: &str = "its list of renderers";

/// What the file has. It is locked while a thread writes.
pub(super) type StoredRenderers = Arc<Mutex<Vec<ExpectedRenderer>>>;

#[derive(Deserialize, Serialize)]
struct Document {
    format: u32,
    #[serde(default)]
    renderers: Vec<ExpectedRenderer>,
}

impl Core {
    /// Expects the renderers that the previous process has `handed` over, or else those of the data directory.
    pub async fn restore_renderers(&self, handed: Vec<ExpectedRenderer>) {
        let mut stored = self.stored_renderers.lock().await;
        if let Some(directory) = self.data_dir.clone() {
            *stored = spawn_blocking(move || read(&directory.join(FILE))).await.unwrap_or_default();
        }
        self.template_failures.expect(if handed.is_empty() { stored.clone() } else { handed });
    }

    /// Writes the file if the renderers have changed. The next review of the problems repeats a write that fails.
    pub(crate) async fn store_renderers(&self) {
        let Some(directory) = &self.data_dir else { return };
        let mut stored = self.stored_renderers.clone().lock_owned().await;
        let (path, reports) = (directory.join(FILE), self.reports().clone());
        let renderers = self.template_failures.expected();
        if renderers == *stored {
            return reports.set(Source::Write(CONTENT), None);
        }

        let write = move || {
            let document = Document { format: FORMAT, renderers };
            let result = replace(&path, (to_string_pretty(&document) + "\n").as_bytes());
            let fault = result
                .as_ref()
                .err()
                .map(|error| Fault::WriteFailed { what: CONTENT, error: os_error(error) });
            reports.set(Source::Write(CONTENT), fault);
            if result.is_ok() {
                *stored = document.renderers;
            }
        };
        let _ = spawn_blocking(write).await;
    }
}

/// No fault of the file stops the agent, because each running renderer adds itself again.
fn read(path: &Path) -> Vec<ExpectedRenderer> {
    let document = match std::fs::read(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Vec::new(),
        bytes => bytes.ok().and_then(|bytes| serde_json::from_slice::<Document>(&bytes).ok()),
    };
    let label = match document {
        Some(Document { format: FORMAT, renderers }) => return renderers,
        Some(Document { format, .. }) if format > FORMAT => "newer",
        _ => "damaged",
    };

    let place = set_aside(path, label).unwrap_or_else(|_| path.to_owned());
    log::warn!(target: "agent", "cannot read the list of renderers, so a stopped one may go unnoticed: file={}", place.display());
    Vec::new()
}

#[cfg(test)]
mod tests {
    use serfdom_testing::Directory;

    use super::*;

    #[test]
    fn format_1_opens_whole() {
        let text = include_str!("../../../../compatibility/formats/renderers-1.json");
        let directory = Directory::new();
        let renderers = read(&directory.write(FILE, text));

        assert_eq!(renderers.len(), 2);
        assert_eq!(to_string_pretty(&Document { format: FORMAT, renderers }) + "\n", text);
    }

    #[test]
    fn unreadable_file_is_set_aside() {
        let directory = Directory::new();
        for (text, label) in [("{\"format\": 1, \"rende", "damaged"), ("{\"format\": 2}", "newer")] {
            assert_eq!(read(&directory.write(FILE, text)), []);
            assert!(directory.path().join(format!("{FILE}.{label}-1")).exists());
        }
    }
}
