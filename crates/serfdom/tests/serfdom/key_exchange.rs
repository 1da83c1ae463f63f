//! Invitations that fetch the gossip key, on tokio's paused clock and an in-memory network.

use std::sync::Arc;
use std::time::Duration;

use serfdom::transport::{Memory, Transport};
use serfdom::trust::{AdminKey, Credential, Role, create_credential, generate_admin_key};
use serfdom::{Config, Key, Serf};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::sleep;

use crate::cluster::addr;
use crate::virtual_time::{address, config, start};
use crate::{changed, until, within};

/// Virtual time for several rounds of calls to lost members.
const SETTLING: Duration = Duration::from_secs(180);

fn key(number: u8) -> Key {
    Key::new(&[number; 32]).unwrap()
}

fn key_of(node: &Serf) -> u8 {
    let [key] = &node.keys().local()[..] else { panic!("{} has several keys", node.name()) };
    key.as_bytes()[0]
}

/// The invitations of `n1` and `n2` have the role `admin`, and all others have no rights.
struct Cluster {
    network: Memory,
    admin: AdminKey,
    credentials: Vec<Credential>,
}

impl Cluster {
    fn new() -> Self {
        let admin = generate_admin_key().unwrap();
        let invite = |host| {
            create_credential(&admin, &format!("n{host}"), if host <= 2 { Role::ADMIN } else { "web" })
                .unwrap()
        };
        Self { network: Memory::new(), credentials: (0..10).map(invite).collect(), admin }
    }

    fn config(&self, host: u8, number: u8) -> Config {
        changed(config(&self.network, host), |config| {
            config.credential = Some(self.credentials[usize::from(host)].clone());
            config.gossip.keys = vec![key(number)];
            config.gossip.label = b"east".to_vec();
        })
    }

    /// Starts a node that has the role `web` on record, and so hands out its key.
    async fn found(&self, config: Config) -> Serf {
        let node = start(config).await;
        let role = self.admin.define_role(&Role::new("web"), 1).unwrap();
        node.trust().merge_records(vec![role]).await.unwrap();
        node
    }

    /// Starts connected nodes with the key 0.
    async fn start<const N: usize>(&self, hosts: [u8; N]) -> [Serf; N] {
        let mut nodes = vec![self.found(self.config(hosts[0], 0)).await];
        for host in &hosts[1..] {
            let node = start(self.config(*host, 0)).await;
            within(node.join([addr(&nodes[0])])).await.unwrap();
            within(node.caught_up()).await.unwrap();
            nodes.push(node);
        }
        until(|| nodes.iter().all(|node| node.trust().members().len() == N)).await;
        nodes.try_into().unwrap()
    }

    async fn split(&self, left: &[&Serf], right: &[&Serf]) {
        for a in left {
            right.iter().for_each(|b| self.network.cut(a.local_addr(), b.local_addr()));
        }
        until(|| {
            [left, right].iter().all(|side| side.iter().all(|node| node.live_members().len() == side.len()))
        })
        .await;
    }

    async fn heal(&self) {
        self.network.heal_all();
        sleep(SETTLING).await;
    }

    async fn revoke(&self, node: &Serf, host: usize) {
        let record = self.admin.revoke(self.credentials[host].invitation().id);
        node.trust().merge_records(vec![record]).await.unwrap();
    }
}

/// Rotates as the agent does. The first node is the admin.
async fn rotate(nodes: &[&Serf], number: u8) {
    let (proof, records) = nodes[0].keys().sign_rotation(&key(number), &[]).await.unwrap();
    for node in nodes {
        node.keys().prepare_rotation(&records, Some(&proof)).await.unwrap();
    }
    rotate_without_proof(nodes[0], number).await;
}

async fn rotate_without_proof(admin: &Serf, number: u8) {
    let old = key(key_of(admin));
    admin.keys().install(key(number)).await.unwrap().check().unwrap();
    admin.keys().use_primary(key(number)).await.unwrap().check().unwrap();
    admin.keys().remove(old).await.unwrap().check().unwrap();
}

#[tokio::test(start_paused = true)]
async fn majority_with_a_revoked_member_returns_without_it_and_without_an_admin() {
    let cluster = Cluster::new();
    let [ops, current, a, b, c, stolen] = &cluster.start([1, 3, 4, 5, 6, 7]).await;
    cluster.split(&[ops, current], &[a, b, c, stolen]).await;

    rotate(&[ops, current], 1).await;
    cluster.revoke(ops, 7).await;
    rotate(&[ops, current], 2).await;
    ops.shutdown().await;
    cluster.heal().await;

    assert_eq!([current, a, b, c, stolen].map(key_of), [2, 2, 2, 2, 0]);
    assert_eq!([current, a, b, c].map(|node| node.live_members().len()), [4; 4]);
}

#[tokio::test(start_paused = true)]
async fn island_gives_up_the_key_of_a_revoked_admin() {
    let cluster = Cluster::new();
    let [ops, stolen, a, b] = &cluster.start([1, 2, 3, 4]).await;
    cluster.split(&[ops], &[stolen, a, b]).await;

    cluster.revoke(ops, 2).await;
    rotate(&[ops], 1).await;
    rotate(&[stolen, a, b], 9).await;
    cluster.heal().await;

    assert_eq!([ops, a, b, stolen].map(key_of), [1, 1, 1, 9]);
}

#[tokio::test(start_paused = true)]
async fn later_of_two_rotations_in_a_split_cluster_wins() {
    let cluster = Cluster::new();
    let [east, west, a, b] = &cluster.start([1, 2, 3, 4]).await;
    cluster.split(&[east, a], &[west, b]).await;

    rotate(&[east, a], 1).await;
    rotate(&[west, b], 2).await;
    cluster.heal().await;

    assert_eq!([east, west, a, b].map(key_of), [2; 4]);
}

#[tokio::test(start_paused = true)]
async fn lone_admin_follows_a_rotation_without_proof_and_does_not_undo_it() {
    let cluster = Cluster::new();
    let [ops, stale] = &cluster.start([1, 2]).await;
    cluster.split(&[ops], &[stale]).await;

    rotate_without_proof(ops, 1).await;
    cluster.heal().await;

    assert_eq!([ops, stale].map(key_of), [1, 1]);
}

#[tokio::test(start_paused = true)]
async fn narrow_role_changes_the_key_of_no_connected_or_lone_member() {
    let cluster = Cluster::new();
    let [ops, web] = &cluster.start([1, 3]).await;
    let stolen = cluster.found(cluster.config(4, 9)).await;

    assert!(within(web.join([addr(&stolen)])).await.is_err());
    cluster.split(&[ops], &[web]).await;
    sleep(SETTLING).await;
    assert!(within(web.join([addr(&stolen)])).await.is_err());

    assert_eq!([ops, web].map(key_of), [0, 0]);
}

#[tokio::test(start_paused = true)]
async fn newcomer_drops_the_key_of_a_seed_that_turns_out_to_be_revoked() {
    let cluster = Cluster::new();
    let [ops] = &cluster.start([1]).await;
    cluster.revoke(ops, 3).await;
    rotate(&[ops], 1).await;
    let stolen = cluster.found(cluster.config(3, 9)).await;

    let newcomer = start(cluster.config(4, 0)).await;
    within(newcomer.join([addr(&stolen)])).await.unwrap();
    assert_eq!(key_of(&newcomer), 9);
    within(newcomer.join([addr(ops)])).await.unwrap();
    sleep(SETTLING).await;

    assert_eq!([ops, &newcomer, &stolen].map(key_of), [1, 1, 9]);
}

#[tokio::test(start_paused = true)]
async fn fresh_member_hands_out_no_key_before_it_has_the_records() {
    for host in [2, 5] {
        let cluster = Cluster::new();
        let ops = cluster.found(cluster.config(1, 1)).await;
        cluster.revoke(&ops, 3).await;
        let fresh = start(cluster.config(host, 1)).await;
        let (stolen, honest) = (start(cluster.config(3, 0)).await, start(cluster.config(4, 0)).await);

        assert!(within(stolen.join([addr(&fresh)])).await.is_err());
        within(fresh.join([addr(&ops)])).await.unwrap();
        within(fresh.caught_up()).await.unwrap();
        assert!(within(stolen.join([addr(&fresh)])).await.is_err());
        within(honest.join([addr(&fresh)])).await.unwrap();

        assert_eq!([&stolen, &honest].map(key_of), [0, 1]);
    }
}

#[tokio::test(start_paused = true)]
async fn lagging_member_is_not_prepared_without_the_revocation() {
    let cluster = Cluster::new();
    let (ops, lagging) = (cluster.found(cluster.config(1, 0)).await, start(cluster.config(3, 0)).await);
    cluster.revoke(&ops, 4).await;
    let (proof, records) = ops.keys().sign_rotation(&key(1), &[]).await.unwrap();

    let error = lagging.keys().prepare_rotation(&[], Some(&proof)).await.unwrap_err();
    assert!(error.to_string().ends_with("is missing"), "{error}");
    lagging.keys().prepare_rotation(&records, Some(&proof)).await.unwrap();

    assert_eq!(lagging.trust().status().unwrap().revoked.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn newcomers_that_have_met_first_still_join_a_rebuilt_cluster() {
    let cluster = Cluster::new();
    let (a, b) = (start(cluster.config(3, 0)).await, start(cluster.config(4, 0)).await);
    within(a.join([addr(&b)])).await.unwrap();
    within(a.caught_up()).await.unwrap();

    let ops = cluster.found(cluster.config(1, 7)).await;
    within(a.join([addr(&ops)])).await.unwrap();
    sleep(SETTLING).await;

    assert_eq!([&ops, &a, &b].map(key_of), [7; 3]);
    assert_eq!(ops.live_members().len(), 3);
}

#[tokio::test(start_paused = true)]
async fn node_without_a_credential_gets_one_handshake_and_answers_none() {
    let cluster = Cluster::new();
    let unlabelled =
        |host, number| changed(cluster.config(host, number), |config| config.gossip.label.clear());
    let plain = start(changed(unlabelled(1, 1), |config| config.credential = None)).await;
    let mut config = unlabelled(3, 0);
    config.join.retry = vec![addr(&plain)];
    config.join.retry_max_attempts = 4;
    let invited = start(config).await;
    sleep(SETTLING).await;

    assert_eq!(key_of(&invited), 0);
    assert_eq!(plain.stats().gossip.streams_accepted, 5 + 1);

    // A join on request always asks.
    assert!(within(invited.join([addr(&plain)])).await.is_err());
    assert_eq!(plain.stats().gossip.streams_accepted, 6 + 2);
}

#[tokio::test(start_paused = true)]
async fn unfinished_handshakes_block_no_newcomer_and_are_closed() {
    let cluster = Cluster::new();
    let [ops, web] = &cluster.start([1, 3]).await;
    let sockets = cluster.network.bind(address(99), &serfdom::runtime::current().unwrap()).unwrap();

    let mut streams = Vec::new();
    for _ in 0..600 {
        let mut stream = sockets.dialer.dial(address(1).into(), None).await.unwrap().stream;
        stream.write_all(&[22, 3, 1, 1, 0]).await.unwrap();
        streams.push(stream);
        sleep(Duration::from_millis(1)).await;
    }
    let newcomer = start(cluster.config(4, 9)).await;
    within(newcomer.join([addr(ops)])).await.unwrap();

    for mut stream in streams {
        assert_eq!(within(stream.read(&mut [0])).await.unwrap_or(0), 0);
    }
    assert_eq!(web.live_members().len(), 3);
}

#[tokio::test]
async fn key_is_fetched_over_each_transport() {
    #[cfg(any(feature = "quic", feature = "tls"))]
    let authority = crate::secure::certificates::Authority::new();
    let transports = |_name| -> Vec<Arc<dyn Transport>> {
        vec![
            Arc::new(serfdom::transport::UdpTcp),
            #[cfg(feature = "tls")]
            Arc::new(serfdom::transport::Tls::new(&authority.node(_name))),
            #[cfg(feature = "quic")]
            Arc::new(serfdom::transport::Quic::new(&authority.node(_name))),
        ]
    };

    for (server, client) in transports("n1").into_iter().zip(transports("n3")) {
        let cluster = Cluster::new();
        let bind = ([127, 0, 0, 1], 0).into();
        let ops = cluster.found(Config { bind, transport: server, ..cluster.config(1, 1) }).await;
        // The reply then has many TLS records.
        ops.trust().merge_records((1..300).map(|id| cluster.admin.revoke(id)).collect()).await.unwrap();
        let web = start(Config { bind, transport: client, ..cluster.config(3, 0) }).await;

        within(web.join([addr(&ops)])).await.unwrap();

        assert_eq!(key_of(&web), 1);
        assert_eq!(web.trust().status().unwrap().revoked.len(), 299);
    }
}

#[tokio::test(start_paused = true)]
async fn key_of_the_side_without_a_revocation_is_reported_until_the_next_rotation() {
    let cluster = Cluster::new();
    let [east, west] = &cluster.start([1, 2]).await;
    let id = cluster.credentials[3].invitation().id;
    cluster.split(&[east], &[west]).await;

    cluster.revoke(east, 3).await;
    rotate(&[west], 1).await;
    cluster.heal().await;
    assert!(east.keys().predates_revocation(id));

    rotate(&[east, west], 2).await;
    assert!(!west.keys().predates_revocation(id));
}

#[tokio::test(start_paused = true)]
async fn shared_admin_invitation_fetches_in_a_cluster_without_roles() {
    let mut cluster = Cluster::new();
    cluster.credentials.fill(create_credential(&cluster.admin, "n*", Role::ADMIN).unwrap());
    let (first, second) = (start(cluster.config(1, 0)).await, start(cluster.config(2, 0)).await);
    rotate(&[&first], 1).await;

    within(second.join([addr(&first)])).await.unwrap();

    assert_eq!(key_of(&second), 1);
}
