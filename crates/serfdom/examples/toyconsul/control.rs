//! The control protocol for programs on the same host. A request is one line of words. The reply has any
//! number of lines that begin with a dash, and ends with `ok`, or with `error` and a reason.
//!
//! ```text
//! > list web
//! < - web a 127.0.0.1:8080
//! < ok
//! > register web eighty
//! < error no port: "eighty"
//! ```
//!
//! `watch` reports added (`+`) and removed (`-`) instances until the client disconnects. It begins with the
//! current ones.

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use serfdom::Serf;
use serfdom::services::{Announcement, Instances, Service};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Mutex, Semaphore};

/// Maximum length of a request in bytes.
const REQUEST_MAX: u64 = 1024;
/// Maximum number of concurrent clients, including watchers. Further ones wait.
const CLIENTS_MAX: usize = 64;
/// How long a list waits for a node that does not know its cluster yet.
const LIST_TIMEOUT: Duration = Duration::from_secs(5);

/// The services of this node by name. Removing one withdraws it.
type Registry = Mutex<BTreeMap<String, Announcement>>;
type Reply = Result<BTreeSet<String>, Box<dyn Error + Send + Sync>>;

/// Accepts clients and answers their requests.
pub(crate) async fn serve(listener: TcpListener, serf: Serf) {
    let registry = Arc::new(Registry::default());
    let seats = Arc::new(Semaphore::new(CLIENTS_MAX));
    loop {
        let Ok(seat) = seats.clone().acquire_owned().await else { return };
        let Ok((stream, _)) = listener.accept().await else {
            // The process has no free file descriptors, or the client has already disconnected.
            tokio::time::sleep(Duration::from_millis(100)).await;
            continue;
        };
        let (serf, registry) = (serf.clone(), registry.clone());
        tokio::spawn(async move {
            // Errors mean that the client has disconnected.
            drop(converse(stream, &serf, &registry).await);
            drop(seat);
        });
    }
}

async fn converse(stream: TcpStream, serf: &Serf, registry: &Registry) -> std::io::Result<()> {
    let (requests, mut answers) = stream.into_split();
    let mut requests = BufReader::new(requests);
    loop {
        let mut line = String::new();
        if (&mut requests).take(REQUEST_MAX).read_line(&mut line).await? == 0 {
            return Ok(());
        }
        if !line.ends_with('\n') {
            return answers.write_all(b"error the request is too long\n").await;
        }
        let words: Vec<&str> = line.split_whitespace().collect();
        if let ["watch", name] = words[..] {
            return watch(requests, answers, serf, name).await;
        }
        let answer = match answer(&words, serf, registry).await {
            Ok(lines) => lines.iter().map(|line| format!("- {line}\n")).collect::<String>() + "ok\n",
            Err(reason) => format!("error {}\n", crate::with_causes(&*reason).replace('\n', " ")),
        };
        answers.write_all(answer.as_bytes()).await?;
        if words == ["leave"] && answer == "ok\n" {
            serf.shutdown().await;
            return Ok(());
        }
    }
}

async fn answer(words: &[&str], serf: &Serf, registry: &Registry) -> Reply {
    match *words {
        ["join", ref addresses @ ..] if !addresses.is_empty() => {
            let joined = serf.join(addresses).await?;
            return Ok([format!("joined {} of {}", joined.contacted.len(), addresses.len())].into());
        }
        ["register", name, port] => {
            let port = port.parse().map_err(|_| format!("no port: {port:?}"))?;
            let announcement = serf.services().announce(Service::new(name, port)).await?;
            registry.lock().await.insert(name.to_owned(), announcement);
        }
        ["deregister", name] => {
            drop(registry.lock().await.remove(name).ok_or_else(|| format!("not registered here: {name:?}"))?);
        }
        ["list", name] => {
            let service = serf.services().watch(name);
            let instances = tokio::time::timeout(LIST_TIMEOUT, service.instances()).await;
            return Ok(entries(name, &instances.map_err(|_| "the node has not found its cluster yet")??));
        }
        ["leave"] => serf.leave().await?,
        _ => return Err(format!("no such request: {:?}", words.join(" ")).into()),
    }
    Ok(BTreeSet::new())
}

fn entries(name: &str, instances: &Instances) -> BTreeSet<String> {
    instances.iter().map(|instance| format!("{name} {} {instance}", instance.node.escape_debug())).collect()
}

/// Sends the changes since the last report, each time the instances of the service change.
async fn watch(
    mut requests: BufReader<OwnedReadHalf>,
    mut answers: OwnedWriteHalf,
    serf: &Serf,
    name: &str,
) -> std::io::Result<()> {
    let mut service = serf.services().watch(name);
    let mut reported = BTreeSet::new();
    loop {
        let instances = tokio::select! {
            instances = service.next() => instances,
            // A client sends nothing while it watches. Any input or a disconnect ends the watch.
            _ = requests.read_u8() => None,
        };
        let Some(instances) = instances else { return answers.write_all(b"ok\n").await };

        let now = entries(name, &instances);
        let left = reported.difference(&now).map(|entry| format!("- - {entry}\n"));
        let came = now.difference(&reported).map(|entry| format!("- + {entry}\n"));
        let news: String = left.chain(came).collect();
        answers.write_all(news.as_bytes()).await?;
        reported = now;
    }
}

/// Sends a request and prints the reply.
pub(crate) async fn ask(control: SocketAddr, request: &str) -> Result<(), Box<dyn Error>> {
    let stream = TcpStream::connect(control).await;
    let stream =
        stream.map_err(|reason| format!("no node at {control}: {reason} (is it started? see -control)"))?;
    let (answers, mut requests) = stream.into_split();
    requests.write_all(format!("{request}\n").as_bytes()).await?;
    let mut lines = BufReader::new(answers).lines();
    while let Some(line) = lines.next_line().await? {
        match line.split_once(' ') {
            Some(("-", text)) => println!("{text}"),
            Some(("error", reason)) => return Err(reason.into()),
            _ => return Ok(()),
        }
    }
    Err("the node hung up".into())
}
