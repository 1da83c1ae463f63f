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
//! `watch` reports added (`+`) and removed (`-`) services until the client disconnects. It begins with the
//! current ones.

use std::collections::BTreeSet;
use std::error::Error;
use std::net::SocketAddr;
use std::sync::Arc;

use serfdom::Serf;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;

use crate::registry;

/// Maximum length of a request in bytes.
const REQUEST_MAX: u64 = 1024;
/// Maximum number of concurrent clients, including watchers. Further ones wait.
const CLIENTS_MAX: usize = 64;

/// Accepts clients and answers their requests.
pub(crate) async fn serve(listener: TcpListener, serf: Serf) {
    let seats = Arc::new(Semaphore::new(CLIENTS_MAX));
    loop {
        let Ok(seat) = seats.clone().acquire_owned().await else { return };
        let Ok((stream, _)) = listener.accept().await else {
            // The process has no free file descriptors, or the client has already disconnected.
            tokio::time::sleep(std::time::Duration::from_millis(100)).await;
            continue;
        };
        let serf = serf.clone();
        tokio::spawn(async move {
            let (requests, mut answers) = stream.into_split();
            // Errors mean that the client has disconnected.
            drop(converse(requests, &mut answers, &serf).await);
            drop(seat);
        });
    }
}

async fn converse(requests: OwnedReadHalf, answers: &mut OwnedWriteHalf, serf: &Serf) -> std::io::Result<()> {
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
        if words == ["watch"] {
            return watch(requests, answers, serf).await;
        }
        let answer = match answer(&words, serf).await {
            Ok(lines) => lines.iter().map(|line| format!("- {line}\n")).collect::<String>() + "ok\n",
            Err(reason) => format!("error {}\n", reason.to_string().replace(['\n', '\t'], " ")),
        };
        answers.write_all(answer.as_bytes()).await?;
        if words == ["leave"] && answer == "ok\n" {
            serf.shutdown().await;
            return Ok(());
        }
    }
}

async fn answer(words: &[&str], serf: &Serf) -> registry::Result<Vec<String>> {
    match words {
        ["join", addresses @ ..] if !addresses.is_empty() => {
            let joined = serf.join(addresses).await?;
            Ok(vec![format!("joined {} of {}", joined.contacted.len(), addresses.len())])
        }
        ["register", name, port] => registry::register(serf, name, port).await.map(|()| Vec::new()),
        ["deregister", name] => registry::deregister(serf, name).await.map(|()| Vec::new()),
        ["list"] => Ok(registry::list(serf).await?.iter().map(ToString::to_string).collect()),
        ["list", name] => {
            let all = registry::list(serf).await?;
            Ok(all.iter().filter(|entry| entry.service == *name).map(ToString::to_string).collect())
        }
        ["leave"] => Ok(serf.leave().await.map(|()| Vec::new())?),
        _ => Err(format!("no such request: {:?}", words.join(" ")).into()),
    }
}

/// Sends the changes since the last report, each time the state of a member changes.
async fn watch(
    mut requests: BufReader<OwnedReadHalf>,
    answers: &mut OwnedWriteHalf,
    serf: &Serf,
) -> std::io::Result<()> {
    let mut states = serf.member_states().watch();
    let mut reported = BTreeSet::new();
    loop {
        let mut more = [0];
        tokio::select! {
            // The first call returns as soon as the node has caught up.
            changed = states.changed() => if changed.is_err() {
                return answers.write_all(b"ok\n").await;
            },
            // A client sends nothing while it watches. Any input or a disconnect ends the watch.
            _ = requests.read(&mut more) => return Ok(()),
        }

        let now = registry::list(serf).await.map_err(std::io::Error::other)?;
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
