//! The files of the web page, and `/v1/summary`. `tests/integration/monitoring/page.py` tests the page in a browser.

use std::fs;
use std::path::Path;

use serde_json::json;

use crate::harness::http::{get, send};
use crate::harness::in_process::InProcess;
use crate::harness::wait::until;

#[test]
fn all_scripts_and_style_sheets_are_served_without_the_token() {
    let (_agent, http) = InProcess::with_http("a", json!({"rpc_auth": "token"}));
    let index = get(&http, "/");
    assert!(index.body.contains(r#"data-access="token""#), "{index:?}");
    assert_eq!(get(&http, "/v1/summary").status, 401);
    assert_eq!(get(&http, "/page/missing.js").error(), "the web page has no file \"missing.js\"");

    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../http/src/page");
    for folder in ["", "styles/", "views/"] {
        for entry in fs::read_dir(root.join(folder)).expect("a folder") {
            let name = entry.expect("an entry").file_name().into_string().expect("UTF-8");
            let content_type = match name.rsplit_once('.') {
                Some((_, "js")) => "text/javascript",
                Some((_, "css")) => "text/css",
                _ => continue,
            };

            let reply = get(&http, &format!("/page/{folder}{name}"));
            assert!(reply.has(&format!("content-type: {content_type}; charset=utf-8")), "{name}: {reply:?}");
        }
    }
}

#[test]
fn summary_reports_whether_plain_messages_are_possible() {
    let key = "pQGwGlFAbqpQrsPNnTbVz5FNR0cjxOIBH3V9VFOySEg=";
    for (config, encryption) in [
        (json!({}), "off"),
        (json!({"encrypt_key": key}), "enforced"),
        (json!({"encrypt_key": key, "gossip": {"gossip_verify_incoming": false}}), "partial"),
    ] {
        let (_agent, http) = InProcess::with_http("a", config.clone());
        assert_eq!(get(&http, "/v1/summary").json()["encryption"], encryption, "{config}");
    }
}

#[test]
fn each_revision_changes_only_with_its_subject() {
    let (_agent, http) = InProcess::with_http("a", json!({}));
    let summary = || get(&http, "/v1/summary").json();
    let first = until("the view is whole", || Some(summary()).filter(|it| it["awaits"].is_null()));
    assert_eq!(summary(), first);

    assert_eq!(send(&http, "PUT /v1/kv/key", &[], "value").status, 200);
    let second = summary();
    assert_ne!(second["values_revision"], first["values_revision"]);
    assert_eq!(second["members_revision"], first["members_revision"]);

    assert_eq!(send(&http, "PUT /v1/local/drain", &[], "").status, 200);
    let third = summary();
    assert_ne!(third["members_revision"], second["members_revision"]);
    assert_eq!(third["values_revision"], second["values_revision"]);
}
