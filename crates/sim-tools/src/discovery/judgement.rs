//! Compares each agent's list of problems with what is really wrong.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::SystemTime;

use serfdom_discovery::catalog::survey::Survey;
use serfdom_discovery::problems::{Facts, Roles, assess};
use serfdom_discovery::testing::formats::SECOND;
use serfdom_sim::{Link, NodeIndex};

use super::plant::Plant;
use super::{Cluster, PROBLEMS_ARE_TRUE, Verdict, broken};

/// Each as its code, its member and its service.
type Problems = BTreeSet<[String; 3]>;

/// A fault of one machine in an otherwise healthy network.
#[derive(Clone, Copy)]
pub(super) enum Injected {
    PowerLoss(NodeIndex),
    BlockedUdp(NodeIndex),
}

impl Cluster<'_> {
    /// Packet loss must raise no problem, and each other fault its own.
    pub(super) fn judge_faults(&mut self) -> Verdict {
        let at = self.rng.below(self.machines.len());
        // No machine restarts from here on, so each client knows what its agent has.
        for client in &mut self.clients {
            client.possible =
                [client.read(&self.machines[client.at].agent.as_ref().expect("it runs").local)].into();
        }

        self.sim.network.link = Link::lossy(0.2);
        for _ in 0..20 {
            self.wait(SECOND)?;
            if self.problems(at).iter().any(|[code, ..]| code == "udp-blocked") {
                return broken(PROBLEMS_ARE_TRUE, at, format_args!("it takes packet loss for a firewall"));
            }
        }
        self.recover()?;

        self.note(at, format_args!("receives no datagrams"));
        // Only datagrams are limited by the MTU.
        let firewall = move |_, to, link| if to == at { Link { mtu: Some(0), ..link } } else { link };
        self.sim.network.pair_link = Some(Arc::new(firewall));
        self.wait(20 * SECOND)?;
        self.check_problems(Some(Injected::BlockedUdp(at)))?;
        self.sim.network.pair_link = None;
        self.recover()?;

        self.power_off(at);
        self.wait(40 * SECOND)?;
        self.check_problems(Some(Injected::PowerLoss(at)))
    }

    pub(super) fn check_problems(&mut self, fault: Option<Injected>) -> Verdict {
        for at in 0..self.machines.len() {
            if self.machines[at].agent.is_some() {
                let (found, wanted) = (self.problems(at), self.true_problems(at, fault));
                if found != wanted {
                    let (missing, untrue) = (&wanted - &found, &found - &wanted);
                    return broken(
                        PROBLEMS_ARE_TRUE,
                        at,
                        format_args!("it lacks {missing:?}, and has {untrue:?}"),
                    );
                }
            }
        }
        Ok(())
    }

    fn problems(&mut self, at: NodeIndex) -> Problems {
        let (node, machine) = (self.sim.node(at).expect("it runs"), &mut self.machines[at]);
        let mut facts = Facts::new(node.name().clone(), SystemTime::UNIX_EPOCH);
        facts.read_node(node, self.sim.now());
        if machine.plant == Some(Plant::OverlooksFailures) {
            facts.down.clear();
        }

        facts.catalog = machine.agent.as_mut().expect("it runs").view.catalog();
        // The clients set weights at random, and `true_problems` can't tell which look like the rest of a canary.
        facts.survey = Survey { leftover_weights: Default::default(), ..Survey::of(&facts.catalog) }.into();
        facts.affected = facts.survey.affected.clone();

        let live = facts.catalog.nodes().filter(|it| it.is_alive());
        let members =
            live.filter_map(|it| Some((it.id.clone(), node.verify_member(it.id.as_bytes())?))).collect();
        facts.roles = node.trust_status().map(|status| Roles {
            status,
            keys: Vec::new(),
            excluded: Vec::new(),
            members,
            signers: BTreeMap::new(),
        });
        assess(&facts).into_iter().map(|it| [it.code, it.node, it.service.unwrap_or_default()]).collect()
    }

    /// What follows from the registrations, the applications, the roles and the fault. It reads no view and no check.
    fn true_problems(&self, at: NodeIndex, fault: Option<Injected>) -> Problems {
        let (mut problems, name) = (Problems::new(), |at| self.sim.name(at).to_string());
        let mut add = |code: &str, member: String, service: &str| {
            problems.insert([code.into(), member, service.into()])
        };

        // The only peer of a machine can't tell which of the two has the fault.
        let is_pair = self.machines.len() == 2;
        match fault {
            Some(Injected::BlockedUdp(blocked)) if blocked == at || is_pair => {
                _ = add("udp-blocked", name(at), "")
            }
            Some(Injected::PowerLoss(dead)) => _ = add("member-down", name(dead), ""),
            _ => {}
        }

        for (at, machine) in self.machines.iter().enumerate() {
            if machine.agent.is_some() && machine.broken.contains("") {
                add("check-failing", name(at), "");
            }
        }
        let serving = self.right_answer();
        for client in &self.clients {
            let (machine, member) = (&self.machines[client.at], self.sim.name(client.at));
            if machine
                .agent
                .as_ref()
                .map_or_else(|| client.possible.contains(&None), |it| client.read(&it.local).is_none())
            {
                continue;
            }
            if !self.allows(at, &member, client.id) {
                if machine.agent.is_some() {
                    add("beyond-role", name(client.at), "");
                }
                continue;
            }

            if machine.agent.is_some() && machine.broken.contains(client.id) {
                add("service-failing", name(client.at), client.id);
            }
            if serving.iter().all(|(_, id, ..)| id != client.id) {
                add("service-unavailable", String::new(), client.id);
            }
        }
        problems
    }
}
