//! The slips that make a query reach all members.

use serfdom_client::Client;
use serfdom_client::message::QueryRequest;
use serfdom_discovery::shell::shell_word;

use crate::command::Result;
use crate::flags::Flags;
use crate::output::{Output, warn};
use crate::slips::{is_hashicorp_script, refusal};

/// The position of the payload among the arguments.
const PAYLOAD: usize = 1;

const HASHICORP_FLAGS: [&str; 6] = ["format", "no-ack", "node", "relay-factor", "tag", "timeout"];

/// An empty expression matches every value. It usually comes from a variable that isn't set.
pub(super) fn check_tags(query: &QueryRequest, flags: &Flags, out: &Output) -> Result {
    let mut tags = query.filter_tags.iter().flatten();
    let Some((key, _)) = tags.find(|(_, expression)| expression.is_empty()) else { return Ok(()) };

    let doubt = format!("-tag {key}= has no value, and would select every member");
    if is_hashicorp_script(flags, &HASHICORP_FLAGS, out) {
        warn(&doubt);
        return Ok(());
    }
    Err(refusal(&doubt, &format!("If you mean that, write -tag {}.", shell_word(format!("{key}=.*")))))
}

/// `serf query reboot web-2` looks as if it selected that member, as `serf history web-2` does.
pub(super) async fn check_payload(agent: &Client, flags: &Flags, out: &Output) -> Result {
    let Some(payload) = flags.arguments.get(PAYLOAD) else { return Ok(()) };
    let is_meant = flags.is_literal(PAYLOAD) || flags.given("node").is_some();
    // A script that nothing may stop doesn't pay for a list of all members.
    if is_meant || is_hashicorp_script(flags, &HASHICORP_FLAGS, out) {
        return Ok(());
    }
    if !agent.members().await.unwrap_or_default().iter().any(|member| member.name == *payload) {
        return Ok(());
    }

    let doubt = format!("'{payload}' is the payload of the query, and doesn't select that member");
    let way_out = format!(
        "To query only that member, put -node={} before the query's name. To send it as the payload, put -- before it.",
        shell_word(payload)
    );
    Err(refusal(&doubt, &way_out))
}
