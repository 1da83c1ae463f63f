//! The member list in the encoding of the RPC protocol. It is encoded once for each change, not for each client.

use std::sync::{Arc, Mutex, PoisonError};

use serfdom::{Member, Serf};
use serfdom_client::{Value, reply};
use serfdom_proto::wire::msgpack::{Dialect, Writer};

use crate::rpc::service::member_record;

/// Usual size of a member's record in bytes. Space for the list is reserved by it, so that no copies are left behind
/// while the list grows.
const RECORD_SIZE: usize = 256;

/// The current member list. It is encoded at the first request after a change.
#[derive(Debug, Default)]
pub(crate) struct MemberListCache(Mutex<Option<Arc<EncodedMembers>>>);

impl MemberListCache {
    pub(crate) fn get(&self, serf: &Serf) -> Arc<EncodedMembers> {
        let members = serf.members();
        let mut list = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        list.take_if(|list| !Arc::ptr_eq(&list.members, &members));
        list.get_or_insert_with(|| Arc::new(EncodedMembers::new(members))).clone()
    }
}

/// Members, and their records in a response.
#[derive(Debug)]
pub(crate) struct EncodedMembers {
    pub(crate) members: Arc<[Member]>,
    /// All records, one after another.
    pub(crate) records: Vec<u8>,
    /// Where each record ends.
    ends: Vec<usize>,
}

impl EncodedMembers {
    fn new(members: Arc<[Member]>) -> Self {
        let mut records = Vec::with_capacity(members.len() * RECORD_SIZE);
        let mut ends = Vec::with_capacity(members.len());
        for member in members.iter() {
            member_record(member).encode(&mut Writer::new(&mut records, Dialect::Rpc));
            ends.push(records.len());
        }
        records.shrink_to_fit();
        Self { members, records, ends }
    }

    /// Encodes the response with the members at these positions.
    pub(crate) fn response(&self, seq: u64, positions: &[usize]) -> Vec<u8> {
        let mut response = response_start(seq, positions.len());
        for &position in positions {
            let start = position.checked_sub(1).map_or(0, |previous| self.ends[previous]);
            response.extend_from_slice(&self.records[start..self.ends[position]]);
        }
        response
    }
}

/// Encodes the part of a response before the first member, as for
/// [`MembersResponse`](serfdom_client::message::MembersResponse).
pub(crate) fn response_start(seq: u64, members: usize) -> Vec<u8> {
    let mut start = reply(seq, "");
    let mut writer = Writer::new(&mut start, Dialect::Rpc);
    writer.map(1);
    writer.key("Members");
    writer.array(members);
    start
}

#[cfg(test)]
mod tests {
    use serfdom::{Address, Status};
    use serfdom_client::message::MembersResponse;
    use serfdom_client::reply_with;

    use super::*;

    #[test]
    fn any_selection_is_encoded_like_the_whole_message() {
        let member = |n: usize| Member {
            name: format!("node-{n}").as_str().into(),
            addr: Address::new(&[127, 0, 0, 1], 7946),
            meta: serfdom_proto::wire::tags::encode_pairs(5, [("role", "x".repeat(n).as_str())].into_iter())
                .into(),
            status: Status::Alive,
            versions: [1, 5, 2, 2, 5, 5].into(),
        };
        let list = EncodedMembers::new((0..20).map(member).collect());
        let expected = |positions: &[usize]| {
            let members = positions.iter().map(|&position| member_record(&list.members[position])).collect();
            reply_with(7, "", &MembersResponse { members })
        };
        let all = [response_start(7, 20), list.records.clone()].concat();
        assert_eq!(all, expected(&(0..20).collect::<Vec<_>>()));
        for positions in [&[][..], &[0], &[19], &[0, 1, 7]] {
            assert_eq!(list.response(7, positions), expected(positions), "{positions:?}");
        }
    }
}
