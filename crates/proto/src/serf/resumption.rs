//! What a node passes to the node that replaces it in a restart.
//!
//! The two may be different releases. So a release only adds keys, and ignores those that it does not have.

use alloc::sync::Arc;
use alloc::vec::Vec;

use crate::serf::condition::{Cause, Condition};
use crate::serf::config::Config;
use crate::serf::event::{MemberEvent, MemberEventKind};
use crate::serf::member::{Member, Status, Versions};
use crate::serf::sites::{SITE_TAG, read_tag};
use crate::swim::{Address, Identity, Instant, Name};
use crate::wire::serf::UserEvent;
use crate::wire::value::messages;
use crate::wire::{List, Reader};

/// A node ignores a resumption with another number, and starts as after a crash.
pub(crate) const FORMAT: u8 = 1;

messages! {
    pub(crate) struct Resumption<'a> {
        pub(crate) format: u8 = Format,
        pub(crate) label: &'a [u8] = Label,
        pub(crate) local: SavedMember<'a> = Local,
        /// The other members. One without a status is not listed, but the node still tries to reach it.
        pub(crate) members: List<'a, SavedMember<'a>> = Members,
        /// The full state of the node as a peer receives it: the clocks, and the latest user events.
        pub(crate) full_state: &'a [u8] = FullState,
        pub(crate) progress: Progress = Progress,
        /// The events that the node has kept back, in their order.
        pub(crate) events: List<'a, SavedEvent<'a>> = Events,
        pub(crate) replica: &'a [u8] = Replica,
        pub(crate) lost_sites: List<'a, &'a [u8]> = LostSites,
        /// The members whose departure a node that enforces roles has not reported yet.
        pub(crate) in_doubt: List<'a, &'a [u8]> = InDoubt,
        /// The signed messages that the node has accepted.
        pub(crate) replays: &'a [u8] = Replays,
    }

    /// How far the node has come since its start.
    #[derive(Copy)]
    pub(crate) struct Progress {
        pub(crate) has_joined: bool = Joined,
        pub(crate) is_merged: bool = Merged,
        pub(crate) is_settled: bool = Settled,
        pub(crate) is_alone: bool = Alone,
        pub(crate) has_waited: bool = Waited,
        /// Whether the first accepted time of user events is decided.
        pub(crate) has_cutoff: bool = Cutoff,
        pub(crate) first_event: u64 = FirstEvent,
    }

    #[derive(Copy)]
    pub(crate) struct SavedMember<'a> {
        pub(crate) name: &'a [u8] = Name,
        pub(crate) host: &'a [u8] = Addr,
        pub(crate) port: u16 = Port,
        pub(crate) meta: &'a [u8] = Meta,
        pub(crate) versions: &'a [u8] = Vsn,
        pub(crate) status: u8 = Status,
        pub(crate) incarnation: u32 = Incarnation if is_set,
        pub(crate) ltime: u64 = LTime if is_set,
        pub(crate) since: u64 = Since if is_set,
        pub(crate) cause: &'a [u8] = Cause if is_set,
        pub(crate) reporter: &'a [u8] = Reporter if is_set,
        pub(crate) is_unreachable: bool = Unreachable if is_set,
        pub(crate) is_silent: bool = Silent if is_set,
        pub(crate) pause_end: u64 = PauseEnd if is_set,
        pub(crate) has_open_port: bool = OpenPort if is_set,
    }

    /// A user event, or the change of one member.
    pub(crate) struct SavedEvent<'a> {
        pub(crate) user: Option<UserEvent<'a>> = User if is_set,
        pub(crate) member: Option<SavedMember<'a>> = Member if is_set,
        pub(crate) kind: &'a [u8] = Kind if is_set,
    }
}

impl<'a> Resumption<'a> {
    /// `None` unless the bytes are from a node with the name, the address and the label of this configuration.
    pub(crate) fn of(bytes: &'a [u8], config: &Config) -> Option<Self> {
        let resumption = Self::read(&mut Reader::new(bytes)).ok()?;
        let (local, gossip) = (resumption.local, &config.gossip);
        let is_same_node = local.name == gossip.name.as_bytes()
            && local.addr() == gossip.advertise
            && resumption.label == &gossip.label[..];
        (resumption.format == FORMAT && is_same_node).then_some(resumption)
    }
}

impl<'a> SavedMember<'a> {
    pub(crate) fn at(name: &'a [u8], addr: &'a Address) -> Self {
        Self { name, host: addr.host.as_bytes(), port: addr.port, ..Self::default() }
    }

    pub(crate) fn of(identity: &'a Identity, status: Status) -> Self {
        let Identity { name, addr, meta, versions } = identity;
        Self { meta, versions, status: status as u8, ..Self::at(name.as_bytes(), addr) }
    }

    pub(crate) fn addr(&self) -> Address {
        Address::new(self.host, self.port)
    }

    pub(crate) fn identity(&self) -> Identity {
        let versions = self.versions.try_into().unwrap_or_default();
        Identity { name: self.name.into(), addr: self.addr(), meta: Arc::from(self.meta), versions }
    }

    pub(crate) fn status(&self) -> Status {
        let known = [Status::Alive, Status::Leaving, Status::Left, Status::Failed];
        known.into_iter().find(|status| *status as u8 == self.status).unwrap_or_default()
    }

    pub(crate) fn condition(&self, now: Instant) -> Condition {
        let reporter = Name::from(self.reporter);
        let cause = match self.cause {
            b"joined" => Cause::Joined,
            b"answered" => Cause::Answered,
            b"flapping" => Cause::Flapping,
            b"silent" => Cause::Silent { reporter },
            b"refused" => Cause::Refused { reporter },
            b"site" => Cause::Site { site: read_tag(self.meta, SITE_TAG).unwrap_or_default() },
            b"left" => Cause::Left,
            b"forced" => Cause::Forced,
            _ => Cause::Reported { reporter: (!self.reporter.is_empty()).then_some(reporter) },
        };
        let is_unreachable = self.is_unreachable && self.status().is_present();
        Condition { is_unreachable, since: Instant::from_nanos(self.since).min(now), cause }
    }
}

impl SavedEvent<'_> {
    pub(crate) fn member_event(&self) -> Option<MemberEvent> {
        use MemberEventKind::{Failed, Join, Leave, Reap, Update};

        let saved = self.member?;
        let kind = [Join, Leave, Failed, Update, Reap]
            .into_iter()
            .find(|kind| kind.as_str().as_bytes() == self.kind)?;
        Some(MemberEvent { kind, members: Vec::from([Member::new(&saved.identity(), saved.status())]) })
    }
}

/// What the member of an event has announced.
pub(crate) fn identity_of(member: &Member) -> Identity {
    let Versions { protocol_min, protocol_max, protocol_cur, delegate_min, delegate_max, delegate_cur } =
        member.versions;
    let versions = [protocol_min, protocol_max, protocol_cur, delegate_min, delegate_max, delegate_cur];
    Identity { name: member.name.clone(), addr: member.addr.clone(), meta: member.meta.clone(), versions }
}
