//! Prints the changes of instances.

use serfdom_client::remote::services::{self, ChangeDocument, InstanceDocument, WEIGHT_DEFAULT};

use super::list::{NOT_READ, endpoint, reasons};
use super::*;

/// Minimum time between two requests. The RPC protocol has no stream for services.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The pause after a request is this many times its duration, so that a large cluster does not keep the agent busy.
const POLL_FACTOR: u32 = 20;

pub(super) async fn run(selection: &Selection, flags: &Flags, out: &mut Output) -> Result {
    let agent = connect_to_read(flags).await?;
    interruptible(watch(&agent, selection, out), Failure::Exit(0)).await
}

async fn watch(agent: &Client, selection: &Selection, out: &mut Output) -> Result {
    let mut known = request(NOT_READ, services::instances(agent, selection)).await?;
    print(&[], &known, out);
    if out.is_json {
        out.record("", &ChangeDocument::synced());
    } else if known.is_empty() {
        note("there is no such instance yet; waiting for one.");
    }

    let mut pause = POLL_INTERVAL;
    while out.error.is_none() {
        sleep(pause).await;

        let start = Instant::now();
        let latest = match request(NOT_READ, services::instances(agent, selection)).await {
            Err(Failure::Message(message)) => return Err(disconnected(&message, out)),
            result => result?,
        };
        pause = (start.elapsed() * POLL_FACTOR).clamp(POLL_INTERVAL, TIMEOUT);

        print(&known, &latest, out);
        known = latest;
    }
    Ok(())
}

fn print(before: &[InstanceDocument], after: &[InstanceDocument], out: &mut Output) {
    let time = chrono::Local::now().format("%Y/%m/%d %H:%M:%S%.3f").to_string();

    for change in ChangeDocument::between(before, after) {
        let Some(instance) = &change.instance else { continue };
        let InstanceDocument { name, node, id, .. } = instance;
        let place = escape_control(format!("{name}  {node}  {id}  {}", endpoint(instance)));

        let mut line = format!("{time}  {:7}  {place}", change.event);
        if change.event != "removed" {
            let status = Style::of(instance.status()).apply(&escape_control(&instance.status), out.colours);
            let mut remarks = reasons(instance);
            if instance.weight != WEIGHT_DEFAULT {
                remarks.push(format!("weight {}", instance.weight));
            }
            line += &format!("  {status}  {}", escape_control(remarks.join("; ")));
        }
        out.record(line.trim_end(), &change);
    }
}
