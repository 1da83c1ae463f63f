//! Adds and removes label, encryption, checksum and compression.

use alloc::vec::Vec;
use core::mem;

use crate::swim::command::{KeyChange, KeyringError};
use crate::swim::config::Config;
use crate::swim::env::Env;
use crate::swim::identity::{Address, Peer};
use crate::swim::link::codecs::{Encoding, choose_algorithm};
use crate::swim::link::keyring::Keyring;
use crate::swim::link::nonce::NonceSource;
use crate::swim::link::parts::{PART_OVERHEAD, Parts};
use crate::swim::log::{Severity, Topic};
use crate::swim::machine::{Output, Transmit};
use crate::wire::checksum::Checksum;
use crate::wire::codecs::Codecs;
use crate::wire::compress::{Compression, Compressor};
use crate::wire::encrypt::{self, Key};
use crate::wire::packet::{MAX_PARTS, Opened, Outbound, Unpacker, open_packet, pack_compound, seal_packet};
use crate::wire::stream::{
    Inflating, LARGE_BYTES, Progress, StreamError, StreamMessage, StreamReader, StreamSeal, seal_stream,
};

/// Largest message that is sent on a stream, in bytes before encryption. Encrypted, it stays below the peers'
/// limit of 20 MiB.
pub(crate) const STREAM_MESSAGE_MAX: usize = (20 << 20) - 64;
/// Largest payload of a UDP datagram over IPv4, in bytes.
const DATAGRAM_MAX: usize = 65_507;
/// Length of the header of a compound message, in bytes.
const COMPOUND_OVERHEAD: usize = 2;
/// Length of the header of a label, in bytes.
const LABEL_OVERHEAD: usize = 2;
/// Shorter datagrams are not compressed: a lone ping or ack never shrinks, and trying dominates the idle CPU
/// time.
const COMPRESS_MIN: usize = 256;
/// Most buffers that are kept for reuse. One gossip round needs no more.
const BUFFERS_KEPT: usize = 8;
/// Largest buffer that is kept for reuse, in bytes.
const BUFFER_CAPACITY_MAX: usize = 4096;

/// The direction of a message on a stream. Only a request starts with the label header.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Direction {
    Request,
    Reply,
}

/// Seals and opens datagrams and the messages of streams.
#[derive(Debug)]
pub(crate) struct Link {
    keyring: Keyring,
    nonces: NonceSource,
    compressor: Compressor,
    unpacker: Unpacker,
    /// The compound message that is being sealed. Kept to reuse its memory.
    packed: Vec<u8>,
    /// Empty buffers for datagrams.
    buffers: Vec<Vec<u8>>,
}

impl Link {
    pub(crate) fn new(env: &mut Env) -> Self {
        Self {
            keyring: Keyring::new(env.config().keys.iter().cloned()),
            nonces: NonceSource::new(&mut env.rng),
            compressor: Compressor::default(),
            unpacker: Unpacker::default(),
            packed: Vec::new(),
            buffers: Vec::new(),
        }
    }

    pub(crate) fn keyring(&self) -> &Keyring {
        &self.keyring
    }

    pub(crate) fn change_keyring(&mut self, change: KeyChange) -> Result<(), KeyringError> {
        match change {
            KeyChange::Install(key) => self.keyring.install(key),
            KeyChange::Use(key) => self.keyring.make_primary(&key)?,
            KeyChange::Remove(key) => self.keyring.remove(&key)?,
        }
        Ok(())
    }

    pub(crate) fn add_entropy(&mut self, random: [u8; 8]) {
        self.nonces.add_entropy(random);
    }

    /// Takes back the buffer of a sent datagram.
    pub(crate) fn recycle(&mut self, mut buffer: Vec<u8>) {
        if self.buffers.len() < BUFFERS_KEPT && buffer.capacity() <= BUFFER_CAPACITY_MAX {
            buffer.clear();
            self.buffers.push(buffer);
        }
    }

    /// The bytes that are left for broadcasts in a datagram that has these `parts` already.
    pub(crate) fn piggyback_room(&self, config: &Config, parts: &Parts) -> usize {
        let encryption = if config.verify_outgoing { self.encryption_overhead() } else { 0 };
        room(config, encryption + parts.size())
    }

    /// The bytes for broadcasts in a gossip datagram.
    pub(crate) fn gossip_room(&self, config: &Config, encoding: Encoding) -> usize {
        let checksum = encoding.checksum.map_or(0, Checksum::overhead);
        room(config, self.encryption_overhead() + checksum)
    }

    /// Length of the longest message that fits into every gossip datagram, whatever its checksum.
    pub(crate) fn broadcast_max(&self, config: &Config) -> usize {
        let checksums = config.checksums.iter().map(|checksum| checksum.overhead());
        let checksum = checksums.fold(Checksum::Crc32.overhead(), usize::max);
        room(config, self.encryption_overhead() + checksum + PART_OVERHEAD)
    }

    fn encryption_overhead(&self) -> usize {
        if self.keyring.is_empty() { 0 } else { encrypt::OVERHEAD }
    }

    /// Sends the messages of `parts`, if there are any.
    pub(crate) fn send_parts(&mut self, env: &mut Env, to: &Peer, parts: &Parts, encoding: Encoding) {
        match parts.single() {
            Some(message) => self.send(env, to, message, encoding),
            None => self.send_all(env, to, &parts.iter().collect::<Vec<_>>(), encoding),
        }
    }

    /// Sends messages in one datagram, or in several if there are more than [`MAX_PARTS`].
    pub(crate) fn send_all(&mut self, env: &mut Env, to: &Peer, messages: &[&[u8]], encoding: Encoding) {
        let mut packed = mem::take(&mut self.packed);
        for messages in messages.chunks(MAX_PARTS) {
            if let [message] = messages {
                self.send(env, to, message, encoding);
            } else {
                packed.clear();
                pack_compound(messages, &mut packed);
                self.send(env, to, &packed, encoding);
            }
        }
        self.packed = packed;
    }

    /// Seals one message and emits its datagram.
    pub(crate) fn send(&mut self, env: &mut Env, to: &Peer, message: &[u8], encoding: Encoding) {
        if env.config().require_node_names && to.name().is_empty() {
            env.stats.bad_messages += 1;
            return;
        }

        let nonce = self.nonces.next(&mut env.rng);
        let config = env.config();
        let is_compressed = config.compression && message.len() >= COMPRESS_MIN;
        let rules = Outbound {
            label: &config.label,
            key: outgoing_key(&self.keyring, config),
            compress: if is_compressed { Some(encoding.algorithm) } else { None },
            checksum: encoding.checksum,
        };
        let mut bytes = self.buffers.pop().unwrap_or_default();
        seal_packet(message, &rules, &nonce, &mut self.compressor, &mut bytes);
        if bytes.len() > DATAGRAM_MAX {
            env.stats.oversized += 1;
            return;
        }

        let has_additional_algorithm = is_compressed && encoding.algorithm != Compression::Lzw;
        let has_additional_checksum = encoding.checksum.is_some_and(|checksum| checksum != Checksum::Crc32);
        if has_additional_algorithm || has_additional_checksum {
            env.stats.additional_codec_sent += 1;
        }
        env.stats.packets_sent += 1;
        env.stats.udp_sent += bytes.len() as u64;
        env.emit(Output::Datagram(Transmit { to: to.addr.clone(), node: to.name.clone(), bytes }));
    }

    /// Opens a datagram in place. A datagram that cannot be opened is counted and logged.
    pub(crate) fn open<'b>(&self, env: &mut Env, from: &Address, bytes: &'b mut [u8]) -> Option<Opened<'b>> {
        env.stats.packets_received += 1;
        env.stats.udp_received += bytes.len() as u64;

        match open_packet(bytes, &self.keyring.inbound(env.config())) {
            Ok(opened) => {
                if !opened.encrypted && !self.keyring.is_empty() {
                    env.stats.plaintext += 1;
                }
                Some(opened)
            }
            Err(error) => {
                env.stats.bad_packets += 1;
                let text = format_args!("packet refused: {error} from={from}");
                env.log(Severity::Error, Topic::BadPacket, text);
                None
            }
        }
    }

    /// Removes the unpacker for one datagram. Its messages borrow it while their handlers use the link.
    pub(crate) fn take_unpacker(&mut self) -> Unpacker {
        mem::take(&mut self.unpacker)
    }

    /// Takes back the unpacker, to reuse its memory.
    pub(crate) fn restore_unpacker(&mut self, unpacker: Unpacker) {
        self.unpacker = unpacker;
    }

    /// Passes the next bytes of a stream to its reader, or no bytes to run the reader's next step.
    pub(crate) fn read_stream(
        &mut self,
        env: &mut Env,
        reader: &mut StreamReader,
        inflating: &mut Inflating,
        bytes: &[u8],
    ) -> Result<Progress, StreamError> {
        let result = reader.step(bytes, &self.keyring.inbound(env.config()), &mut self.compressor, inflating);

        match &result {
            Ok(Progress::Complete) if matches!(reader.message(), Some(StreamMessage::PushPull(_))) => {
                env.stats.states_received += 1;
                env.stats.state_bytes_received += reader.received() as u64;
            }
            Ok(_) => {}
            Err(_) => env.stats.bad_streams += 1,
        }
        result
    }

    /// Whether the compression of a message for a peer with these `codecs` takes too long for one step.
    pub(crate) fn compresses_in_steps(config: &Config, message: &[u8], codecs: Codecs) -> bool {
        config.compression
            && message.len() > LARGE_BYTES
            && choose_algorithm(config, codecs) == Compression::Lzw
    }

    /// Seals a message for a stream, compressed with one of the peer's `codecs`.
    pub(crate) fn seal_for_stream(
        &mut self,
        env: &mut Env,
        message: &[u8],
        direction: Direction,
        codecs: Codecs,
    ) -> Vec<u8> {
        let algorithm = choose_algorithm(env.config(), codecs);
        let sealed = self.seal_within(env, message, direction, algorithm, STREAM_MESSAGE_MAX);

        if env.config().compression && algorithm != Compression::Lzw {
            env.stats.additional_codec_sent += 1;
        }
        env.stats.stream_sent += sealed.len() as u64;
        sealed
    }

    /// Seals a message for a stream, without compression.
    pub(crate) fn seal_uncompressed(
        &mut self,
        env: &mut Env,
        message: &[u8],
        direction: Direction,
    ) -> Vec<u8> {
        let nonce = self.nonces.next(&mut env.rng);
        let key = outgoing_key(&self.keyring, env.config());
        let rules = StreamSeal {
            label: &env.config().label,
            send_label_header: direction == Direction::Request,
            key,
            compress: None,
        };

        let mut sealed = Vec::new();
        seal_stream(message, &rules, &nonce, &mut self.compressor, &mut sealed);
        env.stats.stream_sent += sealed.len() as u64;
        sealed
    }

    /// Seals a message for a stream. Does not compress it if the result would be longer than `max` bytes.
    fn seal_within(
        &mut self,
        env: &mut Env,
        message: &[u8],
        direction: Direction,
        algorithm: Compression,
        max: usize,
    ) -> Vec<u8> {
        let is_compressed = env.config().compression;
        let mut seal = |compress: Option<Compression>| {
            let nonce = self.nonces.next(&mut env.rng);
            let rules = StreamSeal {
                label: &env.config().label,
                send_label_header: direction == Direction::Request,
                key: outgoing_key(&self.keyring, env.config()),
                compress,
            };
            let mut sealed = Vec::new();
            seal_stream(message, &rules, &nonce, &mut self.compressor, &mut sealed);
            sealed
        };

        if is_compressed {
            let sealed = seal(Some(algorithm));
            if sealed.len() <= max {
                return sealed;
            }
        }
        seal(None)
    }
}

fn outgoing_key<'k>(keyring: &'k Keyring, config: &Config) -> Option<&'k Key> {
    if config.verify_outgoing { keyring.primary() } else { None }
}

/// How many bytes of `room` to fill. A datagram stays within the [usual size](Config::usual_packet_size),
/// unless the next message, which has `next` bytes, needs more.
pub(crate) fn usual_room(config: &Config, room: usize, next: usize) -> usize {
    let usual = room.saturating_sub(config.packet_size - config.usual_packet_size());
    usual.max(next).min(room)
}

/// The bytes of a datagram that are left after the label, the compound header and `used` bytes.
fn room(config: &Config, used: usize) -> usize {
    let label = if config.label.is_empty() { 0 } else { LABEL_OVERHEAD + config.label.len() };
    config.packet_size.saturating_sub(label + COMPOUND_OVERHEAD + used)
}

#[cfg(test)]
mod tests {
    use alloc::vec;

    use super::*;
    use crate::swim::rng::Rng;
    use crate::swim::time::Instant;

    fn config() -> Config {
        Config::lan("a".into(), Address::new(&[10, 0, 0, 1], 1))
    }

    fn start(config: Config) -> (Env, Link) {
        let mut env = Env::new(config, Rng::from_seed([0; 32]), Instant::ZERO);
        let link = Link::new(&mut env);
        (env, link)
    }

    fn sealed_datagram(config: Config, messages: &[&[u8]]) -> Vec<u8> {
        let to = Peer { addr: config.advertise.clone(), name: None };
        let (mut env, mut link) = start(config);
        link.send_all(
            &mut env,
            &to,
            messages,
            Encoding { checksum: Some(Checksum::Crc32), ..Encoding::COMMON },
        );

        let Output::Datagram(transmit) = env.poll() else { panic!("nothing was sent") };
        transmit.bytes
    }

    #[test]
    fn datagram_is_opened_only_with_its_key() {
        let with_key = |byte| Config { keys: vec![Key::new(&[byte; 16]).unwrap()], ..config() };
        let datagram = sealed_datagram(with_key(1), &[b"\x08hello"]);
        let from = config().advertise;

        let (mut env, link) = start(with_key(1));
        assert_eq!(link.open(&mut env, &from, &mut datagram.clone()).unwrap().payload, b"\x08hello");

        let (mut env, link) = start(with_key(2));
        assert!(link.open(&mut env, &from, &mut datagram.clone()).is_none());
        assert_eq!(env.stats.bad_packets, 1);
    }

    #[test]
    fn messages_that_use_the_whole_room_fill_the_datagram_exactly() {
        let keys = vec![Key::new(&[1; 16]).unwrap()];
        let config = Config { keys, label: b"blue".to_vec(), compression: false, ..config() };
        let (_, link) = start(config.clone());

        let short = [8];
        let long = vec![8; link.broadcast_max(&config) - short.len() - PART_OVERHEAD];

        assert_eq!(sealed_datagram(config.clone(), &[&short, &long]).len(), config.packet_size);
    }

    #[test]
    fn message_is_sent_uncompressed_if_compression_exceeds_the_limit() {
        let (mut env, mut link) = start(config());
        let mut rng = Rng::from_seed([1; 32]);
        let noise: Vec<u8> = (0..1000).map(|_| rng.next_u32() as u8).collect();
        let mut seal = |max| link.seal_within(&mut env, &noise, Direction::Request, Compression::Lzw, max);

        assert!(seal(2000).len() > 1100, "compression makes it larger");
        assert_eq!(seal(1010), noise);
    }
}
