//! The member list in the encoding of the RPC protocol. The agent encodes the first [`KEPT_MAX`] bytes once for each
//! change, and all clients share them. It encodes the rest of a longer list for each response, one chunk at a time.

use std::io;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, PoisonError};

use bytes::Buf;
use serfdom::Member;
use serfdom_client::reply;
use serfdom_proto::wire::msgpack::{Dialect, Writer};
use serfdom_proto::wire::tags;
use tokio::io::{AsyncWrite, AsyncWriteExt};

/// Size at which no more records are kept, in bytes. That is about 1,000 members with a few tags.
const KEPT_MAX: usize = 160 << 10;
/// Size at which the encoded part of a response is written, in bytes.
const CHUNK_SIZE: usize = 64 << 10;
/// Usual size of a member's record in bytes. Buffers are reserved by it, so that they are not copied while they grow.
const RECORD_SIZE: usize = 160;

/// The current member list. It is encoded at the first request after a change.
#[derive(Debug, Default)]
pub(super) struct MemberListCache(Mutex<Option<Arc<EncodedMembers>>>);

impl MemberListCache {
    pub(super) fn get(&self, members: Arc<[Member]>) -> Arc<EncodedMembers> {
        let mut list = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        list.take_if(|list| !Arc::ptr_eq(&list.members, &members));
        list.get_or_insert_with(|| Arc::new(EncodedMembers::new(members))).clone()
    }
}

/// Members, and their records in a response.
#[derive(Debug)]
pub(super) struct EncodedMembers {
    members: Arc<[Member]>,
    /// The records of the first members, one after another.
    records: Vec<u8>,
    /// Where each of these records ends.
    ends: Vec<usize>,
}

impl EncodedMembers {
    fn new(members: Arc<[Member]>) -> Self {
        let mut records = Vec::with_capacity(capacity(members.len(), KEPT_MAX));
        let mut ends = Vec::new();
        let mut pairs = Vec::new();
        for member in members.iter() {
            if records.len() >= KEPT_MAX {
                break;
            }
            encode(member, &mut pairs, &mut records);
            ends.push(records.len());
        }

        records.shrink_to_fit();
        Self { members, records, ends }
    }

    pub(super) fn members(&self) -> &[Member] {
        &self.members
    }

    /// The record of the member at this position, if it is kept.
    fn kept_record(&self, position: usize) -> Option<&[u8]> {
        let end = *self.ends.get(position)?;
        let begin = if position == 0 { 0 } else { self.ends[position - 1] };
        Some(&self.records[begin..end])
    }

    /// Writes a [`MembersResponse`](serfdom_client::message::MembersResponse) with the members at the `selected`
    /// positions, or with all members.
    pub(super) async fn write(
        &self,
        seq: u64,
        selected: Option<Vec<usize>>,
        out: &mut (impl AsyncWrite + Unpin),
    ) -> io::Result<()> {
        let mut chunk = reply(seq, "");
        let mut writer = Writer::new(&mut chunk, Dialect::Rpc);
        writer.map(1);
        writer.key("Members");
        writer.array(selected.as_ref().map_or(self.members.len(), Vec::len));

        // The whole list begins with all kept records, which need no copy.
        let mut rest = 0..0;
        if selected.is_none() {
            out.write_all_buf(&mut Buf::chain(&chunk[..], &self.records[..])).await?;
            chunk.clear();
            rest = self.ends.len()..self.members.len();
        }

        let selected = selected.unwrap_or_default();
        let mut pairs = Vec::new();
        chunk.reserve_exact(capacity(selected.len() + rest.len(), CHUNK_SIZE));
        for position in selected.into_iter().chain(rest) {
            match self.kept_record(position) {
                Some(record) => chunk.extend_from_slice(record),
                None => encode(&self.members[position], &mut pairs, &mut chunk),
            }
            if chunk.len() >= CHUNK_SIZE {
                out.write_all(&chunk).await?;
                chunk.clear();
                // Writes to a fast client never wait, so the node would not run until the end of the list.
                tokio::task::yield_now().await;
            }
        }
        out.write_all(&chunk).await
    }
}

/// Returns the size of a buffer for this many `records`. It exceeds `limit` bytes by one record at most.
fn capacity(records: usize, limit: usize) -> usize {
    (records * RECORD_SIZE).min(limit + RECORD_SIZE)
}

/// Appends the encoding of [`member_record`](super::records::member_record). Building that record would take
/// an allocation for each name and tag. `pairs` is an empty buffer for sorting the tags.
fn encode<'m>(member: &'m Member, pairs: &mut Vec<(&'m [u8], &'m [u8])>, out: &mut Vec<u8>) {
    let Member { name, addr, meta, status, versions } = member;
    let writer = &mut Writer::new(out, Dialect::Rpc);
    let number = |writer: &mut Writer<'_>, key, value: u16| {
        writer.key(key);
        writer.uint(value.into());
    };

    writer.map(11);
    writer.key("Addr");
    match addr.host.ip() {
        Some(IpAddr::V4(ip)) => writer.bytes(&ip.octets()),
        _ => writer.bytes(addr.host.as_bytes()),
    }
    number(writer, "DelegateCur", versions.delegate_cur.into());
    number(writer, "DelegateMax", versions.delegate_max.into());
    number(writer, "DelegateMin", versions.delegate_min.into());
    writer.key("Name");
    writer.str(name.as_bytes());
    number(writer, "Port", addr.port);
    number(writer, "ProtocolCur", versions.protocol_cur.into());
    number(writer, "ProtocolMax", versions.protocol_max.into());
    number(writer, "ProtocolMin", versions.protocol_min.into());
    writer.key("Status");
    writer.str(status.as_str().as_bytes());

    writer.key("Tags");
    let _ = tags::for_each(meta, |key, value| pairs.push((key, value)));
    // As in `tags::decode`, the last value of a repeated name wins.
    pairs.reverse();
    pairs.sort_by_key(|(key, _)| *key);
    pairs.dedup_by_key(|(key, _)| *key);
    writer.map(pairs.len());
    for (key, value) in pairs.drain(..) {
        writer.str(key);
        writer.str(value);
    }
}

#[cfg(test)]
mod tests {
    use serfdom::{Address, Status};
    use serfdom_client::message::MembersResponse;
    use serfdom_client::reply_with;

    use super::*;
    use crate::rpc::records::member_record;

    /// Returns members with all forms of addresses and tags.
    fn list(count: usize) -> EncodedMembers {
        let mapped = [0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 255, 255, 10, 0, 0, 1];
        let hosts: [&[u8]; 5] = [&[127, 0, 0, 1], &mapped, &[1; 16], b"pipe-7", b""];
        let member = |n: usize| {
            let long = "x".repeat(n % 300);
            let unsorted = [("role", "old"), ("dc", &long), ("role", "new")];
            let tags = tags::encode_pairs(5, unsorted.into_iter());
            let metas = [&tags[..], &tags[..tags.len() - 1], b"role of protocol 2", b""];
            Member {
                name: format!("node-{n}").as_str().into(),
                addr: Address::new(hosts[n % 5], n as u16),
                meta: metas[n % 4].into(),
                status: [Status::Alive, Status::Left, Status::Failed][n % 3],
                versions: [1, 2, 3, 4, 5, 200].into(),
            }
        };
        EncodedMembers::new((0..count).map(member).collect())
    }

    fn message(list: &EncodedMembers, positions: &[usize]) -> Vec<u8> {
        let members = positions.iter().map(|&position| member_record(&list.members[position])).collect();
        reply_with(7, "", &MembersResponse { members })
    }

    #[tokio::test]
    async fn list_of_any_length_is_encoded_like_the_whole_message() {
        for count in [0, 20, 3000] {
            let (list, mut response) = (list(count), Vec::new());
            list.write(7, None, &mut response).await.unwrap();
            assert!(response == message(&list, &(0..count).collect::<Vec<_>>()), "{count} members");
        }
    }

    #[tokio::test]
    async fn any_selection_is_encoded_like_the_whole_message() {
        let list = list(3000);
        for positions in [vec![], vec![0], vec![2999], vec![0, 1, 7], (0..3000).step_by(2).collect()] {
            let mut response = Vec::new();
            list.write(7, Some(positions.clone()), &mut response).await.unwrap();
            assert!(response == message(&list, &positions), "{positions:?}");
        }
    }

    #[tokio::test]
    async fn long_list_does_not_delay_other_tasks() {
        let (list, mut response) = (list(3000), Vec::new());
        tokio::select! {
            biased;
            _ = list.write(7, None, &mut response) => panic!("the whole list is encoded without a pause"),
            () = std::future::ready(()) => {}
        }
    }

    #[test]
    fn only_the_start_of_a_long_list_is_kept() {
        assert_eq!(list(500).ends.len(), 500);
        assert!(list(3000).records.capacity() < KEPT_MAX + 1024);
    }
}
