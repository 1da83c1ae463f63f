//! Configuration of the Serf layer. The defaults are those of HashiCorp's Serf.

use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;

use crate::sealed::NonExhaustive;
use crate::serf::names::{NameError, validate_name};
use crate::serf::policy::Policies;
use crate::serf::sites::{SITE_TAG, ZONE_TAG, is_site_name};
use crate::serf::snapshot::Snapshot;
use crate::serf::state::{DELETIONS_MAX, Stored};
use crate::serf::tags::{self, Tags, TagsTooLong};
use crate::serf::trust::{Credential, TrustError};
use crate::serf::user_event::USER_EVENT_MAX;

/// The oldest supported Serf protocol version. It has a role instead of tags.
pub const PROTOCOL_VERSION_MIN: u8 = 2;
/// The newest supported Serf protocol version.
pub const PROTOCOL_VERSION_MAX: u8 = 5;

/// The settings of a Serf node. Start from [`Config::new`], and change what must differ.
///
/// ```
/// use serfdom_proto::serf::Config;
/// use serfdom_proto::swim::{self, Address};
///
/// let gossip = swim::Config::lan("web-1".into(), Address::new(&[10, 0, 0, 1], 7946));
/// let mut config = Config::new(gossip);
/// config.tags.insert("role".into(), "web".into());
/// assert_eq!(config.check(), Ok(()));
///
/// config.event_buffer = 0;
/// assert_eq!(config.check().unwrap_err().to_string(), "event_buffer must not be 0");
/// ```
#[derive(Debug, Clone)]
pub struct Config {
    /// The settings of the gossip layer: name, keys, label, failure detection, limits. The Serf layer
    /// overwrites `meta`, `protocol_version` and `delegate_versions`.
    pub gossip: crate::swim::Config,
    /// Tags of this node, at most [`crate::serf::META_MAX`] bytes when encoded.
    pub tags: Tags,
    /// The place of this node, such as a datacenter. The node announces it as the tag `site`. Each site detects the
    /// failures of its own members, and another site that does not answer becomes unreachable as a whole. A member
    /// without the tag counts as part of this site. Default: none, and the tags of members have no effect.
    pub site: Option<String>,
    /// The part of its site that this node is in. The node announces it as the tag `zone`. Default: none.
    pub zone: Option<String>,
    /// The Serf protocol version to use, [`PROTOCOL_VERSION_MIN`] to [`PROTOCOL_VERSION_MAX`]. Default: 4.
    pub protocol_version: u8,
    /// How long a leave, a forced leave or a change of tags waits until it has been gossiped. Default: 5 s.
    pub broadcast_timeout: Duration,
    /// Pause at the end of a leave. The node still answers peers while the leave spreads. Default: 1 s.
    pub leave_propagate_delay: Duration,
    /// Interval between checks for members to reap. Default: 15 s.
    pub reap_interval: Duration,
    /// Interval between attempts to reconnect to failed members. Default: 30 s.
    pub reconnect_interval: Duration,
    /// How long a failed member stays in the list. Default: 24 h. Afterwards the cluster still tries to reach
    /// it now and then, by name, unless an operator removed it.
    pub reconnect_timeout: Duration,
    /// How long a starting node waits for most of its cluster. It then serves the values of the disks that it can reach,
    /// as [possibly stale](crate::serf::state::Status::is_possibly_stale). Default: 20 s.
    pub stale_after: Duration,
    /// How long a member that left stays in the list. Default: 24 h.
    pub tombstone_timeout: Duration,
    /// A failed member that returns within this time counts as a flap, in statistics only. Default: 60 s.
    pub flap_timeout: Duration,
    /// Interval between checks of the broadcast queue lengths. Default: 30 s.
    pub queue_check_interval: Duration,
    /// Log a warning if a broadcast queue has at least this many messages. Default: 128.
    pub queue_depth_warning: usize,
    /// Most messages kept in a broadcast queue; see [`Config::min_queue_depth`]. Default: 4096.
    pub max_queue_depth: usize,
    /// If not zero, a broadcast queue keeps twice as many messages as there are members, but at least this
    /// many. [`Config::max_queue_depth`] is then ignored. Default: 0.
    pub min_queue_depth: usize,
    /// How long an intent about an unknown member is remembered. Default: 5 min.
    pub recent_intent_timeout: Duration,
    /// Number of Lamport times for which user events are remembered. Should be the same on all nodes. Default: 512.
    pub event_buffer: usize,
    /// Like [`Config::event_buffer`], for queries.
    pub query_buffer: usize,
    /// Whether a node that starts for the first time accepts user events and queries from before its start, whichever
    /// side begins the first push/pull. Off by default. Each [`super::Command::Join`] has its own setting.
    pub replay_events: bool,
    /// Whether the node is about to join a cluster. It then holds user events and queries of other nodes
    /// until the first push/pull shows which ones are old. Off by default: they are accepted at once.
    pub awaits_join: bool,
    /// How long member events are held at most, to be reported together; see [`Config::quiescent_period`]. If a member
    /// changes several times meanwhile, only the difference to its last event is reported. Default: 0.
    pub coalesce_period: Duration,
    /// Held member events are reported early if no further one arrives for this long. If this or
    /// [`Config::coalesce_period`] is zero, each event is reported at once. Default: 0.
    pub quiescent_period: Duration,
    /// Like [`Config::coalesce_period`], for user events with the `coalesce` flag. Reports the latest of each name.
    pub user_coalesce_period: Duration,
    /// Like [`Config::quiescent_period`], for user events with the `coalesce` flag.
    pub user_quiescent_period: Duration,
    /// Size limit in bytes for user events of this node, before and after encoding. At most [`USER_EVENT_MAX`];
    /// default: 512. Events above about 1.3 kB do not fit in a datagram and spread only by push/pull.
    pub user_event_size_limit: usize,
    /// Default timeout of queries, in gossip intervals for each decimal digit of the number of members. Default: 16.
    pub query_timeout_mult: u32,
    /// Size limit in bytes for encoded queries of this node. A datagram allows about 1.3 kB at most. Default: 1024.
    pub query_size_limit: usize,
    /// Size limit in bytes for encoded responses of this node, also with a relay header. Default: 1024.
    pub query_response_size_limit: usize,
    /// Whether the driver stores the keys for the next start. If so, it receives each change as
    /// [`crate::serf::Event::KeysChanged`], and the node answers the key query after the keys are stored.
    pub store_keys: bool,
    /// Whether to query the cluster when another node claims the name of this node. If the majority knows the
    /// other node by that name, this node shuts down. On by default.
    pub enable_name_conflict_resolution: bool,
    /// Whether names, this node's included, must consist of at most 128 letters, digits, dashes and dots. Members with
    /// other names are ignored. HashiCorp's Serf checks other members only if a merge policy is set.
    pub validate_node_names: bool,
    /// Whether to disable network coordinates. The node then neither sends its own nor reads those of peers.
    pub disable_coordinates: bool,
    /// Whether the node reports each change of a member as [`crate::serf::Event::Transition`]. Off by default.
    pub report_transitions: bool,
    /// Contents of the snapshot file, if there is one. The Lamport clocks continue from it. The node contacts
    /// its members until one answers, for up to [`Config::reconnect_timeout`]. [`super::Node::config`]
    /// returns `None` here.
    pub snapshot: Option<Snapshot>,
    /// What the driver's disk has of the replicated state. With `Some`, the driver must answer each
    /// [`crate::serf::Event::StoreState`]. [`super::Node::config`] returns `None` here.
    pub stored_state: Option<Stored>,
    /// Whether a node with a disk stores its own member state. On by default. Turn it off for a state that describes the
    /// running process, such as its health. The state then is empty after a restart, and a change waits for no disk.
    pub store_member_state: bool,
    /// Whether the node sends and accepts shared values. On by default. Without that, writes fail, and a copy that the
    /// node has from earlier stays readable as [possibly stale](crate::serf::state::Status::is_possibly_stale).
    #[doc(hidden)]
    pub exchanges_values: bool,
    /// Whether the values that a node has written as a cluster of its own give way when it joins one: keys that the cluster
    /// also has, and all versions of services, are [dropped](crate::serf::state::Stored::dropped). Off by default: the
    /// last write wins.
    #[doc(hidden)]
    pub gives_way_at_join: bool,
    /// The least time for which the cluster remembers a deleted key. Default: 1 h. After a longer partition, the smaller
    /// side may have to [give up](crate::serf::state::Stored::dropped) the keys that it has created.
    pub deletion_retention: Duration,
    /// The number of deleted keys above which the cluster forgets old ones. Simulations lower it.
    #[doc(hidden)]
    pub deletions_kept: usize,
    /// The invitation of this node. With it, the node signs what it sends, and refuses what the role of a sender does not
    /// allow: see [`trust`](crate::serf::trust). It never votes on a name conflict. Default: none.
    pub credential: Option<Credential>,
    /// Whether a node with a credential accepts everything, and only counts what it would refuse. Use it
    /// first when you introduce roles to a running cluster. Off by default.
    pub trust_audit: bool,
    /// Callbacks that accept or reject members, and make other decisions.
    pub policies: Policies,
    /// Whether the node announces that it is an agent, whose requests are the calls of other agents.
    #[doc(hidden)]
    pub accepts_calls: bool,
    /// Whether the node starts as after [`crate::serf::Command::LockKeys`].
    #[doc(hidden)]
    pub keys_locked: bool,
    /// The version that an agent announces. Empty for none.
    #[doc(hidden)]
    pub agent_version: String,
    /// For an embedded node: the calls that it answers, and its [run ID](crate::serf::Member::run_id).
    #[doc(hidden)]
    pub embedded: Option<(Calls, u64)>,
    /// The whole member state with which this node starts: the part, the key and the value of each pair.
    #[doc(hidden)]
    pub first_member_state: Option<Vec<(u8, String, Vec<u8>)>>,
    /// The [resumption](crate::serf::Node::resumption) of the node that this one replaces.
    #[doc(hidden)]
    pub resumption: Option<Arc<[u8]>>,
    #[doc(hidden)]
    pub _non_exhaustive: NonExhaustive,
}

impl Config {
    /// The defaults of HashiCorp's Serf, with this configuration of the gossip layer.
    pub fn new(gossip: crate::swim::Config) -> Self {
        Self {
            gossip,
            tags: Tags::new(),
            site: None,
            zone: None,
            protocol_version: 4,
            broadcast_timeout: Duration::from_secs(5),
            leave_propagate_delay: Duration::from_secs(1),
            reap_interval: Duration::from_secs(15),
            reconnect_interval: Duration::from_secs(30),
            reconnect_timeout: Duration::from_secs(24 * 3600),
            stale_after: Duration::from_secs(20),
            tombstone_timeout: Duration::from_secs(24 * 3600),
            flap_timeout: Duration::from_secs(60),
            queue_check_interval: Duration::from_secs(30),
            queue_depth_warning: 128,
            max_queue_depth: 4096,
            min_queue_depth: 0,
            recent_intent_timeout: Duration::from_secs(5 * 60),
            event_buffer: 512,
            query_buffer: 512,
            replay_events: false,
            awaits_join: false,
            coalesce_period: Duration::ZERO,
            quiescent_period: Duration::ZERO,
            user_coalesce_period: Duration::ZERO,
            user_quiescent_period: Duration::ZERO,
            user_event_size_limit: 512,
            query_timeout_mult: 16,
            query_size_limit: 1024,
            query_response_size_limit: 1024,
            store_keys: false,
            enable_name_conflict_resolution: true,
            validate_node_names: false,
            disable_coordinates: false,
            report_transitions: false,
            snapshot: None,
            stored_state: None,
            store_member_state: true,
            exchanges_values: true,
            gives_way_at_join: false,
            deletion_retention: Duration::from_secs(3600),
            deletions_kept: DELETIONS_MAX / 2,
            credential: None,
            trust_audit: false,
            policies: Policies::default(),
            accepts_calls: false,
            embedded: None,
            keys_locked: false,
            agent_version: String::new(),
            first_member_state: None,
            resumption: None,
            _non_exhaustive: NonExhaustive,
        }
    }

    /// `tags` as this node announces them: its site and its zone, if set, replace the tags `site` and `zone`.
    #[doc(hidden)]
    #[must_use]
    pub fn announced_tags(&self, tags: &Tags) -> Tags {
        let mut announced = tags.clone();
        for (key, value) in [(SITE_TAG, &self.site), (ZONE_TAG, &self.zone)] {
            announced.extend(value.clone().map(|value| (key.into(), value)));
        }
        announced
    }

    /// Validates the settings of the Serf layer. The gossip layer validates its own when the node is created.
    ///
    /// # Errors
    ///
    /// Returns the first invalid setting, in the order of HashiCorp's Serf.
    pub fn check(&self) -> Result<(), ConfigError> {
        if !(PROTOCOL_VERSION_MIN..=PROTOCOL_VERSION_MAX).contains(&self.protocol_version) {
            return Err(ConfigError::ProtocolVersion(self.protocol_version));
        }
        if self.user_event_size_limit > USER_EVENT_MAX {
            return Err(ConfigError::UserEventSizeLimit(self.user_event_size_limit));
        }
        if let Some(site) = self.site.clone().filter(|site| !is_site_name(site)) {
            return Err(ConfigError::Site(site));
        }
        if let Some(zone) = self.zone.clone().filter(|zone| !is_site_name(zone)) {
            return Err(ConfigError::Zone(zone));
        }
        if self.protocol_version == PROTOCOL_VERSION_MIN && (self.site.is_some() || self.zone.is_some()) {
            return Err(ConfigError::SiteWithoutTags);
        }
        tags::encode(self.protocol_version, &self.announced_tags(&self.tags))?;
        if self.validate_node_names {
            validate_name(self.gossip.name.as_bytes())?;
        }
        // A buffer needs at least one slot. A zero interval would make a timer due all the time.
        let fields = [
            ("event_buffer", self.event_buffer == 0),
            ("query_buffer", self.query_buffer == 0),
            ("reap_interval", self.reap_interval.is_zero()),
            ("reconnect_interval", self.reconnect_interval.is_zero()),
            ("queue_check_interval", self.queue_check_interval.is_zero()),
        ];
        if let Some((field, _)) = fields.into_iter().find(|(_, is_zero)| *is_zero) {
            return Err(ConfigError::Zero(field));
        }
        if self.disable_coordinates && self.policies.ping.is_some() {
            return Err(ConfigError::PingPolicy);
        }
        if let Some(credential) = &self.credential {
            credential.check_name(&self.gossip.name)?;
            if self.protocol_version == PROTOCOL_VERSION_MIN {
                let text = "invitations do not work with protocol version 2: use version 3 or later";
                return Err(TrustError::Invalid(text.into()).into());
            }
        }
        Ok(())
    }
}

/// An invalid setting in a [`Config`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ConfigError {
    /// [`Config::protocol_version`] has this unsupported value.
    #[error("Serf protocol version {0} is not in the range [2, 5]")]
    ProtocolVersion(u8),
    /// [`Config::user_event_size_limit`] has this value, which exceeds [`USER_EVENT_MAX`].
    #[error("user event size limit exceeds limit of {USER_EVENT_MAX} bytes")]
    UserEventSizeLimit(usize),
    /// [`Config::tags`] are too long when encoded.
    #[error(transparent)]
    Tags(#[from] TagsTooLong),
    /// The name of this node is invalid, and [`Config::validate_node_names`] is set.
    #[error(transparent)]
    Name(#[from] NameError),
    /// The buffer size or the interval with this field name is zero.
    #[error("{0} must not be 0")]
    Zero(&'static str),
    /// [`Policies::ping`] is set together with [`Config::disable_coordinates`].
    #[error("a ping policy requires coordinates: enable them or remove the policy")]
    PingPolicy,
    /// A setting in [`Config::gossip`] is invalid.
    #[error(transparent)]
    Gossip(#[from] crate::swim::ConfigError),
    /// [`Config::site`] has this value, which is no [valid name](is_site_name).
    #[error("invalid site {0:?}: use 1 to 63 lower-case letters, digits, and inner dashes or underscores")]
    Site(String),
    /// [`Config::zone`] has this value, which is no [valid name](is_site_name).
    #[error("invalid zone {0:?}: use 1 to 63 lower-case letters, digits, and inner dashes or underscores")]
    Zone(String),
    /// [`Config::site`] or [`Config::zone`] is set together with a [`Config::protocol_version`] of 2.
    #[error("protocol version 2 has no tags for a site or a zone: use version 3 or later")]
    SiteWithoutTags,
    /// [`Config::credential`] does not fit the name of this node, or its stored state.
    #[error(transparent)]
    Trust(#[from] TrustError),
}

/// The calls of agents that an embedded node answers. Each level includes the lower ones.
#[doc(hidden)]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Calls {
    None = 0,
    /// Drains and weights.
    Maintenance = 1,
    /// The steps of a key rotation and of a revocation.
    Keys = 2,
}

impl Calls {
    /// The start of the body of a call to an embedded node. Requests without it go to the embedding program.
    pub const PREFIX: &[u8] = b"\xc1serfdom-call\xc1";
}

#[cfg(test)]
mod tests {
    use alloc::string::ToString;

    use super::*;
    use crate::swim::Address;

    fn config(name: &str) -> Config {
        Config::new(crate::swim::Config::lan(name.into(), Address::new(&[10, 0, 0, 1], 7946)))
    }

    #[test]
    fn protocol_versions_2_to_5_are_accepted_and_4_is_the_default() {
        assert_eq!(config("a").protocol_version, 4);
        for (version, fits) in [(1, false), (2, true), (3, true), (4, true), (5, true), (6, false)] {
            let got = Config { protocol_version: version, ..config("a") }.check();
            assert_eq!(got, if fits { Ok(()) } else { Err(ConfigError::ProtocolVersion(version)) });
        }
    }

    #[test]
    fn first_invalid_setting_is_reported() {
        let mut wrong = config("!bad");
        wrong.validate_node_names = true;
        wrong.event_buffer = 0;
        wrong.reap_interval = Duration::ZERO;
        wrong.tags.insert("k".into(), "v".repeat(512));
        wrong.user_event_size_limit = 9217;
        let reason = wrong.check().unwrap_err();
        assert_eq!(reason, ConfigError::UserEventSizeLimit(9217));
        assert_eq!(reason.to_string(), "user event size limit exceeds limit of 9216 bytes");
        wrong.user_event_size_limit = 9216;
        assert_eq!(wrong.check(), Err(ConfigError::Tags(TagsTooLong)));
        wrong.tags.clear();
        assert_eq!(wrong.check(), Err(ConfigError::Name(NameError::Characters)));
        wrong.validate_node_names = false;
        assert_eq!(wrong.check(), Err(ConfigError::Zero("event_buffer")));
        wrong.event_buffer = 1;
        assert_eq!(wrong.check(), Err(ConfigError::Zero("reap_interval")));
        wrong.reap_interval = Duration::from_nanos(1);
        assert_eq!(wrong.check(), Ok(()));
    }

    #[test]
    fn invalid_gossip_setting_is_reported() {
        let mut wrong = config("a");
        wrong.gossip.packet_size = 1;
        let got = crate::serf::Node::new(wrong, [0; 32], crate::swim::Instant::ZERO).map(|_| ());
        assert_eq!(got, Err(ConfigError::Gossip(crate::swim::ConfigError::PacketSize(1))));
    }
}
