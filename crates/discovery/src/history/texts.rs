//! The limits of the texts in an entry.

use serfdom_proto::swim::Name;
use serfdom_proto::text::lossy;
use xxhash_rust::xxh3::xxh3_64;

use crate::service::announcement::DRAIN_REASON_MAX;
use crate::text::without_middle;

/// Maximum length of a stored name or error, in bytes. Each host name fits. Peers can send names of 16 KiB.
const TEXT_MAX: usize = 256;

/// Limits a name to `TEXT_MAX` bytes. A longer one ends with its hash, so different names stay different.
pub fn shortened(name: &Name) -> Name {
    let bytes = name.as_bytes();
    if bytes.len() <= TEXT_MAX {
        return name.clone();
    }

    let end = format!("...{:016x}", xxh3_64(bytes));
    let start = lossy(&bytes[..TEXT_MAX]);
    let start = &start[..start.floor_char_boundary(TEXT_MAX - end.len())];
    Name::from(format!("{start}{end}"))
}

/// Limits the reason of a drain, or a stored text, to [`DRAIN_REASON_MAX`] bytes.
pub fn shortened_reason(reason: &str) -> String {
    if reason.len() <= DRAIN_REASON_MAX {
        return reason.to_owned();
    }
    format!("{}...", &reason[..reason.floor_char_boundary(DRAIN_REASON_MAX - "...".len())])
}

/// Limits the error of a check to `TEXT_MAX` bytes.
pub fn shortened_error(error: &str) -> String {
    without_middle(error, TEXT_MAX)
}
