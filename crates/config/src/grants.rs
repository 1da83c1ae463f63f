//! The commands that refusals name. They only answer the agent's own clients: another member's request may be an attack,
//! so its refusal must not invite anybody to allow it.

use serfdom::trust::{Right, TrustError};
use serfdom::{Error, Failure};
use serfdom_discovery::shell::{shell_argument, shell_word};

/// In bytes. A longer name would push the end of the command out of a message.
const SHOWN_MAX: usize = 256;

/// What a command has to allow.
#[derive(Clone, Copy)]
pub(crate) enum Scope<'a> {
    Name(&'a [u8]),
    Prefix(&'a [u8]),
    Unknown,
}

/// Says how a token gets the right with this key.
pub(crate) fn for_token(token: &str, right: &str, scope: Scope<'_>) -> String {
    let (token, flag) = (shell_argument(token, "NAME"), flag(right, scope));
    format!("to grant it, run `serf token add {token} -extend {flag}` as root on the agent's machine")
}

/// The text of an error. If this node's role lacks a right, it also says how the role gets it.
pub fn with_grant(error: &TrustError) -> String {
    let TrustError::NotPermitted { role, right, name, .. } = error else { return error.to_string() };

    // The error has a prefix as `app/*`, which could also be one key. So a prefix gets the placeholder.
    let scope = Scope::Name(name.as_bytes());
    let (role, flag) = (shell_argument(role, "NAME"), flag(&right.to_string(), scope));
    let extent =
        if *right == Right::Maintain { ", and can then also reload and restart that member" } else { "" };
    format!(
        "{error}; use an admin machine instead, or to grant it, run `serf trust role {role} -add {flag}` on an admin \
         machine. Every machine with this role gets the right{extent}"
    )
}

/// Like [`with_grant`], for any error of this node.
pub fn node_error_text(error: &Error) -> String {
    match error {
        Error::Failed(Failure::Trust(cause @ TrustError::NotPermitted { .. })) => with_grant(cause),
        _ => error.to_string(),
    }
}

/// It has a placeholder if no pattern matches exactly that scope, so that the command never grants more.
fn flag(right: &str, scope: Scope<'_>) -> String {
    let is_literal =
        |text: &[u8]| text.len() <= SHOWN_MAX && !text.contains(&b'*') && str::from_utf8(text).is_ok();
    let pattern = match scope {
        Scope::Name(name) if is_literal(name) && !name.is_empty() => shell_word(name),
        Scope::Prefix(prefix) if is_literal(prefix) => shell_word([prefix, b"*"].concat()),
        _ => "PATTERN".to_owned(),
    };
    format!("-{}={pattern}", right.replace('_', "-"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flag_never_grants_more_than_was_refused() {
        for (scope, expected) in [
            (Scope::Name(b"app/x"), "-read-value=app/x"),
            (Scope::Name(b"a b; c"), "-read-value='a b; c'"),
            (Scope::Prefix(b"app/"), "-read-value='app/*'"),
            (Scope::Name(b"app/*"), "-read-value=PATTERN"),
            (Scope::Name(b""), "-read-value=PATTERN"),
            (Scope::Unknown, "-read-value=PATTERN"),
        ] {
            assert_eq!(flag("read_value", scope), expected);
        }
    }
}
