//! The faults that the agent and `serf doctor` tell apart, with their texts. `docs/reference/diagnostics.md` lists the codes.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use serfdom_client::message::Finding;
use serfdom_client::remote::problems::{Problem, Severity};
use serfdom_discovery::definition::owner_name;
use serfdom_discovery::history::entry::shortened_reason;
use serfdom_discovery::local::actions::Omission;
use serfdom_discovery::shell::shell_argument;
use serfdom_support::text::{lossy, printable};

const SAME_KEY: &str = "Set the same 'encrypt_key' on both nodes, or compare `serf keys -list`.";
const SAME_LABEL: &str = "Set the same 'gossip.label' on both nodes.";
const GOSSIP_PORT: &str = "Use the port of its -bind, which is 7946 by default.";
const CHECK_LOAD: &str = "Check the load, the CPU limit and the swap of its machine.";
const RESOLVE_FOREIGN: &str =
    "`serf kv merge` keeps both sets. `serf kv discard` drops the values of the side that you run it on.";
const ADOPT: &str = "A stolen machine may have written them. On an admin, list those of the member NODE with \
    `serf trust adopt NODE -dry-run`, and write or delete each key whose value there you don't trust. Then repeat that \
    command without -dry-run.";
const SET_SITE: &str =
    "Set 'site' on that node, or give it a tag named site if its agent has no such setting.";
const ADVERTISE_THERE: &str = "Set -advertise on that node to an address that all members can reach.";
const RENEW: &str = "Renew it. The agent loads the new files by itself.";
const UNTIL_NEXT_RUN: &str = "This clears after a successful run, or a reload.";

/// Defines [`Fault`] from rows of `VARIANT: CODE, PROBLEM, REMEDY;`. The texts are format strings. A field in a
/// suggested command must come from `serfdom_discovery::shell`.
macro_rules! faults {
    ($($name:ident $({ $($field:ident: $type:ty),* })?: $code:literal, $problem:literal, $remedy:literal;)*) => {
        /// A fault of a peer, of the path to it, or of the local node. `ago` is in seconds.
        #[derive(Clone, Debug, PartialEq, Eq)]
        pub enum Fault { $($name $({ $($field: $type),* })?,)* }

        impl Fault {
            fn texts(&self) -> Problem {
                let (code, problem, remedy) = match self {
                    $(Self::$name $({ $($field),* })? => ($code, format!($problem), format!($remedy)),)*
                };
                Problem::new(code, problem, remedy)
            }
        }
    };
}

impl Fault {
    pub(crate) fn of_omission(omission: &Omission, error: &str) -> Self {
        let text = |text: &str| printable(&shortened_reason(text));
        let error = text(error);
        match omission {
            Omission::Service(id) => {
                Self::ServiceNotRestored { id: text(id), word: shell_argument(id, "ID").to_owned(), error }
            }
            Omission::Checks(id) => Self::ChecksNotRestored { owner: text(&owner_name(id)), error },
            Omission::Tags => Self::TagsNotRestored { error },
            Omission::Drain => Self::DrainNotRestored { error },
        }
    }

    /// Describes the fault in a sentence about `node`, whose name may be empty.
    pub(crate) fn problem(&self, node: &[u8], address: impl ToString) -> Problem {
        let mut problem = self.texts();
        problem.node = lossy(node);
        problem.address = address.to_string();
        problem.severity = self.severity();
        if let Self::ServiceGone { service, .. }
        | Self::ServiceLost { service, .. }
        | Self::LoopbackService { service, .. } = self
        {
            problem.service = Some(service.clone());
        }
        problem
    }

    pub(crate) fn finding(&self, node: &[u8], address: impl ToString) -> Finding {
        Finding { node: node.into(), ..self.problem(node, address).finding() }
    }

    /// A warning is a risk, or something that is over. Either way, the cluster works now.
    pub(crate) fn severity(&self) -> Severity {
        match self {
            Self::Stalled { .. }
            | Self::ClockJumped { .. }
            | Self::Flapping { .. }
            | Self::RestartNeeded { .. }
            | Self::RestartFailed { .. }
            | Self::CertificateExpiring { .. }
            | Self::OpenCommandPort { .. }
            | Self::Setup { .. }
            | Self::TemplateMistake { .. }
            | Self::CopiedServices { .. }
            | Self::LeftAlone { .. }
            | Self::HandlerFailing { .. }
            | Self::HandlerSkipped { .. }
            | Self::ChecksNotRestored { .. }
            | Self::TagsNotRestored { .. }
            | Self::HandlerSlow
            | Self::HandlerStuck { .. }
            | Self::MetricsUnsent { .. }
            | Self::ContainerLabels { .. }
            | Self::LoopbackService { .. }
            | Self::InvalidTag { .. } => Severity::Warning,
            _ => Severity::Error,
        }
    }

    /// The fault as other members and limited tokens see it. An error can quote a file, a value or a command.
    pub(crate) fn without_secrets(mut self) -> Self {
        if let Self::TemplateFailing { error, .. }
        | Self::TemplateMistake { error, .. }
        | Self::ReloadRejected { error }
        | Self::NextStartFails { error }
        | Self::RestartFailed { error }
        | Self::JoinFailing { error }
        | Self::Setup { error }
        | Self::RefusedMessage { text: error, .. }
        | Self::RefusedForTime { text: error, .. }
        | Self::ServiceNotRestored { error, .. }
        | Self::ChecksNotRestored { error, .. }
        | Self::Containers { error, .. }
        | Self::ContainerLabels { error, .. } = &mut self
        {
            "`serf status` on that machine has the details".clone_into(error);
        }

        // Only an admin may list invitations.
        match self {
            Self::UnfinishedRevocation { .. } => Self::SomeRevocationUnfinished,
            Self::ExcludedInvitation { .. } => Self::SomeInvitationExcluded,
            Self::Unverified { .. } => Self::NoInvitation,
            other => other,
        }
    }
}

faults! {
    InvalidAddress { error: String }: "invalid-address", "The address cannot be used: {error}.",
        "Write HOST or HOST:PORT, and check DNS.";
    NoSrvRecords { error: String }: "seed-source", "It gives no address: {error}.",
        "Check the name and its SRV records, and the servers and search domains in /etc/resolv.conf.";
    CommandFailed { error: String, ago: u64 }: "seed-source", "Its last run, {ago}s ago, gave no address: {error}.",
        "Run the command as the agent's user. It must print addresses, and exit with 0.";
    CommandNotRun: "seed-source", "`serf doctor` does not run seed commands itself, and has no result from \
        the agent for this one.",
        "Run the command yourself, and pass one of its addresses to `serf doctor`.";
    Refused: "unreachable", "Its machine refuses connections to this port.",
        "Start its agent and check the port. Remove a member that is gone with `serf force-leave`.";
    Unreachable: "unreachable", "It answers neither UDP nor TCP.",
        "Check that its machine is up, that firewalls allow this port, and that its -advertise is right.";
    Replaced: "unreachable", "It has failed, and another member has its address now.",
        "Remove it with `serf force-leave`.";
    TcpBlocked: "tcp-blocked", "It answers UDP, but not TCP.", "Allow TCP to this port in all firewalls on the way.";
    UdpBlocked: "udp-blocked", "It answers TCP, but not UDP.",
        "Allow UDP to and from this port in all firewalls on the way.";
    InboundUdpBlocked { port: u16 }: "udp-blocked", "Its UDP packets do not reach this node.",
        "Allow UDP to port {port} of this machine in all firewalls on the way.";
    PeerHasNoKey: "wrong-key", "It has no encryption key, but this node has one.", "{SAME_KEY}";
    LocalNodeHasNoKey: "wrong-key", "It requires encryption, but this node has no key.", "{SAME_KEY}";
    KeysDiffer: "wrong-key", "It uses a different encryption key from this node.",
        "{SAME_KEY} If that node has a 'keyring_file', the file overrides its 'encrypt_key'.";
    KeyringsDiffer { file: String }: "wrong-key",
        "It uses a different encryption key from this node, whose file {file} overrides 'encrypt_key'.",
        "Compare `serf keys -list` on both nodes. Stop the agent with the wrong key, write [\"KEY\"] with the right one \
         into its keyring file, and start it.";
    KeyNotFetched: "wrong-key", "It lacks this node's encryption key, which a machine with a valid invitation fetches by itself.",
        "If `serf trust list` has no invitation for it, it is revoked or was never invited, so don't give it the key, and remove it with \
         `serf force-leave NAME`. Otherwise, the logs of both nodes say why it has fetched none.";
    PeerHasNoLabel: "wrong-label", "It has no label, but this node has one.", "{SAME_LABEL}";
    LabelsDiffer: "wrong-label", "It closes connections without a reply, which is what an agent with a \
        different label does.",
        "{SAME_LABEL} If they are the same, check that an agent listens there.";
    RpcPort: "wrong-port", "This is the port for commands, not for gossip.", "{GOSSIP_PORT}";
    OtherProgram: "wrong-port", "The reply from this port is not gossip.", "{GOSSIP_PORT}";
    PeerSilent: "overloaded", "It accepts connections, but does not reply.",
        "{CHECK_LOAD} Also check that the port belongs to an agent.";
    PeerSlow { time: Duration }: "overloaded", "It takes {time:.0?} to answer a ping.", "{CHECK_LOAD}";
    Stalled { ago: u64 }: "overloaded",
        "It stalled for more than 500ms about {ago}s ago, so members may report it as failed.", "{CHECK_LOAD}";
    OnlyTinyPackets { full: usize }: "packet-size",
        "UDP packets of {full} bytes do not reach it, but very small ones do.", "Correct the MTU of the path.";
    SizeLimit { full: usize, limit: usize }: "packet-size",
        "UDP packets of {full} bytes do not reach it, but packets of {limit} bytes do.",
        "Correct the MTU of the path, or set 'gossip.udp_buffer_size' to {limit} on all nodes.";
    DuplicateName { name: String, here: SocketAddr, there: SocketAddr }: "duplicate-name",
        "It has '{name}' listed at {there}, but this node has it at {here}.",
        "Give one of the two nodes another name with -node.";
    LocalNameTaken { there: SocketAddr }: "duplicate-name",
        "It knows of another node with the same name as this one, at {there}.",
        "Give one of the two nodes another name with -node.";
    NameClaimed { ago: u64 }: "duplicate-name", "It saw two addresses claim the same member name {ago}s ago.",
        "Find 'Conflicting address' in its log. Rename one of the two nodes, unless the member has moved.";
    NotListed: "not-listed", "It answers, but does not list this node as alive.",
        "Check its 'gossip.cidrs_allowed' and 'gossip.max_members', and read its log.";
    FailedButAnswers: "failed-but-answers", "It answers, but this node lists it as failed.",
        "It should be back within seconds. Otherwise run `serf join` with its address, and read the logs of both nodes.";
    Flapping { outages: usize, minutes: u64 }: "flapping", "It has had {outages} outages in the last {minutes} minutes.",
        "Check its link, its load and its log; `serf history NAME` has the times. If all members flap, check this node.";
    CutOff { members: usize }: "cut-off",
        "It is cut off: {members} member(s) failed while no peer answered. Service discovery still lists them.",
        "Check its network and firewall. If those members are really gone, remove them with `serf force-leave`.";
    LeftAlone { names: String }: "alone",
        "It has no peers, and has stopped waiting for {names}. If they are still running, it is cut off from them.",
        "Check its network. If those members are gone for good, remove them with `serf force-leave NAME`.";
    SiteLost { site: String, members: usize, example: String }: "site-lost",
        "It cannot reach the site '{site}', which has {members} member(s).",
        "Check the link between the sites. `serf doctor NAME` probes one of those members, such as '{example}'.";
    UnknownFailoverSite { site: String }: "unknown-site",
        "Its 'site_failover' names the site '{site}', but no member is in that site.",
        "Correct the name, or join the members of that site.";
    InvalidSite { tag: String, own: String }: "invalid-site",
        "Its tag site={tag} is not a valid name, so this node counts it as part of '{own}'.",
        "Use up to 63 letters, digits, and inner '-' or '_'. {SET_SITE}";
    NoSite { own: String }: "no-site", "It has no site, so this node counts it as part of '{own}'.", "{SET_SITE}";
    AwaitsState: "not-joined", "It has not received the member list of its cluster, so it offers no service discovery.",
        "Check its join addresses, and allow TCP to the gossip port of the members.";
    OtherNodeAnswers: "wrong-advertise", "A node with another name answers at this address.",
        "{ADVERTISE_THERE} Remove a member that is gone with `serf force-leave`.";
    PeerAdvertisesUnreachable { advertised: SocketAddr }: "wrong-advertise",
        "It advertises {advertised}, where this node cannot reach it.", "{ADVERTISE_THERE}";
    LocalAdvertisesUnreachable { advertised: SocketAddr }: "wrong-advertise",
        "It cannot reach this node at the advertised address {advertised}.",
        "Correct -advertise on this node, or forward UDP and TCP from that address.";
    AddressGone { ip: IpAddr }: "address-gone", "Its machine no longer has its address {ip}.",
        "Give the machine that address again. Or restart the agent without an address in 'bind' and 'advertise', so that it \
         follows the machine's address. It only moves to a public one that you put into 'advertise'.";
    BehindNat: "wrong-advertise", "It cannot reach this node, which is behind NAT or in a container.",
        "Forward the gossip port for UDP and TCP, and set -advertise on this node to the external address.";
    BoundToLoopback { ip: IpAddr }: "wrong-advertise", "It cannot reach this node, which listens only on {ip}.",
        "Set -bind on this node to an address that other machines can reach, or to 0.0.0.0.";
    ClockJumped { ago: u64, seconds: i64 }: "clock-jump", "Its system clock jumped by {seconds:+}s, {ago}s ago.",
        "Do not suspend the machine, and let NTP adjust the clock gradually.";
    WrongClock { seconds: i64 }: "wrong-clock", "Its system clock differs by {seconds:+}s from the rest of \
        the cluster.",
        "Run `date -u` on both sides, because the majority can be wrong too. Correct the wrong clocks, and let NTP \
         keep them right.";
    OthersClocksUnset { own: String, others: String }: "wrong-clock",
        "Its system clock shows {own}, but the other members go by {others}, which can't be right.",
        "Set the clocks of the other machines, and let NTP keep them right.";
    ForeignValues: "foreign-values", "Its shared values belong to another cluster, so none are exchanged with it.",
        "Run `serf kv status` on that node. {RESOLVE_FOREIGN}";
    Apart { members: usize }: "foreign-values",
        "It and {members} other member(s) hold shared values from different clusters, so they do not exchange any.",
        "Run `serf kv status` on both sides, which shows their ages and their numbers of keys. {RESOLVE_FOREIGN}";
    Unconfirmed { awaited: String }: "values-unconfirmed",
        "It has not caught up with the shared values, and is waiting for {awaited}. Handlers and templates \
         that use values are on hold until then.",
        "Start those members, remove lost ones with `serf force-leave NAME`, or continue with its values \
         with `serf kv accept`.";
    PossiblyStale { awaited: String }: "values-unconfirmed",
        "It serves possibly stale values, because it has not heard from {awaited}.",
        "Start those members. If they are gone for good, run `serf force-leave NAME` for each, or `serf kv accept` once.";
    ValuesLag { seconds: u64 }: "values-behind", "It has failed to fetch newer shared values for {seconds}s.",
        "Allow TCP to the gossip port of the members, and compare `serf kv status` on both sides.";
    ValuesStuck: "values-behind", "It keeps failing to fetch newer shared values.",
        "Run `serf doctor` on that machine, which tests the way to its peers.";
    ValuesFull { used: usize, max: usize, unit: &'static str }: "values-full",
        "The shared values use {used} of {max} {unit}.",
        "Delete values that are no longer needed. `serf kv status` shows how full the store is.";
    ManyDeletions { count: usize, bytes: usize, obstacle: String }: "many-deletions",
        "Its {count} deleted keys ({bytes} bytes) fill more than half of the space for tombstones: {obstacle}.",
        "Fix that, because new keys are rejected once the space is full. `serf kv status` has the details.";
    ValuesDropped { count: u64 }: "values-dropped", "It has dropped {count} shared value(s) that its cluster does not have.",
        "If it has a data directory, its log names the file that it saved them in. Some may have been deleted on \
         purpose, so write only the ones you need, with `serf kv put`.";
    RefusedMessage { text: String, ago: u64 }: "refused", "A message failed its role check {ago}s ago: {text}.",
        "Invite the sender, or extend its role with `serf trust role`. If it was stolen, run `serf revoke`.";
    RefusedForTime { text: String, ago: u64 }: "refused", "A message failed its time check {ago}s ago: {text}.",
        "Compare `date -u` on both machines, and let NTP keep their clocks right. Then send it again.";
    UnsignedValues { count: usize }: "unsigned-values", "It has {count} value(s) that no role allows, so members without 'trust_audit' refuse them.",
        "Give all members their invitations, and then run `serf trust collect`.";
    AuditMode: "audit-mode", "It has 'trust_audit' set, so it obeys any machine that knows the gossip key.",
        "Once all members have invitations, remove 'trust_audit' on that node and run `serf restart` there.";
    MissesCollections: "upgrade-needed",
        "Its release can't read what `serf trust collect` has recorded, so it may still serve keys that were deleted.",
        "Upgrade it to Serfdom 0.4 or later.";
    UnfinishedRevocation { names: String, id: u64 }: "revocation-unfinished",
        "The revocation of '{names}' is not finished, so that machine may still have access.",
        "Run `serf revoke {id:016x}` on any admin. Add -keep-key if the machine has been wiped.";
    ExcludedInvitation { names: String, id: u64 }: "invitation-excluded",
        "`serf keys -rotate -exclude` has shut out the invitation for '{names}'. It is still valid, but no machine can \
         fetch a key with it.",
        "Give a new invitation to any machine that should stay, and then run `serf revoke {id:016x}` on an admin.";
    SomeRevocationUnfinished: "revocation-unfinished", "A revocation is not finished, so that machine may still have access.",
        "Run `serf status` on an admin, which prints the command to finish it.";
    SomeInvitationExcluded: "invitation-excluded", "A key rotation has shut out an invitation that is still valid.",
        "Run `serf status` on an admin, which prints the command to revoke it.";
    RetainedValues { count: usize }: "retained-values",
        "It retains {count} value(s) from a writer that has lost its right, so new members do not receive them.",
        "{ADOPT}";
    IncompleteValues { members: usize, example: String }: "values-incomplete",
        "Its copy of the values may be incomplete, because {members} member(s) such as '{example}' retain values that it \
         cannot verify.",
        "{ADOPT}";
    NoInvitation: "unverified", "It has no valid invitation, so a node that enforces roles ignores it.",
        "Start it with a file from `serf invite`. HashiCorp's agents cannot have one.";
    Unverified { reason: String }: "unverified", "A node that enforces roles ignores it: {reason}.",
        "Compare `serf trust list` on both nodes, and read its log.";
    BeyondRole { role: String, word: String, flags: String }: "beyond-role",
        "It announces tags or services that its role '{role}' does not allow, so a node that enforces roles omits them.",
        "If they are right, run `serf trust role {word} -add` with {flags}.";
    TemplateFailing { file: String, place: String, error: String, remedy: String }: "template-failing",
        "The template for {file} fails{place}: {error}.", "{remedy}";
    TemplateMistake { file: String, place: String, error: String }: "template-mistake",
        "The template for {file}{place} probably has a mistake: {error}.", "Correct the template, and reload it.";
    DataDir { problem: String }: "data-dir", "Its data directory has a fault: {problem}.",
        "Run `serf doctor` again afterwards.";
    CopiedServices { file: String }: "copied-data-dir",
        "Its data directory is a copy of another node's, so it doesn't announce the services that were registered there.",
        "They are in {file}. Register those that this machine runs too, and delete that file.";
    WriteFailed { what: &'static str, error: String }: "write-failed", "It cannot store {what}: {error}.",
        "Check the free space and the permissions of that directory, and then repeat your last change.";
    NoState: "values-off", "It exchanges neither values nor services, because its tags are too long or its protocol is old.",
        "Shorten its tags, or remove the setting 'protocol'.";
    MemberDown { state: &'static str, name: String }: "member-down", "It is {state}.",
        "`serf history {name}` shows what happened. If it is gone for good, run `serf force-leave {name}`.";
    ServiceGone { service: String, name: String }: "service-gone", "It has left, and had the last instance of '{service}'.",
        "Start it again. If you have retired the service, run `serf force-leave -prune {name}`.";
    ServiceLost { service: String, word: String }: "service-gone",
        "It had the last instance of '{service}', which vanished without being deregistered.",
        "Register it again. If you have retired the service, run `serf services forget {word}`.";
    ServiceNotRestored { id: String, word: String, error: String }: "service-not-restored",
        "It has started without its registered service '{id}': {error}.",
        "Fix that and register the service again, or run `serf services forget {word}` on that machine.";
    ChecksNotRestored { owner: String, error: String }: "checks-not-restored",
        "It has started without the registered checks of {owner}: {error}.", "Fix that, and register them again.";
    TagsNotRestored { error: String }: "tags-not-restored", "It has restarted without the tags that clients had set: {error}.",
        "Shorten its tags, and set them again with `serf tags` on that machine.";
    DrainNotRestored { error: String }: "drain-not-restored", "It was drained, but has restarted without its drain: {error}.",
        "Shorten its tags and drain it again, or run `serf drain off` on that machine.";
    InvalidTag { text: String }: "invalid-tag", "Its {text}.", "Change the tag in its configuration, or with `serf tags` there.";
    LoopbackService { service: String, address: String }: "loopback-service",
        "It announces the service {service} at {address}, so clients on other machines connect to themselves.",
        "Make the service listen on the network, and remove its 'address' or set one that other machines can reach.";
    JoinFailing { error: String }: "join-failing", "It is alone, and cannot join its cluster: {error}.",
        "Run `serf doctor`, which probes the join addresses, or `serf doctor ADDRESS`.";
    MulticastFailing { error: String }: "mdns-failing", "It cannot search for members with multicast DNS: {error}.",
        "Check that its network interface is up and allows multicast, or use 'retry_join' instead of 'discover'.";
    MembersFull { max: usize }: "members-full", "It has reached its limit of {max} members, so it refuses new ones.",
        "Raise 'gossip.max_members' on all nodes, and restart them.";
    KeysLocked: "keys-locked", "Its keys are locked, because a rotation that excludes members was interrupted.",
        "Repeat the `serf keys -rotate -exclude` or `serf revoke` that began it.";
    ReloadRejected { error: String }: "reload-rejected", "Its last reload was rejected: {error}.",
        "Fix the configuration and run `serf reload` on that machine, or its next start may fail.";
    NextStartFails { error: String }: "next-start-fails", "It runs, but its next start will fail: {error}.",
        "Fix that, and run `serf reload` on that machine.";
    RestartNeeded { keys: String }: "restart-needed", "It needs a restart to apply changes to: {keys}.",
        "Run `serf restart` on that machine.";
    RestartFailed { error: String }: "restart-failed", "Its last restart went back to the old binary: {error}.",
        "Fix that, and run `serf restart` on that machine.";
    CertificateExpired { file: String, date: String }: "certificate-expired", "Its TLS certificate {file} expired at {date}.",
        "{RENEW}";
    CertificateExpiring { file: String, date: String }: "certificate-expiring", "Its TLS certificate {file} expires at {date}.",
        "{RENEW}";
    CertificateEarly { file: String, date: String }: "certificate-invalid", "Its TLS certificate {file} is not valid before {date}.",
        "Check the clocks of that machine and of the issuer.";
    CertificateUnusable { error: String, remedy: &'static str }: "certificate-invalid",
        "It keeps its old TLS certificate, because the new files don't load: {error}.", "To fix it, {remedy}.";
    OpenCommandPort { port: u16 }: "rpc-open", "Its command port {port} is open to the network, and needs no token.",
        "Set 'rpc_auth', or set 'rpc_addr' to 127.0.0.1:{port}.";
    Setup { error: String }: "setup", "Its setup needs attention: {error}.", "Then reload or restart the agent.";
    HandlerBroken { program: String, error: String }: "handler-broken", "Its event handler {program} cannot run: {error}.",
        "Check that the commands in it exist and are executable. {UNTIL_NEXT_RUN}";
    HandlerFailing { program: String, error: String }: "handler-failing", "Its event handler {program} failed the last time: {error}.",
        "`serf monitor -log-level=debug` on that machine shows the output of each run. {UNTIL_NEXT_RUN}";
    HandlerSkipped { program: String, reason: String }: "handler-skipped",
        "Its event handler {program} is skipped, because it needs a majority: {reason}.",
        "Start the missing members, or remove them with `serf force-leave`. Skipped runs are not repeated.";
    HandlerStuck { program: String }: "handler-slow", "Its event handler {program} has been running for over a minute.",
        "Later events for it have to wait, so stop it if it hangs, and set 'event_handler_timeout'.";
    HandlerSlow: "handler-slow", "Its event handlers are too slow, so it has dropped events.",
        "Its log names the script. Speed it up, or set 'event_handler_timeout'.";
    MetricsUnsent { collector: String, error: String }: "metrics-unsent", "It cannot send metrics to {collector}: {error}.",
        "Start that collector, or correct its address.";
    Containers { subject: String, error: String }: "containers-failing", "`serf containers` reports: {subject}: {error}.",
        "Fix that. `serf containers -dry` on that machine checks the engine and all labels.";
    ContainerLabels { subject: String, error: String }: "container-labels", "`serf containers` warns of {subject}: {error}.",
        "Correct its labels, and check them with `serf containers -dry` on that machine.";
    MoreProblems { count: usize }: "more-problems", "It has {count} more problem(s).", "Run `serf status` on that machine.";
}
