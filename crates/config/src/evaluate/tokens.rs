//! The setting `tokens`.

use crate::collector::Collector;
use crate::settings::Settings;
use crate::tokens::{Token, hash};

pub(super) fn evaluate(collector: &mut Collector, settings: &Settings) -> Vec<Token> {
    let tokens: Vec<Token> = collector.values().get("tokens");
    if !tokens.is_empty() && settings.rpc_auth.is_empty() && collector.is_complete() {
        let text = "Invalid tokens: without 'rpc_auth', clients need no token";
        collector.reject("tokens", text, "set 'rpc_auth' too");
    }

    for (index, token) in tokens.iter().enumerate() {
        if let Some(problem) = problem(token, &tokens[..index], &settings.rpc_auth) {
            collector.reject(&format!("tokens[{index}]"), format!("Invalid token: {problem}"), "");
        } else if let Some(warning) = token.warning() {
            collector.warn(&format!("tokens[{index}]"), warning);
        }
    }
    tokens
}

fn problem(token: &Token, earlier: &[Token], rpc_auth: &str) -> Option<String> {
    if let Err(error) = token.validate() {
        return Some(error.to_string());
    }

    let name = &token.name;
    let remedy = "create another one with `serf token`";
    if earlier.iter().any(|other| other.name == *name) {
        Some(format!("two tokens have the name '{name}'; rename one"))
    } else if earlier.iter().any(|other| other.sha256.eq_ignore_ascii_case(&token.sha256)) {
        Some(format!("'{name}' has the secret of another token; {remedy}"))
    } else if token.has_hash(&hash(rpc_auth.as_bytes())) {
        Some(format!("the secret of '{name}' is 'rpc_auth', which has all rights; {remedy}"))
    } else {
        None
    }
}
