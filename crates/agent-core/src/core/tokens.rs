//! The tokens that the agent accepts besides `rpc_auth`.

use std::sync::Arc;

use serfdom_config::tokens::{Token, hash};
use serfdom_support::logging::log_limiter::LogLimiter;
use tokio::sync::watch;

/// The setting `tokens`, as of the last reload.
pub struct Tokens {
    list: watch::Sender<Vec<Arc<Token>>>,
    /// For the requests that a token has no right to.
    pub(crate) refusals: LogLimiter,
}

impl Tokens {
    pub(super) fn new(tokens: &[Token]) -> Self {
        Self {
            list: watch::Sender::new(shared(tokens)),
            refusals: LogLimiter::new("agent", log::Level::Warn),
        }
    }

    pub fn replace(&self, tokens: &[Token]) {
        self.list.send_replace(shared(tokens));
    }

    /// The token with this secret. An empty secret has none.
    pub fn find(&self, secret: &[u8]) -> Option<Arc<Token>> {
        if secret.is_empty() {
            return None;
        }

        let sent = hash(secret);
        self.list.borrow().iter().find(|token| token.has_hash(&sent)).cloned()
    }

    /// Waits until a reload has removed or changed a token.
    pub(crate) async fn removed(&self, token: &Arc<Token>) {
        let mut lists = self.list.subscribe();
        let _ = lists.wait_for(|list| !list.contains(token)).await;
    }
}

fn shared(tokens: &[Token]) -> Vec<Arc<Token>> {
    tokens.iter().cloned().map(Arc::new).collect()
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use serfdom_config::tokens::token_entry;

    use super::*;

    fn token(secret: &str, event: &str) -> Token {
        let entry = token_entry("ci", secret, &[("event", vec![event.to_owned()])]).expect("valid");
        serde_json::from_str(&entry).expect("an entry")
    }

    #[tokio::test]
    async fn changed_token_counts_as_removed() {
        let tokens = Tokens::new(&[token("secret", "a")]);
        let found = tokens.find(b"secret").expect("listed");

        tokens.replace(&[token("other", "a"), token("secret", "a")]);
        assert_eq!(tokens.removed(&found).now_or_never(), None);

        tokens.replace(&[token("secret", "b")]);
        assert_eq!(tokens.removed(&found).now_or_never(), Some(()));
    }

    #[tokio::test]
    async fn empty_or_unknown_secret_has_no_token() {
        let tokens = Tokens::new(&[token("", "a"), token("secret", "a")]);

        assert_eq!(tokens.find(b""), None);
        assert_eq!(tokens.find(b"secre"), None);
        assert_eq!(tokens.find(hash(b"secret").as_bytes()), None);
    }
}
