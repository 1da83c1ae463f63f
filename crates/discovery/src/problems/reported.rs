//! The faults that the parts of an agent report about themselves. Most need no rule.

use serfdom_proto::text::printable;

use super::problem::{Problem, faults};
use crate::definition::owner_name;
use crate::deploy::proof::REDIRECT_REMEDY;
use crate::history::entry::shortened_reason;
use crate::local::actions::Omission;
use crate::shell::shell_argument;

pub const JOIN_FAILING: &str = "join-failing";
pub const UDP_BLOCKED: &str = "udp-blocked";
pub const DATA_DIR: &str = "data-dir";
pub const SETUP: &str = "setup";

/// Shown in place of a text that may be secret.
pub const HIDDEN: &str = "`serf status` on that machine has the details";
const RENEW: &str = "Renew it. The agent loads the new files by itself.";
const UNTIL_NEXT_RUN: &str = "This clears after a successful run, or a reload.";

faults! {
    /// The agent's last five probes were only answered over TCP.
    Error UDP_BLOCKED "UDP is blocked": UdpBlocked
        "Its probes of other members are only answered over TCP, so UDP to or from it is blocked.",
        "Allow UDP to and from its gossip port in all firewalls on the way.";
    /// The agent is alone, and no seed answers.
    Error JOIN_FAILING "Cannot join": JoinFailing { error: String } "It is alone, and cannot join its cluster: {error}.",
        "Run `serf doctor`, which probes the join addresses, or `serf doctor ADDRESS`.";
    /// A name in `retry_join` has [moved away from a live member](joining.md#retry_join), so the agent doesn't follow it.
    Warning "seed-moved" "Seed's name has moved": SeedMoved { name: String, member: String, found: String }
        "It doesn't follow its seed {name} from the live member at {member} to {found}, which may be in another cluster.",
        "If that is another cluster, change 'retry_join' here before this agent or that member stops. Otherwise run `serf join {found}`.";
    /// The agent can't send multicast.
    Error "mdns-failing" "Multicast DNS is failing": MulticastFailing { error: String }
        "It cannot search for members with multicast DNS: {error}.",
        "Check that its network interface is up and allows multicast, or use 'retry_join' instead of 'discover'.";
    /// A service [only listens on loopback](checks.md#listening-only-on-loopback), and its announced address refuses connections.
    Warning "loopback-listener" "Service only listens on loopback": LoopbackListener { service: String, endpoint: String }
        "The service '{service}' only listens on loopback, so {endpoint} refuses connections.",
        "It gets no traffic while another instance accepts clients. Make the application listen on that address or on \
         0.0.0.0, or set the service's 'address' to 127.0.0.1 if it is local on purpose.";
    /// An HTTP check passes, but only gets a [redirect](checks.md#redirects) to another scheme, host or port.
    Warning "check-redirected" "Health check is redirected": CheckRedirected { check: String, owner: String, target: String }
        "The check '{check}' of {owner} only gets a redirect to {target}, so it may pass while the application is broken.",
        "To get a real answer, {REDIRECT_REMEDY}.";
    /// The agent has refused a member at `gossip.max_members`.
    Error "members-full" "Too many members": MembersFull { max: usize }
        "It has reached its limit of {max} members, so it refuses new ones.",
        "Raise 'gossip.max_members' on all nodes, and restart them.";
    /// A key rotation that excludes members was interrupted.
    Error "keys-locked" "Keys are locked": KeysLocked
        "Its keys are locked, because a rotation that excludes members was interrupted.",
        "Repeat the `serf keys -rotate -exclude` or `serf revoke` that began it.";
    /// The last [reload](configuration.md#reload) found an error.
    Error "reload-rejected" "Reload was rejected": ReloadRejected { error: String } "Its last reload was rejected: {error}.",
        "Fix the configuration and run `serf reload` on that machine, or its next start may fail.";
    /// The last reload found an error that only matters at a start.
    Error "next-start-fails" "Next start will fail": NextStartFails { error: String }
        "It runs, but its next start will fail: {error}.",
        "Fix that, and run `serf reload` on that machine.";
    /// Changed settings wait for a restart.
    Warning "restart-needed" "Restart needed": RestartNeeded { keys: String }
        "It needs a restart to apply changes to: {keys}.",
        "Run `serf restart` on that machine.";
    /// A restart went back to the old binary.
    Warning "restart-failed" "Restart failed": RestartFailed { error: String }
        "Its last restart went back to the old binary: {error}.",
        "Fix that, and run `serf restart` on that machine.";
    /// The [TLS certificate](security.md#tls) has expired.
    Error "certificate-expired" "Certificate has expired": CertificateExpired { file: String, date: String }
        "Its TLS certificate {file} expired at {date}.", "{RENEW}";
    /// It is about to expire.
    Warning "certificate-expiring" "Certificate expires soon": CertificateExpiring { file: String, date: String }
        "Its TLS certificate {file} expires at {date}.", "{RENEW}";
    /// It isn't valid yet, or its new files don't load.
    Error "certificate-invalid" "Certificate is invalid": CertificateEarly { file: String, date: String }
        "Its TLS certificate {file} is not valid before {date}.", "Check the clocks of that machine and of the issuer.";
    CertificateUnusable { error: String, remedy: &'static str }
        "It keeps its old TLS certificate, because the new files don't load: {error}.", "To fix it, {remedy}.";
    /// The command port is open to the network without `rpc_auth`, so anyone there can send events, or make members leave.
    Warning "rpc-open" "Command port is open": OpenCommandPort { port: u16 }
        "Its command port {port} is open to the network, and needs no token.",
        "Set 'rpc_auth', or set 'rpc_addr' to 127.0.0.1:{port}.";
    /// The configuration or the machine needs attention, such as a key file that everyone can read.
    Warning SETUP "Setup needs attention": Setup { error: String }
        "Its setup needs attention: {error}.", "Then reload or restart the agent.";
    /// The disk fails, or the [data directory](configuration.md#data-directory) has a file that was kept aside.
    Error DATA_DIR "Data directory has a fault": DataDir { problem: String } "Its data directory has a fault: {problem}.",
        "Run `serf doctor` again afterwards.";
    /// The data directory is a copy, so the agent has set the original's services aside.
    Warning "copied-data-dir" "Data directory is a copy": CopiedServices { file: String }
        "Its data directory is a copy of another node's, so it doesn't announce the services that were registered \
         there.",
        "They are in {file}. Register those that this machine runs too, and delete that file.";
    /// The agent can't store its services, tags, drain or history. It ends when a write succeeds, or none is pending for 15
    /// s.
    Error "write-failed" "Cannot write to disk": WriteFailed { what: &'static str, error: String }
        "It cannot store {what}: {error}.",
        "Check the free space and the permissions of that directory, and then repeat your last change.";
    /// The agent has started without a registered service, because it is invalid now or no longer fits.
    Error "service-not-restored" "Service was not restored": ServiceNotRestored { id: String, word: String, error: String }
        "It has started without its registered service '{id}': {error}.",
        "Fix that and register the service again, or run `serf services forget {word}` on that machine.";
    /// The same for the checks that clients had added.
    Warning "checks-not-restored" "Checks were not restored": ChecksNotRestored { owner: String, error: String }
        "It has started without the registered checks of {owner}: {error}.", "Fix that, and register them again.";
    /// The same for their tags.
    Warning "tags-not-restored" "Tags were not restored": TagsNotRestored { error: String }
        "It has restarted without the tags that clients had set: {error}.",
        "Shorten its tags, and set them again with `serf tags` on that machine.";
    /// The agent was drained, but its tags left no room for that after a restart.
    Error "drain-not-restored" "Drain was not restored": DrainNotRestored { error: String }
        "It was drained, but has restarted without its drain: {error}.",
        "Shorten its tags and drain it again, or run `serf drain off` on that machine.";
    /// A template of the agent, or of `serf render` on it, [fails](templates.md#when-an-update-fails).
    Error "template-failing" "Template is failing":
        TemplateFailing { file: String, place: String, error: String, remedy: String }
        "The template for {file} fails{place}: {error}.", "{remedy}";
    TemplateWaiting { file: String, place: String, error: String } "The template for {file} fails{place}: {error}.",
        "Check the join addresses, and start another member.";
    /// A template renders, but has a [probable mistake](templates.md#warnings).
    Warning "template-mistake" "Template has a mistake": TemplateMistake { file: String, place: String, error: String }
        "The template for {file}{place} probably has a mistake: {error}.", "Correct the template, and reload it.";
    /// A `serf render -to` has [not reported](templates.md#when-a-renderer-stops) for 15 s, so its file falls behind.
    Error "renderer-stopped" "File is no longer updated": RendererStopped { file: String, word: String }
        "The `serf render` for {file} has stopped, hangs or is locked out, so that file is no longer updated.",
        "Read its log, and start it again. If you no longer need the file, run `serf render -forget -to={word}` on \
         that machine.";
    /// An event handler calls a command that is missing or not executable.
    Error "handler-broken" "Event handler cannot run": HandlerBroken { program: String, error: String }
        "Its event handler {program} cannot run: {error}.",
        "Check that the commands in it exist and are executable. {UNTIL_NEXT_RUN}";
    /// The last run of a handler for events failed.
    Warning "handler-failing" "Event handler is failing": HandlerFailing { program: String, error: String }
        "Its event handler {program} failed the last time: {error}.",
        "`serf monitor -log-level=debug` on that machine shows the output of each run. {UNTIL_NEXT_RUN}";
    /// A handler was skipped, and its [majority](event-handlers.md#conditions) isn't back yet.
    Warning "handler-skipped" "Event handler is skipped": HandlerSkipped { program: String, reason: String }
        "Its event handler {program} is skipped, because it needs a majority: {reason}.",
        "Start the missing members, or remove them with `serf force-leave`. Skipped runs are not repeated.";
    /// A run is taking more than a minute, or handlers have just lost events.
    Warning "handler-slow" "Event handler is too slow": HandlerStuck { program: String }
        "Its event handler {program} has been running for over a minute.",
        "Later events for it have to wait, so stop it if it hangs, and set 'event_handler_timeout'.";
    HandlerSlow "Its event handlers are too slow, so it has dropped events.",
        "Its log names the script. Speed it up, or set 'event_handler_timeout'.";
    /// Within the last minute, a listener has refused a request or closed a connection in use, at one of [its limits](limits.md#connections).
    Warning "too-many-clients" "Too many clients": TooManyClients { server: &'static str, reason: String }
        "Its {server} has turned clients away, because {reason}.",
        "Look for a program that leaves connections open with `ss -p` on that machine. If the clients are all needed, check that \
         the agent may open enough files (LimitNOFILE), or spread them over more agents.";
    /// The system has dropped DNS queries, usually during a restart, and has granted a smaller buffer than the agent asks for.
    Warning "dns-buffer" "DNS queries were dropped": DnsBuffer { dropped: u64, wanted: usize }
        "The system has dropped {dropped} of its DNS queries, because their buffer is too small.",
        "Raise the sysctl net.core.rmem_max to {wanted} on that machine, and run `serf restart` there.";
    /// statsd or statsite doesn't accept the metrics.
    Warning "metrics-unsent" "Metrics are not sent": MetricsUnsent { collector: String, error: String }
        "It cannot send metrics to {collector}: {error}.", "Start that collector, or correct its address.";
    /// `serf containers` has rejected a container, or can't reach its engine.
    Error "containers-failing" "Containers are not registered": Containers { subject: String, error: String }
        "`serf containers` reports: {subject}: {error}.",
        "Fix that. `serf containers -dry` on that machine checks the engine and all labels.";
    /// A label can't be used as it is.
    Warning "container-labels" "Container has a bad label": ContainerLabels { subject: String, error: String }
        "`serf containers` warns of {subject}: {error}.",
        "Correct its labels, and check them with `serf containers -dry` on that machine.";
    /// A member has more problems than it can [announce](limits.md#history-and-log). This is only a warning if all the omitted ones are warnings.
    Error "more-problems" "More problems": MoreProblems { count: usize } "It has {count} more problem(s).",
        "Run `serf status` on that machine.";
}

impl Fault {
    pub fn of_omission(omission: &Omission, error: &str) -> Self {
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

    /// The fault as other members and limited tokens see it. An error can quote a file, a value or a command.
    pub(super) fn without_secrets(mut self) -> Self {
        if let Self::TemplateFailing { error, .. }
        | Self::TemplateMistake { error, .. }
        | Self::ReloadRejected { error }
        | Self::NextStartFails { error }
        | Self::RestartFailed { error }
        | Self::JoinFailing { error }
        | Self::Setup { error }
        | Self::ServiceNotRestored { error, .. }
        | Self::ChecksNotRestored { error, .. }
        | Self::Containers { error, .. }
        | Self::ContainerLabels { error, .. } = &mut self
        {
            HIDDEN.clone_into(error);
        }
        self
    }
}
