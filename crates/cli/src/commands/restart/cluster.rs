//! `serf restart -cluster`: restarts the agents in batches. A batch waits for the whole previous one.

use std::time::{Duration, Instant};

use futures_util::stream::{FuturesUnordered, StreamExt};
use serfdom_client::Client;
use serfdom_client::message::{Member, Status};
use serfdom_client::remote::maintenance::status;
use serfdom_client::remote::wire::STATUS_TIMEOUT;

use super::Options;
use super::member::{OLD_AGENT_REMEDY, Restart};
use super::report::{NAMES_SHOWN, Outcome, Report};
use super::restarted::{NewRun, RestartedMembers};
use crate::command::Result;
use crate::connect::{connect, node_name};
use crate::maintenance::request;
use crate::output::{Output, escape_control, first_of, progress};
use crate::preview::Preview;
use crate::selector::names_of;

pub(super) async fn run(options: &Options<'_>, size: usize, out: &mut Output) -> Result {
    let agent = connect(options.flags).await?;
    require_calls(&agent).await?;
    let local = node_name(&agent).await?.to_string();
    let members = options.selector.targets(&agent, "no agent was restarted").await?;
    if options.is_dry_run {
        preview(&members, &local, size).print("restart", out);
        return Ok(());
    }

    let names = names_of(&members);
    let mut report = Report::new(names.len(), !options.selector.nodes.is_empty());
    let mut restarted = RestartedMembers::default();
    for batch in batches(&names, &local, size) {
        if out.error.is_some() {
            return Err("Error: results cannot be printed; no more agents will be restarted".into());
        }

        if !report.has_failure() {
            report.late_failure = restarted.check(&agent, options).await.err();
        }

        if report.has_failure() {
            for name in &batch {
                report.print(name, &Outcome::NotRestarted, Duration::ZERO, out);
            }
        } else {
            restarted.add_batch(run_batch(&batch, &local, options, &mut report, out).await);
        }
    }
    report.finish(out)
}

fn preview(members: &[Member], local: &str, size: usize) -> Preview {
    let mut preview = Preview::default();
    for member in members.iter().filter(|member| member.status() == Status::Failed) {
        preview.skipped.insert(member.name.to_string(), "the member has failed".to_owned());
    }

    for mut batch in batches(&names_of(members), local, size) {
        batch.retain(|name| !preview.skipped.contains_key(name));
        if !batch.is_empty() {
            preview.batches.push(batch);
        }
    }
    preview
}

/// Fails if the local agent cannot pass the calls on. Each member would otherwise be skipped for that reason.
async fn require_calls(agent: &Client) -> Result {
    match request(status(agent, None), STATUS_TIMEOUT, OLD_AGENT_REMEDY).await {
        Ok(_) => Ok(()),
        Err(error) => Err(format!("Error restarting the agents: {}", escape_control(error.message)).into()),
    }
}

/// The local agent is last and alone, because the calls to all others pass through it.
fn batches(names: &[String], local: &str, size: usize) -> Vec<Vec<String>> {
    let (own, others): (Vec<_>, Vec<_>) = names.iter().cloned().partition(|name| name == local);
    others.chunks(size).chain(own.chunks(1)).map(<[String]>::to_vec).collect()
}

async fn run_batch(
    batch: &[String],
    local: &str,
    options: &Options<'_>,
    report: &mut Report,
    out: &mut Output,
) -> Vec<NewRun> {
    progress(&format!("restarting {}", first_of(batch, NAMES_SHOWN)));
    let start = Instant::now();

    let mut running = FuturesUnordered::new();
    for name in batch {
        let member = if name == local { None } else { Some(name.as_str()) };
        running.push(async move { (name, Restart::new(options, member, None).run().await) });
    }

    let mut runs = Vec::new();
    while let Some((name, outcome)) = running.next().await {
        report.print(name, &outcome, start.elapsed(), out);
        if let Outcome::Restarted { run_id, not_ready, .. } = outcome {
            runs.push(NewRun { member: name.clone(), run_id, not_ready });
        }
    }
    runs
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn local_agent_is_last_and_alone() {
        let names = ["a", "b", "c", "d"].map(String::from);

        assert_eq!(batches(&names, "b", 2), [vec!["a", "c"], vec!["d"], vec!["b"]]);
        assert_eq!(batches(&names, "x", 3), [vec!["a", "b", "c"], vec!["d"]]);
    }
}
