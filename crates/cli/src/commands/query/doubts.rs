//! The slips that make a query reach all members.

use serfdom_client::Client;
use serfdom_client::message::QueryRequest;
use serfdom_discovery::shell::shell_word;

use crate::command::Result;
use crate::flags::Flags;
use crate::output::{Output, escape_control};
use crate::slips::stop_or_warn;

/// The position of the payload among the arguments.
const PAYLOAD: usize = 1;

/// An empty expression matches every value. It usually comes from a variable that isn't set.
pub(super) fn check_tags(query: &QueryRequest, is_rolling: bool, out: &Output) -> Result {
    let mut tags = query.filter_tags.iter().flatten();
    let Some((key, _)) = tags.find(|(_, expression)| expression.is_empty()) else { return Ok(()) };

    let doubt = format!("-tag {key}= has no value, and would select every member");
    let way_out = format!("If you mean that, write -tag {}.", shell_word(format!("{key}=.*")));
    if is_rolling {
        return Err(escape_control(format!("Error: {doubt}, so nothing was done. {way_out}")).into());
    }
    stop_or_warn(&doubt, &escape_control(way_out), out)
}

/// `serf query reboot web-2` looks as if it selected that member, as `serf history web-2` does.
pub(super) async fn check_payload(agent: &Client, flags: &Flags, out: &Output) -> Result {
    let Some(payload) = flags.arguments.get(PAYLOAD) else { return Ok(()) };
    // A plain query in a script doesn't pay for a list of all members.
    let is_checked = out.is_terminal || flags.given("at-a-time").is_some() || flags.is_on("results");
    if !is_checked || flags.is_literal(PAYLOAD) || flags.given("node").is_some() {
        return Ok(());
    }
    if !agent.members().await.unwrap_or_default().iter().any(|member| member.name == *payload) {
        return Ok(());
    }

    let doubt = format!("'{payload}' is the payload of the query, and doesn't select that member");
    let way_out = format!(
        "To query only that member, put -node={} before the query's name. To send it as the payload, put -- before it.",
        escape_control(shell_word(payload))
    );
    stop_or_warn(&doubt, &way_out, out)
}
