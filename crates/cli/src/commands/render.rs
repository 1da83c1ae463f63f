//! `serf render`: renders a template from the cluster of an agent, once or after each change.

use std::sync::Arc;

use serfdom_agent::catalog::{Catalog, Outages, RoundTrips};
use serfdom_agent::command_line::{SignalKind, TemplateReporter, listen_for};
use serfdom_agent::remote::StateReader;
use serfdom_agent::templates::{
    Cluster, SharedState, Snapshot, Template, TemplateError, TemplateSettings, follow, update,
};
use tokio::sync::watch;

use super::catalog::{request_catalog, require_complete};
use super::*;
use crate::output::{log_error, with_time};

pub(crate) const COMMAND: Command = Command {
    name: "render",
    synopsis: "Keep a file up to date from a template",
    usage: "[options] FILE",
    about: "Generate a file, such as a load balancer's configuration, from the Jinja template in FILE. The \
        template can use the cluster's members, services and key-value store, or just the members if the \
        agent is HashiCorp's. The result is printed, unless you pass -to to keep a file up to date until \
        you stop the command.\n\
        The file is only replaced when its content has changed, -needs is met and -check accepts it. The \
        replacement is atomic where possible. While the agent cannot be reached, the file is left alone.\n\
        Send SIGHUP to reload the template. Failed updates show up in `serf doctor`, unless you use -once.",
    #[rustfmt::skip]
    flags: &[
        Flag::text("to", "PATH").help("Write the result to this file."),
        Flag::list("needs", "TAGS:N")
            .help("Keep the old file while fewer than N available members have these tags, as in role=web:2. \
                With service=NAME, count the instances of that service."),
        Flag::text("check", "SCRIPT")
            .help("Validate the new file with this shell command, and keep the old file if it fails. The \
                new file's path is in $SERF_FILE."),
        Flag::text("then", "SCRIPT").help("Run this shell command whenever the file changes. It is retried \
            if it fails."),
        Flag::duration("wait").or("500ms")
            .help("Wait until the cluster has been quiet for this long before updating. If this is 500ms \
                or less, a change in a member's reachability skips the wait."),
        Flag::duration("wait-max").or("5s").help("Never delay an update for longer than this."),
        Flag::duration("timeout").or("30s").help("Kill the -check and -then commands if they run longer \
            than this."),
        Flag::switch("once").help("Update the file once and exit."),
        Flag::switch("dry").help("Print the result and exit, without writing a file or running any commands."),
    ],
    has_trailing_flags: true,
    output: "With -to, the command prints one line for each update. Errors go to standard error.",
    failure: "The template is invalid, a one-off update failed, or the agent could not be reached at \
        startup.",
    examples: &[
        ("serf render haproxy.cfg.j2", "Print the result."),
        (
            "serf render hosts.j2 -to=/etc/hosts.serf -then='pkill -HUP dnsmasq'",
            "Keep a hosts file up to date, and reload dnsmasq when it changes.",
        ),
    ],
    // Standard output may be redirected to the file that a program reads.
    run: |flags, out| block_on(run(flags, out)).map_err(Failure::on_stderr),
    ..Command::PLAIN
};

/// Minimum time between two requests for the members. The event stream is no alternative: agents delay member
/// events by up to 3 s, and omit a change that is undone in that time.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The pause after a request is this many times its duration, so that a large cluster does not keep the agent busy.
const POLL_FACTOR: u32 = 20;

async fn run(flags: &Flags, out: &mut Output) -> Result {
    let prints = flags.is_on("dry") || flags.text("to").is_empty();
    let started = start(flags, prints).await;
    if let Err(Failure::Message(error)) = &started
        && !prints
        && !flags.is_on("once")
    {
        report_failed_start(flags, error).await;
    }

    let (template, agent) = started?;
    if prints {
        if template.awaits_join(&agent) {
            require_complete(&agent.catalog())?;
        }
        return template.render(&agent).await.map(|text| out.text(text)).map_err(failed("Error"));
    }
    let code = u8::from(flags.is_on("once"));
    let mut terminate = listen_for(SignalKind::Terminate).map_err(failed("Error waiting for signals"))?;
    // A dropped update kills its command and removes its new file.
    tokio::select! {
        result = interruptible(write([template], &agent, flags, out), Failure::Exit(code)) => result,
        _ = terminate.recv() => Err(Failure::Exit(code)),
    }
}

async fn start(flags: &Flags, prints: bool) -> Result<(Template, RemoteAgent)> {
    let template = load(flags)?;
    let client = if prints { connect_to_read(flags).await? } else { connect(flags).await? };
    let connection = Connection::new(client);
    let data = connection.request_data(&template).await?;

    let latest = Latest { connection, data: Arc::new(data), reachability_changes: 0 };
    Ok((template, RemoteAgent(watch::Sender::new(latest))))
}

/// Under a service manager, only its journal would have this error.
async fn report_failed_start(flags: &Flags, error: &str) {
    let reporter = TemplateReporter::new(&flags.text("to"));
    reporter.set(Some(&as_template_error(error)));

    if let Ok(Ok(client)) = timeout(PROBE_INTERVAL, reconnect(flags)).await {
        reporter.send(&client).await;
    }
}

fn as_template_error(message: &str) -> TemplateError {
    TemplateError::Render(message.trim_start_matches("Error: ").to_owned())
}

async fn write(group: [Template; 1], agent: &RemoteAgent, flags: &Flags, out: &mut Output) -> Result {
    if flags.is_on("once") {
        let outcome = update(&group, agent).await.remove(0);
        let text = group[0].describe(&outcome);
        return outcome.map(|_| out.line(&text)).map_err(|_| failed("Error")(text));
    }

    let reporter = TemplateReporter::new(&flags.text("to"));
    tokio::select! {
        result = keep_up_to_date(group, agent, &reporter, flags, out) => result,
        () = reporter.run(|| agent.0.borrow().connection.client.clone()) => Ok(()),
    }
}

async fn keep_up_to_date(
    mut group: [Template; 1],
    agent: &RemoteAgent,
    reporter: &TemplateReporter,
    flags: &Flags,
    out: &mut Output,
) -> Result {
    let mut hangup = listen_for(SignalKind::Hangup).map_err(failed("Error waiting for signals"))?;
    let mut reload_error = None;
    loop {
        let (changed, changes) = watch::channel(());
        let follow = follow(&group, agent, changes, |template, outcome, is_news| {
            reporter.set(reload_error.as_ref().or_else(|| outcome.as_ref().err()));
            match outcome {
                _ if !is_news => {}
                Ok(_) => out.line(with_time(&template.describe(outcome))),
                Err(_) => log_error(&template.describe(outcome)),
            }
        });
        let poll_until_hangup = async {
            tokio::select! {
                () = agent.poll(flags, &group[0], changed) => {}
                _ = hangup.recv() => {}
            }
        };
        tokio::join!(follow, poll_until_hangup);

        reload_error = None;
        match load(flags) {
            Err(Failure::Message(error)) => {
                let error = format!("{error}; keeping the old template");
                log_error(&error);
                reload_error = Some(as_template_error(&error));
            }
            template => group = [template?],
        }
        agent.refresh_state(&group[0]).await;
    }
}

fn load(flags: &Flags) -> Result<Template> {
    let [from] = &flags.arguments[..] else {
        return Err(Failure::Usage("Name exactly one template file.".into()));
    };
    let from = str::from_utf8(from.as_bytes()).map_err(|_| "Error: the path of the template is not UTF-8")?;
    let needs = flags.list(&["needs"]).into_iter().map(|text| {
        let parsed = text.rsplit_once(':').and_then(|(tags, n)| Some((tags.to_owned(), n.parse().ok()?)));
        parsed.ok_or_else(|| format!("Error: invalid -needs {text:?}; write TAGS:N, as in role=web:2"))
    });
    let (name, from, needs) = (String::new(), from.to_owned(), needs.collect::<Result<_, _>>()?);
    let [to, check, then] = ["to", "check", "then"].map(|name| flags.text(name));
    let [wait, wait_max, timeout] = ["wait", "wait-max", "timeout"].map(|name| flags.duration(name));
    let settings = TemplateSettings { name, from, to, needs, check, then, wait, wait_max, timeout };
    let template = settings.load().map_err(failed("Error"))?;
    template.source_error().map_or(Ok(()), Err).map_err(failed("Error"))?;
    Ok(template)
}

const STATE_ERROR: &str = "Error retrieving services and values";
/// Time between two requests that test whether the agent still responds.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);

struct Connection {
    client: Client,
    state: StateReader,
}

impl Connection {
    fn new(client: Client) -> Arc<Self> {
        Arc::new(Self { state: StateReader::new(client.clone()), client })
    }

    /// Requests what the template may use.
    async fn request_data(&self, template: &Template) -> Result<Data> {
        let request = async {
            let local = node_name(&self.client).await?.to_string();
            request_catalog(&self.client, local).await
        };
        let members = timeout(TIMEOUT, request).await;
        let (catalog, outages) =
            members.map_err(|_| format!("Error retrieving members: no response in {TIMEOUT:?}"))??;

        // The values can take many responses, so only a silent agent ends the wait.
        let state = tokio::select! {
            state = self.state.read(template) => state.map_err(failed(STATE_ERROR))?,
            () = self.silence() => return Err(format!("{STATE_ERROR}: no response in {TIMEOUT:?}").into()),
        };
        Ok(Data { catalog: Arc::new(catalog), outages, state: Arc::new(state) })
    }

    /// Returns when the agent has not answered a request within [`TIMEOUT`].
    async fn silence(&self) {
        loop {
            sleep(PROBE_INTERVAL).await;
            if timeout(TIMEOUT, self.client.stats()).await.is_err() {
                return;
            }
        }
    }
}

struct RemoteAgent(watch::Sender<Latest>);

/// The connection to an agent, and its latest data.
#[derive(Clone)]
struct Latest {
    connection: Arc<Connection>,
    data: Arc<Data>,
    reachability_changes: u64,
}

#[derive(Clone, PartialEq)]
struct Data {
    catalog: Arc<Catalog>,
    outages: Outages,
    state: Arc<SharedState>,
}

impl RemoteAgent {
    /// Requests the data again and again, and reports each change. Reconnects after an error.
    async fn poll(&self, flags: &Flags, template: &Template, changed: watch::Sender<()>) {
        let mut pause = POLL_INTERVAL;
        loop {
            sleep(pause).await;
            let old = self.0.borrow().clone();
            let (mut connection, start) = (old.connection, Instant::now());
            let (mut data, has_reconnected) = match connection.request_data(template).await {
                Ok(data) => {
                    pause = (start.elapsed() * POLL_FACTOR).clamp(POLL_INTERVAL, TIMEOUT);
                    (data, false)
                }
                Err(_) => (recover(flags, template, &mut connection).await, true),
            };
            // An agent that leaves must not remove its node from the file.
            if data.catalog.local_entry().is_some_and(|local| local.status() != serfdom::Status::Alive) {
                continue;
            }
            // HashiCorp's agent lists only itself after a restart, until it has joined again.
            let before = &old.data.catalog;
            let expects_others = before.awaits_join || has_reconnected && before.entries.len() > 1;
            if expects_others && data.catalog.entries.len() <= 1 {
                Arc::make_mut(&mut data.catalog).awaits_join = true;
            }

            let has_changed = data != *old.data;
            let is_reachability_new = !data.outages.names().eq(old.data.outages.names());
            let reachability_changes = old.reachability_changes + u64::from(is_reachability_new);
            self.0.send_replace(Latest { connection, data: Arc::new(data), reachability_changes });
            changed.send_if_modified(|()| has_changed);
        }
    }

    /// Requests the services and values for a template that may use more than the last one. [`Self::poll`] reports errors.
    async fn refresh_state(&self, template: &Template) {
        let connection = self.0.borrow().connection.clone();
        if let Ok(Ok(state)) = timeout(TIMEOUT, connection.state.read(template)).await {
            self.0.send_modify(|latest| Arc::make_mut(&mut latest.data).state = Arc::new(state));
        }
    }
}

/// Replaces a lost connection. Returns the first data that the new one delivers.
async fn recover(flags: &Flags, template: &Template, connection: &mut Arc<Connection>) -> Data {
    let mut reported = String::new();
    loop {
        let attempt = async {
            *connection = Connection::new(reconnect(flags).await?);
            connection.request_data(template).await
        };
        match attempt.await {
            Ok(data) => {
                log_error("connected to the agent again");
                return data;
            }
            Err(Failure::Message(error)) if error != reported => {
                log_error(&format!("keeping the file until the agent returns: {error}"));
                reported = error;
            }
            Err(_) => {}
        }
        sleep(POLL_INTERVAL).await;
    }
}

impl Cluster for RemoteAgent {
    fn catalog(&self) -> Arc<Catalog> {
        self.0.borrow().data.catalog.clone()
    }

    fn snapshot(&self) -> Snapshot {
        let data = self.0.borrow().data.clone();
        Snapshot::with_state(&data.catalog, &data.outages, data.state.clone())
    }

    fn reachability_changes(&self) -> u64 {
        self.0.borrow().reachability_changes
    }

    async fn round_trips(&self) -> Result<RoundTrips, String> {
        let (client, catalog) = (self.0.borrow().connection.client.clone(), self.catalog());
        let mut coordinates = BTreeMap::new();
        for name in catalog.entries.iter().map(|entry| &entry.name) {
            let found =
                timeout(TIMEOUT, client.coordinate(name.clone())).await.map_err(|it| it.to_string())?;
            coordinates.extend(found.map_err(|error| error.to_string())?.map(|found| (name, found)));
        }
        let local = coordinates.get(&catalog.local);
        Ok(coordinates
            .iter()
            .filter_map(|(&name, it)| Some((name.clone(), local?.distance_to(it)?)))
            .collect())
    }
}
