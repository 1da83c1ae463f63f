//! What nodes exchange does not depend on the order in which records and values arrive.

use std::collections::BTreeMap;

use serfdom_proto::serf::Config;
use serfdom_proto::serf::trust::{Record, Right, Role};
use serfdom_proto::swim::Rng;
use serfdom_sim::{NodeIndex, Sim, random};

use crate::trust::forgery::Field::Number;
use crate::trust::{SECOND, SIX_MINUTES, admin, credential_of, forgery, inject, invited, node, signer};

const KEYS: [&str; 4] = ["a/1", "a/2", "b/1", "b/2"];
const PREFIXES: [&str; 3] = ["a/", "b/", ""];
/// Node 0 is an admin.
const WRITERS: usize = 4;

struct Version {
    writer: NodeIndex,
    key: &'static str,
    stamp: u64,
    value: Option<&'static str>,
}

/// Random records and values. Stamps are few, so that some are equal.
struct History {
    /// The prefix that each version of the role allows, oldest first.
    roles: Vec<&'static str>,
    revoked: Vec<NodeIndex>,
    floors: Vec<u64>,
    versions: Vec<Version>,
}

impl History {
    fn draw(rng: &mut Rng) -> Self {
        let version = |rng: &mut Rng| Version {
            writer: rng.below(WRITERS),
            key: KEYS[rng.below(KEYS.len())],
            stamp: 1 + rng.below(8) as u64,
            value: [None, Some("x"), Some("y")][rng.below(3)],
        };
        Self {
            roles: (0..1 + rng.below(3)).map(|_| PREFIXES[rng.below(PREFIXES.len())]).collect(),
            revoked: (1..WRITERS).filter(|_| rng.below(3) == 0).collect(),
            floors: (0..rng.below(3)).map(|_| 1 + rng.below(5) as u64).collect(),
            versions: (0..16).map(|_| version(rng)).collect(),
        }
    }

    fn records(&self) -> Vec<Record> {
        let admin = admin();
        let roles = self.roles.iter().zip(1..).map(|(prefix, stamp)| {
            admin.define_role(&Role::new("web").with(Right::Value, format!("{prefix}*")), stamp).unwrap()
        });

        let mut records: Vec<_> = roles.collect();
        records.extend((0..WRITERS).map(|at| credential_of(&admin, at).record().clone()));
        records.extend(self.revoked.iter().map(|at| admin.revoke(signer(*at).id)));
        records.extend(self.floors.iter().map(|floor| admin.raise_floor(*floor)));
        records
    }

    fn messages(&self) -> Vec<Vec<u8>> {
        let values = self.versions.iter().map(|Version { writer, key, stamp, value }| {
            signer(*writer).value(format!("n{writer:04}").as_bytes(), key, *stamp, value.map(str::as_bytes))
        });

        // A record has the keys of an entry. The last byte of the template is its empty body.
        let template = forgery::extension(forgery::ENTRY, &[("S", Number(forgery::RECORDS.into()))], &[]);
        let header = &template[..template.len() - 1];
        values.chain(self.records().iter().map(|record| [header, &record.to_bytes()].concat())).collect()
    }

    /// The newest valid value of each key.
    fn expected(&self) -> BTreeMap<String, Vec<u8>> {
        let (prefix, floor) = (self.roles.last().unwrap(), self.floors.iter().copied().max().unwrap_or(0));
        let is_valid = |version: &&Version| {
            let is_allowed = version.key.starts_with(prefix) && !self.revoked.contains(&version.writer);
            version.stamp > floor && (version.writer == 0 || is_allowed)
        };

        let newest = |key: &&str| {
            let valid = self.versions.iter().filter(is_valid).filter(|version| version.key == *key);
            let newest =
                valid.max_by_key(|version| (version.stamp, version.value.is_none(), version.value))?;
            Some((key.to_string(), newest.value?.into()))
        };
        KEYS.iter().filter_map(newest).collect()
    }
}

#[test]
fn validity_and_digests_do_not_depend_on_the_order_of_arrival() {
    for seed in 0..150 {
        let rng = &mut random(seed, 0, 0);
        let history = History::draw(rng);
        let mut messages = history.messages();

        let mut digests = Vec::new();
        for order in 0..3 {
            let sim = &mut Sim::new(order);
            let mut config = Config { snapshot: None, ..invited(0) };
            config.gossip.probe_interval = 60 * SECOND;
            sim.add(config).unwrap();

            // The second pass stands for a repair, which brings the values whose records came too late.
            for _ in 0..2 {
                rng.shuffle(&mut messages);
                messages.iter().for_each(|message| inject(sim, 0, message));
                sim.run(SECOND);
            }
            let view =
                |sim: &Sim| (node(sim, 0).trust_status().unwrap().digest, node(sim, 0).state_digests()[0]);
            digests.push(view(sim));

            // The disk must give the same result. It has no older value beside a retained one, so a repair brings that.
            sim.start(0).unwrap();
            if node(sim, 0).values_status().retained > 0 {
                messages.iter().for_each(|message| inject(sim, 0, message));
            }
            digests.push(view(sim));

            sim.run(SIX_MINUTES);
            let entries = node(sim, 0).values("").unwrap();
            let values =
                entries.map(|entry| (entry.key.to_string(), entry.value.as_deref().unwrap().to_vec()));

            // What arrived before its writer lost the right stays, and the node says so.
            let mut expected = history.expected();
            for entry in node(sim, 0).retained_values("") {
                expected.remove(&entry.key.to_string());
                expected.extend(entry.value.map(|value| (entry.key.to_string(), value.to_vec())));
            }
            assert_eq!(BTreeMap::from_iter(values), expected, "seed {seed}, order {order}");
        }
        assert!(digests.iter().all(|digest| *digest == digests[0]), "seed {seed}: {digests:x?}");
    }
}
