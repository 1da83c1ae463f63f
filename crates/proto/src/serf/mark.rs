//! The mark after a node's encoded tags. It announces the messages that the node reads beyond those of
//! HashiCorp's Serf.
//!
//! The mark has two bytes of magic and one byte of capability bits. HashiCorp's agents ignore it, but pass it
//! on with the tags. So it reaches all members, and disappears when another program takes over the name.
//!
//! The version of an agent precedes the mark, followed by its length in one byte. An embedded node has [`EMBEDDED`] in
//! that place, the level of the calls that it answers, and the ID of its run. An agent that deploys services adds the ID
//! of its run to its version, as in `0.4.0+1f3a`. One that exchanges no values deploys nothing, and has [`NO_VALUES`] there.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use crate::serf::config::{Calls, Config};
use crate::serf::keeping::Keeping;
use crate::serf::member::Member;
use crate::serf::sites::{SITE_TAG, read_tag};
use crate::serf::tags::{self, META_MAX, Tags, TagsTooLong};
use crate::swim::{Identity, Name, Place};

/// The first byte occurs neither in UTF-8 nor at the start of a MessagePack value.
const MAGIC: [u8; 2] = [0xc1, b'S'];
/// The node observes members on request, and passes on reports of unreachable members.
const REACHABILITY: u8 = 1;
/// The node exchanges replicated state, and accepts requests.
const STATE: u8 = 2;
/// The node is an agent, whose requests are the calls of other agents.
const CALLS: u8 = 4;
/// The node knows cluster IDs, forgets deletions, keeps the further parts of member states, and compares member lists.
const LINEAGE: u8 = 8;
/// The version of the agent precedes the mark.
const VERSION: u8 = 16;
/// The node has a site, and observes the other members there.
const SITE: u8 = 32;
/// The node has a credential, and keeps records.
const RECORDS: u8 = 64;
/// With [`RECORDS`]: the node reads the records that name collected deletions.
const COLLECTIONS: u8 = 128;
/// Without [`RECORDS`]: the node keeps no values on a disk. All bits are in use, and a node with a credential needs a disk anyway.
const NO_DISK: u8 = 128;
/// Ends the version of a node that exchanges no shared values.
const NO_VALUES: &[u8] = b"+no-values";
/// Marks an embedded node. No version begins with this byte, so earlier releases don't mistake it for an agent's version.
const EMBEDDED: u8 = 0xff;

/// The only release of the agent that accepts calls but lacks [`LINEAGE`]. It announces no version.
const FIRST_AGENT: &str = "0.1.0";
/// In older versions of the Serf protocol, all bytes of the meta data are the role.
const MARK_SINCE: u8 = 3;

/// The meta data of a node with these tags. Tags that leave no room get no mark.
pub(super) fn meta(config: &Config, tags: &Tags, has_disk: bool) -> Result<Vec<u8>, TagsTooLong> {
    let mut meta = tags::encode(config.protocol_version, &config.announced_tags(tags))?;
    let mut capabilities = STATE | LINEAGE;
    if config.gossip.observers > 0 {
        capabilities |= REACHABILITY;
    }
    if config.site.is_some() {
        capabilities |= SITE;
    }
    if config.credential.is_some() {
        capabilities |= RECORDS | COLLECTIONS;
    } else if !has_disk || !config.exchanges_values {
        capabilities |= NO_DISK;
    }
    if config.accepts_calls {
        capabilities |= CALLS;
    }
    let Some(room) = (META_MAX - MAGIC.len() - 1).checked_sub(meta.len()).filter(|_| is_wanted(config))
    else {
        return Ok(meta);
    };

    let mut version = match config.embedded {
        Some((calls, run)) => [&[EMBEDDED, calls as u8][..], &run.to_be_bytes()].concat(),
        None => config.agent_version.as_bytes().to_vec(),
    };
    if !config.exchanges_values {
        version.extend(NO_VALUES);
    }
    if let Ok(len @ 1..) = u8::try_from(version.len())
        && version.len() < room
    {
        meta.extend(&version);
        meta.push(len);
        capabilities |= VERSION;
    }
    meta.extend([MAGIC[0], MAGIC[1], capabilities]);
    Ok(meta)
}

/// Whether a member has only changed its mark, as an upgrade does. Handlers do not see the mark.
pub(super) fn is_only_difference(a: &Identity, b: &Identity) -> bool {
    a.addr == b.addr && a.versions == b.versions && split(&a.meta).0 == split(&b.meta).0
}

/// Meta data without its mark.
pub(super) fn encoded_tags(meta: &[u8]) -> &[u8] {
    split(meta).0
}

/// The encoded tags, and the version after them.
fn split(meta: &[u8]) -> (&[u8], Option<&[u8]>) {
    let unmarked = meta.split_last().and_then(|(_, rest)| rest.strip_suffix(&MAGIC)).unwrap_or(meta);
    let with_version = || {
        let (len, rest) = unmarked.split_last().filter(|_| has(meta, VERSION))?;
        rest.split_at_checked(rest.len().checked_sub(usize::from(*len))?)
    };
    with_version().map_or((unmarked, None), |(tags, version)| (tags, Some(version)))
}

fn is_wanted(config: &Config) -> bool {
    config.protocol_version >= MARK_SINCE
}

/// The warning for a node whose meta data has no room for the mark.
pub(super) fn warning(config: &Config, meta: &[u8]) -> Option<String> {
    let (len, max) = (meta.len(), META_MAX - MAGIC.len() - 1);
    if config.embedded.is_some() && has_state(meta) && split(meta).1.is_none() {
        return Some("the tags leave no room for the run ID of this node, so operators cannot drain it or include it in a \
             revocation: shorten them to 498 bytes".into());
    }
    (is_wanted(config) && !has_state(meta)).then(|| {
        format!(
            "the tags take {len} bytes, so this node cannot mark members as unreachable or exchange \
             services and values: shorten them to {max} bytes"
        )
    })
}

/// Whether a member with this meta data takes part in the detection of unreachable members.
pub(super) fn has_reachability(meta: &[u8]) -> bool {
    has(meta, REACHABILITY)
}

/// The site of a member with this meta data.
pub(super) fn place(meta: &[u8]) -> Place {
    let site = read_tag(meta, SITE_TAG).map(Name::from);
    Place { site, is_observer: has(meta, SITE) && has_reachability(meta) }
}

/// Whether a member with this meta data exchanges replicated state, and accepts requests.
pub(super) fn has_state(meta: &[u8]) -> bool {
    has(meta, STATE)
}

/// Where a member with this meta data keeps the shared values.
pub(super) fn keeping(meta: &[u8]) -> Keeping {
    if !has_state(meta) || split(meta).1.is_some_and(|version| version.ends_with(NO_VALUES)) {
        Keeping::Nowhere
    } else if has(meta, NO_DISK) && !has(meta, RECORDS) {
        Keeping::Memory
    } else {
        Keeping::Disk
    }
}

/// Whether a member with this meta data knows cluster IDs, forgets deletions, and keeps the further parts of member states.
pub(super) fn has_lineage(meta: &[u8]) -> bool {
    has(meta, LINEAGE)
}

/// Whether a member with this meta data exchanges the further parts of member states.
pub(super) fn has_parts(meta: &[u8]) -> bool {
    has_state(meta) && has_lineage(meta)
}

/// Whether a member with this meta data keeps the records of an admin key.
pub(super) fn has_records(meta: &[u8]) -> bool {
    has_parts(meta) && has(meta, RECORDS)
}

/// Whether a member with this meta data keeps records, but is too old to read those of collections.
pub(super) fn ignores_collections(meta: &[u8]) -> bool {
    has_records(meta) && !has(meta, COLLECTIONS)
}

impl<I, A> Member<I, A> {
    /// Whether the member is an agent that accepts the calls of other agents.
    #[doc(hidden)]
    pub fn accepts_calls(&self) -> bool {
        has(&self.meta, CALLS)
    }

    /// A random number that an embedded node chooses at its start. If it changes, the program has restarted and lost
    /// what it had in memory, even if it was too quick to be declared failed.
    ///
    /// `None` for agents, for releases up to 0.2.0, and if the tags take more than 498 bytes.
    pub fn run_id(&self) -> Option<u64> {
        let [EMBEDDED, _, id @ ..] = split(&self.meta).1? else { return None };
        id.first_chunk().copied().map(u64::from_be_bytes)
    }

    /// Whether the member is an agent, or an embedded node that answers these calls of agents.
    #[doc(hidden)]
    pub fn answers(&self, calls: Calls) -> bool {
        self.accepts_calls()
            || matches!(split(&self.meta).1, Some([EMBEDDED, level, ..]) if *level >= calls as u8)
    }

    /// The version of Serfdom's agent that the member runs. `None` for other programs, and if its tags leave no room.
    #[doc(hidden)]
    pub fn agent_version(&self) -> Option<String> {
        if self.accepts_calls() && !has_lineage(&self.meta) {
            return Some(FIRST_AGENT.into());
        }

        let version = split(&self.meta).1?.split(|byte| *byte == b'+').next()?;
        let is_plain = version.iter().all(|byte| byte.is_ascii_alphanumeric() || b".-".contains(byte));
        if is_plain { String::from_utf8(version.into()).ok() } else { None }
    }

    /// Whether the member takes part in the replicated state, but exchanges no shared values.
    #[doc(hidden)]
    pub fn withholds_values(&self) -> bool {
        has_state(&self.meta) && keeping(&self.meta) == Keeping::Nowhere
    }

    /// The ID of its run, if the member is an agent that deploys services.
    #[doc(hidden)]
    pub fn agent_run(&self) -> Option<u32> {
        let (_, run) = str::from_utf8(split(&self.meta).1?).ok()?.split_once('+')?;
        u32::from_str_radix(run, 16).ok()
    }
}

fn has(meta: &[u8], capability: u8) -> bool {
    let Some((capabilities, rest)) = meta.split_last() else { return false };
    rest.ends_with(&MAGIC) && capabilities & capability != 0
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::swim::{self, Address};

    fn config() -> Config {
        Config::new(swim::Config::lan("a".into(), Address::new(&[10, 0, 0, 1], 7946)))
    }

    #[test]
    fn mark_takes_no_room_from_the_tags() {
        for (len, is_marked) in [(0, true), (502, true), (503, false), (505, false)] {
            let tags = Tags::from([("k".into(), "v".repeat(len))]);
            let meta = meta(&config(), &tags, true).unwrap();

            assert_eq!(has_reachability(&meta), is_marked, "{len}");
            assert_eq!(tags::decode(&meta), tags);
            assert_eq!(warning(&config(), &meta).is_none(), is_marked, "{len}");
        }
    }

    #[test]
    fn node_without_values_is_no_disk_even_if_its_tags_leave_no_room_for_the_version() {
        let config = Config { exchanges_values: false, ..config() };
        for (len, wanted) in [(0, Keeping::Nowhere), (502, Keeping::Memory)] {
            let tags = Tags::from([("k".into(), "v".repeat(len))]);
            assert_eq!(keeping(&meta(&config, &tags, true).unwrap()), wanted);
        }
    }

    #[test]
    fn only_an_agent_announces_calls() {
        for accepts_calls in [false, true] {
            let meta = meta(&Config { accepts_calls, ..config() }, &Tags::new(), true).unwrap();
            assert_eq!((has(&meta, CALLS), has_state(&meta)), (accepts_calls, true));
        }
    }

    #[test]
    fn version_is_announced_if_the_tags_leave_room() {
        for (len, version, shown) in [
            (0, "1.2.3", Some("1.2.3")),
            (496, "1.2.3", Some("1.2.3")),
            (497, "1.2.3", None),
            (0, "1\x1b", None),
        ] {
            let config = Config { accepts_calls: true, agent_version: version.into(), ..config() };
            let tags = Tags::from([("k".into(), "v".repeat(len))]);
            let meta = meta(&config, &tags, true).unwrap().into();
            let identity =
                Identity { name: "a".into(), addr: config.gossip.advertise, meta, versions: [0; 6] };
            let member = Member::new(&identity, crate::serf::Status::Alive);

            assert_eq!(member.agent_version().as_deref(), shown, "{len}");
            assert!(member.accepts_calls());
            assert_eq!(member.tags(), tags);
            assert_eq!(split(&member.meta).0, tags::encode(5, &tags).unwrap());
        }
    }

    #[test]
    fn mark_says_where_the_values_are_and_keeps_the_version() {
        for (exchanges_values, has_disk, expected) in [
            (true, true, Keeping::Disk),
            (true, false, Keeping::Memory),
            (false, true, Keeping::Nowhere),
            (false, false, Keeping::Nowhere),
        ] {
            let config =
                Config { accepts_calls: true, agent_version: "1.2.3".into(), exchanges_values, ..config() };
            let meta = meta(&config, &Tags::new(), has_disk).unwrap();
            assert_eq!((keeping(&meta), has_state(&meta), has_records(&meta)), (expected, true, false));

            let identity = Identity {
                name: "a".into(),
                addr: config.gossip.advertise,
                meta: meta.into(),
                versions: [0; 6],
            };
            let member = Member::new(&identity, crate::serf::Status::Alive);
            assert_eq!((member.agent_version().as_deref(), member.agent_run()), (Some("1.2.3"), None));
        }
        assert_eq!(keeping(b"\xff\x80"), Keeping::Nowhere);
    }

    #[test]
    fn role_of_protocol_2_gets_no_mark() {
        let config = Config { protocol_version: 2, ..config() };

        assert_eq!(meta(&config, &Tags::from([("role".into(), "web".into())]), true).unwrap(), b"web");
    }
}
