//! What `-dry-run` prints for a command that acts on members.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::json;
use serfdom_client::Client;
use serfdom_client::message::{MembersFilteredRequest, Status};

use crate::catalog::list_members;
use crate::command::{Result, failed};
use crate::flags::Flag;
use crate::output::{Output, escape_control};

pub(crate) const DRY_RUN: Flag =
    Flag::switch("dry-run").help("Show what would happen, without changing anything.");

/// The members that a command would act on.
#[derive(Default)]
pub(crate) struct Preview {
    /// In the order of the work. The members of a batch act at the same time.
    pub(crate) batches: Vec<Vec<String>>,
    /// The reason for each member that would be left out.
    pub(crate) skipped: BTreeMap<String, String>,
    /// Whether the command would stop before its end.
    pub(crate) is_blocked: bool,
}

impl Preview {
    pub(crate) fn at_once(names: Vec<String>) -> Self {
        Self { batches: vec![names], ..Self::default() }
    }

    /// All live members at once, except for the `excluded` ones.
    pub(crate) async fn of_cluster(agent: &Client, excluded: &BTreeSet<String>) -> Result<Self> {
        let members = list_members(agent, MembersFilteredRequest::default()).await;

        let (mut names, mut skipped) = (Vec::new(), BTreeMap::new());
        for member in members.map_err(failed("Error retrieving members"))? {
            let name = member.name.to_string();
            if excluded.contains(&name) {
                skipped.insert(name, "the member would be removed from the cluster".to_owned());
            } else if member.status() == Status::Alive {
                names.push(name);
            } else if member.status() == Status::Failed {
                skipped.insert(name, "the member has failed".to_owned());
            }
        }
        Ok(Self { skipped, ..Self::at_once(names) })
    }

    /// `action` stands between "Would" and the names, such as "restart".
    pub(crate) fn print(&self, action: &str, out: &mut Output) {
        let mut lines = Vec::new();
        for (position, batch) in self.batches.iter().enumerate() {
            let start = if position == 0 { "Would" } else { "Would then" };
            lines.push(escape_control(format!("{start} {action} {}", batch.join(", "))));
        }
        for (name, reason) in &self.skipped {
            lines.push(escape_control(format!("Would skip {name}: {reason}")));
        }
        out.report(
            lines.join("\n"),
            &json!({"dry_run": true, "batches": self.batches, "skipped": self.skipped}),
        );
    }
}
