//! Prints the changes of instances.

use std::time::{Duration, Instant};

use serfdom_client::remote::services::{
    ChangeDocument, InstanceDocument, NextInstances, OpenInstances, Selection, WEIGHT_DEFAULT,
};
use serfdom_client::remote::wire::{NextRequest, Opened};
use serfdom_client::remote::{if_supported, send, services};
use serfdom_client::{Client, TIMEOUT};
use serfdom_templates::subscriber::silence;
use tokio::time::sleep;

use super::list::{NOT_READ, endpoint, reasons};
use crate::command::{Failure, Result, disconnected};
use crate::connect::{await_call, connect_to_read, interruptible};
use crate::flags::Flags;
use crate::output::{Output, escape_control, note};
use crate::table::Style;

/// Minimum time between two requests to an agent that has no watches.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The pause after a request is this many times its duration, so that a large cluster does not keep the agent busy.
const POLL_FACTOR: u32 = 20;

pub(super) async fn run(selection: &Selection, flags: &Flags, out: &mut Output) -> Result {
    let agent = connect_to_read(flags).await?;
    interruptible(watch(&agent, selection, out), Failure::Exit(0)).await
}

async fn watch(agent: &Client, selection: &Selection, out: &mut Output) -> Result {
    let open = async { if_supported(send::<OpenInstances>(agent, selection).await) };
    let Some(Opened { reader, .. }) = await_call(NOT_READ, open).await? else {
        return poll(agent, selection, out).await;
    };

    let next = NextRequest { reader };
    let mut is_empty = true;
    while out.error.is_none() {
        let page = tokio::select! {
            page = send::<NextInstances>(agent, &next) => page.map_err(|error| escape_control(error.to_string())),
            () = silence(agent, TIMEOUT) => Err(format!("no response within {TIMEOUT:?}")),
        };

        for change in page.map_err(|error| disconnected(&format!("{NOT_READ}: {error}"), out))?.changes {
            if change.instance.is_none() {
                print_synced(is_empty, out);
            }
            print([change], out);
            is_empty = false;
        }
    }
    Ok(())
}

async fn poll(agent: &Client, selection: &Selection, out: &mut Output) -> Result {
    let mut known = await_call(NOT_READ, services::instances(agent, selection)).await?;
    print(ChangeDocument::between(&[], &known), out);
    print_synced(known.is_empty(), out);

    let mut pause = POLL_INTERVAL;
    while out.error.is_none() {
        sleep(pause).await;

        let start = Instant::now();
        let latest = match await_call(NOT_READ, services::instances(agent, selection)).await {
            Err(Failure::Message(message)) => return Err(disconnected(&message, out)),
            result => result?,
        };
        pause = (start.elapsed() * POLL_FACTOR).clamp(POLL_INTERVAL, TIMEOUT);

        print(ChangeDocument::between(&known, &latest), out);
        known = latest;
    }
    Ok(())
}

fn print_synced(is_empty: bool, out: &mut Output) {
    if out.is_json {
        out.record("", &ChangeDocument::synced());
    } else if is_empty {
        note("there is no such instance yet; waiting for one.");
    }
}

fn print(changes: impl IntoIterator<Item = ChangeDocument>, out: &mut Output) {
    let time = chrono::Local::now().format("%Y/%m/%d %H:%M:%S%.3f").to_string();

    for change in changes {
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
