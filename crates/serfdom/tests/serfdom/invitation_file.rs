//! A node that starts from the file of `serf invite`.

use serde_json::json;
use serfdom::trust::{Role, create_credential, generate_admin_key};
use serfdom::{Key, Serf, Settings};
use serfdom_testing::Directory;

use crate::within;

fn invitation() -> Settings {
    let credential = create_credential(&generate_admin_key().unwrap(), "n1", Role::ADMIN).unwrap();
    let file = json!({
        "node_name": "n1",
        "bind": "127.0.0.1:0",
        "identity": credential.to_text().as_str(),
        "encrypt_key": "MDEyMzQ1Njc4OWFiY2RlZg==",
    });
    Settings::new().json(&file.to_string()).unwrap()
}

async fn start(settings: &Settings) -> Serf {
    Serf::start(settings.config().unwrap()).await.unwrap().0
}

#[tokio::test]
async fn node_enforces_roles_unless_it_audits() {
    let mut settings = invitation();
    assert!(start(&settings).await.trust().is_enforcing());

    settings.set("trust_audit", true).unwrap();
    assert!(start(&settings).await.trust().status().unwrap().is_audit);
}

#[tokio::test]
async fn next_start_has_the_rotated_key() {
    for own_file in [None, Some("keys.json")] {
        let directory = Directory::new();
        let path = |name| directory.path().join(name);
        let mut settings = invitation();
        settings.set("data_dir", json!(path("data"))).unwrap();
        settings.set("keyring_file", json!(own_file.map(path))).unwrap();

        let node = start(&settings).await;
        let rotated = Key::new(&[7; 32]).unwrap();
        within(node.keys().replace_local(&rotated, &[])).await.unwrap();
        within(node.shutdown()).await;

        assert!(path(own_file.unwrap_or("data/keyring")).exists());
        assert_eq!(start(&settings).await.keys().local(), [rotated]);
    }
}

#[test]
fn damaged_keyring_is_an_error_and_is_kept() {
    let directory = Directory::new();
    let keyring = directory.write("keyring", "[");
    let mut settings = invitation();
    settings.set("data_dir", json!(directory.path())).unwrap();

    let error = settings.config().unwrap_err();
    assert!(error.reason.contains("keyring: must be a JSON list"), "{error}");
    assert_eq!(std::fs::read(keyring).unwrap(), b"[");
}

#[test]
fn damaged_identity_is_an_error_without_the_secret() {
    let settings = invitation();
    let cut = &settings.get("identity").unwrap().as_str().unwrap()[..100];

    for text in [cut, " "] {
        let error = Settings::new().json(&json!({"identity": text}).to_string()).unwrap_err();
        assert_eq!(error.place, "identity");
        assert!(error.reason.contains("serf invite") && !error.reason.contains(&cut[60..]), "{error}");
    }
}
