//! An operator's commands on a member that is a program with the library.

use serde_json::json;
use serfdom::services::Service;
use serfdom::{Key, Serf, Settings, Tags};
use serfdom_agent::config::keyring::decode_base64;
use tokio::runtime::{Builder, Runtime};
use tokio::time::timeout;

use super::{assert_fails, invite, keyring, new_cluster, succeed, wait_printed, wait_verified, web_member};
use crate::harness::host::Host;
use crate::harness::wait::{WAIT_MAX, until};

/// Starts the member `app` from an invitation and further settings.
fn embedded(ops: &Host, invitation: &str, mut settings: serde_json::Value) -> (Runtime, Serf) {
    settings["bind"] = json!("127.0.0.1:0");
    settings["node_name"] = json!("app");
    settings["data_dir"] = json!(ops.path("app"));
    let config =
        Settings::new().json(invitation).unwrap().json(&settings.to_string()).unwrap().config().unwrap();

    let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    let (node, _) = runtime.block_on(Serf::start(config)).unwrap();
    wait_verified(ops, "app");
    until("it has verified ops", || node.trust().member("ops")?.ok());
    (runtime, node)
}

fn keys(agent: &Host) -> Vec<Key> {
    keyring(agent).iter().map(|key| Key::new(&decode_base64(key).unwrap()).unwrap()).collect()
}

#[test]
fn revocation_and_rotation_replace_its_key_without_its_program() {
    let ops = new_cluster(json!({}));
    let stolen = web_member(&ops, "web-1", json!({}));
    let (_runtime, node) = embedded(&ops, &invite(&ops, "app"), json!({}));
    let mut requests = node.incoming_requests();

    for command in ["revoke web-1", "keys -rotate"] {
        let before = node.keys().local();
        succeed(&ops, command);

        assert_eq!(node.keys().local(), keys(&ops), "{command}");
        assert!(keys(&ops) != before && !keys(&stolen).contains(&keys(&ops)[0]), "{command}");
        assert!(ops.read("app/keyring").contains(&keyring(&ops)[0]), "{command}");
    }
    assert!(node.member("web-1").is_none() && requests.try_recv().is_none());

    succeed(&ops, "revoke app");
    assert!(!node.keys().local().contains(&keys(&ops)[0]));
}

#[test]
fn drains_and_weights_apply_and_its_program_learns_of_them() {
    let ops = new_cluster(json!({}));
    let (runtime, node) = embedded(&ops, &invite(&ops, "app"), json!({}));
    let web = runtime.block_on(node.services().announce(Service::new("web", 80))).unwrap();
    let watch = node.services().watch("web");
    let has_weight = |weight| {
        until("the watch follows", || (watch.latest()?.first().map(|it| it.weight) == weight).then_some(()))
    };
    let learns = |is_drained| {
        runtime.block_on(async { timeout(WAIT_MAX, web.wait_for_drain(is_drained)).await }).unwrap().unwrap()
    };

    for target in ["-node=app", "-node=app -service=web"] {
        succeed(&ops, &format!("drain {target} -reason=upgrade"));
        runtime.block_on(node.set_tags(Tags::from([("role".into(), "web".into())]))).unwrap();
        learns(true);
        has_weight(None);
        wait_printed(&ops, "status", "upgrade (from ops)");

        succeed(&ops, &format!("drain {target} off"));
        learns(false);
        has_weight(Some(1));
    }

    succeed(&ops, "services weight -node=app web 7");
    has_weight(Some(7));
    assert_fails(&ops, "drain -node=app -service=db", "no service with the ID 'db'");
    assert_fails(&web_member(&ops, "web-1", json!({})), "drain -node=app", "role");
    assert!(!web.is_drained());

    drop(web);
    has_weight(None);
    let _again = runtime.block_on(node.services().announce(Service::new("web", 81))).unwrap();
    has_weight(Some(7));
}

#[test]
fn it_can_refuse_remote_maintenance() {
    let ops = new_cluster(json!({}));
    let _app = embedded(&ops, &invite(&ops, "app"), json!({"disable_remote_maintenance": true}));

    assert_fails(&ops, "drain -node=app", "disable_remote_maintenance");
}
