//! Replaces the key of all members: check, install, use, remove, prune and verify.
//!
//! The rotation is a task of the agent, so it continues if its client is killed, and the client never has the key.
//! After each step, every member can decrypt what any other one sends. A rotation can therefore stop anywhere. The
//! next one starts again with a new key, and removes all others: it trusts no key that it finds.

use std::collections::BTreeSet;
use std::sync::Arc;

use serfdom::internal::rotation::participant::{Action, Participant};
use serfdom::{Key, Serf};
use serfdom_client::remote::keys::{Options, Progress, Recipient, Step};
use serfdom_discovery::history::action;
use serfdom_discovery::history::entry::Change;
use serfdom_support::text::logged_name;
use tokio::sync::watch;
use zeroize::Zeroizing;

use super::direct::{Sessions, prepare};
use super::faults::Faults;
use super::plan::Plan;
use crate::history::History;

/// The length of a new key in bytes. It selects AES-256.
const KEY_LEN: usize = 32;

const JOINED_EARLY: &str =
    "has joined during the rotation; the next one includes it, unless you add -exclude for it";
const JOINED_UNINVITED: &str = "has joined during the rotation, and cannot fetch the new key";
const JOINED_LATE: &str =
    "has joined during the rotation, and may lack the new key; give it the key, and restart it";

/// Why a client cannot start or follow a rotation.
#[derive(Debug, thiserror::Error)]
pub enum RotationError {
    #[error("this agent runs a rotation with other flags; wait for its end")]
    Busy,
    #[error("another rotation has begun on this agent; its log has the result of this one")]
    Replaced,
}

/// The rotations that this agent runs for its clients, and its part in those of all agents.
pub struct Rotations {
    serf: Serf,
    pub(crate) participant: Participant,
    pub(crate) history: History,
    latest: Arc<watch::Sender<Latest>>,
}

struct Latest {
    options: Options,
    progress: Progress,
}

impl Rotations {
    pub(crate) fn new(serf: &Serf, participant: Participant, history: History) -> Self {
        let mut progress = Progress::default();
        progress.has_ended = true;

        let latest = watch::Sender::new(Latest { options: Options::default(), progress });
        Self { serf: serf.clone(), participant, history, latest: Arc::new(latest) }
    }

    /// Whether this agent runs a rotation, or takes part in one.
    pub fn is_under_way(&self) -> bool {
        !self.latest.borrow().progress.has_ended || self.participant.has_session()
    }

    /// Starts a rotation, or returns the running one if it has the same options.
    pub(crate) fn start(&self, options: Options) -> Result<Progress, RotationError> {
        let mut result = Err(RotationError::Busy);
        let is_new = self.latest.send_if_modified(|latest| {
            let is_new = latest.progress.has_ended;
            if is_new {
                let mut progress = Progress::default();
                progress.id = latest.progress.id + 1;
                *latest = Latest { options: options.clone(), progress };
            }
            if latest.options == options {
                result = Ok(latest.progress.clone());
            }
            is_new
        });

        if is_new {
            let rotation = Rotation {
                serf: self.serf.clone(),
                history: self.history.clone(),
                options,
                latest: self.latest.clone(),
            };
            tokio::spawn(rotation.run());
        }
        result
    }

    /// Waits until the rotation `id` has begun more than `steps` steps, or has ended.
    pub(crate) async fn wait(&self, id: u64, steps: usize) -> Result<Progress, RotationError> {
        let has_news = |Latest { progress, .. }: &Latest| {
            progress.id != id || progress.has_ended || progress.steps.len() > steps
        };
        match self.latest.subscribe().wait_for(has_news).await {
            Ok(latest) if latest.progress.id == id => Ok(latest.progress.clone()),
            _ => Err(RotationError::Replaced),
        }
    }

    pub(crate) fn is_rotating(&self) -> bool {
        !self.latest.borrow().progress.has_ended
    }

    /// The members of an exclusion that has begun on this agent, and is not complete.
    pub(crate) async fn incomplete_exclusion(&self) -> BTreeSet<String> {
        self.participant.incomplete_exclusion().await
    }
}

/// One run.
struct Rotation {
    serf: Serf,
    history: History,
    options: Options,
    latest: Arc<watch::Sender<Latest>>,
}

impl Rotation {
    async fn run(self) {
        let errors = self.rotate().await.err().map(Faults::into_texts).unwrap_or_default();
        for error in &errors {
            log::error!(target: "agent", "key rotation: {error}");
        }

        self.report(|progress| {
            progress.errors = errors;
            progress.has_ended = true;
        });
    }

    async fn rotate(&self) -> Result<(), Faults> {
        self.begin(Step::Check);
        let key = generate_key()?;
        let plan = Plan::check(&self.serf, &self.options).await?;
        prepare(&self.serf, &plan.key_servers, &key, &plan.excluded_invitations).await?;
        self.announce(&plan);

        if plan.is_direct() {
            self.directly(&plan, &key).await?;
        } else {
            self.through_gossip(&plan, &key).await?;
        }

        log::info!(target: "agent", "key rotation: complete");
        self.history.record_action(
            Change::KeyRotated,
            action::Action::new("", "rotated the encryption key".to_owned()),
        );
        self.report(|progress| progress.is_rotated = true);
        plan.check_newcomers(JOINED_LATE)
    }

    async fn through_gossip(&self, plan: &Plan<'_>, key: &Key) -> Result<(), Faults> {
        let queries = plan.queries();

        self.begin(Step::Install);
        queries.install(key).await?;
        plan.check_newcomers(JOINED_EARLY)?;

        self.begin(Step::Use);
        queries.make_primary(key).await?;

        self.begin(Step::Remove);
        queries.remove_others(key).await?;

        self.begin(Step::Verify);
        queries.verify(key).await
    }

    async fn directly(&self, plan: &Plan<'_>, key: &Key) -> Result<(), Faults> {
        self.begin(Step::Install);
        let sessions = Sessions::begin(&self.serf, &plan.names, &self.options.excluded).await?;
        sessions.install(key).await?;
        plan.check_newcomers(if self.options.is_direct { JOINED_UNINVITED } else { JOINED_EARLY })?;

        // No member is unlocked while another one accepts the old key: that one would relay a list of keys.
        for (step, action) in [
            (Step::Use, Action::Use),
            (Step::Remove, Action::Remove),
            (Step::Prune, Action::Prune),
            (Step::Verify, Action::End),
        ] {
            self.begin(step);
            sessions.apply(action).await?;
        }
        Ok(())
    }

    fn announce(&self, plan: &Plan<'_>) {
        let mut recipients = Vec::new();
        for member in &plan.recipients {
            let mut recipient = Recipient::default();
            recipient.name = logged_name(member.name.as_bytes());
            recipient.addr = member.addr.to_string();
            recipients.push(recipient);
        }

        let warnings = plan.warnings();
        for warning in &warnings {
            log::warn!(target: "agent", "key rotation: {warning}");
        }

        self.report(|progress| {
            progress.recipients = recipients;
            progress.warnings = warnings;
        });
    }

    fn begin(&self, step: Step) {
        log::info!(target: "agent", "key rotation: {}", step.description().to_lowercase());
        self.report(|progress| progress.steps.push(step));
    }

    fn report(&self, change: impl FnOnce(&mut Progress)) {
        self.latest.send_modify(|latest| change(&mut latest.progress));
    }
}

fn generate_key() -> Result<Key, Faults> {
    let mut bytes = Zeroizing::new([0; KEY_LEN]);
    getrandom::fill(&mut *bytes).map_err(|error| Faults::of(format_args!("no random data: {error}")))?;
    Key::new(&*bytes).map_err(Faults::of)
}
