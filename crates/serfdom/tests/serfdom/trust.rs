//! Invitations and roles, on tokio's paused clock and an in-memory network.

use std::fmt::Debug;
use std::time::Duration;

use base64ct::{Base64UrlUnpadded, Encoding};
use serfdom::transport::Memory;
use serfdom::trust::{
    AdminKey, Credential, Right, Role, TrustError, create_credential, generate_admin_key, read_admin_key,
    read_credential,
};
use serfdom::{Config, Error, Event, Events, Failure, RequestError, Serf, UserEvent};
use serfdom_testing::Directory;

use crate::cancellation::{call, drop_at_wait};
use crate::cluster::addr;
use crate::virtual_time::{config, start};
use crate::{LIMIT, changed, until, within};

const DAMAGED: &str = "it is truncated or damaged: copy it again";

fn web_role() -> Role {
    Role::new("web").with(Right::Tag, "role=web").with(Right::Value, "status/*").with(Right::Event, "hello")
}

fn invited(network: &Memory, host: u8, credential: &Credential) -> Config {
    changed(config(network, host), |config| config.credential = Some(credential.clone()))
}

/// The node `n1` with the role `admin`, which has defined the role `web`.
struct Cluster {
    network: Memory,
    admin: AdminKey,
    ops: Serf,
}

impl Cluster {
    async fn new() -> Self {
        Self::with(|_| {}).await
    }

    async fn with(change: impl FnOnce(&mut Config)) -> Self {
        Self::on(Memory::new(), change).await
    }

    async fn on(network: Memory, change: impl FnOnce(&mut Config)) -> Self {
        let admin = generate_admin_key().unwrap();
        let credential = create_credential(&admin, "n1", Role::ADMIN).unwrap();
        let ops = start(changed(invited(&network, 1, &credential), change)).await;

        within(ops.caught_up()).await.unwrap();
        ops.trust().define_role(&admin, &web_role()).await.unwrap();
        Self { network, admin, ops }
    }

    /// The configuration of a newly invited node with the role `web`.
    async fn invite(&self, host: u8) -> Config {
        let credential = self.ops.trust().invite(&self.admin, &format!("n{host}"), "web").await.unwrap();
        invited(&self.network, host, &credential)
    }

    async fn join(&self, config: Config) -> Serf {
        let is_invited = config.credential.is_some();
        let node = start(config).await;
        within(node.join([addr(&self.ops)])).await.unwrap();
        within(node.caught_up()).await.unwrap();

        let is_verified = |by: &Serf, of: &Serf| matches!(by.trust().member(of.name().clone()), Some(Ok(_)));
        until(|| !is_invited || (is_verified(&self.ops, &node) && is_verified(&node, &self.ops))).await;
        node
    }

    /// A node in the audit mode signs everything, as a stolen one would.
    async fn join_unrestrained(&self, host: u8) -> Serf {
        self.join(changed(self.invite(host).await, |config| config.trust_audit = true)).await
    }
}

fn trust_error<T: Debug>(result: Result<T, Error>) -> TrustError {
    match result {
        Err(Error::Failed(Failure::Trust(error))) => error,
        other => panic!("no error of trust: {other:?}"),
    }
}

fn text(node: &Serf, key: &str) -> Option<String> {
    Some(node.values().get(key).ok()??.text()?.to_owned())
}

fn has_refused(node: &Serf, text: &str) -> bool {
    node.trust().status().unwrap().refusals.iter().any(|(refusal, _)| refusal.contains(text))
}

async fn next_user_event(events: &mut Events) -> UserEvent {
    loop {
        if let Event::User(event) = within(events.recv()).await.unwrap() {
            return event;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn node_refuses_its_own_commands_beyond_its_role() {
    let cluster = Cluster::new().await;
    let web = cluster.join(cluster.invite(2).await).await;

    assert_eq!(
        trust_error(web.user_event("deploy", "", false).await).to_string(),
        "Permission denied: the role 'web' lacks the right 'event' for 'deploy'"
    );
    let error = trust_error(web.values().put("config/x", "1").await);
    assert!(matches!(error, TrustError::NotPermitted { right: Right::Value, .. }), "{error}");

    let error = trust_error(web.trust().define_role(&cluster.admin, &Role::new("db")).await);
    assert_eq!(error, TrustError::NeedsAdmin("web".into()));

    cluster
        .ops
        .trust()
        .define_role(&cluster.admin, &web_role().with(Right::Value, "config/*"))
        .await
        .unwrap();
    until(|| web.trust().status().unwrap().roles == cluster.ops.trust().status().unwrap().roles).await;
    web.values().with_copies(2).put("config/x", "1").await.unwrap();
    assert_eq!(text(&cluster.ops, "config/x").as_deref(), Some("1"));
}

#[tokio::test(start_paused = true)]
async fn receiver_accepts_only_what_the_role_allows_and_names_the_sender() {
    let cluster = Cluster::new().await;
    let (ops, web) = (&cluster.ops, cluster.join_unrestrained(2).await);
    let mut events = ops.subscribe();
    assert!(ops.trust().is_enforcing() && !web.trust().is_enforcing());

    web.user_event("deploy", "", false).await.unwrap();
    web.values().put("config/x", "1").await.unwrap();
    until(|| has_refused(ops, "'event' for 'deploy'") && has_refused(ops, "'value' for 'config/x'")).await;

    web.user_event("hello", "", false).await.unwrap();
    let event = next_user_event(&mut events).await;
    assert_eq!(event.name, "hello");
    assert_eq!(ops.trust().sender_of(&event), Some("n2".into()));

    web.values().put("status/2", "up").await.unwrap();
    until(|| text(ops, "status/2").is_some()).await;
    assert_eq!(ops.values().get("status/2").unwrap().unwrap().writer.as_deref(), Some("n2"));
    assert_eq!(text(ops, "config/x"), None);
}

#[tokio::test(start_paused = true)]
async fn members_are_the_verified_ones_with_the_tags_that_their_roles_allow() {
    let cluster = Cluster::new().await;
    let web = cluster.join_unrestrained(2).await;
    let stranger = cluster.join(config(&cluster.network, 3)).await;
    let trust = cluster.ops.trust();

    web.set_tags([("role".into(), "web".into()), ("lb".into(), "yes".into())].into()).await.unwrap();
    until(|| trust.members().iter().any(|it| !it.omitted_tags.is_empty())).await;

    let [ops, verified] = trust.members().try_into().unwrap();
    assert!(ops.member.name == "n1" && ops.role.is_admin());
    assert_eq!(verified.role, web_role());
    assert_eq!(verified.invitation, web.trust().status().unwrap().own.id);
    assert_eq!(verified.member.tags(), [("role".into(), "web".into())].into());
    assert_eq!(verified.omitted_tags, ["lb=yes"]);

    assert_eq!(cluster.ops.members().len(), 3);
    assert_eq!(trust.member("n3"), Some(Err(TrustError::Unsigned)));
    assert_eq!(trust.member("n4"), None);
    assert_eq!(stranger.trust().status(), None);
}

#[tokio::test(start_paused = true)]
async fn request_has_the_role_of_its_sender_and_travels_only_between_verified_members() {
    let cluster = Cluster::new().await;
    let (ops, web) = (&cluster.ops, cluster.join(cluster.invite(2).await).await);
    let stranger = cluster.join(config(&cluster.network, 3)).await;
    let mut requests = ops.incoming_requests();

    assert!(stranger.request("n1", "unsigned", LIMIT).await.is_err());
    let error = ops.request("n3", "secret", LIMIT).await.unwrap_err();
    assert!(matches!(error, Error::Failed(Failure::Request(RequestError::Unverified(..)))), "{error}");

    let answer = async {
        let request = requests.recv().await.unwrap();
        assert!(request.from == "n2" && *request.body == *b"signed");
        assert_eq!(request.role, Some(web_role()));
        request.respond("done").await.unwrap();
    };
    let (response, ()) = tokio::join!(web.request("n1", "signed", LIMIT), within(answer));
    assert!(response.unwrap() == b"done");
}

#[tokio::test(start_paused = true)]
async fn revocation_keeps_values_and_deletions_and_refuses_later_writes() {
    let cluster = Cluster::new().await;
    let (ops, web) = (&cluster.ops, cluster.join_unrestrained(2).await);
    let id = web.trust().status().unwrap().own.id;

    ops.values().with_copies(2).put("status/deleted", "old").await.unwrap();
    web.values().with_copies(2).delete("status/deleted").await.unwrap();
    web.values().with_copies(2).put("status/kept", "up").await.unwrap();

    let own = ops.trust().status().unwrap().own.id;
    assert_eq!(trust_error(ops.trust().revoke(&cluster.admin, own).await), TrustError::OwnInvitation);
    assert_eq!(ops.trust().revoke(&cluster.admin, id).await.unwrap(), ["status/kept"]);
    assert_eq!(ops.trust().status().unwrap().revoked, [id]);
    assert_eq!(ops.trust().members().len(), 1);

    web.values().put("status/kept", "forged").await.unwrap();
    until(|| has_refused(ops, &TrustError::Revoked(id).to_string())).await;

    let newcomer = cluster.join(cluster.invite(3).await).await;
    until(|| text(&newcomer, "status/kept").is_some()).await;
    for node in [ops, &newcomer] {
        assert_eq!(text(node, "status/kept").as_deref(), Some("up"));
        assert_eq!(text(node, "status/deleted"), None);
    }
}

#[tokio::test(start_paused = true)]
async fn data_directory_keeps_the_records_and_needs_a_credential_of_its_cluster() {
    let (cluster, directory) = (Cluster::new().await, Directory::new());
    let stored = |config: Config| Config { data_dir: Some(directory.path().join("data")), ..config };
    let own = stored(cluster.invite(2).await);

    let unused = cluster.ops.trust().invite(&cluster.admin, "n3", "web").await.unwrap().invitation().id;
    cluster.ops.trust().revoke(&cluster.admin, unused).await.unwrap();
    let web = cluster.join(own.clone()).await;
    web.values().put("status/2", "up").await.unwrap();

    let before = web.trust().status().unwrap();
    cluster.ops.shutdown().await;
    web.shutdown().await;

    let foreign = create_credential(&generate_admin_key().unwrap(), "n2", Role::ADMIN).unwrap();
    for (config, expected) in [
        (config(&cluster.network, 2), TrustError::StoredRecords),
        (invited(&cluster.network, 2, &foreign), TrustError::StoredForOtherCluster),
    ] {
        let error = Serf::start(stored(config)).await.unwrap_err();
        assert!(error.to_string().contains(&expected.to_string()), "{error}");
    }

    let web = start(own).await;
    let after = web.trust().status().unwrap();
    assert_eq!((after.digest, after.revoked, after.roles), (before.digest, vec![unused], before.roles));
    assert_eq!(text(&web, "status/2").as_deref(), Some("up"));
}

#[tokio::test(start_paused = true)]
async fn admin_key_of_another_cluster_adds_no_record() {
    let (cluster, other) = (Cluster::new().await, generate_admin_key().unwrap());
    let trust = cluster.ops.trust();
    let digest = trust.status().unwrap().digest;

    assert_eq!(trust_error(trust.define_role(&other, &Role::new("db")).await), TrustError::OtherCluster);
    assert_eq!(trust_error(trust.invite(&other, "n2", Role::ADMIN).await), TrustError::OtherCluster);
    assert_eq!(trust_error(trust.collect(&other).await), TrustError::OtherCluster);
    assert_eq!(trust.status().unwrap().digest, digest);
}

#[tokio::test(start_paused = true)]
async fn collection_goes_ahead_without_a_live_member() {
    // A collection goes by the date, which only follows the paused clock on a seeded network.
    let cluster = Cluster::on(Memory::seeded(1), |config| {
        // With such rare probes, the silent member stays listed as alive.
        config.gossip.probe_interval = Duration::from_secs(24 * 3600);
        config.deletion_retention = Duration::ZERO;
    })
    .await;
    drop(cluster.join(cluster.invite(2).await).await);
    let trust = cluster.ops.trust();

    cluster.ops.values().delete("old").await.unwrap();
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(cluster.ops.values().status().deletions, 1);

    trust.collect(&cluster.admin).await.unwrap();
    assert_eq!(cluster.ops.values().status().deletions, 0);
}

/// The secret key and the public key of test 1 in RFC 8032, section 7.1.
const RFC_8032_KEY: &str =
    "serfdom-admin-1.nWGxne_9WmC6hEr0kuwsxERJxWl7MmkZcDusAxyuf2DXWpgBgrEKt9VL_tPJZAc6DuFy89qmIyWvAhpo9wdRGg";

#[test]
fn admin_key_is_an_ed25519_key() {
    let key = read_admin_key(RFC_8032_KEY).unwrap();

    assert_eq!(key.cluster(), 0xd75a_9801_82b1_0ab7);
    assert_eq!(*key.to_text(), RFC_8032_KEY);
}

#[test]
fn credential_with_any_changed_byte_or_cut_at_any_place_is_damaged() {
    let credential = create_credential(&generate_admin_key().unwrap(), "web-*", "web").unwrap();
    let text = credential.to_text();
    assert_eq!(read_credential(&format!(" {}\r\n", *text)).unwrap().invitation(), credential.invitation());

    let (prefix, encoded) = text.split_once('.').unwrap();
    for len in 0..encoded.len() {
        let error = read_credential(&format!("{prefix}.{}", &encoded[..len])).unwrap_err();
        assert_eq!(error.to_string(), DAMAGED, "{len}");
    }

    let bytes = Base64UrlUnpadded::decode_vec(encoded).unwrap();
    for position in 0..bytes.len() {
        let mut altered = bytes.clone();
        altered[position] ^= 1;

        // A change of the encoding alone is harmless.
        match read_credential(&format!("{prefix}.{}", Base64UrlUnpadded::encode_string(&altered))) {
            Ok(read) => assert_eq!(read.to_text(), text, "{position}"),
            Err(error) => assert_eq!(error.to_string(), DAMAGED, "{position}"),
        }
    }
}

#[test]
fn wrong_kind_of_secret_names_the_cause_and_is_not_repeated() {
    let admin = read_admin_key(RFC_8032_KEY).unwrap();
    let credential = create_credential(&admin, "n1", "web").unwrap();
    let identity = credential.to_text();

    for (text, expected) in [
        ("", "it is not an identity, which begins with 'serfdom-1.'"),
        (RFC_8032_KEY, "it is the admin key, which must never be given to an agent"),
        (&identity.replace("serfdom-1.", "serfdom-2."), "it is not an identity that this version reads"),
    ] {
        assert_eq!(read_credential(text).unwrap_err().to_string(), expected);
    }

    for (text, expected) in [
        ("secret", "it is not an admin key, which begins with 'serfdom-admin-1.'"),
        (&RFC_8032_KEY[..60], DAMAGED),
        (&RFC_8032_KEY.replace(".n", ".m"), DAMAGED),
        (&identity, "it is not an admin key that this version reads"),
    ] {
        assert_eq!(read_admin_key(text).unwrap_err().to_string(), expected);
    }

    assert_eq!(format!("{admin:?}"), "AdminKey(d75a980182b10ab7)");
    assert_eq!(format!("{credential:?}"), format!("Credential({:016x})", credential.invitation().id));
}

#[tokio::test(start_paused = true)]
async fn service_beyond_the_role_is_refused_at_the_call() {
    use serfdom::services::{Service, ServiceError};

    let cluster = Cluster::new().await;
    cluster.ops.trust().define_role(&cluster.admin, &web_role().with(Right::Service, "web")).await.unwrap();
    // The node has not joined yet, so it must first learn its role.
    let node =
        start(changed(cluster.invite(2).await, |config| config.join.retry = vec![addr(&cluster.ops)])).await;

    assert!(matches!(node.services().announce(Service::new("db", 80)).await, Err(ServiceError::Refused(_))));
    let _web = node.services().announce(Service::new("web", 80)).await.unwrap();
    let (watch, run_id) = (cluster.ops.services().watch("web"), node.local_member().unwrap().run_id());
    until(|| watch.latest().is_some_and(|all| all.len() == 1 && all[0].run_id == run_id)).await;
}

#[tokio::test(start_paused = true)]
async fn dropped_admin_call_leaves_all_members_with_the_same_records_and_can_be_repeated() {
    for case in ["invite", "define_role", "revoke", "collect"] {
        for nth in 1.. {
            let cluster = Cluster::new().await;
            let peer = cluster.join(cluster.invite(2).await).await;
            let (trust, admin) = (cluster.ops.trust(), &cluster.admin);
            let spare = trust.invite(admin, "n3", "web").await.unwrap();
            let change = async || match case {
                "invite" => trust.invite(admin, "n4", "web").await.map(drop),
                "define_role" => trust.define_role(admin, &Role::new("db")).await.map(drop),
                "revoke" => trust.revoke(admin, spare.invitation().id).await.map(drop),
                _ => trust.collect(admin).await.map(drop),
            };

            let before = trust.records_digest();
            if !drop_at_wait(nth, call(change())).await {
                assert!(nth > 1, "{case} never waits");
                break;
            }
            until(|| {
                trust.records_digest() != before && trust.records_digest() == peer.trust().records_digest()
            })
            .await;
            within(change()).await.expect(case);
        }
    }
}
