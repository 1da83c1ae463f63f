//! The bytes of a state file: a header, then records. `README.md` in this folder describes them.
//!
//! The fuzz target includes this file, so it imports nothing from this crate.

use std::io::{self, BufRead, Read};

use serfdom_proto::serf::state::{Entry, KEY_MAX, Lineage, MemberState, VALUE_MAX};
use serfdom_proto::serf::trust::Proof;

/// The format that this program writes. It also reads the earlier ones.
pub(crate) const VERSION: u16 = 3;
const MAGIC: &[u8; 14] = b"serfdom state\n";
/// The bytes of the magic, the version and their checksum.
pub(crate) const HEADER_LEN: usize = MAGIC.len() + 2 + 4;

/// The bytes before the body of a record: its length, and the checksum of that.
const PREFIX_LEN: usize = 4 + 4;
/// The bytes after the body of a record: its checksum, and [`END`].
const SUFFIX_LEN: usize = 4 + 1;
/// The last byte of each record. It is not zero, so that no whole record looks like a zero-filled tail.
const END: u8 = 0xa5;
/// Most bytes of a body. The largest value and the largest member state fit.
const BODY_MAX: usize = 128 << 10;
/// The bytes of the shortest record.
const RECORD_MIN: usize = PREFIX_LEN + 1 + SUFFIX_LEN;
/// The bytes of the stamp, the flags, the time, and the lengths of the writer and the key.
const ENTRY_FIELDS_LEN: usize = 8 + 8 + 8 + 1 + 2;
/// The bytes of the record of an entry, without its writer, key and value.
pub(crate) const ENTRY_OVERHEAD: usize = RECORD_MIN + ENTRY_FIELDS_LEN;

// The first byte of a body.
const VALUE: u8 = 1;
const DELETION: u8 = 2;
const MEMBER_STATE: u8 = 3;
const COMPLETE: u8 = 4;
// Since format 2.
const FORMER_VALUE: u8 = 5;
const FORMER_DELETION: u8 = 6;
const LINEAGE: u8 = 7;
// Since format 3. A proof follows, and then the body of a value or a deletion.
const SIGNED: u8 = 8;
const TRUST: u8 = 9;

/// One fact in the file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Record {
    /// A shared value, or its deletion.
    Entry(Entry),
    /// A version of the history. It never counts as the current one, even if its key has no other record.
    Former(Entry),
    /// A role, an invitation, a revocation or a floor that the admin key has signed.
    Trust(Entry),
    /// The cluster to which the values belong.
    Lineage(Lineage),
    /// The state of this node.
    MemberState(MemberState),
    /// The records before this one have all values that the cluster had at some time.
    Complete,
}

/// Why a file cannot be read.
#[derive(Debug)]
pub(crate) enum ReadError {
    Io(io::Error),
    /// The header has this higher version.
    NewerFormat(u16),
    /// The header or record that begins at `offset` is invalid.
    Damaged {
        offset: u64,
        reason: &'static str,
    },
}

/// The end of a readable file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct End {
    /// The bytes of the header and the whole records. 0 if the header is incomplete.
    pub(crate) whole: u64,
    pub(crate) tail: Tail,
    /// The format of the file.
    pub(crate) version: u16,
}

/// What follows the whole records.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Tail {
    Empty,
    /// The first bytes of an interrupted write.
    Cut,
    /// Zeros from inside a record to the end of the file. An interrupted write leaves them, but so does a disk
    /// that has lost confirmed ones.
    Zeros {
        /// Whether they have room for a further record.
        covers_several: bool,
    },
}

pub(crate) fn header(version: u16) -> Vec<u8> {
    let mut header = [&MAGIC[..], &version.to_le_bytes()].concat();
    header.extend(checksum(&header));
    header
}

/// The record with this body.
pub(crate) fn frame(body: &[u8]) -> Vec<u8> {
    let len = (body.len() as u32).to_le_bytes();
    [&len[..], &checksum(&len), body, &checksum(body), &[END]].concat()
}

fn checksum(bytes: &[u8]) -> [u8; 4] {
    crc32fast::hash(bytes).to_le_bytes()
}

impl Record {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut body = Vec::with_capacity(self.body_len());
        match self {
            Self::Entry(entry) | Self::Trust(entry) => {
                if let Some(proof) = proof_of(entry) {
                    body.push(if matches!(self, Self::Trust(_)) { TRUST } else { SIGNED });
                    body.extend_from_slice(proof);
                }
                body.push(if entry.value.is_some() { VALUE } else { DELETION });
                encode_entry(entry, &mut body);
            }
            Self::Former(entry) => {
                body.push(if entry.value.is_some() { FORMER_VALUE } else { FORMER_DELETION });
                encode_entry(entry, &mut body);
            }
            Self::Lineage(lineage) => {
                body.push(LINEAGE);
                body.extend(lineage.to_bytes());
            }
            Self::MemberState(state) => {
                body.push(MEMBER_STATE);
                body.extend_from_slice(state.as_bytes());
            }
            Self::Complete => body.push(COMPLETE),
        }
        frame(&body)
    }

    /// The length of the result of [`Record::encode`].
    pub(crate) fn encoded_len(&self) -> u64 {
        (PREFIX_LEN + self.body_len() + SUFFIX_LEN) as u64
    }

    fn body_len(&self) -> usize {
        let fields = match self {
            Self::Entry(entry) | Self::Former(entry) | Self::Trust(entry) => {
                let value = entry.value.as_deref().unwrap_or_default();
                let proof = proof_of(entry)
                    .filter(|_| !matches!(self, Self::Former(_)))
                    .map_or(0, |proof| 1 + proof.len());
                proof + ENTRY_FIELDS_LEN + writer_of(entry).len() + entry.key.as_bytes().len() + value.len()
            }
            Self::Lineage(_) => Lineage::LEN,
            Self::MemberState(state) => state.as_bytes().len(),
            Self::Complete => 0,
        };
        1 + fields
    }

    fn decode(body: &[u8], version: u16) -> Option<Self> {
        let (&kind, fields) = body.split_first()?;
        match kind {
            VALUE | DELETION => decode_entry(fields, kind == VALUE, version).map(Self::Entry),
            MEMBER_STATE => MemberState::from_bytes(fields).map(Self::MemberState),
            COMPLETE if fields.is_empty() => Some(Self::Complete),
            FORMER_VALUE | FORMER_DELETION if version >= 2 => {
                decode_entry(fields, kind == FORMER_VALUE, version).map(Self::Former)
            }
            LINEAGE if version >= 2 => Lineage::from_bytes(fields).map(Self::Lineage),
            SIGNED if version >= 3 => decode_signed(fields, version).map(Self::Entry),
            TRUST if version >= 3 => decode_signed(fields, version).map(Self::Trust),
            _ => None,
        }
    }
}

/// The proofs of values and of the admin key have no attachment, so their length is fixed.
fn proof_of(entry: &Entry) -> Option<&[u8]> {
    entry.proof.as_ref()?.as_bytes().get(..Proof::LEN)
}

fn decode_signed(fields: &[u8], version: u16) -> Option<Entry> {
    let (proof, body) = fields.split_at_checked(Proof::LEN)?;
    let (&kind @ (VALUE | DELETION), fields) = body.split_first()? else { return None };

    let mut entry = decode_entry(fields, kind == VALUE, version)?;
    entry.proof = Some(Proof::from_bytes(proof)?);
    Some(entry)
}

/// The writer, whose length fits into a byte.
fn writer_of(entry: &Entry) -> &[u8] {
    let writer = entry.writer.as_bytes();
    &writer[..writer.len().min(u8::MAX.into())]
}

fn encode_entry(entry: &Entry, body: &mut Vec<u8>) {
    body.extend(entry.stamp.to_le_bytes());
    body.extend(entry.flags.to_le_bytes());

    let writer = writer_of(entry);
    body.extend(entry.time.to_le_bytes());
    body.push(writer.len() as u8);
    body.extend_from_slice(writer);

    let key = entry.key.as_bytes();
    body.extend((key.len() as u16).to_le_bytes());
    body.extend_from_slice(key);
    body.extend_from_slice(entry.value.as_deref().unwrap_or_default());
}

fn decode_entry(fields: &[u8], has_value: bool, version: u16) -> Option<Entry> {
    let (stamp, rest) = fields.split_first_chunk()?;
    let (flags, mut rest) = rest.split_first_chunk()?;

    let mut origin = None;
    if version >= 2 {
        let (time, after_time) = rest.split_first_chunk()?;
        let (&writer_len, after_len) = after_time.split_first()?;
        let (writer, after_writer) = after_len.split_at_checked(writer_len.into())?;
        origin = Some((writer, u64::from_le_bytes(*time)));
        rest = after_writer;
    }

    let (key_len, rest) = rest.split_first_chunk()?;
    let (key, value) = rest.split_at_checked(u16::from_le_bytes(*key_len).into())?;

    let key = str::from_utf8(key).ok()?;
    let value_max = if has_value { VALUE_MAX } else { 0 };
    if !(1..=KEY_MAX).contains(&key.len()) || value.len() > value_max {
        return None;
    }

    let value = if has_value { Some(value.into()) } else { None };
    let entry = Entry::new(key.into(), u64::from_le_bytes(*stamp), u64::from_le_bytes(*flags), value);
    match origin {
        Some((writer, time)) => Some(entry.with_origin(writer.into(), time)),
        None => Some(entry),
    }
}

/// Reads a file, and passes each whole record to `on_record`. It holds one record at a time.
pub(crate) fn read(mut file: impl BufRead, mut on_record: impl FnMut(Record)) -> Result<End, ReadError> {
    let mut bytes = Vec::new();
    read_up_to(&mut file, HEADER_LEN, &mut bytes)?;
    let Some(version) = (1..=VERSION).find(|version| bytes == header(*version)) else {
        return end_in_header(&mut file, &bytes);
    };

    let mut offset = HEADER_LEN as u64;
    loop {
        let end = |tail| End { whole: offset, tail, version };

        read_up_to(&mut file, PREFIX_LEN, &mut bytes)?;
        let Some(&[a, b, c, d, ref sum @ ..]) = bytes.first_chunk::<PREFIX_LEN>() else {
            return Ok(end(if bytes.is_empty() { Tail::Empty } else { Tail::Cut }));
        };
        // Without its own checksum, a damaged length could look like a record that was cut off.
        if *sum != checksum(&[a, b, c, d]) {
            let reason = "the length of a record has a wrong checksum";
            return end_in_record(&mut file, &bytes, offset, reason).map(end);
        }
        let len = u32::from_le_bytes([a, b, c, d]) as usize;
        if len > BODY_MAX {
            return Err(ReadError::Damaged { offset, reason: "a record is too long" });
        }

        read_up_to(&mut file, len + SUFFIX_LEN, &mut bytes)?;
        if bytes.len() < len + SUFFIX_LEN {
            return Ok(end(Tail::Cut));
        }
        let (body, suffix) = bytes.split_at(len);
        if !suffix.starts_with(&checksum(body)) || !suffix.ends_with(&[END]) {
            return end_in_record(&mut file, &bytes, offset, "a record has a wrong checksum").map(end);
        }

        let reason = "a record has invalid content";
        on_record(Record::decode(body, version).ok_or(ReadError::Damaged { offset, reason })?);
        offset += (PREFIX_LEN + len + SUFFIX_LEN) as u64;
    }
}

/// Judges a file that begins with `bytes` instead of a known header.
fn end_in_header(rest: &mut impl BufRead, bytes: &[u8]) -> Result<End, ReadError> {
    // The header is synced before the first record, so nothing follows an interrupted one.
    let written = bytes.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1);
    let is_begun = (1..=VERSION).any(|version| header(version).starts_with(&bytes[..written]));
    if is_begun && rest.fill_buf().map_err(ReadError::Io)?.is_empty() {
        let tail = if bytes.is_empty() { Tail::Empty } else { Tail::Cut };
        return Ok(End { whole: 0, tail, version: VERSION });
    }

    let Some(after_magic) = bytes.strip_prefix(MAGIC) else {
        return Err(ReadError::Damaged { offset: 0, reason: "it does not begin like a state file" });
    };
    match after_magic.first_chunk().copied().map(u16::from_le_bytes) {
        Some(version) if version > VERSION && bytes == header(version) => {
            Err(ReadError::NewerFormat(version))
        }
        _ => Err(ReadError::Damaged { offset: 0, reason: "the header is invalid" }),
    }
}

/// Judges the record at `offset`, of which `bytes` have failed their check. A power failure can leave zeros from
/// any byte of a write to the end of the file.
fn end_in_record(
    rest: &mut impl BufRead,
    bytes: &[u8],
    offset: u64,
    reason: &'static str,
) -> Result<Tail, ReadError> {
    if bytes.last() != Some(&0) {
        return Err(ReadError::Damaged { offset, reason });
    }

    let mut zeros = 0_u64;
    for byte in rest.bytes() {
        if byte.map_err(ReadError::Io)? != 0 {
            return Err(ReadError::Damaged { offset, reason });
        }
        zeros += 1;
    }
    Ok(Tail::Zeros { covers_several: zeros >= RECORD_MIN as u64 })
}

/// Replaces `bytes` by the next `len` bytes, or by fewer at the end of the file.
fn read_up_to(file: &mut impl Read, len: usize, bytes: &mut Vec<u8>) -> Result<(), ReadError> {
    bytes.clear();
    file.take(len as u64).read_to_end(bytes).map_err(ReadError::Io)?;
    Ok(())
}
