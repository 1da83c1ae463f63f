//! Compression and checksum algorithms: round trips, streams made by other libraries, and invalid input.
//! Algorithms that are not compiled into this build are rejected with their name.

use proptest::collection::vec;
use proptest::prelude::*;
use serfdom_proto::wire::checksum::Checksum;
use serfdom_proto::wire::codecs::{CodecError, Codecs};
use serfdom_proto::wire::compress::{Compression, Compressor};
use serfdom_proto::wire::error::Malformed;
use serfdom_proto::wire::msgpack::{Dialect, Reader, Writer};
use serfdom_proto::wire::packet::{Inbound, Outbound, open_packet, seal_packet};
use serfdom_proto::wire::swim::{Ack, Ping, PushPullHeader};

use crate::support::hex;

fn built() -> impl Iterator<Item = Compression> {
    Compression::ALL.into_iter().filter(|a| a.is_built())
}

fn checks() -> impl Iterator<Item = Checksum> {
    Checksum::ALL.into_iter().filter(|c| c.is_built())
}

/// Repetitive text.
fn text() -> Vec<u8> {
    b"the gossip of node1 and node2, ".repeat(8)
}

/// Pseudorandom bytes, the same on every call.
fn noise(length: usize) -> Vec<u8> {
    let mut x = 1_u32;
    let next = |_| {
        x = x.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
        (x >> 24) as u8
    };
    (0..length).map(next).collect()
}

/// The state of many nodes: similar, but not identical entries.
fn state(nodes: usize) -> Vec<u8> {
    let node = |i: usize| {
        format!("ip-10-0-{}-{}.eu-central-1 role=web build={:08x} ", i >> 8, i & 255, i as u64 * 0x9e37_79b1)
    };
    (0..nodes).map(node).collect::<String>().into_bytes()
}

/// The body of a compressed message.
fn envelope(algorithm: u8, packed: &[u8]) -> Vec<u8> {
    let mut out = Vec::new();
    let mut w = Writer::new(&mut out, Dialect::Gossip);
    w.map(2);
    w.key("Algo");
    w.uint(u64::from(algorithm));
    w.key("Buf");
    w.bytes(packed);
    out
}

fn compressed(algorithm: Compression, plain: &[u8]) -> Vec<u8> {
    let mut out = Vec::new();
    Compressor::default().compress(algorithm, plain, &mut out);
    assert_eq!(out.remove(0), 9);
    out
}

/// The data inside the envelope.
fn packed(algorithm: Compression, plain: &[u8]) -> Vec<u8> {
    let (body, mut packed) = (compressed(algorithm, plain), Vec::new());
    let read = Reader::new(&body).record(&["Algo", "Buf"], |r, field| {
        match field {
            0 => assert_eq!(r.uint::<u8>()?, algorithm as u8),
            _ => packed = r.bytes()?.unwrap_or_default().into_owned(),
        }
        Ok(())
    });
    read.unwrap();
    packed
}

fn inflate(algorithm: Compression, packed: &[u8], limit: usize) -> Result<Vec<u8>, Malformed> {
    let mut out = Vec::new();
    let body = envelope(algorithm as u8, packed);
    let read = Compressor::default().decompress(&body, limit, &mut out);
    // Memory use must be bounded. The slack covers algorithms that check the limit once per block.
    assert!(
        out.capacity() <= limit.max(4096) * 2 + (256 << 10),
        "{algorithm}: {} bytes held",
        out.capacity()
    );
    read.map(|length| {
        assert_eq!(length, body.len());
        out
    })
}

fn bad(algorithm: Compression) -> Malformed {
    if algorithm == Compression::Lzw {
        Malformed::BadCompression(Compression::Lzw)
    } else {
        Malformed::BadCompression(algorithm)
    }
}

#[test]
fn round_trip_preserves_data_with_every_algorithm() {
    let plains = [
        vec![],
        vec![7],
        b"short".to_vec(),
        text(),
        vec![0; 300_000],
        noise(200_000),
        state(2_000),
        noise(70_000),
    ];
    // One compressor for all algorithms, to detect state that leaks between messages.
    let mut compressor = Compressor::default();
    for algorithm in built() {
        for plain in &plains {
            let (mut message, mut again) = (Vec::new(), Vec::new());
            compressor.compress(algorithm, plain, &mut message);
            assert_eq!(message[..1], [9], "{algorithm}");
            // A limit of exactly the plain length is sufficient.
            let read = compressor.decompress(&message[1..], plain.len(), &mut again);
            assert_eq!(read, Ok(message.len() - 1), "{algorithm}, {} bytes", plain.len());
            assert!(again == *plain, "{algorithm}, {} bytes", plain.len());
            // A limit that is one byte smaller is not.
            if let Some(less) = plain.len().checked_sub(1) {
                let read = compressor.decompress(&message[1..], less, &mut again);
                assert_eq!(read, Err(Malformed::InflatedTooLarge(less)), "{algorithm}");
            }
        }
    }
}

/// Made with liblz4 1.9.4, libzstd 1.5.4 at level 19 and libbrotli 1.0.9 at quality 11. The Snappy stream was
/// assembled from the description of the format, so it is synthetic.
#[test]
fn streams_of_other_libraries_are_decompressed() {
    let made = [
        (
            Compression::Lz4,
            "f8000000f10874686520676f73736970206f66206e6f64653120616e640a003f322c201f00c1506465322c20",
        ),
        (
            Compression::Snappy,
            "f8017874686520676f73736970206f66206e6f64653120616e64206e6f6465322c20fe1f00fe1f00fe1f00621f00",
        ),
        (
            Compression::Zstd,
            "28b52ffd20f81d0100d074686520676f73736970206f66206e6f64653120616e64322c20020056a1686c5b9a",
        ),
        (Compression::Brotli, "e21e00bf40cd2dd55ba7606c6ea05a7837ac89362b055cd07f92adeefbd0a214e9cc0a27c308"),
    ];
    for (algorithm, digits) in made {
        let expected =
            if algorithm.is_built() { Ok(text()) } else { Err(Malformed::CompressionNotBuilt(algorithm)) };
        assert_eq!(inflate(algorithm, hex(digits), 1 << 20), expected, "{algorithm}");
    }
}

/// LZW is excluded: bytes after its end code are ignored.
#[test]
fn truncated_streams_and_trailing_bytes_are_rejected() {
    for algorithm in built().filter(|&a| a != Compression::Lzw) {
        for plain in [text(), state(40), vec![0; 5000], noise(300)] {
            let whole = packed(algorithm, &plain);
            for end in 0..whole.len() {
                assert_eq!(
                    inflate(algorithm, &whole[..end], 1 << 20),
                    Err(bad(algorithm)),
                    "{algorithm} to {end}"
                );
            }
            let more = [&whole[..], &[0, 0, 0]].concat();
            assert_eq!(inflate(algorithm, &more, 1 << 20), Err(bad(algorithm)), "{algorithm} and more");
        }
    }
}

/// Announced sizes are checked before memory is allocated for them.
#[test]
fn false_announced_sizes_are_rejected() {
    let limit = 40 << 20;
    let huge = Malformed::InflatedTooLarge(limit);
    let cases: &[(Compression, &str, Malformed)] = &[
        // announced plain length
        (Compression::Lz4, "", bad(Compression::Lz4)),
        (Compression::Lz4, "000000", bad(Compression::Lz4)),
        (Compression::Lz4, "ffffffff1041", huge),
        (Compression::Lz4, "0000000241", bad(Compression::Lz4)),
        (Compression::Lz4, "030000001041", bad(Compression::Lz4)),
        (Compression::Lz4, "000000001041", bad(Compression::Lz4)),
        // offset before the start of the data
        (Compression::Lz4, "2000000014410900", bad(Compression::Lz4)),
        (Compression::Snappy, "", bad(Compression::Snappy)),
        (Compression::Snappy, "ffffffff0f0041", huge),
        (Compression::Snappy, "ffffffffff0041", bad(Compression::Snappy)),
        (Compression::Snappy, "808080100041", bad(Compression::Snappy)),
        (Compression::Snappy, "030041", bad(Compression::Snappy)),
        (Compression::Snappy, "0100410041", bad(Compression::Snappy)),
        (Compression::Zstd, "", bad(Compression::Zstd)),
        (Compression::Zstd, "28b52ffd", bad(Compression::Zstd)),
        // skippable frame; other magic number
        (Compression::Zstd, "502a4d180100000041", bad(Compression::Zstd)),
        (Compression::Zstd, "27b52ffd0000", bad(Compression::Zstd)),
        // window of gigabytes; content of gigabytes; dictionary
        (Compression::Zstd, "28b52ffd00ff010000", bad(Compression::Zstd)),
        (Compression::Zstd, "28b52ffd8038ffffffff010000", huge),
        (Compression::Zstd, "28b52ffd0138070100000100", bad(Compression::Zstd)),
        // reserved block type; block longer than its window
        (Compression::Zstd, "28b52ffd0038070000", bad(Compression::Zstd)),
        (Compression::Zstd, "28b52ffd0000fbff0f41", bad(Compression::Zstd)),
        (Compression::Brotli, "", bad(Compression::Brotli)),
        // marker of large windows
        (Compression::Brotli, "11", bad(Compression::Brotli)),
        (Compression::Brotli, "ffffffffffffffff", bad(Compression::Brotli)),
    ];
    for (algorithm, digits, expected) in cases {
        let expected =
            if algorithm.is_built() { *expected } else { Malformed::CompressionNotBuilt(*algorithm) };
        assert_eq!(inflate(*algorithm, hex(digits), limit), Err(expected), "{algorithm} {digits}");
    }
    // A window of 16 MiB with a limit of 1 MiB.
    if Compression::Brotli.is_built() {
        let result = inflate(Compression::Brotli, hex("0f"), 1 << 20);
        assert_eq!(result, Err(Malformed::InflatedTooLarge(1 << 20)));
    }
}

/// Small inputs that decompress to very large outputs.
#[test]
fn decompression_bombs_stop_at_the_limit() {
    for algorithm in built() {
        let bomb = packed(algorithm, &vec![0; 8 << 20]);
        assert!(bomb.len() < 500_000, "{algorithm}: {}", bomb.len());
        for limit in [0, 1, 1000, 1 << 20] {
            assert_eq!(
                inflate(algorithm, &bomb, limit),
                Err(Malformed::InflatedTooLarge(limit)),
                "{algorithm}"
            );
        }
    }
    if Compression::Zstd.is_built() {
        // Blocks of four bytes that each repeat one byte 128 Ki times. The frame has no last block.
        let blocks = [hex("28b52ffd0038"), &hex("02001041").repeat(5000)].concat();
        for limit in [1000, 1 << 20] {
            assert_eq!(inflate(Compression::Zstd, &blocks, limit), Err(Malformed::InflatedTooLarge(limit)));
        }
    }
}

#[test]
fn unavailable_algorithms_are_rejected_with_their_name() {
    let mut out = Vec::new();
    let mut decompress =
        |algorithm: u8| Compressor::default().decompress(&envelope(algorithm, b""), 10, &mut out);
    for unknown in (1..=255).filter(|&n| Compression::ALL.iter().all(|&a| a as u8 != n)) {
        assert_eq!(decompress(unknown), Err(Malformed::CompressionAlgorithm(unknown)));
    }
    for algorithm in Compression::ALL.into_iter().filter(|a| !a.is_built()) {
        assert_eq!(decompress(algorithm as u8), Err(Malformed::CompressionNotBuilt(algorithm)));
        // Compression falls back to LZW.
        assert_eq!(compressed(algorithm, &text()), compressed(Compression::Lzw, &text()));
    }
    assert_eq!(
        Malformed::CompressionNotBuilt(Compression::Lz4).to_string(),
        "cannot decompress unknown algorithm 76: lz4 requires a build with the feature 'lz4'"
    );
    assert_eq!(
        Malformed::ChecksumNotBuilt(Checksum::Xxh3).to_string(),
        "unknown checksum algorithm 3: xxh3 requires a build with the feature 'xxhash'"
    );
    assert_eq!(Malformed::BadCompression(Compression::Zstd).to_string(), "invalid zstd data");
}

const PLAIN: Outbound<'_> = Outbound { label: b"", key: None, compress: None, checksum: None };
const OPEN: Inbound<'_> = Inbound { label: b"", keys: &[], verify_incoming: true };

fn checked(checksum: Checksum, payload: &[u8]) -> Vec<u8> {
    let (rules, mut out) = (Outbound { checksum: Some(checksum), ..PLAIN }, Vec::new());
    seal_packet(payload, &rules, &[0; 12], &mut Compressor::default(), &mut out);
    out
}

/// The digests of XXH32, XXH64 and XXH3 were computed with libxxhash 0.8.1.
#[test]
fn checksum_headers_match_known_values() {
    let text = text();
    let known: &[(Checksum, &[u8], &str)] = &[
        (Checksum::Crc32, b"", "0c00000000"),
        (Checksum::Crc32, b"123456789", "0ccbf43926"),
        (Checksum::Xxh32, b"", "f00102cc5d05"),
        (Checksum::Xxh32, b"abc", "f00132d153ff"),
        (Checksum::Xxh32, &text, "f001c0d335ef"),
        (Checksum::Xxh64, b"", "f002ef46db3751d8e999"),
        (Checksum::Xxh64, b"abc", "f00244bc2cf5ad770999"),
        (Checksum::Xxh64, &text, "f002e7a9a4e6d8d18425"),
        (Checksum::Xxh3, b"", "f0032d06800538d394c2"),
        (Checksum::Xxh3, b"abc", "f00378af5f94892f3950"),
        (Checksum::Xxh3, &text, "f003bd7d2066fb2963d7"),
        (Checksum::Murmur3, b"", "f00400000000"),
        (Checksum::Murmur3, b"hello", "f004248bfa47"),
        (Checksum::Murmur3, b"The quick brown fox jumps over the lazy dog", "f0042e4ff723"),
        (Checksum::Murmur3, &text, "f00465285815"),
    ];
    for &(checksum, payload, header) in known {
        let expected = [hex(header), payload].concat();
        let mut packet = expected.clone();
        if !checksum.is_built() {
            assert_eq!(open_packet(&mut packet, &OPEN), Err(Malformed::ChecksumNotBuilt(checksum)));
            // Falls back to CRC-32.
            assert_eq!(checked(checksum, payload), checked(Checksum::Crc32, payload));
            continue;
        }
        assert_eq!(checked(checksum, payload), expected, "{checksum}");
        assert_eq!(open_packet(&mut packet, &OPEN).map(|it| it.payload), Ok(payload), "{checksum}");
    }
}

#[test]
fn wrong_checksums_are_rejected() {
    for checksum in checks() {
        let whole = checked(checksum, b"\x08payload");
        let header = checksum.overhead();
        assert_eq!(whole.len(), header + 8);
        for at in 0..whole.len() {
            let mut changed = whole.clone();
            changed[at] ^= 0x20;
            let read = open_packet(&mut changed, &OPEN);
            match (at, checksum) {
                // No longer a checksum header.
                (0, _) => assert_eq!(read.map(|it| it.payload.len()), Ok(whole.len())),
                (1, Checksum::Xxh32 | Checksum::Xxh64 | Checksum::Xxh3 | Checksum::Murmur3) => {
                    assert_eq!(read, Err(Malformed::ChecksumAlgorithm(0x20 | checksum as u8)));
                }
                _ => assert!(matches!(read, Err(Malformed::Checksum { .. })), "{checksum} at {at}: {read:?}"),
            }
        }
        if checksum != Checksum::Crc32 {
            for end in 2..header {
                assert_eq!(open_packet(&mut whole[..end].to_vec(), &OPEN), Err(Malformed::Truncated));
            }
        }
    }
    // CRC-32 has no number in this header. A lone type byte is not treated as a header.
    assert_eq!(open_packet(&mut hex("f000cbf43926").to_vec(), &OPEN), Err(Malformed::ChecksumAlgorithm(0)));
    assert!(open_packet(&mut hex("f0").to_vec(), &OPEN).is_ok());
}

/// The set is one number before the other keys. The empty set is omitted, so the messages equal those of
/// HashiCorp's memberlist.
#[test]
fn codecs_are_sent_as_one_key_and_omitted_if_empty() {
    fn written(write: impl FnOnce(&mut Writer<'_>)) -> Vec<u8> {
        let mut out = Vec::new();
        write(&mut Writer::new(&mut out, Dialect::Gossip));
        out
    }
    let all = Codecs::of(&Compression::ALL, &Checksum::ALL);
    assert_eq!(all, Codecs::from_wire(0xff));
    let some = Codecs::of(&[Compression::Lz4, Compression::Lzw], &[Checksum::Xxh3]);
    assert_eq!(some, Codecs::from_wire(0x41));
    let ping = |codecs| written(|w| Ping { seq: 1, node: b"n", codecs, ..Ping::default() }.write(w));
    assert_eq!(ping(Codecs::NONE), hex("82a44e6f6465a16ea55365714e6f01"));
    assert_eq!(ping(some), hex("83a6436f6465637341a44e6f6465a16ea55365714e6f01"));
    let ack = |codecs| written(|w| Ack { seq: 7, codecs, ..Ack::default() }.write(w));
    assert_eq!(ack(Codecs::NONE), hex("82a75061796c6f6164c0a55365714e6f07"));
    assert_eq!(ack(all), hex("83a6436f64656373ccffa75061796c6f6164c0a55365714e6f07"));
    let header =
        |codecs| written(|w| PushPullHeader { nodes: 3, codecs, ..PushPullHeader::default() }.write(w));
    assert_eq!(header(Codecs::NONE), hex("83a44a6f696ec2a54e6f64657303ac5573657253746174654c656e00"));
    let read = PushPullHeader::read(&mut Reader::new(&header(some))).unwrap();
    assert_eq!((read.nodes, read.codecs), (3, some));
    // Unknown bits, which newer releases may set, are ignored.
    assert_eq!(Ping::read(&mut Reader::new(hex("81a6436f64656373cd0441"))).unwrap().codecs, some);
}

#[test]
fn algorithm_names_parse_to_their_algorithm() {
    for algorithm in Compression::ALL {
        let named: Result<Compression, _> = algorithm.to_string().parse();
        assert_eq!((named.clone().is_ok(), named.unwrap_or(algorithm)), (algorithm.is_built(), algorithm));
        assert_eq!(algorithm.feature().is_none(), algorithm == Compression::Lzw);
        let alone = Codecs::of(&[algorithm], &[]);
        assert!(
            alone.compress(algorithm) && alone.compress(Compression::Lzw) && alone.check(Checksum::Crc32)
        );
        assert_eq!(alone.is_empty(), algorithm == Compression::Lzw);
    }
    for checksum in Checksum::ALL {
        let named: Result<Checksum, _> = checksum.to_string().parse();
        assert_eq!((named.clone().is_ok(), named.unwrap_or(checksum)), (checksum.is_built(), checksum));
        assert_eq!(checksum.feature().is_none(), checksum == Checksum::Crc32);
        let (alone, all) = (Codecs::of(&[], &[checksum]), Codecs::of(&Compression::ALL, &[]));
        assert_eq!(alone.and(all).check(checksum), checksum == Checksum::Crc32);
    }
    let reason = |reason: CodecError| reason.to_string();
    let unknown = "LZ4".parse::<Compression>().map_err(reason);
    assert_eq!(
        unknown,
        Err("unknown compression \"LZ4\": expected one of lzw, lz4, snappy, zstd, brotli".into())
    );
    let unknown = "".parse::<Checksum>().map_err(reason);
    assert_eq!(
        unknown,
        Err("unknown checksum \"\": expected one of crc32, xxh32, xxh64, xxh3, murmur3".into())
    );
    #[cfg(not(feature = "xxhash"))]
    assert_eq!(
        "xxh3".parse::<Checksum>().map_err(reason),
        Err("unavailable checksum \"xxh3\": this build lacks the feature 'xxhash'".into())
    );
}

/// Any byte, a zero or one of three letters, equally often. `prop_oneof!` would seed a new generator for each byte.
fn compressible_byte() -> impl Strategy<Value = u8> {
    (0_usize..3, any::<u8>(), 97_u8..100).prop_map(|(choice, byte, letter)| [byte, 0, letter][choice])
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn arbitrary_bytes_survive_round_trip(plain in vec(compressible_byte(), 0..5000)) {
        for algorithm in built() {
            prop_assert_eq!(inflate(algorithm, &packed(algorithm, &plain), plain.len()), Ok(plain.clone()));
        }
        for checksum in checks() {
            let mut packet = checked(checksum, &plain);
            prop_assert_eq!(open_packet(&mut packet, &OPEN).map(|it| it.payload), Ok(&plain[..]));
        }
    }

    #[test]
    fn arbitrary_streams_stay_within_the_limit(bytes in vec(any::<u8>(), 0..300), limit in 0_usize..10_000) {
        for algorithm in built() {
            if let Ok(plain) = inflate(algorithm, &bytes, limit) {
                prop_assert!(plain.len() <= limit);
            }
        }
    }

    /// Changes in the middle of valid data reach code that random bytes do not.
    #[test]
    fn corrupted_streams_stay_within_the_limit(
        nodes in 0_usize..60,
        changes in vec((any::<prop::sample::Index>(), any::<u8>()), 1..6),
    ) {
        for algorithm in built() {
            let mut packed = packed(algorithm, &state(nodes));
            changes.iter().for_each(|(index, byte)| *index.get_mut(&mut packed) = *byte);
            if let Ok(plain) = inflate(algorithm, &packed, 1 << 20) {
                prop_assert!(plain.len() <= 1 << 20);
            }
        }
    }
}
