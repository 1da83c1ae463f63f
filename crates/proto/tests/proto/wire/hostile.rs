//! Malicious input. Each attack is rejected with a specific error, at a cost proportional to the bytes sent.

use serfdom_proto::wire::codecs::Codecs;
use serfdom_proto::wire::compress::{Compression, Compressor};
use serfdom_proto::wire::encrypt::Key;
use serfdom_proto::wire::error::Malformed;
use serfdom_proto::wire::msgpack::{Dialect, Writer};
use serfdom_proto::wire::packet::{Inbound, MAX_NESTING, Outbound, Unpacker, open_packet, seal_packet};
use serfdom_proto::wire::stream::{StreamMessage, StreamReader, StreamSeal, seal_stream};
use serfdom_proto::wire::swim::{Kind, Nack, PushPullHeader, UserHeader, put};

use crate::support::hex;

const NONCE: [u8; 12] = [9; 12];

fn key(byte: u8) -> Key {
    Key::new(&[byte; 16]).unwrap()
}

fn nack() -> Vec<u8> {
    let mut out = Vec::new();
    put(&mut out, Kind::Nack, |w| Nack { seq: 1 }.write(w));
    out
}

// Datagrams

fn open(bytes: &[u8], cfg: &Inbound<'_>) -> Result<(Vec<u8>, bool), Malformed> {
    open_packet(&mut bytes.to_vec(), cfg).map(|opened| (opened.payload.to_vec(), opened.encrypted))
}

const PLAIN: Inbound<'static> = Inbound { label: b"", keys: &[], verify_incoming: true };

/// An encrypted datagram.
fn sealed_nack(key: &Key) -> Vec<u8> {
    let rules = Outbound { label: b"", key: Some(key), compress: None, checksum: None };
    let mut out = Vec::new();
    seal_packet(&nack(), &rules, &NONCE, &mut Compressor::default(), &mut out);
    out
}

#[test]
fn packets_with_other_label_are_rejected() {
    let ours = Inbound { label: b"abc", ..PLAIN };
    let labelled = hex("f403 616263 08");
    let plain = Ok((vec![8], false));
    assert_eq!(open(labelled, &ours), plain);
    assert_eq!(open(labelled, &PLAIN), Err(Malformed::LabelMismatch));
    assert_eq!(open(&[8], &ours), Err(Malformed::LabelMismatch));
    assert_eq!(open(hex("f403 616264 08"), &ours), Err(Malformed::LabelMismatch));
    assert_eq!(open(hex("f4"), &ours), Err(Malformed::LabelTruncated));
    assert_eq!(open(hex("f403 6162"), &ours), Err(Malformed::LabelTruncated));
    assert_eq!(open(hex("f400 08"), &ours), Err(Malformed::LabelEmpty));
    assert_eq!(open(&[], &ours), Err(Malformed::LabelMismatch));
    assert_eq!(open(&[], &PLAIN), Ok((vec![], false)));
}

#[test]
fn plaintext_is_rejected_only_if_encryption_is_required() {
    let keys = [key(1), key(2)];
    let demanding = Inbound { keys: &keys, ..PLAIN };
    let migrating = Inbound { verify_incoming: false, ..demanding };
    for (index, key) in keys.iter().enumerate() {
        let sealed = sealed_nack(key);
        assert_eq!(open(&sealed, &demanding), Ok((nack(), true)), "key {index}");
        assert_eq!(open(&sealed, &migrating), Ok((nack(), true)), "key {index}");
        assert_eq!(open(&sealed, &PLAIN), Ok((sealed.clone(), false)), "without keys it is taken as it is");
    }
    let sealed = sealed_nack(&key(3));
    assert_eq!(open(&sealed, &demanding), Err(Malformed::NoMatchingKey));
    assert_eq!(open(&sealed, &migrating), Ok((sealed, false)));
    assert_eq!(open(&nack(), &demanding), Err(Malformed::EncryptionVersion(11)));
    assert_eq!(open(&nack(), &migrating), Ok((nack(), false)));
    assert_eq!(open(&[], &demanding), Err(Malformed::EncryptedEmpty));
    assert_eq!(open(hex("00 01"), &demanding), Err(Malformed::EncryptionVersion(0)));
}

#[test]
fn short_checksum_header_is_ignored() {
    assert_eq!(open(hex("0c00000000"), &PLAIN), Ok((vec![], false)), "the checksum of nothing");
    assert_eq!(open(hex("0c000000"), &PLAIN), Ok((hex("0c000000").to_vec(), false)));
    let wrong = Err(Malformed::Checksum { announced: 1, actual: 0xd202_ef8d });
    assert_eq!(open(hex("0c0000000100"), &PLAIN), wrong);
}

#[test]
fn key_debug_output_hides_the_key() {
    assert_eq!(format!("{:?}", key(0x41)), "Key(16 bytes)");
    assert_eq!(key(1), key(1).clone());
    assert_ne!(key(1), key(2));
    assert_ne!(key(1), Key::new(&[1; 32]).unwrap());
    for length in [0, 15, 17, 31, 33] {
        let refused = Key::new(&vec![0; length]).unwrap_err();
        assert_eq!(refused.to_string(), "key size must be 16, 24 or 32 bytes");
    }
}

fn unpack(payload: &[u8], budget: usize) -> (Vec<Result<Kind, Malformed>>, usize) {
    let mut messages = Vec::new();
    let dropped = Unpacker::default().for_each_message(payload, budget, &mut |message| {
        messages.push(message.map(|(kind, _)| kind));
    });
    (messages, dropped)
}

#[test]
fn invalid_parts_are_dropped_and_valid_ones_kept() {
    let parts = [&nack()[..], &[], &[99], &[6, 0x80], &[0x0c, 0, 0, 0, 0, 8], &nack()];
    // Assembled here, because `pack_compound` rejects such parts.
    let mut packet = vec![7, parts.len() as u8];
    parts.iter().for_each(|part| packet.extend_from_slice(&(part.len() as u16).to_be_bytes()));
    parts.iter().for_each(|part| packet.extend_from_slice(part));
    let expected = [
        Ok(Kind::Nack),
        Err(Malformed::UnexpectedKind(Kind::HasCrc)),
        Err(Malformed::UnexpectedKind(Kind::PushPull)),
        Err(Malformed::UnknownKind(99)),
        Err(Malformed::EmptyMessage),
        Ok(Kind::Nack),
    ];
    assert_eq!(unpack(&packet, 0), (expected.to_vec(), 4));
    packet.truncate(packet.len() - 1);
    let (messages, dropped) = unpack(&packet, 0);
    assert_eq!((messages.first(), dropped), (Some(&Err(Malformed::CompoundTruncated(1))), 5));
    assert_eq!(unpack(&[], 0), (vec![Err(Malformed::EmptyMessage)], 1));
    assert_eq!(unpack(&[7], 0), (vec![Err(Malformed::CompoundCount)], 1));
    assert_eq!(unpack(&[7, 3, 0, 1], 0), (vec![Err(Malformed::CompoundLengths)], 3));
}

/// A compound message with one part.
fn boxed(part: &[u8]) -> Vec<u8> {
    [&[7, 1][..], &(part.len() as u16).to_be_bytes(), part].concat()
}

fn compressed(plain: &[u8]) -> Vec<u8> {
    let mut out = Vec::new();
    Compressor::default().compress(Compression::Lzw, plain, &mut out);
    out
}

#[test]
fn excess_nesting_is_rejected() {
    for wrap in [boxed, compressed as fn(&[u8]) -> Vec<u8>] {
        let mut message = nack();
        for layer in 1..=MAX_NESTING {
            message = wrap(&message);
            assert_eq!(unpack(&message, 1000), (vec![Ok(Kind::Nack)], 0), "{layer} layers");
        }
        message = wrap(&message);
        assert_eq!(unpack(&message, 1000), (vec![Err(Malformed::NestedTooDeep)], 1));
    }
    let mixed = compressed(&boxed(&compressed(&boxed(&nack()))));
    assert_eq!(unpack(&mixed, 1000), (vec![Ok(Kind::Nack)], 0));
}

#[test]
fn decompressed_size_is_limited_per_datagram() {
    let mut plain = vec![Kind::User as u8];
    plain.resize(1000, 0);
    let part = compressed(&plain);
    let packet = [&[7, 3][..], &(part.len() as u16).to_be_bytes().repeat(3), &part.repeat(3)].concat();
    assert_eq!(unpack(&packet, 3000), (vec![Ok(Kind::User); 3], 0));
    let two = vec![Ok(Kind::User), Ok(Kind::User), Err(Malformed::InflatedTooLarge(999))];
    assert_eq!(unpack(&packet, 2999), (two, 1));
    assert_eq!(unpack(&compressed(&[]), 10), (vec![Err(Malformed::EmptyMessage)], 1));
}

/// A tiny part can cost as much work as a large one, even if it fails to decompress.
#[test]
fn decompression_stops_after_sixteen_parts_or_first_failure() {
    let pack = |parts: &[Vec<u8>]| {
        let lengths: Vec<u8> = parts.iter().flat_map(|part| (part.len() as u16).to_be_bytes()).collect();
        [&[7, parts.len() as u8][..], &lengths, &parts.concat()].concat()
    };
    let (messages, dropped) = unpack(&pack(&vec![compressed(&nack()); 40]), 100_000);
    assert_eq!((messages.iter().filter(|message| message.is_ok()).count(), dropped), (16, 24));
    assert_eq!(messages[16], Err(Malformed::InflatedTooLarge(0)));

    // Parts are processed last to first, so the part that exceeds the limit comes first.
    let mut parts = vec![compressed(&nack()); 10];
    parts.push(compressed(&[0; 2000]));
    let (messages, dropped) = unpack(&pack(&parts), 1000);
    assert_eq!((messages.iter().filter(|message| message.is_ok()).count(), dropped), (0, 11));
    assert_eq!(messages[0], Err(Malformed::InflatedTooLarge(1000)));
}

// Streams

/// The error for `bytes`, if any, and whether the peer gets an error reply.
fn refused(bytes: &[u8], rules: &Inbound<'_>) -> Option<(Malformed, bool)> {
    refused_by(StreamReader::new(true), bytes, rules)
}

fn refused_by(mut reader: StreamReader, bytes: &[u8], rules: &Inbound<'_>) -> Option<(Malformed, bool)> {
    let error = reader.push(bytes, rules, &mut Compressor::default()).err()?;
    assert_eq!(error.to_string(), error.reason.to_string());
    Some((error.reason, error.reply))
}

#[test]
fn only_errors_in_outer_layers_send_a_reply() {
    let keys = [key(1)];
    let encrypted = Inbound { keys: &keys, ..PLAIN };
    let labelled = Inbound { label: b"abc", ..PLAIN };
    let ping = hex("0082a44e6f6465a56e6f646531a55365714e6f01");

    assert_eq!(refused(hex("0a"), &PLAIN), Some((Malformed::EncryptionNotConfigured, true)));
    assert_eq!(refused(&ping[..1], &encrypted), Some((Malformed::EncryptionRequired, true)));
    assert_eq!(refused(ping, &Inbound { verify_incoming: false, ..encrypted }), None);
    assert_eq!(
        refused(hex("0982a4416c676f01a3427566a178"), &PLAIN),
        Some((Malformed::CompressionAlgorithm(1), true))
    );
    assert_eq!(
        refused(hex("0982a4416c676f00a3427566a3000302"), &PLAIN),
        Some((Malformed::InflatedEmpty, true))
    );
    assert_eq!(
        refused(hex("0982a4416c676f00a3427566a2ffff"), &PLAIN),
        Some((Malformed::BadCompression(Compression::Lzw), true))
    );
    assert_eq!(refused(hex("0905"), &PLAIN), Some((Malformed::WrongType(5), true)));

    assert_eq!(refused(hex("03"), &PLAIN), Some((Malformed::UnexpectedKind(Kind::Suspect), false)));
    assert_eq!(refused(hex("63"), &PLAIN), Some((Malformed::UnknownKind(99), false)));
    assert_eq!(refused(hex("0005"), &PLAIN), Some((Malformed::WrongType(5), false)));
    assert_eq!(refused(hex("f40161"), &PLAIN), Some((Malformed::LabelMismatch, false)));
    assert_eq!(refused(hex("f400"), &PLAIN), Some((Malformed::LabelEmpty, false)));
    assert_eq!(refused(ping, &labelled), Some((Malformed::LabelMismatch, false)));
    let refused_reply = |bytes| refused_by(StreamReader::new(false), bytes, &labelled);
    assert_eq!(refused_reply(ping), None);
    let header = hex("f403616263");
    assert_eq!(refused_reply(header), Some((Malformed::UnexpectedKind(Kind::HasLabel), false)));
}

/// A message encrypted under `key`, with header and label authenticated.
fn framed(plain: &[u8], key: &Key) -> Vec<u8> {
    let seal = StreamSeal { label: b"", send_label_header: false, key: Some(key), compress: None };
    let mut out = Vec::new();
    seal_stream(plain, &seal, &NONCE, &mut Compressor::default(), &mut out);
    out
}

#[test]
fn invalid_encrypted_streams_are_rejected() {
    let keys = [key(1)];
    let rules = Inbound { keys: &keys, ..PLAIN };
    assert_eq!(refused(&framed(&[], &keys[0]), &rules), Some((Malformed::DecryptedEmpty, true)));
    assert_eq!(refused(&framed(&[8, 0x80], &key(2)), &rules), Some((Malformed::NoMatchingKey, true)));
    assert_eq!(refused(hex("0a00000000"), &rules), Some((Malformed::EncryptedEmpty, true)));
    assert_eq!(refused(hex("0a0000000302ffff"), &rules), Some((Malformed::EncryptionVersion(2), true)));
    assert_eq!(refused(hex("0a0000000301ffff"), &rules), Some((Malformed::EncryptedTooShort(3), true)));
    // The limit is 20 MiB, inclusive. It is checked before the message arrives.
    assert_eq!(refused(hex("0a01400000"), &rules), None);
    assert_eq!(refused(hex("0a01400001"), &rules), Some((Malformed::FrameTooLarge(20_971_521), true)));
    // The encrypted message is complete, but the message inside it is not.
    let cut = framed(&[0, 0x81], &keys[0]);
    assert_eq!(refused(&cut, &rules), Some((Malformed::Truncated, false)));
    let cut = framed(&[9, 0x81], &keys[0]);
    assert_eq!(refused(&cut, &rules), Some((Malformed::Truncated, false)));
    // Each layer may occur only once.
    let inner = framed(&framed(&nack(), &keys[0]), &keys[0]);
    assert_eq!(refused(&inner, &rules), Some((Malformed::UnexpectedKind(Kind::Encrypt), false)));
    let twice = compressed(&compressed(&nack()));
    assert_eq!(refused(&twice, &PLAIN), Some((Malformed::UnexpectedKind(Kind::Compress), false)));
}

fn headed(kind: Kind, write: impl FnOnce(&mut Writer<'_>)) -> Vec<u8> {
    let mut out = vec![kind as u8];
    write(&mut Writer::new(&mut out, Dialect::Gossip));
    out
}

#[test]
fn excessive_announced_sizes_are_rejected_immediately() {
    let push_pull = |nodes, user_state_len| {
        headed(Kind::PushPull, |w| {
            PushPullHeader { nodes, user_state_len, join: false, codecs: Codecs::NONE }.write(w)
        })
    };
    let user = |len| headed(Kind::User, |w| UserHeader { len }.write(w));
    let silent = |what| Some((what, false));
    assert_eq!(refused(&push_pull(1 << 20, 20 << 20), &PLAIN), None);
    for nodes in [-1, (1 << 20) + 1, i64::MAX, i64::MIN] {
        assert_eq!(refused(&push_pull(nodes, 0), &PLAIN), silent(Malformed::NodeCount(nodes)));
    }
    for length in [-1, (20 << 20) + 1, i64::MAX, i64::MIN] {
        assert_eq!(refused(&push_pull(0, length), &PLAIN), silent(Malformed::UserStateLength(length)));
        assert_eq!(refused(&user(length), &PLAIN), silent(Malformed::UserMessageLength(length)));
    }
    assert_eq!(refused(&user(20 << 20), &PLAIN), None);

    // Strings, arrays and maps inside a message count towards its total size.
    for value in ["db03000000", "c603000000", "dd03000000", "df01800000", "c90300000000"] {
        let ping = [hex("0081a158"), hex(value)].concat();
        assert!(matches!(refused(&ping, &PLAIN), Some((Malformed::FrameTooLarge(_), false))), "{value}");
        let compress = [hex("0981a158"), hex(value)].concat();
        assert_eq!(refused(&compress, &PLAIN), None, "the noise of 40 MiB fits");
    }
    let compress = hex("0981a158dbffffffff");
    assert_eq!(refused(compress, &PLAIN), Some((Malformed::FrameTooLarge(u32::MAX), true)));
}

#[test]
fn push_pull_at_the_node_limit_is_accepted_in_pieces() {
    // A push/pull at the node limit, received in pieces. Its nodes are nil, the shortest possible entry.
    let mut bytes = headed(Kind::PushPull, |w| {
        PushPullHeader { nodes: 1 << 20, user_state_len: 3, join: true, codecs: Codecs::NONE }.write(w);
        (0..1 << 20).for_each(|_| w.nil());
    });
    bytes.extend_from_slice(b"end of it, and more that is ignored");
    let mut reader = StreamReader::new(true);
    let mut compressor = Compressor::default();
    let pieces: Vec<&[u8]> = bytes.chunks(99_991).collect();
    let (last, pieces) = pieces.split_last().unwrap();
    for piece in pieces {
        assert_eq!(reader.push(piece, &PLAIN, &mut compressor), Ok(None));
    }
    let Ok(Some(StreamMessage::PushPull(it))) = reader.push(last, &PLAIN, &mut compressor) else { panic!() };
    assert_eq!((it.nodes().count(), it.user_state), (1 << 20, &b"end"[..]));
}

#[test]
fn decompressed_stream_size_is_limited() {
    let bomb = compressed(&vec![0; (40 << 20) + 1]);
    assert!(bomb.len() < 100_000);
    assert_eq!(refused(&bomb, &PLAIN), Some((Malformed::InflatedTooLarge(40 << 20), true)));
}
