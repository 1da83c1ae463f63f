//! Shared values: `serf kv` and `/v1/kv`.

mod recovery;

use std::fs::File;
use std::process::{Child, Command, Output};

use serde_json::{Value, json};

use crate::agents::{Agent, Program, hashicorp_serf_is_installed};
use crate::harness::host::{Host, converge, free_address};
use crate::harness::http::{self, Reply};
use crate::harness::in_process::InProcess;
use crate::harness::wait::until;

const VALUE_MAX: usize = 64 << 10;

/// `serf kv` in the directory of the agent.
fn command(agent: &Host, arguments: &[&str]) -> Command {
    let mut command = Command::new(Program::Ours.path());
    command.args(["kv", &format!("-rpc-addr={}", agent.rpc)]).args(arguments).current_dir(agent.path(""));
    command
}

fn run(agent: &Host, arguments: &[&str]) -> Output {
    command(agent, arguments).output().expect("the program starts")
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

/// The output of a command that succeeds.
pub(crate) fn kv(agent: &Host, arguments: &[&str]) -> String {
    let out = run(agent, arguments);
    assert!(out.status.success(), "{arguments:?}: {}", text(&out.stderr));
    text(&out.stdout)
}

/// Asserts that a command fails with this error, and prints nothing to standard output.
fn assert_fails(agent: &Host, arguments: &[&str], error: &str) {
    let out = run(agent, arguments);
    assert_eq!((out.status.code(), text(&out.stdout)), (Some(1), String::new()), "{arguments:?}");
    assert!(text(&out.stderr).contains(error), "{arguments:?}: {}", text(&out.stderr));
}

fn export(agent: &Host) -> Value {
    serde_json::from_str(&kv(agent, &["export"])).expect("JSON")
}

fn import(agent: &Host, values: impl IntoIterator<Item = Value>) -> Output {
    agent.write("values.json", &json!({"values": Vec::from_iter(values)}).to_string());
    run(agent, &["import", "values.json"])
}

/// A running `serf kv watch`. It writes the files `watch` and `errors`.
struct Watch(Child);

impl Watch {
    fn start(agent: &Host, arguments: &[&str]) -> Self {
        let file = |name| File::create(agent.path(name)).expect("a file for the output");
        let mut watch = command(agent, &[&["watch"], arguments].concat());
        Self(watch.stdout(file("watch")).stderr(file("errors")).spawn().expect("the program starts"))
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn wait_for(agent: &Host, file: &str, end: &str) {
    until(&format!("{file} ends with {end:?}"), || agent.read(file).ends_with(end).then_some(()));
}

#[test]
fn values_keep_their_bytes_and_reach_other_members() {
    let [a, b] = ["a", "b"].map(|name| InProcess::start(name, json!({})));
    kv(&a, &["put", "text", "a\\n\tb\n\u{1b}"]);
    assert!(run(&a, &["put", "number", "-5"]).stderr.is_empty());
    kv(&a, &["put", "--", "-dash", "-"]);
    assert_fails(&a, &["put", "-copies=2", "k", "v"], "needs 2 copies, but only 1 members");

    b.join(&a);
    converge(&[&a, &b]);
    let binary: Vec<u8> = (0..=u8::MAX).cycle().take(VALUE_MAX).collect();
    std::fs::write(a.path("binary"), &binary).expect("written");
    let input = File::open(a.path("binary")).expect("it exists");
    let put = command(&a, &["put", "binary", "-", "-copies=2"]).stdin(input).output();
    assert!(put.expect("the program starts").status.success());

    assert_eq!(run(&b, &["get", "binary"]).stdout, binary);
    kv(&b, &["delete", "binary", "-copies=2"]);
    assert_fails(&a, &["get", "binary"], "the key \"binary\" does not exist");
    assert_eq!(kv(&b, &["list"]), "-dash\t-\nnumber\t-5\ntext\ta\\\\n\\tb\\n\\x1b\n");

    assert_eq!(kv(&b, &["delete", "-prefix", "num"]), "Deleted 1 key\n");
    assert_eq!(kv(&b, &["delete", "-all"]), "Deleted 2 keys\n");
    assert_eq!(kv(&b, &["list"]), "");
}

#[test]
fn bad_input_is_explained_on_standard_error_and_changes_nothing() {
    let agent = InProcess::start("a", json!({}));
    kv(&agent, &["put", "k", "v"]);

    for (arguments, error) in [
        (&["lsit"][..], "Did you mean 'list'?"),
        (&["set", "k", "w"], "Did you mean 'put'?"),
        (&["get", "k", "-copies=2"], "-copies is only for put, delete, import and revert, not for get."),
        (&["put", "k"], "Write `serf kv put KEY VALUE"),
        (&["put", "k", "two", "words"], "Put it in quotes"),
        (&["put", "k", "-x"], "Write -- before"),
        (&["put", "k", "-h"], "Write -- before"),
        (&["put", "", "w"], "a key of 0 bytes is invalid"),
        (&["put", "k", "w", "-file=x"], "not both"),
        (&["put", "k", "w", "-copies=0"], "at least 1"),
        (&["put", "k", "-file=/dev/zero"], "longer than 65536 bytes"),
        (&["delete", "-prefix", ""], "The prefix is empty"),
        (&["delete", "-prefix"], "The prefix is empty"),
        (&["delete", "-all", "k"], "takes no key"),
        (&["delete", "-all", "-copies=2"], "Nothing was changed"),
        (&["history", "unknown"], "no version of the key"),
        (&["revert", "k", "-to=1"], "the versions 0 to 0"),
        (&["revert", "k", "-since=1h"], "needs -prefix or -all"),
        (&["revert", "-prefix", ""], "The prefix is empty"),
        (&["revert", "-all"], "import a backup"),
        (&["import", "-replace", "values.json", ""], "The prefix is empty"),
        (&["export", "-data-dir="], "-data-dir is empty"),
        (&["export", "-data-dir=missing"], "missing"),
        (&["forget", "k"], "Write `serf kv forget"),
        (&["merge"], "Error: "),
    ] {
        assert_fails(&agent, arguments, error);
    }

    for (second, error) in [
        (r#"{"key": "k", "value": "x"}"#, r#"the key "k" appears twice"#),
        (r#"{"key": "b"}"#, r#"key "b": 'value' is missing at line 2"#),
        (r#"{"key": "b", "value_base64": "?"}"#, "not padded standard base64"),
        (r#"{"key": "b", "valeu": "x"}"#, "unknown field `valeu`"),
        (r#"{"key": "b", "deleted": true}"#, "'deleted' does not belong"),
    ] {
        agent
            .write("bad.json", &format!("{{\"values\": [{{\"key\": \"k\", \"value\": \"w\"}},\n{second}]}}"));
        assert_fails(&agent, &["import", "bad.json"], error);
    }
    for list in [r#"[{"key": "k", "value": "true"}]"#, r#"[{"key": "k", "flags": 0, "value": "on"}]"#] {
        agent.write("list.json", list);
        assert_fails(&agent, &["import", "list.json"], "Consul export");
    }

    assert_eq!(kv(&agent, &["list"]), "k\tv\n");
}

#[test]
fn name_of_a_file_in_consuls_notation_is_only_stored_on_request() {
    let agent = InProcess::start("a", json!({}));
    agent.write("settings", "port: 80");

    for name in ["settings", "missing.yml", "conf/missing"] {
        assert_fails(&agent, &["put", "k", &format!("@{name}")], &format!("write -file={name} in its place"));
    }
    assert_eq!(kv(&agent, &["list"]), "");

    for arguments in [&["@daily"][..], &["@"], &["@every 1.5h"], &["me@example.org"], &["--", "@settings"]] {
        kv(&agent, &[&["put", "k"], arguments].concat());
        assert_eq!(Some(&kv(&agent, &["get", "k"]).as_str()), arguments.last());
    }
}

#[test]
fn refused_import_names_all_keys_that_are_too_large() {
    let agent = InProcess::start("a", json!({}));
    let (large, long_key) = ("eHh4".repeat(VALUE_MAX), "k".repeat(513));
    let item = |key: &str, value: &str| json!({"key": key, "flags": 0, "value": value});
    let items = json!([item("one", &large), item("small", "eHh4"), item(&long_key, ""), item("two", &large)]);

    for file in [json!({"values": items}), items] {
        agent.write("values.json", &file.to_string());
        for named in [r#""one": a value of"#, "a key of 513 bytes", r#""two": a value of"#] {
            assert_fails(&agent, &["import", "values.json"], named);
        }
    }
    assert_eq!(kv(&agent, &["list"]), "");
}

#[test]
fn export_of_consul_is_imported_with_its_flags_and_folders() {
    let agent = InProcess::start("a", json!({}));
    let export =
        json!([{"key": "app/", "flags": 0, "value": ""}, {"key": "app/k", "flags": 7, "value": "dw=="}]);
    agent.write("consul.json", &export.to_string());

    kv(&agent, &["import", "consul.json"]);

    let exported: Value = serde_json::from_str(&kv(&agent, &["export"])).unwrap();
    assert_eq!(
        exported["values"],
        json!([{"key": "app/", "value": ""}, {"key": "app/k", "value": "w", "flags": 7}])
    );
}

#[test]
fn import_takes_what_consul_takes() {
    let agent = InProcess::start("a", json!({}));
    let response =
        r#"[{"LockIndex": 0, "Key": "k", "Flags": 0, "Value": null, "CreateIndex": 5, "ModifyIndex": 5}]"#;

    for (list, values, warning) in [
        (r#"[{"key": "k", "value": "ZGIuZXhhbXBsZQ=="}]"#, "k\tdb.example\n", ""),
        (response, "k\t\n", ""),
        (r#"[{"key": "dir/"}, {"KEY": "k", "flags": null, "value": "YW\r\nJj\n"}]"#, "dir/\t\nk\tabc\n", ""),
        (
            r#"[{"key": "a", "value": "YR==", "namespace": "default"}, {"key": "b", "value": "////"}]"#,
            "a\ta\nb\t\\xff\\xff\\xff\n",
            "",
        ),
        (
            r#"[{"key": "k", "value": "YQ=="}, {"key": "k", "value": "Yg=="}]"#,
            "k\tb\n",
            "the last value is used",
        ),
        (r#"[{"key": "k", "value": "YQ==", "flag": 1}]"#, "k\ta\n", r#"such as "flag", are ignored"#),
        ("null", "", ""),
    ] {
        agent.write("list.json", list);
        let out = run(&agent, &["import", "list.json"]);
        assert!(out.status.success() && text(&out.stderr).contains(warning), "{list}: {out:?}");
        assert_eq!(kv(&agent, &["list"]), values);
        kv(&agent, &["delete", "-all"]);
    }

    agent.write("list.json", "// from Consul\n[{\"key\": \"a\", \"value\": \"YQ==\"}]");
    kv(&agent, &["import", "@list.json"]);
    kv(&agent, &["import", r#"[{"key": "b", "value": "Yg=="}]"#]);
    assert_eq!(kv(&agent, &["list"]), "a\ta\nb\tb\n");
}

#[test]
fn import_never_advises_to_store_base64_as_text() {
    let agent = InProcess::start("a", json!({}));
    let import = |second: &str| {
        agent.write("list.json", &format!(r#"[{{"key": "a", "value": "YQ=="}}, {second}]"#));
        text(&run(&agent, &["import", "list.json"]).stderr)
    };

    for (second, cause) in [
        (r#"{"key": "b", "value": "Yg"}"#, r#"the value of "b" is not base64"#),
        (r#"{"key": "b", "flags": "1"}"#, "write a whole number"),
        (r#"{"key": "b", "valeu": "Yg=="}"#, r#""valeu" in place of 'value'"#),
        (r#"{"key": "b", "namespace": "shop"}"#, "namespace"),
        (r#"{"value": "Yg=="}"#, "item 2 of the list has no 'key'"),
    ] {
        let error = import(second);
        assert!(error.contains(cause) && !error.contains("wrap"), "{second}: {error}");
    }
    assert_eq!(kv(&agent, &["list"]), "");
}

#[test]
fn export_equals_the_import_across_several_requests_and_pages() {
    let agent = InProcess::start("a", json!({}));
    let mut values = vec![
        json!({"key": "binary", "value_base64": "AP8=", "flags": u64::MAX}),
        json!({"key": "empty", "value": ""}),
        json!({"key": "lines", "value": "\n".repeat(VALUE_MAX)}),
    ];
    values.extend((1000..4000).map(|n| json!({"key": format!("n/{n}"), "value": "\u{e9}".repeat(50)})));

    assert_eq!(text(&import(&agent, values.clone()).stdout), "Imported 3003 values\n");
    assert!(export(&agent) == json!({"values": values}));
}

#[test]
fn watch_prints_values_then_changes_and_fails_when_the_agent_stops() {
    let mut agent = Agent::started(Program::Ours, "a", &["-data-dir=data"]);
    kv(&agent, &["put", "app/a", "1"]);
    let mut watch = Watch::start(&agent, &["app/"]);
    wait_for(&agent, "watch", "put\tapp/a\t1\n");

    kv(&agent, &["put", "other", "1"]);
    kv(&agent, &["delete", "app/a"]);
    wait_for(&agent, "watch", "put\tapp/a\t1\ndelete\tapp/a\n");

    // The client of the RPC would drop so many records of a stream.
    import(&agent, (1000..4000).map(|n| json!({"key": format!("app/{n}"), "value": "x"})));
    until("the watch has all changes", || (agent.read("watch").lines().count() == 3002).then_some(()));

    agent.kill();
    assert_eq!(until("the watch ends", || watch.0.try_wait().expect("a child")).code(), Some(1));
    assert!(agent.read("errors").contains("the agent has stopped"), "{}", agent.read("errors"));
}

#[test]
fn agent_closes_the_connection_of_a_waiting_watch_whose_client_has_gone() {
    let agent = Agent::started(Program::Ours, "a", &["-data-dir=data"]);
    kv(&agent, &["put", "a", "1"]);
    let watch = Watch::start(&agent, &["-format=json"]);
    wait_for(&agent, "watch", "{\"key\":\"a\",\"value\":\"1\"}\n");

    let Some(with_watch) = agent.open_files() else { return };
    drop(watch);
    until("the connection is closed", || (agent.open_files() < Some(with_watch)).then_some(()));
}

#[test]
fn agent_that_has_not_caught_up_gives_errors_instead_of_empty_answers() {
    let seed_address = free_address();
    let (agent, address) = InProcess::with_http("a", json!({"retry_join": [seed_address]}));

    for arguments in [&["get", "k"][..], &["list"], &["export"], &["delete", "-all"]] {
        assert_fails(&agent, arguments, "has not caught up");
    }
    for url in ["/v1/kv/k", "/v1/kv"] {
        assert_eq!(http::get(&address, url).status, 503);
    }
    let _watch = Watch::start(&agent, &[]);
    until("the watch warns", || {
        agent.read("errors").contains("the values will appear once it has").then_some(())
    });

    let seed = InProcess::start("seed", json!({"bind": seed_address}));
    kv(&seed, &["put", "k", "v"]);
    seed.join(&agent);
    wait_for(&agent, "watch", "put\tk\tv\n");
}

#[test]
fn hashicorps_agent_gives_one_sentence_for_each_verb() {
    if !hashicorp_serf_is_installed() {
        return;
    }
    let agent = Agent::started(Program::Go, "go", &[]);
    agent.write("values.json", r#"{"values": []}"#);

    for line in
        ["put k v", "get k", "delete k", "delete -all", "list", "watch", "export", "import values.json"]
    {
        let arguments: Vec<_> = line.split(' ').collect();
        assert_fails(
            &agent,
            &arguments,
            "Error: the agent does not support services or the key-value store; upgrade it",
        );
    }
}

#[test]
fn http_reads_and_writes_bare_values() {
    let (agent, address) = InProcess::with_http("a", json!({}));
    let send = |request: &str, body: &str| -> Reply { http::send(&address, request, &[], body) };

    let first =
        http::send(&address, "PUT /v1/kv/a/b%2F%C3%A9+/?flags=7", &["Content-Type: text/html"], "<p>");
    assert_eq!(first.status, 200);
    assert_eq!(export(&agent), json!({"values": [{"key": "a/b/\u{e9}+/", "value": "<p>", "flags": 7}]}));
    assert_eq!(send("GET /v1/kv/a/b/%C3%A9+/", "").body, "<p>");
    let header = format!("{:?}", send("GET /v1/kv/a/b/%C3%A9+/", ""));
    assert!(header.contains("content-type: application/octet-stream") && header.contains("x-serf-flags: 7"));

    let largest = "x".repeat(VALUE_MAX);
    assert_eq!(send("PUT /v1/kv/k", &largest).json(), json!({"key": "k"}));
    for (request, body, status) in [
        ("PUT /v1/kv/k", &*format!("{largest}x"), 413),
        (&format!("PUT /v1/kv/{}", "k".repeat(513)), "", 400),
        ("PUT /v1/kv/k?cas=0", "", 400),
        ("PUT /v1/kv/k?acquire=a", "", 400),
        ("PUT /v1/kv/k?copies=2", "", 503),
        ("DELETE /v1/kv/k?recurse", "", 400),
        ("GET /v1/kv/k?index=1", "", 400),
        ("GET /v1/kv/", "", 400),
        ("DELETE /v1/kv?prefix=", "", 405),
    ] {
        assert_eq!(send(request, body).status, status, "{request}");
    }
    assert_eq!(http::send(&address, "PUT /v1/kv/k", &["If-None-Match: *"], "").status, 400);
    assert_eq!(http::send(&address, "PUT /v1/kv/k", &["Sec-Fetch-Site: cross-site"], "").status, 403);
    assert!(send("GET /v1/kv/k", "").body == largest);

    assert_eq!(send("DELETE /v1/kv/k", "").status, 200);
    assert_eq!(send("GET /v1/kv/k", "").status, 404);
    assert!(
        send("GET /v1/kv?prefix=a/", "").body.contains(r#""value":"<p>","flags":7,"writer":"a","time":""#)
    );
}

#[test]
fn script_that_writes_a_value_with_the_line_break_of_echo_gets_a_warning() {
    let agent = InProcess::start("a", json!({}));
    for (value, has_warning) in
        [("on\n", true), ("on\r\n", true), ("on\r", true), ("on", false), ("a\nb\n", false)]
    {
        agent.write("value", value);
        for source in ["-", "-file=value", value] {
            let input = File::open(agent.path("value")).expect("a file");
            let output = command(&agent, &["put", "key", source]).stdin(input).output().expect("it starts");

            let errors = String::from_utf8_lossy(&output.stderr);
            assert!(output.status.success(), "{errors}");
            assert_eq!(
                errors.contains("without `| trim` will fail"),
                has_warning,
                "{value:?} from {source:?}"
            );
        }
    }
}
