//! `serf services`: lists and watches the services of the cluster, sets their weights, and changes those of the agent's node.

mod list;
mod minimum;
mod register;
mod subcommands;
mod watch;
mod weight;

use serde_json::json;
use serfdom_client::Text;
use serfdom_client::remote::services::{ForgetService, Selection};
use serfdom_client::remote::{send, services};
use serfdom_support::text::nearest;

use self::subcommands::SUBCOMMANDS;
use crate::command::{Command, Failure, Result};
use crate::connect::{await_call, block_on, connect};
use crate::flags::{Flag, Flags};
use crate::output::{FORMAT, Output, escape_control, note, warn};
use crate::preview::DRY_RUN;
use crate::selector::{NODE, WHERE};

pub(crate) const COMMAND: Command = Command {
    name: "services",
    synopsis: "List, watch and register services",
    usage: "[options] [SUBCOMMAND] [ARGUMENT...]",
    about: "See which services run in the cluster, register your own, and shift traffic between them. A \
        service is a name and a port, and each running copy of it is an instance.",
    subcommands: SUBCOMMANDS,
    flags: &[
        FORMAT,
        Flag::list("tag", "TAG").help("A service tag to filter by or, when registering, to add."),
        Flag::switch("local").help("Only show the nearest group of members that has enough instances."),
        Flag::text("name", "NAME").help("The name of the service."),
        Flag::text("port", "PORT").help("The port that the service listens on."),
        Flag::text("id", "ID").help("The ID of this instance, if it differs from the name."),
        Flag::text("address", "IP").help("The address of the service, if it differs from the node's."),
        Flag::text("weight", "N").help("The relative share of traffic, from 1 (the default) to 65535."),
        Flag::list("meta", "KEY=VALUE").help("Attach this metadata to the service."),
        Flag::list("http", "URL").help("Add a health check that requests this URL."),
        Flag::list("header", "NAME=VALUE").help("Send this header with each -http request."),
        Flag::list("tcp", "HOST:PORT").help("Add a health check that connects to this address."),
        Flag::list("grpc", "TARGET").help("Add a gRPC health check for HOST:PORT or HOST:PORT/SERVICE."),
        Flag::switch("grpc-tls").help("Use TLS for -grpc."),
        Flag::duration("every").help("How often to run the -http, -tcp and -grpc checks (5s by default)."),
        Flag::duration("timeout").help("How long each attempt may take (5s by default)."),
        Flag::text("falls", "N").help("Mark a check as failing after N failures in a row (by default 3). Unless you set it above 1, an instance that others can replace leaves sooner."),
        Flag::text("rises", "N").help("Mark a check as passing after N successes in a row (2 by default)."),
        Flag::duration("ttl").help("Add a check that fails unless `serf services pass` is run this often."),
        Flag::duration("remove-after")
            .help("Deregister the service once a check has been failing for this long."),
        Flag::text("check", "NAME").help("Only report on the check with this name."),
        Flag::text("note", "TEXT").help("Say what went wrong. All members show this as the check's error."),
        NODE,
        WHERE,
        DRY_RUN,
        Flag::switch("allow-outage")
            .help("Allow a weight of 0 even if it leaves no instance available, or fewer than the minimum."),
        Flag::switch("cluster").help("Reset the weights of the service NAME on all members."),
    ],
    has_trailing_flags: true,
    document: r#"[{"name": "web", "instances": 3, "available": 2, "tags": ["v2"]}]"#,
    failure: "The subcommand failed, or the agent could not be reached.",
    examples: &[
        ("serf services", "See how many instances of each service are available."),
        ("serf services web", "Find out which instances are out of rotation, and why."),
        ("serf services register -name=web -port=80", "Register a web server on this node."),
    ],
    run: |flags, out| block_on(run(flags, out)),
    ..Command::PLAIN
};

async fn run(flags: &Flags, out: &mut Output) -> Result {
    let words: Vec<_> = flags.arguments.iter().map(Text::to_string).collect();
    let words: Vec<_> = words.iter().map(String::as_str).collect();

    let (action, arguments) = match words[..] {
        // Earlier releases list the services with these names.
        ["weight"] if flags.given("node").is_none() => {
            COMMAND.check_flags("list", flags)?;
            return list::run(&selection(&words, flags)?, flags, out)
                .await
                .inspect_err(|_| note(weight::FORMS));
        }
        ["forget" | "minimum"] => ("list", &words[..]),
        [action, ref arguments @ ..] if COMMAND.subcommand(action).is_some() => (action, arguments),
        [unknown, _, ..] => return Err(unknown_action(unknown)),
        _ => ("list", &words[..]),
    };
    COMMAND.check_flags(action, flags)?;

    match action {
        "list" => list::run(&selection(arguments, flags)?, flags, out).await,
        "watch" => watch::run(&selection(arguments, flags)?, flags, out).await,
        "register" => register::run(arguments, flags, out).await,
        "weight" => weight::run(arguments, flags, out).await,
        "minimum" => minimum::run(arguments, flags, out).await,
        "forget" => forget(arguments, flags, out).await,
        _ => change(action, arguments, flags, out).await,
    }
}

fn unknown_action(word: &str) -> Failure {
    let meant = nearest(word, SUBCOMMANDS.iter().map(|subcommand| subcommand.name));
    let hint = meant.map(|meant| format!(" Did you mean '{meant}'?")).unwrap_or_default();
    Failure::Usage(format!("There is no subcommand '{}'.{hint}", escape_control(word)))
}

async fn forget(arguments: &[&str], flags: &Flags, out: &mut Output) -> Result {
    let name = match arguments {
        [name] if !name.is_empty() => name,
        _ => return Err(Failure::Usage("Write `serf services forget NAME`.".into())),
    };
    let agent = connect(flags).await?;

    await_call("Error forgetting the service", send::<ForgetService>(&agent, &(*name).to_owned())).await?;
    let text = out.with_name("The service '", name, "' is no longer missed");
    out.record(text, &json!({"name": name}));
    Ok(())
}

/// Runs `deregister`, `pass` or `fail`.
async fn change(action: &str, arguments: &[&str], flags: &Flags, out: &mut Output) -> Result {
    let [id] = arguments else { return Err(Failure::Usage(format!("Write `serf services {action} ID`."))) };
    let agent = connect(flags).await?;

    let text = if action == "deregister" {
        let applied = await_call("Error deregistering the service", services::deregister(&agent, id)).await?;
        applied.warning.iter().for_each(|warning| warn(warning));
        out.with_name("Deregistered the service '", id, "'")
    } else {
        let result = if action == "pass" { Ok(()) } else { Err(flags.text("note")) };
        let check = flags.given_text("check");
        await_call("Error reporting the result", services::report(&agent, id, check.as_deref(), result))
            .await?;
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
