//! The findings about invitations and roles. They need no probes.

use std::time::Duration;

use serfdom::trust::{TrustError, VerifiedMember};
use serfdom::{Member, Name, Serf, Status};
use serfdom_discovery::service::announcement::{AnnouncedState, Problem};
use serfdom_discovery::shell::{shell_argument, shell_word};
use serfdom_support::text::logged_name;

use crate::model::trust::{is_finished, key_fingerprints};
use crate::problems::Fault;

/// An older refusal is no finding.
const REFUSAL_AGE_MAX: Duration = Duration::from_secs(5 * 60);

/// Most tags and services of a member that a finding names.
const NAMED_MAX: usize = 8;

/// Returns the faults of this node, and those of live members.
pub(super) fn examine<'a>(serf: &Serf, members: &'a [Member]) -> (Vec<Fault>, Vec<(&'a Name, Fault)>) {
    let Some(status) = serf.trust().status() else { return Default::default() };

    let recent = status.refusals.iter().filter(|(_, age)| *age <= REFUSAL_AGE_MAX).cloned();
    let mut own: Vec<Fault> = recent.map(|(text, age)| of_refusal(text, age.as_secs())).collect();
    if status.is_audit && status.invalid_values > 0 {
        own.push(Fault::UnsignedValues { count: status.invalid_values });
    }

    let keys = key_fingerprints(serf, &status.intents);
    for intent in status.intents.iter().filter(|intent| !is_finished(intent, &status, &keys)) {
        own.push(Fault::UnfinishedRevocation {
            names: logged_name(intent.names.as_bytes()),
            id: intent.invitation,
        });
    }

    let excluded = serf.keys().excluded_invitations();
    for invitation in status.invitations.iter().filter(|invitation| excluded.contains(&invitation.id)) {
        own.push(Fault::ExcludedInvitation {
            names: logged_name(invitation.names.as_bytes()),
            id: invitation.id,
        });
    }

    let mut of_members = Vec::new();
    for member in members.iter().filter(|member| member.status == Status::Alive) {
        let fault = match serf.trust().member(&member.name) {
            Some(Ok(verified)) => beyond_role(serf, verified),
            Some(Err(TrustError::Unsigned)) => Some(Fault::NoInvitation),
            Some(Err(error)) => Some(Fault::Unverified { reason: error.to_string() }),
            None => None,
        };
        of_members.extend(fault.map(|fault| (&member.name, fault)));
        if status.outdated.contains(&member.name) {
            of_members.push((&member.name, Fault::MissesCollections));
        }
        if status.auditing.contains(&member.name) {
            of_members.push((&member.name, Fault::AuditMode));
        }
    }
    (own, of_members)
}

/// The node keeps only the text of a refusal, which ends with its error.
fn of_refusal(text: String, ago: u64) -> Fault {
    if text.ends_with("synchronize the clocks") {
        Fault::RefusedForTime { text, ago }
    } else {
        Fault::RefusedMessage { text, ago }
    }
}

fn beyond_role(serf: &Serf, verified: VerifiedMember) -> Option<Fault> {
    let VerifiedMember { member, role, omitted_tags, .. } = verified;
    let state = serf.member_states().get(member.name).ok().flatten().unwrap_or_default();

    let mut flags: Vec<String> = omitted_tags.iter().map(|tag| flag_for_tag(tag)).collect();
    // In the audit mode, this is what a node that enforces roles would omit.
    for problem in AnnouncedState::new(state, Some(role.clone())).problems().into_values() {
        if let Problem::BeyondRole(service) = problem {
            flags.push(format!("-service={}", shell_word(&service)));
        }
    }
    flags.sort_unstable();
    flags.dedup();

    (!flags.is_empty()).then(|| Fault::BeyondRole {
        role: role.name().to_owned(),
        word: shell_argument(role.name(), "ROLE").to_owned(),
        flags: flags[..flags.len().min(NAMED_MAX)].join(" "),
    })
}

fn flag_for_tag(tag: &str) -> String {
    match tag.split_once('=') {
        Some((key, name)) if key.eq_ignore_ascii_case("service") => format!("-service={}", shell_word(name)),
        _ => format!("-tag={}", shell_word(tag)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tag_is_quoted_only_if_a_shell_would_interpret_it() {
        assert_eq!(flag_for_tag("rack=7"), "-tag=rack=7");
        assert_eq!(flag_for_tag("rack=$(id)"), "-tag='rack=$(id)'");
        assert_eq!(flag_for_tag("Service=web"), "-service=web");
        assert_eq!(flag_for_tag("Service=web;id"), "-service='web;id'");
    }

    #[test]
    fn wrong_clock_is_no_reason_to_revoke() {
        let remedy = |error| of_refusal(format!("event of 'b' refused: {error}"), 1).problem(b"a", "").remedy;

        for error in [TrustError::WrongTime(-7200), TrustError::BeforeStart, TrustError::Forgotten] {
            let remedy = remedy(error);
            assert!(remedy.contains("NTP") && !remedy.contains("revoke"), "{remedy}");
        }
        assert!(remedy(TrustError::BadSignature).contains("serf revoke"));
    }
}
