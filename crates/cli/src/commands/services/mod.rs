//! `serf services`: lists and watches the services of the cluster, sets their weights, and changes those of the agent's node.

mod list;
mod register;
mod watch;
mod weight;

use serfdom_client::remote::CallError;
use serfdom_client::remote::services::{self, Selection};

use super::*;

pub(crate) const COMMAND: Command = Command {
    name: "services",
    synopsis: "List, watch and register services",
    usage: "[options] [ACTION] [ARGUMENT...]",
    about: "Show the services of the cluster, or change those of the agent's node. The actions are:\n\
        `list [NAME]` lists all services, or the instances of one with their status. It is the default action, so \
        the word is needed only for a service that has the name of an action.\n\
        `watch [NAME]` prints the current instances, and then each change, until interrupted.\n\
        `register FILE` registers the services in a JSON file, or in standard input if FILE is -. It has one service, a \
        list, or a configuration with `services`. Without FILE, flags describe one service. A service replaces a \
        registered one with the same ID. Only the agent's configuration can have checks with `run`.\n\
        `deregister ID` removes a registered service.\n\
        `pass ID` and `fail ID` report the result of a check that has a `ttl`.\n\
        `weight ID WEIGHT` sets the weight of one service of this node, or of the member that -node names. WEIGHT is a \
        number from 0 to 65535, or `reset` for the weight of its definition. With 0, the instance counts as drained.\n\
        `weight NAME TAG=WEIGHT...` sets the weight of each instance of NAME that has TAG, on all members.",
    #[rustfmt::skip]
    flags: &[
        FORMAT,
        Flag::list("tag", "TAG").help("Show only instances with this tag. With register, give the service this tag."),
        Flag::switch("local").help("Show only the local instances: the nearest group of members that has enough."),
        Flag::text("name", "NAME").help("Register a service with this name."),
        Flag::text("port", "PORT").help("Register the service with this port."),
        Flag::text("id", "ID").help("Register the service with this ID instead of its name."),
        Flag::text("address", "IP").help("Register the service with this address instead of the node's."),
        Flag::text("weight", "N").help("Give the service this share of the traffic, from 1 to 65535, instead of 1."),
        Flag::list("meta", "KEY=VALUE").help("Give the service this metadata."),
        Flag::text("http", "URL").help("Check the service with requests to this URL."),
        Flag::text("tcp", "HOST:PORT").help("Check the service with connections to this address."),
        Flag::text("grpc", "TARGET").help("Check the service with gRPC health calls to HOST:PORT or HOST:PORT/SERVICE."),
        Flag::switch("grpc-tls").help("Use TLS for -grpc."),
        Flag::duration("every").help("Make an attempt of -http, -tcp and -grpc at this interval, instead of 5s."),
        Flag::duration("timeout").help("Let an attempt fail after this time, instead of 5s."),
        Flag::text("falls", "N").help("Let a check fail after this many failed attempts in a row, instead of 3."),
        Flag::text("rises", "N").help("Let it pass again after this many successful attempts in a row, instead of 2."),
        Flag::duration("ttl").help("Let the service fail if it does not report `pass` for this long."),
        Flag::duration("remove-after").help("Remove the service when one of its checks has failed for this long."),
        Flag::text("check", "NAME").help("With pass and fail, report only for the check with this name."),
        Flag::text("note", "TEXT").help("With fail, show this text as the error of the check on all members."),
        Flag::text("node", "NODE").help("With weight, change only the member with this name."),
        Flag::switch("allow-outage").help("With weight, set 0 even if no available instance remains."),
    ],
    has_trailing_flags: true,
    document: r#"[{"name": "web", "instances": 3, "available": 2, "tags": ["v2"]}]"#,
    output: "With NAME, the JSON is a list of instances. Each has `name`, `id`, `node`, `addr`, `port`, `weight`, `tags`, \
        `meta`, `status`, `available` and `checks`. `status` is the first of these that applies: `failed`, `leaving`, \
        `drained`, `failing`, `unreachable` or `passing`.\n\
        A terminal shows the weights after the status, unless all are 1.\n\
        If the agent has a site, each instance also has `site`. The text then ends with the groups for local answers, \
        and marks the one in use.\n\
        `watch` prints one line for each change. In JSON, it has `instance` and `event`: `added`, `changed` or \
        `removed`. The event `synced` follows the current instances. The command reads the instances four times a \
        second, or less often in a large cluster, so it can miss a short change.\n\
        The other actions print one line for each service. In JSON, it has `id`, and with `weight` also `node` and \
        `weight`. Warnings go to standard error.",
    failure: "NAME or ID is unknown, a service is invalid, or the agent was not reached or rejected the request. \
        `register` validates a whole file first. If the agent then rejects a service, the earlier ones stay. `weight` \
        also fails if it has not changed each selected instance.",
    examples: &[
        ("serf services", "List the services, with the number of available instances."),
        ("serf services web", "Find out which instance is missing, and why."),
        ("serf services watch web", "Follow a deployment."),
        ("serf services weight web blue=9 green=1", "Shift traffic between the instances with these tags."),
        ("serf services weight -node=web-2 web 0", "Send no traffic to one instance."),
        ("serf services register -name=web -port=80 -http=http://127.0.0.1/health", "Register a web server."),
        (
            "serf services register -name=jobs -port=9000 -ttl=30s -remove-after=10m",
            "Register a service that must run `serf services pass jobs` at least every 30 s.",
        ),
        (
            "serf services fail jobs -note='no database'",
            "Take it out of service discovery until it passes again.",
        ),
    ],
    run: |flags, out| block_on(run(flags, out)),
    ..Command::PLAIN
};

/// The actions, each with its own flags.
const ACTIONS: [(&str, &[&str]); 7] = [
    ("list", &["tag", "local"]),
    ("watch", &["tag", "local"]),
    ("register", register::FLAGS),
    ("deregister", &[]),
    ("pass", &["check"]),
    ("fail", &["check", "note"]),
    ("weight", &["node", "allow-outage"]),
];

async fn run(flags: &Flags, out: &mut Output) -> Result {
    let words: Vec<_> = flags.arguments.iter().map(Text::to_string).collect();
    let words: Vec<_> = words.iter().map(String::as_str).collect();

    let (action, arguments) = match words[..] {
        // Version 0.1.0 lists a service with this name.
        ["weight"] if flags.given("node").is_none() => {
            reject_other_flags("list", flags)?;
            return list::run(&selection(&words, flags)?, flags, out)
                .await
                .inspect_err(|_| note(weight::FORMS));
        }
        [action, ref arguments @ ..] if ACTIONS.iter().any(|(name, _)| *name == action) => {
            (action, arguments)
        }
        [unknown, _, ..] => return Err(unknown_action(unknown)),
        _ => ("list", &words[..]),
    };
    reject_other_flags(action, flags)?;

    match action {
        "list" => list::run(&selection(arguments, flags)?, flags, out).await,
        "watch" => watch::run(&selection(arguments, flags)?, flags, out).await,
        "register" => register::run(arguments, flags, out).await,
        "weight" => weight::run(arguments, flags, out).await,
        _ => change(action, arguments, flags, out).await,
    }
}

/// The words for the shell's completion after these. `None` stands for the names of files.
pub(super) fn completions(before: &[String]) -> Option<Vec<(String, &'static str)>> {
    match before.iter().find(|word| ACTIONS.iter().any(|(action, _)| action == word)) {
        None => Some(ACTIONS.iter().map(|(action, _)| ((*action).to_owned(), "")).collect()),
        Some(action) if action == "register" => None,
        Some(_) => Some(Vec::new()),
    }
}

fn unknown_action(word: &str) -> Failure {
    let meant = nearest(word, ACTIONS.map(|(name, _)| name));
    let hint = meant.map(|meant| format!(" Did you mean '{meant}'?")).unwrap_or_default();
    Failure::Usage(format!("There is no action '{}'.{hint}", escape_control(word)))
}

/// A flag of another action would have no effect, as in `serf services -name=web`.
fn reject_other_flags(action: &str, flags: &Flags) -> Result {
    let own = ACTIONS.iter().filter(|(name, _)| *name == action).flat_map(|(_, names)| *names);
    let own: Vec<_> = own.collect();

    for (other, names) in ACTIONS {
        if let Some(name) = names.iter().find(|name| flags.given(name).is_some() && !own.contains(name)) {
            return Err(Failure::Usage(format!(
                "-{name} is a flag of `serf services {other}`, not of `{action}`."
            )));
        }
    }
    Ok(())
}

/// Runs `deregister`, `pass` or `fail`.
async fn change(action: &str, arguments: &[&str], flags: &Flags, out: &mut Output) -> Result {
    let [id] = arguments else { return Err(Failure::Usage(format!("Write `serf services {action} ID`."))) };
    let agent = connect(flags).await?;

    let text = if action == "deregister" {
        let applied = request("Error deregistering the service", services::deregister(&agent, id)).await?;
        applied.warning.iter().for_each(|warning| info::warn(warning));
        out.with_name("Deregistered the service '", id, "'")
    } else {
        let result = if action == "pass" { Ok(()) } else { Err(flags.text("note")) };
        let check = flags.given_text("check");
        request("Error reporting the result", services::report(&agent, id, check.as_deref(), result)).await?;
        out.with_name(&format!("Reported '{action}' for the service '"), id, "'")
    };
    out.record(text, &json!({"id": id}));
    Ok(())
}

/// The instances that the optional name, `-tag` and `-local` select.
fn selection(arguments: &[&str], flags: &Flags) -> Result<Selection> {
    let name = match arguments {
        [] => None,
        [""] => return Err(Failure::Usage("The name of the service is empty.".into())),
        [name] => Some((*name).to_owned()),
        _ => return Err(Failure::Usage("Name at most one service.".into())),
    };

    let mut selection = Selection::new(name, flags.list(&["tag"]));
    selection.local = flags.is_on("local");
    Ok(selection)
}

/// Waits for the result of a call. `what` is the start of an error.
pub(super) async fn request<T>(what: &str, call: impl Future<Output = Result<T, CallError>>) -> Result<T> {
    match timeout(TIMEOUT, call).await {
        Ok(result) => result.map_err(|error| format!("{what}: {}", escape_control(error.to_string())).into()),
        Err(_) => Err(format!("{what}: no response within {TIMEOUT:?}").into()),
    }
}
