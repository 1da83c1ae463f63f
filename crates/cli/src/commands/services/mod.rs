//! `serf services`: lists and watches the services of the cluster, and changes those of the agent's node.

mod list;
mod watch;

use serfdom_agent::remote::CallError;
use serfdom_agent::remote::services::Selection;

use super::*;

pub(crate) const COMMAND: Command = Command {
    name: "services",
    synopsis: "List, watch and register services",
    usage: "[options] [ACTION] [ARGUMENT]",
    about: "Show the services of the cluster, or change those of the agent's node. The actions are:\n\
        `list [NAME]` lists all services, or the instances of one with their status. It is the default action, so \
        the word is needed only for a service that has the name of an action.\n\
        `watch [NAME]` prints the current instances, and then each change, until interrupted.",
    #[rustfmt::skip]
    flags: &[
        FORMAT,
        Flag::list("tag", "TAG").help("Show only instances with this tag."),
    ],
    has_trailing_flags: true,
    document: r#"[{"name": "web", "instances": 3, "available": 2, "tags": ["v2"]}]"#,
    output: "With NAME, the JSON is a list of instances. Each has `name`, `id`, `node`, `addr`, `port`, `weight`, `tags`, \
        `meta`, `status`, `available` and `checks`. `status` is the first of these that applies: `failed`, `leaving`, \
        `drained`, `failing`, `unreachable` or `passing`.\n\
        `watch` prints one line for each change. In JSON, it has `instance` and `event`: `added`, `changed` or \
        `removed`. The event `synced` follows the current instances. The command reads the instances four times a \
        second, or less often in a large cluster, so it can miss a short change.",
    failure: "No member has the service NAME, or the agent was not reached, has no services, or rejected the request.",
    examples: &[
        ("serf services", "List the services, with the number of available instances."),
        ("serf services web", "Find out which instance is missing, and why."),
        ("serf services watch web", "Follow a deployment."),
    ],
    run: |flags, out| block_on(run(flags, out)),
    ..Command::PLAIN
};

async fn run(flags: &Flags, out: &mut Output) -> Result {
    let words: Vec<_> = flags.arguments.iter().map(Text::to_string).collect();
    let words: Vec<_> = words.iter().map(String::as_str).collect();

    match words[..] {
        ["watch", ref name @ ..] => watch::run(&selection(name, flags)?, flags, out).await,
        ["list", ref name @ ..] | ref name => list::run(&selection(name, flags)?, flags, out).await,
    }
}

/// The instances that the optional name and `-tag` select.
fn selection(arguments: &[&str], flags: &Flags) -> Result<Selection> {
    let name = match arguments {
        [] => None,
        [""] => return Err(Failure::Usage("The name of the service is empty.".into())),
        [name] => Some((*name).to_owned()),
        _ => return Err(Failure::Usage("Name at most one service.".into())),
    };
    Ok(Selection::new(name, flags.list(&["tag"])))
}

/// Waits for the result of a call. `what` is the start of an error.
pub(super) async fn request<T>(what: &str, call: impl Future<Output = Result<T, CallError>>) -> Result<T> {
    match timeout(TIMEOUT, call).await {
        Ok(result) => result.map_err(|error| format!("{what}: {}", escape_control(error.to_string())).into()),
        Err(_) => Err(format!("{what}: no response within {TIMEOUT:?}").into()),
    }
}
