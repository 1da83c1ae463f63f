//! How an agent tells the others of its problems: as a JSON list in its member state. A healthy agent has no such record.

use std::sync::Arc;
use std::time::{Duration, Instant};

use serfdom::{Member, NodeState, Serf};
use serfdom_client::remote::problems::Problem;
use serfdom_discovery::service::announcement::{PROBLEMS_KEY, further_record, part_of};
use serfdom_support::text::printable;
use tokio::time::sleep;

use crate::core::Core;
use crate::doctor::known;
use crate::problems::Fault;

/// Every member stores the record, so it is small. `serf status` on the agent itself has the rest.
const RECORD_BYTES_MAX: usize = 4096;
/// The room for the entry that counts the rest.
const REST_BYTES: usize = 256;
const CODE_BYTES_MAX: usize = 32;
/// A state that every start passes through is announced only after this time, or a large cluster would be flooded.
const PATIENCE: Duration = Duration::from_secs(30);
/// Most members that announce the same problem with values or sites. Each announcement goes to all members, so those of a whole
/// fleet would keep a busy cluster from ever catching up.
const ANNOUNCERS_MAX: usize = 32;
/// Limits the gossip about a fault that comes and goes.
const WRITE_PAUSE: Duration = Duration::from_secs(1);

impl Core {
    /// Keeps the record current until the node has stopped.
    pub async fn announce_problems(self: Arc<Self>) {
        let announce = async {
            let (mut last_look, mut is_found) = (Instant::now(), false);
            while self.state() == NodeState::Alive {
                self.review_disk().await;
                let mut faults = self.faults_for_peers();

                // While all is well, one look in each `PATIENCE` is enough. A fault counts from its second sighting.
                if last_look.elapsed() >= PATIENCE {
                    let mut found = known::unseen_by_peers(&self.serf, &self.catalog.locality());
                    found.retain(|fault| self.may_announce(fault));
                    let was_found = std::mem::replace(&mut is_found, !found.is_empty());
                    if was_found && is_found {
                        faults.extend(found);
                    } else {
                        last_look = Instant::now();
                    }
                }

                self.write_record(encode(faults)).await;
                self.reports().next_review().await;
            }
        };
        tokio::select! {
            () = announce => {}
            () = self.serf.closed() => {}
        }
    }

    fn may_announce(&self, fault: &Fault) -> bool {
        let (states, code) = (self.serf.member_states(), fault.problem(b"", "").code);
        further_record(&states.local(), PROBLEMS_KEY).is_some_and(|own| has_code(own, &code))
            || is_rare(
                states.received_so_far().iter().filter_map(|it| further_record(it, PROBLEMS_KEY)),
                &code,
            )
    }

    /// The next review repeats a write that fails.
    async fn write_record(&self, record: Option<Vec<u8>>) {
        let states = self.serf.member_states();
        if further_record(&states.local(), PROBLEMS_KEY) != record.as_deref() {
            let change = (part_of(PROBLEMS_KEY), PROBLEMS_KEY.to_owned(), record);
            let _ = states.update_parts(vec![change]).await;
            sleep(WRITE_PAUSE).await;
        }
    }
}

pub(super) fn read(serf: &Serf, member: &Member) -> Vec<Problem> {
    let state = serf.member_states().get(member.name.clone()).ok().flatten().unwrap_or_default();
    let mut problems = further_record(&state, PROBLEMS_KEY).map(decode).unwrap_or_default();

    // A member can only speak of itself.
    for problem in &mut problems {
        problem.node = member.name.to_string();
        problem.address = member.addr.to_string();
        problem.service = None;
    }
    problems
}

fn has_code(record: &[u8], code: &str) -> bool {
    decode(record).iter().any(|problem| problem.code == code)
}

fn is_rare<'a>(records: impl Iterator<Item = &'a [u8]>, code: &str) -> bool {
    records.filter(|record| has_code(record, code)).nth(ANNOUNCERS_MAX - 1).is_none()
}

fn encode(faults: Vec<Fault>) -> Option<Vec<u8>> {
    let problems = faults.into_iter().map(|fault| fault.without_secrets().problem(b"", ""));
    let (mut problems, warnings): (Vec<_>, Vec<_>) = problems.partition(Problem::is_error);
    problems.extend(warnings);

    let mut bytes = REST_BYTES;
    let is_beyond = |problem: &Problem| {
        bytes += json(std::slice::from_ref(problem)).len();
        bytes > RECORD_BYTES_MAX
    };
    if let Some(end) = problems.iter().position(is_beyond) {
        let mut rest = Fault::MoreProblems { count: problems.len() - end }.problem(b"", "");
        rest.severity = problems[end].severity;
        problems.truncate(end);
        problems.push(rest);
    }
    (!problems.is_empty()).then(|| json(&problems))
}

fn decode(record: &[u8]) -> Vec<Problem> {
    if record.len() > RECORD_BYTES_MAX {
        return Vec::new();
    }

    let is_code = |code: &str| {
        code.len() <= CODE_BYTES_MAX && code.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
    };
    let mut problems: Vec<Problem> = serde_json::from_slice(record).unwrap_or_default();
    problems.retain(|problem| is_code(&problem.code));
    for problem in &mut problems {
        problem.problem = printable(&problem.problem);
        problem.remedy = printable(&problem.remedy);
    }
    problems
}

fn json(problems: &[Problem]) -> Vec<u8> {
    serde_json::to_vec(problems).expect("all keys are strings")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_list_keeps_its_errors_and_counts_the_rest() {
        let mut faults = vec![Fault::HandlerSlow; 100];
        faults.push(Fault::ReloadRejected { error: "hunter2".into() });
        let problems = decode(&encode(faults).expect("a record"));

        let (first, last) = (&problems[0], &problems[problems.len() - 1]);
        assert!(first.code == "reload-rejected" && !first.problem.contains("hunter2"));
        assert!(last.problem.contains(&(102 - problems.len()).to_string()) && !last.is_error());
        assert_eq!(encode(Vec::new()), None);
    }

    #[test]
    fn only_records_with_the_same_code_count_towards_the_limit_of_announcers() {
        let [stuck, slow] =
            [Fault::ValuesStuck, Fault::HandlerSlow].map(|it| encode(vec![it]).expect("a record"));
        let code = Fault::ValuesStuck.problem(b"", "").code;
        let records = |count| [vec![&slow[..]; 100], vec![&stuck[..]; count]].concat().into_iter();

        assert!(is_rare(records(ANNOUNCERS_MAX - 1), &code));
        assert!(!is_rare(records(ANNOUNCERS_MAX), &code));
    }

    #[test]
    fn text_of_a_peer_stays_text() {
        let problems = ["a\"} 1", "new-code"].map(|code| Problem::new(code, "\x1b[2J".into(), "\n".into()));
        assert_eq!(decode(&json(&problems)), [Problem::new("new-code", r"\x1b[2J".into(), r"\n".into())]);
        assert!(decode(b"[1").is_empty());
    }
}
