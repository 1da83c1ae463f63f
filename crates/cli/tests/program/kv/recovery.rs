//! Writers and earlier versions of values, backups, and the ways out of a wait.

use std::fs;

use serde_json::{Value, json};

use super::{VALUE_MAX, assert_fails, export, import, kv, run, text};
use crate::drains::started;
use crate::harness::host::{Host, form_cluster, free_address};
use crate::harness::http;
use crate::harness::in_process::InProcess;
use crate::harness::wait::until;

fn document(agent: &Host, arguments: &[&str]) -> Value {
    serde_json::from_str(&kv(agent, &[arguments, &["-format=json"]].concat())).expect("JSON")
}

fn put_all(agent: &Host, keys: &[&str]) {
    let output = import(agent, keys.iter().map(|key| json!({"key": key, "value": "1"})));
    assert!(output.status.success(), "{}", text(&output.stderr));
}

/// Two agents whose values are confirmed. The first has the data directory `data`.
fn cluster() -> [InProcess; 2] {
    let agents = [InProcess::start("a", json!({"data_dir": "$DIR/data"})), InProcess::start("b", json!({}))];
    form_cluster(&[&agents[0], &agents[1]]);

    for agent in &agents {
        until("the agent is confirmed", || (document(agent, &["status"])["confirmed"] == true).then_some(()));
    }
    agents
}

/// Copies the files of the directory `data` to `backup`.
fn copy_data_dir(agent: &Host) {
    fs::create_dir(agent.path("backup")).expect("a new directory");
    for entry in fs::read_dir(agent.path("data")).expect("the data directory exists") {
        let entry = entry.expect("an entry");
        // Temporary files come and go.
        let _ = fs::copy(entry.path(), agent.path("backup").join(entry.file_name()));
    }
}

#[test]
fn lists_have_writer_and_time_and_can_be_imported() {
    let (agent, address) = InProcess::with_http("a", json!({}));
    kv(&agent, &["put", "k", "v"]);

    let value = document(&agent, &["get", "k"]);
    let time = value["time"].as_str().expect("a time");
    assert_eq!(value, json!({"key": "k", "value": "v", "writer": "a", "time": time}));
    assert_eq!(document(&agent, &["list"]), json!({"values": [value]}));

    let reply = http::get(&address, "/v1/kv/k");
    assert!(reply.has("x-serf-writer: a") && reply.has(&format!("x-serf-time: {}", time.to_lowercase())));
    assert!(http::get(&address, "/v1/kv").body.contains(&value.to_string()));

    assert_eq!(text(&import(&agent, [value]).stdout), "Imported 1 value\n");
    assert_eq!(export(&agent), json!({"values": [{"key": "k", "value": "v"}]}));
}

/// Released clients reject unknown fields.
#[test]
fn released_calls_return_no_writer_and_no_time() {
    let agent = InProcess::start("a", json!({}));
    kv(&agent, &["put", "k", "v"]);

    let results = agent.request(async |client| {
        let value = client.call_by_name("values-get", br#"{"key":"k"}"#.to_vec()).await?;
        let opened =
            client.call_by_name("values-open", br#"{"prefix":"","is_watch":false}"#.to_vec()).await?;
        let opened: Value = serde_json::from_slice(&opened.expect("a result")).expect("JSON");
        let next = json!({"reader": opened["reader"]}).to_string();
        let page = client.call_by_name("values-next", next.into_bytes()).await?;
        Ok([value, page])
    });

    let [value, page] = results.expect("results").map(|result| text(&result.expect("a result")));
    assert_eq!(value, r#"{"key":"k","value":"v"}"#);
    assert_eq!(page, format!(r#"{{"changes":[{value}],"has_more":false}}"#));
}

#[test]
fn revert_goes_back_to_a_version_of_the_history() {
    let (agent, address) = InProcess::with_http("a", json!({}));
    kv(&agent, &["put", "k", "first", "-flags=7"]);
    kv(&agent, &["put", "k", "second"]);
    kv(&agent, &["delete", "k"]);

    let history = document(&agent, &["history", "k"]);
    assert_eq!(http::get(&address, "/v1/kv-history?key=k").json(), history);
    assert_eq!(http::get(&address, "/v1/kv-history?key=unknown").status, 404);
    assert_eq!(history["versions"][0]["deleted"], true);
    assert_eq!(history["versions"][2]["number"], 2);
    assert!(kv(&agent, &["history", "k"]).ends_with("Z\ta\tput\tk\tfirst\n"));

    kv(&agent, &["revert", "k", "-dry-run"]);
    assert_eq!(kv(&agent, &["list"]), "");
    assert_eq!(kv(&agent, &["revert", "k"]), "Reverted \"k\" to version 1 (6 bytes)\n");
    kv(&agent, &["revert", "k", "-to=3"]);
    assert_eq!(export(&agent), json!({"values": [{"key": "k", "value": "first", "flags": 7}]}));

    kv(&agent, &["put", "k", "first", "-flags=7"]);
    kv(&agent, &["revert", "k"]);
    assert_eq!(kv(&agent, &["get", "k"]), "second", "a repeated write is skipped");
}

#[test]
fn revert_deletes_a_key_only_where_its_only_write_was_made() {
    let [a, b] = cluster();
    for arguments in [["put", "new", "bad"], ["put", "repeated", "good"], ["put", "repeated", "good"]] {
        kv(&a, &[&arguments[..], &["-copies=2"]].concat());
    }

    assert_fails(&b, &["revert", "new"], "`serf kv delete new`");
    assert_fails(&a, &["revert", "repeated"], "`serf kv delete repeated`");
    assert!(
        kv(&a, &["revert", "new", "-dry-run"]).starts_with("Would revert \"new\" to before its first write")
    );
    assert_eq!(kv(&a, &["get", "new"]), "bad");

    assert_eq!(document(&a, &["revert", "new"])["deleted"], true);
    assert_eq!(kv(&a, &["list"]), "repeated\tgood\n");
}

#[test]
fn repeated_revert_of_a_first_write_needs_the_version_but_that_of_a_deletion_does_not() {
    let agent = InProcess::start("a", json!({}));
    for arguments in [&["put", "new", "bad"][..], &["revert", "new"]] {
        kv(&agent, arguments);
    }
    assert_fails(&agent, &["revert", "new"], " -to=1\n");
    assert_eq!(kv(&agent, &["list"]), "");

    kv(&agent, &["revert", "new", "-to=1"]);
    assert_eq!(kv(&agent, &["get", "new"]), "bad");

    for arguments in
        [&["put", "k", "good"][..], &["revert", "k", "-dry-run"], &["delete", "k"], &["revert", "k"]]
    {
        kv(&agent, arguments);
    }
    assert_eq!(kv(&agent, &["get", "k"]), "good");
}

#[test]
fn repeated_revert_needs_the_version() {
    let agent = InProcess::start("a", json!({"data_dir": "$DIR/data"}));
    for arguments in [&["put", "k", "good"][..], &["put", "k", "bad"], &["revert", "k"]] {
        kv(&agent, arguments);
    }

    assert_fails(&agent, &["revert", "k"], " -to=1\n");
    assert_fails(&agent, &["revert", "k", "-dry-run"], " -to=1\n");
    assert_eq!(kv(&agent, &["get", "k"]), "good");

    kv(&agent, &["put", "k", "worse"]);
    kv(&agent, &["revert", "k"]);
    assert_eq!(kv(&agent, &["get", "k"]), "good", "another mistake is reverted like the first");

    kv(&agent, &["revert", "k", "-to=1"]);
    assert_eq!(kv(&agent, &["get", "k"]), "worse");
}

#[test]
fn deleted_prefix_is_reverted_on_another_member() {
    let [a, b] = cluster();
    put_all(&a, &["app/a", "app/b", "app/old", "other"]);
    kv(&a, &["import", "values.json", "-copies=2"]);
    kv(&a, &["delete", "app/old"]);

    assert_eq!(
        kv(&a, &["delete", "-prefix", "app/", "-dry-run"]),
        "delete\tapp/a\ndelete\tapp/b\nWould delete 2 keys\n"
    );
    assert_eq!(kv(&a, &["delete", "-prefix", "app/", "-copies=2"]), "Deleted 2 keys\n");
    assert_eq!(
        document(&b, &["revert", "-prefix", "app/", "-dry-run"])["restore"],
        json!(["app/a", "app/b"])
    );
    assert_eq!(kv(&b, &["list"]), "other\t1\n");

    assert!(kv(&b, &["revert", "-prefix", "app/", "-copies=2"]).starts_with("Restored 2 keys"));
    assert_eq!(kv(&a, &["list", "app/"]), "app/a\t1\napp/b\t1\n");
    assert_fails(&b, &["revert", "-prefix", "app/"], "restored from a later deletion");

    kv(&a, &["delete", "-all"]);
    assert_eq!(document(&a, &["revert", "-all", "-since=1h"])["keys"], 4);
}

#[test]
fn copy_of_a_data_directory_wins_against_later_deletions() {
    let [a, b] = cluster();
    put_all(&a, &["app/a", "app/b", "other"]);
    copy_data_dir(&a);
    kv(&a, &["delete", "-prefix", "app/a"]);
    kv(&a, &["put", "app/b", "2"]);
    kv(&a, &["put", "app/c", "2"]);
    kv(&a, &["put", "other", "2"]);

    a.write("backup.json", &kv(&a, &["export", "-data-dir=backup"]));
    assert_eq!(
        kv(&a, &["import", "backup.json", "app/", "-replace", "-dry-run"]),
        "create\tapp/a\nchange\tapp/b\ndelete\tapp/c\nWould import 2 values (1 new, 1 changed) and delete 1 key\n"
    );
    assert_eq!(
        kv(&a, &["import", "backup.json", "app/", "-replace", "-copies=2"]),
        "Imported 2 values and deleted 1 key\n"
    );
    assert_eq!(kv(&b, &["list"]), "app/a\t1\napp/b\t1\nother\t2\n");

    for empty in ["", r#"{"values": []}"#] {
        a.write("empty.json", empty);
        assert_fails(&a, &["import", "empty.json", "-replace"], "`serf kv delete -all`");
    }
    assert_fails(&a, &["import", "backup.json", "typo/", "-replace"], "no key in the file begins with");
}

#[test]
fn export_of_a_damaged_directory_prints_the_intact_values_and_fails() {
    let agent = InProcess::start("a", json!({"data_dir": "$DIR/data"}));
    for (key, value) in [("a", "intact"), ("b", "damaged"), ("c", "later")] {
        kv(&agent, &["put", key, value]);
    }
    copy_data_dir(&agent);

    let path = agent.path("backup/state.log");
    let mut bytes = fs::read(&path).expect("the file of the values");
    let position = bytes.windows(7).position(|window| window == b"damaged").expect("the value is stored");
    bytes[position] ^= 1;
    fs::write(&path, bytes).expect("written");

    let output = run(&agent, &["export", "-data-dir=backup"]);
    assert_eq!(output.status.code(), Some(1));
    assert!(text(&output.stdout).contains("intact"), "{}", text(&output.stdout));
    assert!(text(&output.stderr).contains("before the damage"), "{}", text(&output.stderr));
}

#[test]
fn export_of_an_interrupted_copy_fails() {
    let agent = InProcess::start("a", json!({"data_dir": "$DIR/data"}));
    kv(&agent, &["put", "a", "intact"]);
    kv(&agent, &["put", "b", "later"]);
    copy_data_dir(&agent);

    let path = agent.path("backup/state.log");
    let bytes = fs::read(&path).expect("the file of the values");
    let in_record = bytes.windows(5).position(|window| window == b"later").expect("the value is stored");

    // The file of a new agent is empty too.
    for (length, code, message) in [
        (in_record, 1, "ends in the middle of the record"),
        (7, 1, "at byte 0"),
        (0, 0, "has no values"),
        (bytes.len(), 0, ""),
    ] {
        fs::write(&path, &bytes[..length]).expect("written");

        let output = run(&agent, &["export", "-data-dir=backup"]);
        assert!(output.status.code() == Some(code) && text(&output.stderr).contains(message), "{output:?}");
        assert_eq!(text(&output.stdout).contains("intact"), length >= in_record);
    }
}

#[test]
fn export_of_unconfirmed_values_prints_them_and_fails_until_accept() {
    let mut agent = started("a", &json!({"data_dir": "data"}));
    kv(&agent, &["put", "k", "v"]);
    agent.kill();
    agent.write("config.json", &json!({"data_dir": "data", "retry_join": [free_address()]}).to_string());
    agent.start(&[]);

    let output = run(&agent, &["export"]);
    assert!(
        output.status.code() == Some(1) && text(&output.stderr).contains("`serf kv accept`"),
        "{output:?}"
    );
    let printed: Value = serde_json::from_slice(&output.stdout).expect("JSON");
    assert_eq!(printed, json!({"values": [{"key": "k", "value": "v"}]}));

    kv(&agent, &["accept"]);
    assert_eq!(export(&agent), printed);
}

#[test]
fn replace_deletes_only_within_the_prefix_of_the_export() {
    let agent = InProcess::start("a", json!({"data_dir": "$DIR/data"}));
    put_all(&agent, &["app/a", "app/db/a"]);
    agent.write("all.json", &kv(&agent, &["export"]));
    agent.write("app.json", &kv(&agent, &["export", "app/"]));
    agent.write("disk.json", &kv(&agent, &["export", "-data-dir=data", "app/"]));
    put_all(&agent, &["app/db/new", "app/new", "apple", "other"]);

    let deleted = |arguments: &[&str]| {
        document(&agent, &[&["import", "-replace", "-dry-run"][..], arguments].concat())["delete"].clone()
    };
    for arguments in [&["app.json"][..], &["disk.json"], &["app.json", "app"]] {
        assert_eq!(deleted(arguments), json!(["app/db/new", "app/new"]), "{arguments:?}");
    }
    assert_eq!(deleted(&["app.json", "app/db/"]), json!(["app/db/new"]));
    assert_eq!(deleted(&["all.json"]), json!(["app/db/new", "app/new", "apple", "other"]));

    let renamed = kv(&agent, &["export", "app/"]).replace(r#""key": "app/"#, r#""key": "other/"#);
    agent.write("renamed.json", &renamed);
    assert_eq!(deleted(&["renamed.json", "other"]), json!(["other"]));

    kv(&agent, &["import", "-replace", "app.json"]);
    assert_eq!(kv(&agent, &["list"]), "app/a\t1\napp/db/a\t1\napple\t1\nother\t1\n");
}

/// Both sides of a partition can fill the quota, so an export can exceed it.
#[test]
fn import_takes_more_than_the_quota_and_other_writes_do_not() {
    let (agent, address) = InProcess::with_http("a", json!({}));
    let largest = "x".repeat(VALUE_MAX);

    let output = import(&agent, (0..257).map(|n| json!({"key": format!("k/{n}"), "value": largest})));
    assert_eq!(text(&output.stdout), "Imported 257 values\n", "{}", text(&output.stderr));
    assert!(text(&output.stderr).contains("exceed the quota"));

    assert_eq!(document(&agent, &["status"])["keys"], 257);
    assert_eq!(http::send(&address, "PUT /v1/kv/more", &[], "v").status, 413);

    let small = import(&agent, [json!({"key": "small", "value": "1"})]);
    assert!(text(&small.stderr).contains("exceed the quota"));
}

#[test]
fn wait_for_a_silent_seed_names_its_way_out_and_ends_with_accept() {
    let seed = free_address();
    let (agent, consul) = InProcess::with_consul("a", json!({"retry_join": [seed]}));
    until("the agent waits for the seed", || {
        (document(&agent, &["status"])["awaited"] == json!([seed])).then_some(())
    });

    for message in [
        text(&run(&agent, &["get", "k"]).stderr),
        text(&run(&agent, &["list"]).stderr),
        http::get(&agent.http(), "/v1/kv/k").error(),
        http::get(&consul, "/v1/kv/k").body,
        kv(&agent, &["status"]),
    ] {
        for part in [seed.as_str(), "`serf force-leave NAME`", "`serf kv accept`"] {
            assert!(message.contains(part), "{message}");
        }
    }

    kv(&agent, &["accept"]);
    assert_eq!(kv(&agent, &["list"]), "");
    assert!(kv(&agent, &["status"]).ends_with("No problems.\n"));
}
