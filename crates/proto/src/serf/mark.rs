//! The mark after a node's encoded tags. It announces the messages that the node reads beyond those of
//! HashiCorp's Serf.
//!
//! The mark has two bytes of magic and one byte of capability bits. HashiCorp's agents ignore it, but pass it
//! on with the tags. So it reaches all members, and disappears when another program takes over the name.

use alloc::vec::Vec;

use crate::serf::config::Config;
use crate::serf::context::Context;
use crate::serf::member::Member;
use crate::serf::tags::{self, META_MAX, Tags, TagsTooLong};
use crate::swim::{Severity, Topic};

/// The first byte occurs neither in UTF-8 nor at the start of a MessagePack value.
const MAGIC: [u8; 2] = [0xc1, b'S'];
/// The node observes members on request, and passes on reports of unreachable members.
const REACHABILITY: u8 = 1;
/// The node exchanges replicated state, and accepts requests.
const STATE: u8 = 2;
/// The node is an agent, whose requests are the calls of other agents.
const CALLS: u8 = 4;
/// The node knows cluster IDs, forgets deletions, and keeps the further parts of member states.
const LINEAGE: u8 = 8;
/// In older versions of the Serf protocol, all bytes of the meta data are the role.
const MARK_SINCE: u8 = 3;

/// The meta data of a node with these tags. Tags that leave no room get no mark.
pub(super) fn meta(config: &Config, tags: &Tags) -> Result<Vec<u8>, TagsTooLong> {
    let mut meta = tags::encode(config.protocol_version, tags)?;
    let mut capabilities = STATE | LINEAGE;
    if config.gossip.observers > 0 {
        capabilities |= REACHABILITY;
    }
    if config.accepts_calls {
        capabilities |= CALLS;
    }
    let mark = [MAGIC[0], MAGIC[1], capabilities];

    if is_wanted(config) && meta.len() + mark.len() <= META_MAX {
        meta.extend(mark);
    }
    Ok(meta)
}

fn is_wanted(config: &Config) -> bool {
    config.protocol_version >= MARK_SINCE
}

/// Logs a warning if the meta data of this node has no room for the mark.
pub(super) fn warn_if_missing(cx: &mut Context, meta: &[u8]) {
    if is_wanted(cx.config()) && !has_state(meta) {
        let len = meta.len();
        let max = META_MAX - MAGIC.len() - 1;
        let text = format_args!(
            "the tags take {len} bytes, so this node lists no member as unreachable and exchanges no state: \
             shorten them to {max} bytes"
        );
        cx.notice(Severity::Warn, Topic::Config, text);
    }
}

/// Whether a member with this meta data takes part in the detection of unreachable members.
pub(super) fn has_reachability(meta: &[u8]) -> bool {
    has(meta, REACHABILITY)
}

/// Whether a member with this meta data exchanges replicated state, and accepts requests.
pub(super) fn has_state(meta: &[u8]) -> bool {
    has(meta, STATE)
}

/// Whether a member with this meta data knows cluster IDs, forgets deletions, and keeps the further parts of member states.
pub(super) fn has_lineage(meta: &[u8]) -> bool {
    has(meta, LINEAGE)
}

impl<I, A> Member<I, A> {
    /// Whether the member is an agent that accepts the calls of other agents.
    #[doc(hidden)]
    pub fn accepts_calls(&self) -> bool {
        has(&self.meta, CALLS)
    }
}

fn has(meta: &[u8], capability: u8) -> bool {
    let Some((capabilities, rest)) = meta.split_last() else { return false };
    rest.ends_with(&MAGIC) && capabilities & capability != 0
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::serf::tests::context_with;
    use crate::swim::{self, Address};

    fn config() -> Config {
        Config::new(swim::Config::lan("a".into(), Address::new(&[10, 0, 0, 1], 7946)))
    }

    #[test]
    fn mark_takes_no_room_from_the_tags() {
        for (len, is_marked) in [(0, true), (502, true), (503, false), (505, false)] {
            let tags = Tags::from([("k".into(), "v".repeat(len))]);
            let meta = meta(&config(), &tags).unwrap();

            assert_eq!(has_reachability(&meta), is_marked, "{len}");
            assert_eq!(tags::decode(&meta), tags);

            let cx = &mut context_with(config());
            warn_if_missing(cx, &meta);
            assert_eq!(cx.outbox.pop().is_none(), is_marked, "{len}");
        }
    }

    #[test]
    fn only_an_agent_announces_calls() {
        for accepts_calls in [false, true] {
            let meta = meta(&Config { accepts_calls, ..config() }, &Tags::new()).unwrap();
            assert_eq!((has(&meta, CALLS), has_state(&meta)), (accepts_calls, true));
        }
    }

    #[test]
    fn role_of_protocol_2_gets_no_mark() {
        let config = Config { protocol_version: 2, ..config() };

        assert_eq!(meta(&config, &Tags::from([("role".into(), "web".into())])).unwrap(), b"web");
    }
}
