//! The entries of a join list. The node decides when they are resolved; this module passes their addresses to it.

use std::collections::BTreeMap;
use std::sync::Once;

use serfdom_proto::swim::{Address, Peer, SeedCommand, SeedOrigin, SeedState};

use crate::node::auto_join::joiner::JoiningNode;
use crate::node::auto_join::progress::JoinProgress;
use crate::node::auto_join::sources::{self, Sources};
use crate::node::error::Error;
use crate::node::join::{JoinFailure, JoinFailures, JoinTargets, Joined};
use crate::resolve::{Resolution, ResolveError};

/// Most addresses of a moved name that are asked in one lookup. Each may take a timeout.
const PROBED_MAX: usize = 4;

/// A join list that the node follows until this is dropped.
pub(super) struct Entries {
    pub(super) node: JoiningNode,
    pub(super) list: u64,
    pub(super) names: Vec<String>,
    /// Addresses that need no lookup. The program's resolver may not accept their text.
    pub(super) resolved: Vec<Peer>,
    pub(super) sources: Sources,
    pub(super) long_list_warning: Once,
}

/// The name of the source that has returned each address.
pub(super) type ListedBy = BTreeMap<Address, String>;

impl Entries {
    /// The names, and those of the sources.
    pub(super) fn texts(&self) -> Vec<String> {
        let sources = self.sources.iter().map(|source| source.name().to_owned());
        self.names.iter().cloned().chain(sources).collect()
    }

    pub(super) fn send(&self, command: SeedCommand) {
        self.node.joiner.send(self.list, command);
    }

    /// Joins all entries once. The node receives the addresses of the names while a source is still slow.
    pub(super) async fn join(&self) -> Result<Joined, Error> {
        let join_names = async {
            let result =
                if self.names.is_empty() { Ok(Joined::none()) } else { self.node.join(&self.names).await };
            self.pass_result(SeedOrigin::Names, &result);
            result
        };
        let join_sources = async {
            let result = sources::join_all(&self.node, &self.sources).await;
            self.pass_result(SeedOrigin::Sources, &result);
            result
        };

        let (of_names, of_sources) = tokio::join!(join_names, join_sources);
        sources::combine(of_names, of_sources)
    }

    /// Resolves the entries of one origin.
    pub(super) async fn look_up(&self, origin: SeedOrigin) -> ListedBy {
        let mut peers = Vec::new();
        let mut failed = Vec::new();
        let mut add = |mut targets: JoinTargets| {
            self.node.joiner.remove_unfit(&mut targets);
            targets.hosts().for_each(|host| self.send(host));
            failed.extend(targets.failures());
            peers.extend(targets.peers());
            targets.peers()
        };

        let mut listed_by = ListedBy::new();
        let mut moved = Vec::new();
        if origin == SeedOrigin::Names {
            let mut targets = self.node.endpoint.resolve(&self.names).await;
            for name in targets.resolutions_mut() {
                moved.extend(self.follow_unless_moved(name).await);
            }
            add(targets);
            peers.extend(self.resolved.iter().cloned());
        } else {
            let all = sources::resolve_all(&self.node, &self.sources).await;
            for (source, targets) in self.sources.iter().zip(all) {
                let found = add(targets);
                listed_by.extend(found.into_iter().map(|peer| (peer.addr, source.name().to_owned())));
            }
        }

        let seeds = peers.into_iter().map(|peer| (peer, SeedState::Untried)).collect();
        self.pass_seeds(origin, seeds, &failed);
        failed.append(&mut moved);
        if !failed.is_empty() {
            self.node.report(JoinProgress::SeedFailed(&JoinFailures(failed).into()));
        }
        listed_by
    }

    /// If the name has moved away from the cluster, `resolution` gets its former addresses, and the result says why.
    async fn follow_unless_moved(&self, resolution: &mut Resolution) -> Option<JoinFailure> {
        let is_live_member = |address: &Address| self.node.joiner.has_live_member_at(address);
        let moved = self.node.followed.lock().find_move(resolution, is_live_member);
        if let Some(reason) = moved
            && !self.is_seed_there_too(resolution).await
        {
            return self.node.followed.lock().hold_back(resolution, reason);
        }

        self.node.followed.lock().follow(resolution);
        None
    }

    async fn is_seed_there_too(&self, resolution: &Resolution) -> bool {
        let (Some(probe), Ok(peers)) = (&self.node.seed_probe, &resolution.found) else { return false };
        for peer in peers.iter().take(PROBED_MAX) {
            if probe(peer.addr.clone(), resolution.text.clone()).await {
                return true;
            }
        }
        false
    }

    fn pass_result(&self, origin: SeedOrigin, result: &Result<Joined, Error>) {
        match result {
            Ok(joined) => self.pass_join(origin, &joined.contacted, &joined.failed),
            Err(Error::NotJoined(failures)) => self.pass_join(origin, &[], &failures.0),
            Err(_) => {}
        }
    }

    /// Passes the addresses of a join to the node, each with what the join has shown.
    pub(super) fn pass_join(&self, origin: SeedOrigin, contacted: &[Address], failed: &[JoinFailure]) {
        let seed = |address: &Address, state| (Peer { addr: address.clone(), name: None }, state);

        let mut seeds: Vec<_> = contacted.iter().map(|address| seed(address, SeedState::Answered)).collect();
        for failure in failed {
            match failure {
                JoinFailure::Contact { address, reason } if reason.is_dial() => {
                    seeds.push(seed(address, SeedState::Down));
                }
                JoinFailure::Contact { address, .. } => seeds.push(seed(address, SeedState::Rejecting)),
                JoinFailure::Resolve { .. } => {}
            }
        }
        self.pass_seeds(origin, seeds, failed);
    }

    fn pass_seeds(&self, origin: SeedOrigin, seeds: Vec<(Peer, SeedState)>, failed: &[JoinFailure]) {
        if seeds.len() > SeedCommand::SEEDS_MAX {
            self.long_list_warning.call_once(|| {
                let (count, limit) = (seeds.len(), SeedCommand::SEEDS_MAX);
                log::warn!(target: "serf", "a join list has {count} addresses; between its attempts, the node calls only {limit}");
            });
        }

        let has_failed_lookup = failed.iter().any(is_worth_repeating);
        self.send(SeedCommand::Found { origin, seeds, has_failed_lookup });
    }
}

impl Drop for Entries {
    fn drop(&mut self) {
        self.send(SeedCommand::Forget);
    }
}

fn is_worth_repeating(failure: &JoinFailure) -> bool {
    matches!(failure, JoinFailure::Resolve { reason: ResolveError::Lookup { .. }, .. })
}
