//! `serf render`: renders a template from the cluster of an agent, once or after each change.

mod remote_agent;
mod supervision;

use serfdom_agent::templates::{Cluster, Template, TemplateError, TemplateSettings, follow, update};
use serfdom_client::remote::{if_supported, send};
use serfdom_support::platform::{SignalKind, listen_for};
use serfdom_templates::reporter::{ForgetTemplate, TemplateReporter};
use tokio::sync::watch;
use tokio::time::timeout;

use self::remote_agent::{PROBE_INTERVAL, RemoteAgent};
use crate::catalog::require_complete;
use crate::command::{Command, Failure, Result, failed};
use crate::connect::{await_call, block_on, connect, connect_to_read, interruptible, reconnect};
use crate::flags::{Flag, Flags};
use crate::output::{Output, log_error, warn, with_time};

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
        Send SIGHUP to reload the template. Unless you use -once, `serf status` reports failed updates, and also when \
        this command is no longer running. Ctrl-C, -forget and a SIGTERM outside a service manager retire the file instead.",
    #[rustfmt::skip]
    flags: &[
        Flag::text("to", "PATH").help("Write the result to this file."),
        Flag::text("mode", "OCTAL").help("Give the file this mode if it doesn't exist yet, instead of 0644. An existing \
            file keeps its mode."),
        Flag::list("needs", "TAGS:N")
            .help("Keep the old file while fewer than N available members have these tags, as in role=web:2. \
                With service=NAME, count the instances of that service."),
        Flag::text("check", "SCRIPT")
            .help("Validate the new file with this shell command, and keep the old file if it fails. The \
                new file's path is in $SERF_FILE."),
        Flag::text("then", "SCRIPT").help("Run this shell command whenever the file changes. It is retried \
            if it fails, but after a timeout it waits for the next change."),
        Flag::duration("wait").or("500ms")
            .help("Wait until the cluster has been quiet for this long before updating. If this is 500ms \
                or less, a change in a member's reachability skips the wait."),
        Flag::duration("wait-max").or("5s").help("Never delay an update for longer than this."),
        Flag::duration("timeout").or("30s").help("Kill the -check and -then commands if they run longer \
            than this."),
        Flag::switch("once").help("Update the file once and exit."),
        Flag::switch("forget").help("Tell the agent that the file in -to is retired, which ends the error renderer-stopped. \
            This needs no template."),
        Flag::switch("dry").help("Print the result and exit, without writing a file or running any commands. Same as -dry-run."),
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

async fn run(flags: &Flags, out: &mut Output) -> Result {
    if flags.is_on("forget") {
        return forget(flags, out).await;
    }

    // A script that has started this command may be gone later.
    let is_service = supervision::is_service();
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
        out.text(template.render(&agent).await.map_err(failed("Error"))?);
        template.warning().inspect(|warning| warn(warning));
        return Ok(());
    }
    let code = u8::from(flags.is_on("once"));
    let mut terminate = listen_for(SignalKind::Terminate).map_err(failed("Error waiting for signals"))?;
    // A dropped update kills its command and removes its new file.
    let (result, is_expected) = tokio::select! {
        result = interruptible(write([template], &agent, flags, out), Failure::Exit(code)) => (result, false),
        _ = terminate.recv() => (Err(Failure::Exit(code)), is_service),
    };

    // Whoever ends the command by hand or from a script is done with the file, but the agent goes on expecting a service.
    if matches!(result, Err(Failure::Exit(0))) && !is_expected {
        TemplateReporter::new(&flags.text("to")).send(&agent.client()).await;
    }
    result
}

async fn forget(flags: &Flags, out: &mut Output) -> Result {
    if flags.text("to").is_empty() || flags.is_on("dry") {
        return Err(Failure::Usage("-forget needs the file in -to, and has no dry run.".into()));
    }

    let file = TemplateReporter::new(&flags.text("to")).file().to_owned();
    let agent = connect(flags).await?;
    match await_call("Error", async { if_supported(send::<ForgetTemplate>(&agent, &file).await) }).await? {
        Some(true) => {
            out.line(format!("The agent no longer expects updates of {file}."));
            Ok(())
        }
        // A script may have ended the renderer just before, which has retired the file already.
        Some(false) => {
            warn(&format!(
                "the agent knows no renderer for {file}; `serf status` names those that have stopped"
            ));
            Ok(())
        }
        None => {
            Err("Error: this agent is older than 0.5.0, so `serf reload` makes it forget a stopped renderer"
                .into())
        }
    }
}

async fn start(flags: &Flags, prints: bool) -> Result<(Template, RemoteAgent)> {
    let template = load(flags)?;
    let client = if prints { connect_to_read(flags).await? } else { connect(flags).await? };
    let agent = RemoteAgent::new(client, &template).await?;
    Ok((template, agent))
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
        group[0].warning().inspect(|warning| warn(warning));
        let text = group[0].describe(&outcome);
        return outcome.map(|_| out.line(&text)).map_err(|_| failed("Error")(text));
    }

    let reporter = TemplateReporter::new(&flags.text("to"));
    tokio::select! {
        result = keep_up_to_date(group, agent, &reporter, flags, out) => result,
        () = reporter.run(|| agent.client()) => Ok(()),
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
            reporter.set_with_warning(
                reload_error.as_ref().or_else(|| outcome.as_ref().err()),
                template.warning(),
            );
            if let Some(warning) = template.new_warning() {
                log_error(&format!("warning: {warning}"));
            }
            match outcome {
                _ if !is_news => {}
                Ok(_) => out.line(with_time(&template.describe(outcome))),
                Err(_) => log_error(&template.describe(outcome)),
            }
        });
        let watch_until_hangup = async {
            tokio::select! {
                () = agent.watch(flags, &group[0], changed) => {}
                _ = hangup.recv() => {}
            }
        };
        tokio::join!(follow, watch_until_hangup);

        reload_error = None;
        match load(flags) {
            Err(Failure::Message(error)) => {
                let error = format!("{error}; keeping the old template");
                log_error(&error);
                reload_error = Some(as_template_error(&error));
            }
            template => {
                let template = template?;
                template.continue_from(&group[0]);
                group = [template];
            }
        }
        // A new template may use other data, so it needs a new connection. `watch` reports errors.
        let _ = agent.reconnect(flags, &group[0]).await;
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
    let [to, mode, check, then] = ["to", "mode", "check", "then"].map(|name| flags.text(name));
    let [wait, wait_max, timeout] = ["wait", "wait-max", "timeout"].map(|name| flags.duration(name));
    let settings = TemplateSettings { name, from, to, mode, needs, check, then, wait, wait_max, timeout };
    let template = settings.load().map_err(failed("Error"))?;
    template.source_error().map_or(Ok(()), Err).map_err(failed("Error"))?;
    Ok(template)
}
