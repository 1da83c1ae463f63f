//! The filters of `serf members`.

use serde_json::{Value, json};

use crate::harness::in_process::InProcess;

#[test]
fn status_with_a_reserved_text_is_an_ordinary_expression() {
    let agent = InProcess::start("a", json!({}));
    let members = |status: &str| {
        let out = agent.cli("members", &["-format=json", "-status", status]);
        assert!(out.status.success(), "{status}: {out:?}");
        serde_json::from_slice::<Value>(&out.stdout).expect("JSON")["members"].take()
    };

    for status in ["serfdom:call:x", "serfdom:catalog", "serfdom:history"] {
        assert_eq!(members(status), Value::Null, "{status}");
    }
    assert_eq!(members("serfdom:call:x|alive")[0]["name"], "a");
}
