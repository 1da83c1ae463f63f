//! The target for the file of the replicated state.

#[allow(dead_code, reason = "the library uses more of it")]
#[path = "../../crates/serfdom/src/store/state/format.rs"]
mod format;

use serfdom_proto::serf::trust::Proof;

use crate::seeds::Seeds;
use format::{HEADER_LEN, ReadError, Tail, VERSION};

const FORMAT_1: &[u8] = include_bytes!("../../compatibility/formats/state-1.bin");
const FORMAT_2: &[u8] = include_bytes!("../../compatibility/formats/state-2.bin");
const FORMAT_3: &[u8] = include_bytes!("../../compatibility/formats/state-3.bin");

/// Input: a byte of options, a state file. With an odd first byte, the rest is the body of a record instead, which
/// gets valid checksums. The second bit selects format 1 for it.
pub fn state_file(bytes: &[u8]) {
    match bytes {
        [options, file @ ..] if options & 1 == 0 => check(file),
        [options, body @ ..] => {
            let version = if options & 2 == 0 { VERSION } else { 1 };
            check(&[format::header(version), format::frame(body)].concat());
        }
        [] => {}
    }
}

/// The records that are read must encode to exactly the bytes before the end or the damage. Those of an earlier
/// format must be read again after their migration.
fn check(file: &[u8]) {
    let mut encoded = format::header(VERSION);
    let mut records = Vec::new();
    let result = format::read(file, |record| {
        let bytes = record.encode();
        assert_eq!(bytes.len() as u64, record.encoded_len());
        encoded.extend(bytes);
        records.push(record);
    });

    let whole = match result {
        Ok(end) => {
            assert_eq!(end.tail != Tail::Empty, end.whole < file.len() as u64);
            end.whole as usize
        }
        Err(ReadError::Damaged { offset, .. }) => offset as usize,
        Err(ReadError::NewerFormat(_)) => 0,
        Err(ReadError::Io(error)) => panic!("a slice can be read: {error}"),
    };
    if whole == 0 {
        assert_eq!(encoded.len(), HEADER_LEN);
    } else if !file.starts_with(&format::header(VERSION)) {
        let mut migrated = Vec::new();
        format::read(&encoded[..], |record| migrated.push(record)).expect("a migrated file can be read");
        assert_eq!(migrated, records);
    } else {
        assert_eq!(encoded, file[..whole]);
    }
}

pub(crate) fn seeds() -> Seeds {
    let value = [&[1, 1][..], &[7; 24], b"\x02n1\x03\0keyvalue"].concat();
    let signed = |kind: u8| [&[1, kind][..], &[1; Proof::LEN], &value[1..]].concat();
    vec![
        ("format 1".to_owned(), [&[0][..], FORMAT_1].concat()),
        ("format 2".to_owned(), [&[0][..], FORMAT_2].concat()),
        ("format 3".to_owned(), [&[0][..], FORMAT_3].concat()),
        ("signed value".to_owned(), signed(8)),
        ("record of the admin key".to_owned(), signed(9)),
        ("zero-filled tail".to_owned(), [&[0][..], &FORMAT_1[..100], &[0; 50]].concat()),
        ("value".to_owned(), value),
        ("member state".to_owned(), b"\x01\x03\xa4role\xa2db".to_vec()),
    ]
}
