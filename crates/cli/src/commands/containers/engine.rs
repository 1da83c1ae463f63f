//! A client for Docker's API, which Podman serves too. It only reads.
//!
//! The paths have no version: an engine then uses its own, and it rejects those that it finds too old.

use std::future::poll_fn;
use std::io;
use std::io::ErrorKind;
use std::pin::Pin;
use std::time::Duration;

use chrono::{TimeDelta, Utc};
use hyper::body::{Body, Incoming};
use hyper::header::HOST;
use hyper::{Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use serde::Deserialize;
use serfdom::text::logged_name;
use serfdom_client::os_error;
use tokio::time::timeout;

use super::container::{Container, Labels, State};
use super::parser::is_labelled;

/// An engine that starts many containers can take this long for a response.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);
/// Maximum size of a response or an event, in bytes. A listed container takes about 2 KiB.
const RESPONSE_MAX: usize = 64 << 20;
/// Maximum length of a chain in which each container uses the network of the next.
const NETWORK_HOPS_MAX: usize = 4;

#[derive(Debug, thiserror::Error)]
pub(super) enum EngineError {
    #[error("-engine or DOCKER_HOST is '{}'; set the path of a Unix socket on this machine", logged_name(.0.as_bytes()))]
    Address(String),
    #[error(
        "this system has no Unix sockets; run the agent and this command on the Linux host of the containers"
    )]
    Unsupported,
    #[error("cannot connect to {socket}: {}; {}", os_error(.source), remedy(.source))]
    Connect { socket: String, source: io::Error },
    #[error("the request is invalid: {0}")]
    Request(#[from] hyper::http::Error),
    #[error("the connection to the container engine failed: {0}")]
    Http(#[from] hyper::Error),
    #[error("the container engine closed its event stream")]
    Closed,
    #[error("the engine has not responded in {RESPONSE_TIMEOUT:?}")]
    Timeout,
    #[error("the engine has responded with status {0}: {1}")]
    Status(StatusCode, String),
    #[error("the engine's response exceeds {RESPONSE_MAX} bytes; remove some stopped containers")]
    TooLarge,
    #[error("the response does not look like it came from Docker or Podman: {}", logged_name(.0.to_string().as_bytes()))]
    Malformed(#[from] serde_json::Error),
}

type Result<T> = std::result::Result<T, EngineError>;

fn remedy(error: &io::Error) -> &'static str {
    match error.kind() {
        ErrorKind::PermissionDenied => "run the command as root, or as a member of the socket's group",
        _ => "start Docker or podman.socket, or set -engine to its socket",
    }
}

pub(super) struct Engine {
    socket: String,
}

/// Which containers a list has.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Scope {
    /// All that have a process.
    Started,
    /// For Podman, only those that are neither paused nor stopping.
    Running,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Listed {
    id: String,
    state: String,
    labels: Option<Labels>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct Event {
    #[serde(rename = "Type")]
    kind: String,
    pub(super) action: String,
    pub(super) actor: Actor,
    /// In nanoseconds since 1970.
    #[serde(rename = "timeNano")]
    pub(super) time: i64,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Actor {
    #[serde(rename = "ID")]
    pub(super) id: String,
    #[serde(rename = "Attributes")]
    pub(super) attributes: Option<Labels>,
}

pub(super) struct Events {
    body: Incoming,
    buffer: Vec<u8>,
    pub(super) is_podman: bool,
}

impl Engine {
    /// `address` is a path, which may follow `unix:` or `unix://`.
    pub(super) fn new(address: &str) -> Result<Self> {
        if !cfg!(unix) {
            return Err(EngineError::Unsupported);
        }

        let socket = address.trim_start_matches("unix://").trim_start_matches("unix:");
        if socket.is_empty() || socket.contains("://") {
            return Err(EngineError::Address(address.to_owned()));
        }
        Ok(Self { socket: socket.to_owned() })
    }

    pub(super) fn socket(&self) -> &str {
        &self.socket
    }

    /// The IDs of the labelled containers.
    pub(super) async fn list(&self, scope: Scope) -> Result<Vec<String>> {
        let path = format!("/containers/json?all={}", scope == Scope::Started);
        let listed: Option<Vec<Listed>> = serde_json::from_slice(&self.body(&path).await?)?;
        let mut listed = listed.unwrap_or_default();

        listed.retain(|it| State::of(&it.state, "").is_some() && it.labels.as_ref().is_some_and(is_labelled));
        Ok(listed.into_iter().map(|container| container.id).collect())
    }

    /// `None` if the container does not exist.
    pub(super) async fn inspect(&self, id: &str) -> Result<Option<Container>> {
        let Some(mut container) = self.container(id).await? else { return Ok(None) };
        for _ in 0..NETWORK_HOPS_MAX {
            let Some(reference) = container.network_reference() else { break };
            let owner = self.container(reference).await?;
            container.join_network(owner);
        }
        Ok(Some(container))
    }

    async fn container(&self, id: &str) -> Result<Option<Container>> {
        let request = async {
            let response = self.get(&format!("/containers/{id}/json")).await?;
            let is_podman = is_from_podman(&response);

            let mut container: Container = serde_json::from_slice(&read_to_end(response.into_body()).await?)?;
            if is_podman {
                container.widen_podman_bindings();
            }
            Ok(container)
        };

        match in_time(request).await {
            Err(EngineError::Status(StatusCode::NOT_FOUND, _)) => Ok(None),
            // Podman responds with 500 if it removes the container meanwhile.
            Err(EngineError::Status(_, text)) if text.contains("no such container") => Ok(None),
            result => result.map(Some),
        }
    }

    /// Subscribes to the events from now on.
    pub(super) async fn events(&self) -> Result<Events> {
        let response = in_time(self.get("/events")).await?;
        let is_podman = is_from_podman(&response);
        Ok(Events { body: response.into_body(), buffer: Vec::new(), is_podman })
    }

    /// The events of this last period that the engine still has. Docker keeps 256.
    pub(super) async fn past_events(&self, period: TimeDelta) -> Result<Vec<Event>> {
        let now = Utc::now();
        let path = format!("/events?since={}&until={}", (now - period).timestamp(), now.format("%s.%f"));

        let body = self.body(&path).await?;
        serde_json::Deserializer::from_slice(&body).into_iter::<Event>().map(|event| Ok(event?)).collect()
    }

    async fn body(&self, path: &str) -> Result<Vec<u8>> {
        in_time(async { read_to_end(self.get(path).await?.into_body()).await }).await
    }

    async fn get(&self, path: &str) -> Result<Response<Incoming>> {
        #[cfg(unix)]
        let stream = tokio::net::UnixStream::connect(&self.socket).await;
        #[cfg(not(unix))]
        let stream: io::Result<tokio::net::TcpStream> = Err(ErrorKind::Unsupported.into());
        let stream = stream.map_err(|source| EngineError::Connect { socket: self.socket.clone(), source })?;

        // The task ends with the response, which also reports its errors.
        let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
        tokio::spawn(connection);

        let request = Request::get(path).header(HOST, "localhost").body(String::new())?;
        let response = sender.send_request(request).await?;
        let status = response.status();
        if !status.is_success() {
            let text = read_to_end(response.into_body()).await?;
            return Err(EngineError::Status(status, logged_name(text.trim_ascii())));
        }
        Ok(response)
    }
}

impl Events {
    /// The next event of a container. Dropping the future loses none.
    pub(super) async fn next(&mut self) -> Result<Event> {
        let mut searched = 0;
        loop {
            let Some(offset) = self.buffer[searched..].iter().position(|&byte| byte == b'\n') else {
                searched = self.buffer.len();
                if !read_more(&mut self.body, &mut self.buffer).await? {
                    return Err(EngineError::Closed);
                }
                continue;
            };

            let event: Event = serde_json::from_slice(self.buffer.drain(..=searched + offset).as_slice())?;
            if event.kind == "container" {
                return Ok(event);
            }
            searched = 0;
        }
    }
}

fn is_from_podman(response: &Response<Incoming>) -> bool {
    response.headers().contains_key("libpod-api-version")
}

async fn in_time<T>(request: impl Future<Output = Result<T>>) -> Result<T> {
    timeout(RESPONSE_TIMEOUT, request).await.map_err(|_| EngineError::Timeout)?
}

async fn read_to_end(mut body: Incoming) -> Result<Vec<u8>> {
    let mut buffer = Vec::new();
    while read_more(&mut body, &mut buffer).await? {}
    Ok(buffer)
}

/// Appends the next piece of the body. Returns `false` at its end.
async fn read_more(body: &mut Incoming, buffer: &mut Vec<u8>) -> Result<bool> {
    let Some(frame) = poll_fn(|context| Pin::new(&mut *body).poll_frame(context)).await else {
        return Ok(false);
    };

    let data = frame?.into_data().unwrap_or_default();
    if buffer.len() + data.len() > RESPONSE_MAX {
        return Err(EngineError::TooLarge);
    }
    buffer.extend_from_slice(&data);
    Ok(true)
}
