//! What this node has refused, and the unfinished work of admins.

use std::time::Duration;

use serfdom_proto::serf::trust::{Intent, Status};
use serfdom_proto::text::logged_name;

use super::facts::{Facts, Roles};
use super::problem::{Problem, faults};
use super::reported::HIDDEN;

/// For how long a refused message is reported as a problem.
const REFUSAL_AGE_MAX: Duration = Duration::from_secs(5 * 60);

faults! {
    /// In the last 5 minutes, the agent has refused a message because of its sender's [role](security.md#roles) or clock,
    /// or would have without `trust_audit`. It lists the latest eight refusals.
    Error "refused" "Message was refused": RefusedMessage { text: String, ago: u64 }
        "A message failed its role check {ago}s ago: {text}.",
        "Invite the sender, or extend its role with `serf trust role`. If it was stolen, run `serf revoke`.";
    RefusedForTime { text: String, ago: u64 } "A message failed its time check {ago}s ago: {text}.",
        "Compare `date -u` on both machines, and let NTP keep their clocks right. Then send it again.";
    /// Without `trust_audit`, peers would refuse some of the agent's values.
    Error "unsigned-values" "Unsigned values": UnsignedValues { count: usize }
        "It has {count} value(s) that no role allows, so members without 'trust_audit' refuse them.",
        "Give all members their invitations, and then run `serf trust collect`.";
    /// A [revocation](security.md#revoke) has not yet revoked the invitation, or not yet replaced the key.
    Error "revocation-unfinished" "Revocation is unfinished": UnfinishedRevocation { names: String, id: u64 }
        "The revocation of '{names}' is not finished, so that machine may still have access.",
        "Run `serf revoke {id:016x}` on any admin. Add -keep-key if the machine has been wiped.";
    SomeRevocationUnfinished "A revocation is not finished, so that machine may still have access.",
        "Run `serf status` on an admin, which prints the command to finish it.";
    /// `serf keys -rotate -exclude` has shut out an invitation that isn't revoked. The other machines of its group can't
    /// fetch keys either.
    Error "invitation-excluded" "Invitation is shut out": ExcludedInvitation { names: String, id: u64 }
        "`serf keys -rotate -exclude` has shut out the invitation for '{names}'. It is still valid, but no machine \
         can fetch a key with it.",
        "Give a new invitation to any machine that should stay, and then run `serf revoke {id:016x}` on an admin.";
    SomeInvitationExcluded "A key rotation has shut out an invitation that is still valid.",
        "Run `serf status` on an admin, which prints the command to revoke it.";
}

/// Whether a node has the revocation, and none of the gossip keys that the revoked machine knows.
pub fn is_finished(intent: &Intent, status: &Status, own_keys: &[u64]) -> bool {
    status.revoked.binary_search(&intent.invitation).is_ok()
        && !own_keys.iter().any(|key| intent.exposed_keys.contains(key))
}

pub(super) fn assess(facts: &Facts) -> Vec<Problem> {
    let Some(Roles { status, keys, excluded, .. }) = &facts.roles else { return Vec::new() };

    let mut faults = Vec::new();
    for (text, age) in status.refusals.iter().filter(|(_, age)| *age <= REFUSAL_AGE_MAX) {
        let is_for_time = status.refused_for_time.contains(text);
        let (text, ago) = (if facts.shows_secrets { text } else { HIDDEN }.to_owned(), age.as_secs());
        faults.push(if is_for_time {
            Fault::RefusedForTime { text, ago }
        } else {
            Fault::RefusedMessage { text, ago }
        });
    }
    if status.is_audit && status.invalid_values > 0 {
        faults.push(Fault::UnsignedValues { count: status.invalid_values });
    }

    // Only an admin may list invitations.
    for intent in status.intents.iter().filter(|intent| !is_finished(intent, status, keys)) {
        let whole = Fault::UnfinishedRevocation {
            names: logged_name(intent.names.as_bytes()),
            id: intent.invitation,
        };
        faults.push(if facts.shows_secrets { whole } else { Fault::SomeRevocationUnfinished });
    }
    for invitation in status.invitations.iter().filter(|invitation| excluded.contains(&invitation.id)) {
        let whole =
            Fault::ExcludedInvitation { names: logged_name(invitation.names.as_bytes()), id: invitation.id };
        faults.push(if facts.shows_secrets { whole } else { Fault::SomeInvitationExcluded });
    }
    facts.own(faults.iter().map(Fault::problem))
}
