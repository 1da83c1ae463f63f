//! What a deploy wants to see beyond checks that pass: an open port if there is no check, and a page behind each redirect.
//!
//! None of this takes a running server out of rotation. An agent only looks when it is asked to test its checks.

use serde::{Deserialize, Serialize};

use super::intent::Kind;

/// How to make a check that is redirected reach the application.
pub const REDIRECT_REMEDY: &str = r#"check a URL that answers itself, or add "headers": {"X-Forwarded-Proto": "https"} to a check that is sent to HTTPS"#;

/// What a test has found out about one instance with a `deploy` command. Older agents report none.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default)]
pub struct Proof {
    /// The name of the service, in lower case.
    pub service: String,
    /// Whether it has no check, but a TCP port that a deploy watches instead.
    pub has_port: bool,
    /// The error if that port accepts no connections.
    pub closed_port: Option<String>,
    /// Describes a check that is redirected to another scheme, host or port, unless another HTTP check gets a page.
    pub redirect: Option<String>,
    /// Describes a check whose redirects end in an error.
    pub broken_page: Option<String>,
}

impl Proof {
    /// Why the instance doesn't count as healthy in a deploy of this kind. Only a new version has to answer for its
    /// redirects, so that nothing stands in the way of a rollback.
    pub fn failure(&self, kind: Kind) -> Option<String> {
        if self.closed_port.is_some() || kind != Kind::Forward {
            return self.closed_port.clone();
        }

        let unproven = |redirect: &String| format!("{redirect}, which proves nothing; {REDIRECT_REMEDY}");
        self.broken_page.clone().or_else(|| self.redirect.as_ref().map(unproven))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn redirects_only_count_going_forward_and_a_closed_port_always() {
        let text = || Some("text".to_owned());
        for (proof, wanted) in [
            (Proof { has_port: true, ..Proof::default() }, [false, false, false]),
            (Proof { closed_port: text(), ..Proof::default() }, [true, true, true]),
            (Proof { redirect: text(), ..Proof::default() }, [true, false, false]),
            (Proof { broken_page: text(), ..Proof::default() }, [true, false, false]),
        ] {
            let kinds = [Kind::Forward, Kind::Rollback, Kind::CatchUp];
            assert_eq!(kinds.map(|kind| proof.failure(kind).is_some()), wanted, "{proof:?}");
        }
    }
}
