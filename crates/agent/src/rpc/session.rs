//! The receiving side of a connection. Requests are executed one after another.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use serfdom_agent_core::core::info::Scripts;
use serfdom_agent_core::core::keys::KeyCommand;
use serfdom_agent_core::core::member_filter::Filter;
use serfdom_agent_core::core::subscription::Subscription;
use serfdom_agent_core::operations::agent::Leave;
use serfdom_agent_core::operations::error::Failure;
use serfdom_agent_core::operations::events::RespondToQuery;
use serfdom_client::message::{MembersFilteredRequest, MembersResponse};
use serfdom_client::{BadMessage, CloseReason, Connection, Request, Step, reply, reply_with};
use serfdom_config::guest::Guest;
use serfdom_proto::wire::Malformed;
use serfdom_proto::wire::swim::Kind;
use serfdom_support::connection_limit::Slot;
use serfdom_support::server::{Accepted, WRONG_TOKEN_DELAY};
use tokio::io::AsyncReadExt;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::calls::Started;
use super::client::{Client, Shared};
use super::commands::{ResponseWithWarnings, call_response, encoded_key, outcome};
use super::listener::{ReadHalf, RpcListener};
use super::members_request::MembersRequest;
use super::streams::{Opened, StreamError, Streams};
use super::{calls, commands};

/// How long a client may take for the handshake and authentication. Then its connection is closed.
const AUTH_TIMEOUT: Duration = Duration::from_secs(30);
/// How long to read on after the last response to a rejected client, so that it arrives before a reset.
const LINGER: Duration = Duration::from_secs(1);
/// Size of the buffer for reading, in bytes.
const BUFFER_SIZE: usize = 4096;

struct Session {
    client: Arc<Client>,
    slot: Arc<Slot>,
    streams: Streams,
    subscription: Arc<Subscription>,
    /// The warnings about the previous request, if it was of a kind that can have some.
    warnings: Option<Vec<String>>,
}

/// Serves a client until it disconnects, or a reload removes its token. Its streams end with the future.
pub(super) async fn run(shared: Arc<Shared>, accepted: Accepted<RpcListener>, slot: Arc<Slot>) {
    let Accepted { stream, from } = accepted;
    let client = Arc::new(Client::new(shared, from, stream.writer));
    if client.shared.token.is_empty() {
        client.access.set_guest(Guest::of(stream.origin, client.core().is_network_open));
    }
    let streams = Streams::new(client.clone(), slot.clone());
    let mut session =
        Session { client: client.clone(), slot, streams, subscription: Arc::default(), warnings: None };

    let served = tokio::select! {
        biased;
        () = client.access.revoked() => Ok(()),
        served = session.serve(stream.reader) => served,
    };
    if let Err(error) = served {
        log::debug!(target: "agent.ipc", "connection of {} ended: {error}", client.from);
    }
}

impl Session {
    async fn serve(&mut self, mut reader: ReadHalf) -> io::Result<()> {
        let auth_end = Instant::now() + AUTH_TIMEOUT;
        let mut connection = Connection::new(self.client.shared.token.as_slice());
        let mut buffer = vec![0; BUFFER_SIZE];

        loop {
            let wrong_tokens = connection.wrong_tokens();
            let Some(step) = connection.next_step_with(|secret| self.accept_token(secret)) else {
                // An authenticated client may stay silent until a limit closes its connection.
                let read = if connection.is_admitted() {
                    reader.read(&mut buffer).await
                } else {
                    timeout_at(auth_end, reader.read(&mut buffer)).await?
                };
                match read? {
                    0 => break,
                    count => connection.receive(&buffer[..count]),
                }
                continue;
            };

            let _active = self.slot.begin();
            if !matches!(step, Step::Close(_)) {
                self.client.core().telemetry().count(|agent| agent.rpc_commands += 1);
            }
            match step {
                Step::Request { seq, request } => self.execute(seq, request).await?,
                Step::Reply { bytes, warning } => {
                    if connection.is_admitted() {
                        self.slot.authenticate();
                    }
                    if let Some(warning) = warning {
                        self.client.errors().auth.log(format_args!("{warning} from={}", self.client.from));
                    }
                    if connection.wrong_tokens() > wrong_tokens {
                        sleep(WRONG_TOKEN_DELAY).await;
                    }
                    self.client.respond(&bytes).await?;
                }
                Step::Close(reason) => {
                    self.report_invalid(&reason);
                    self.streams.abort();
                    self.client.shutdown().await?;
                    let _ = timeout(LINGER, tokio::io::copy(&mut reader, &mut tokio::io::sink())).await;
                    return Ok(());
                }
            }
        }

        if let Some(reason) = connection.end() {
            self.report_invalid(&reason);
        }
        Ok(())
    }

    /// Limits the connection to the rights of the token with this secret. Returns false if there is none.
    fn accept_token(&self, secret: &[u8]) -> bool {
        let Some(token) = self.client.core().tokens().find(secret) else { return false };
        self.client.access.set_token(Some(token));
        true
    }

    /// Executes a request and responds.
    async fn execute(&mut self, seq: u64, request: Request) -> io::Result<()> {
        let client = self.client.clone();
        let core = client.core();
        let warnings = self.warnings.take();

        let response = match request {
            Request::Stream(request) => {
                let opened = self.streams.open_events(seq, &request.kind.to_string()).await;
                return self.start_stream(seq, opened).await;
            }
            Request::Monitor(request) => {
                let opened = self.streams.open_log(seq, request.log_level.to_string()).await;
                return self.start_stream(seq, opened).await;
            }
            Request::Query(request) => {
                let opened = self.streams.open_query(seq, request).await;
                return self.start_stream(seq, opened).await;
            }
            Request::Stop(request) => {
                self.streams.stop(request.stop);
                reply(seq, "")
            }
            Request::Respond(request) => {
                let payload = request.payload.unwrap_or_default();
                let query = self.streams.received_queries().get(request.id);
                outcome(seq, client.access.run::<RespondToQuery>((query, payload)).await)
            }

            Request::Members => return self.list_members(seq, None).await,
            Request::MembersFiltered(request) => return self.members_filtered(seq, request).await,

            Request::Join(request) => commands::join(&client.access, seq, request).await,
            Request::ForceLeave(request) => commands::force_leave(&client.access, seq, request).await,
            Request::Event(request) => commands::user_event(&client.access, seq, request).await,
            Request::Doctor(request) => commands::doctor(&client.access, seq, request).await,
            Request::GetCoordinate(request) => commands::coordinate(core, seq, &request),
            Request::Stats => {
                let scripts =
                    if client.access.is_limited() { Scripts::WithoutArguments } else { Scripts::Whole };
                commands::stats(core, seq, scripts, warnings)
            }

            Request::InstallKey(key) => self.manage_keys(seq, KeyCommand::Install(encoded_key(&key))).await,
            Request::UseKey(key) => self.manage_keys(seq, KeyCommand::Use(encoded_key(&key))).await,
            Request::RemoveKey(key) => self.manage_keys(seq, KeyCommand::Remove(encoded_key(&key))).await,
            Request::ListKeys => self.manage_keys(seq, KeyCommand::List).await,

            // These two have several steps. A task completes them even if the connection is closed.
            Request::Tags(request) => {
                let client = client.clone();
                let task = tokio::spawn(async move { commands::tags(&client.access, seq, request).await });
                let result = task.await?;
                self.keep_warnings(result)
            }
            Request::Leave => return tokio::spawn(leave(client, seq)).await?,

            // `Connection` answers the handshake and the token itself.
            _ => reply(seq, "Unsupported command"),
        };
        client.respond(&response).await
    }

    /// Executes one of the meanings of `members-filtered`, and responds.
    async fn members_filtered(&mut self, seq: u64, request: MembersFilteredRequest) -> io::Result<()> {
        let client = self.client.clone();
        let core = client.core();

        let response = match MembersRequest::decode(&request) {
            MembersRequest::Members(filter) => return self.list_members(seq, Some(filter)).await,
            MembersRequest::Conditions(filter) => commands::conditions(core, seq, &filter).await,
            MembersRequest::Catalog { with_conditions } => {
                commands::catalog(core, seq, with_conditions).await
            }
            MembersRequest::History(member) => commands::history(core, seq, member, &client.access),
            MembersRequest::ServiceHistory(service) => {
                commands::service_history(core, seq, &service, &client.access).await
            }
            MembersRequest::Call { name, body } => return self.call(seq, &name, body).await,
        };
        client.respond(&response).await
    }

    /// Executes a call and responds, or starts a task that responds later.
    async fn call(&mut self, seq: u64, name: &str, body: &[u8]) -> io::Result<()> {
        let response = match calls::start(&self.client.access, &self.subscription, name, body) {
            Err(error) => call_response(seq, Err(error)),
            // A call may have several steps. A task completes it even if the connection is closed.
            Ok(Started::Ordered(work)) => call_response(seq, tokio::spawn(work).await?),
            Ok(Started::Waiting(work)) => match self.streams.open_call(seq, work).await {
                Ok(()) => return Ok(()),
                Err(error) => call_response(seq, Err(error)),
            },
            Ok(Started::OpenReader(request)) => {
                call_response(seq, self.streams.open_reader(seq, request).await)
            }
            Ok(Started::NextPage(request)) => match self.streams.request_page(seq, request.reader) {
                Ok(()) => return Ok(()),
                Err(error) => call_response(seq, Err(error)),
            },
        };
        self.client.respond(&response).await
    }

    /// Responds to a request that opens a stream. The records of the stream follow the response.
    async fn start_stream(&mut self, seq: u64, opened: Result<Opened, StreamError>) -> io::Result<()> {
        match opened {
            Ok(opened) => {
                self.client.respond(&reply(seq, "")).await?;
                self.streams.start(opened);
                Ok(())
            }
            Err(error) => self.client.respond(&reply(seq, error.to_string())).await,
        }
    }

    /// Responds with the members that match the filter, or with all members.
    async fn list_members(&self, seq: u64, filter: Option<Filter>) -> io::Result<()> {
        let client = &self.client;
        let list = client.shared.member_list.get(client.core().members());
        let Some(filter) = filter else {
            return client.respond_with_members(seq, &list, None).await;
        };

        match client.core().select_members(&filter, list.members()).await {
            Ok(selected) => client.respond_with_members(seq, &list, Some(selected)).await,
            Err(error) => {
                client.respond(&reply_with(seq, error.to_string(), &MembersResponse::default())).await
            }
        }
    }

    async fn manage_keys(&mut self, seq: u64, command: KeyCommand) -> Vec<u8> {
        let result = commands::keys(&self.client.access, seq, command).await;
        self.keep_warnings(result)
    }

    /// Keeps the warnings for the next request, and returns the response.
    fn keep_warnings(&mut self, result: ResponseWithWarnings) -> Vec<u8> {
        self.warnings = result.warnings;
        result.response
    }

    /// Counts and logs a connection that ends because of an invalid request.
    fn report_invalid(&self, reason: &CloseReason) {
        self.client.core().telemetry().count(|agent| agent.invalid_rpc_connections += 1);

        let mut hint = "";
        if let CloseReason::BadHeader(BadMessage::Malformed(Malformed::WrongType(first))) = reason
            && Kind::try_from(*first).is_ok()
        {
            hint = " (a member may be joining at this RPC port; it needs the gossip port)";
        }
        self.client.errors().protocol.log(format_args!("{reason}{hint} from={}", self.client.from));
    }
}

/// Makes the node leave. The agent then ends, even if the client does not read the response.
async fn leave(client: Arc<Client>, seq: u64) -> io::Result<()> {
    let response = match client.access.run::<Leave>(()).await {
        Err(refusal @ (Failure::Refused(_) | Failure::NoSuccessor(_))) => {
            return client.respond(&reply(seq, refusal.to_string())).await;
        }
        left => outcome(seq, left),
    };

    let written = timeout(LINGER, client.write(&response)).await;
    client.core().request_stop();
    written?
}
