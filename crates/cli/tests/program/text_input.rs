//! Files and variables as people save or type them: the result of the clean form, or a message that names the cause.

use std::process::Command;

use serde_json::json;
use serfdom_testing::Directory;

use crate::agents::{Agent, KEYS, Program};
use crate::harness::host::converge;
use crate::harness::http::{get, write};
use crate::harness::in_process::InProcess;

const TOKEN: &str = "s3cretTokenValue1234";

/// The exit code and the output of `serf agent -check-config`.
pub(crate) fn check(files: &[(&str, &[u8])], variables: &[(&str, &str)], flags: &[&str]) -> (i32, String) {
    let directory = Directory::new();
    for (name, content) in files {
        directory.write(name, content);
    }
    let out = Command::new(Program::Ours.path())
        .args(["agent", "-check-config"])
        .args(flags)
        .env_clear()
        .envs(variables.iter().copied())
        .current_dir(directory.path())
        .output()
        .expect("the program starts");
    (out.status.code().expect("it exits"), String::from_utf8_lossy(&out.stdout).into_owned())
}

pub(crate) fn check_file(content: impl AsRef<[u8]>) -> (i32, String) {
    check(&[("a.json", content.as_ref())], &[], &["-config-file=a.json"])
}

fn check_variable(name: &str, value: &str) -> (i32, String) {
    check(&[], &[(name, value)], &["-config-env"])
}

#[track_caller]
pub(crate) fn expect((code, output): (i32, String), wanted_code: i32, wanted: &str) {
    assert!(code == wanted_code && output.contains(wanted), "wanted {wanted:?}, got {code}: {output}");
}

fn utf16(text: &str) -> Vec<u8> {
    format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect()
}

/// A secret as editors, shells and web pages leave it.
fn saved_forms(secret: &str) -> [Vec<u8>; 5] {
    [
        format!("\u{feff}{secret}\r\n").into(),
        format!("{secret} \n").into(),
        format!("\n\t{secret}\u{a0}\u{200b}\n\n").into(),
        format!("\"{secret}\" \r\n").into(),
        utf16(&format!("{secret}\r\n")),
    ]
}

#[test]
fn key_files_give_the_same_key_in_every_form() {
    let seed = Agent::started(Program::Ours, "seed", &[&format!("-encrypt={}", KEYS[1])]);
    for (n, content) in saved_forms(KEYS[1]).iter().enumerate() {
        let variables = [("SERF_ENCRYPT_KEY_FILE", "'key'\r")];
        expect(check(&[("key", content)], &variables, &["-config-env"]), 0, "encrypt_key = (not shown)");

        let mut agent = Agent::new(Program::Ours, &format!("n{n}"), &["-encrypt-file=key"]);
        std::fs::write(agent.path("key"), content).expect("a file");
        agent.start(&[]);
        agent.join(&seed);
    }
}

#[test]
fn token_files_and_variables_give_the_same_token_in_every_form() {
    let mut agent = Agent::new(Program::Ours, "guarded", &["-config-env"]);
    agent.write("token", &format!("{TOKEN} \n"));
    agent.environment.push(("SERF_RPC_AUTH_FILE", "token".into()));
    agent.spawn(&[]);
    agent.wait_log("agent: Serf agent starting");
    assert!(agent.cli("members", &[&format!("-rpc-auth={TOKEN}")]).status.success());

    let flag = format!("-rpc-auth-file={}", agent.path("copy").display());
    for content in saved_forms(TOKEN) {
        std::fs::write(agent.path("copy"), &content).expect("a file");
        assert!(agent.cli("members", &[&flag]).status.success(), "{content:?}");
    }

    let mut command = Command::new(Program::Ours.path());
    command.arg("members").env("SERF_RPC_ADDR", format!("\"{}\"\r", agent.rpc));
    let out = command.env("SERF_RPC_AUTH", format!("'{TOKEN}' ")).output().expect("it runs");
    assert!(out.status.success(), "{out:?}");
}

#[test]
fn token_that_really_ends_in_a_space_works_with_a_warning() {
    let mut agent = Agent::new(Program::Ours, "spaced", &["-config-file=a.json"]);
    agent.write("a.json", &format!(r#"{{"rpc_auth": "{TOKEN} "}}"#));
    agent.write("token", &format!("{TOKEN} \n"));
    agent.spawn(&[]);
    agent.wait_log("agent: Serf agent starting");
    let flag = format!("-rpc-auth-file={}", agent.path("token").display());
    assert!(agent.cli("members", &[&flag]).status.success());
    assert!(agent.log().contains("begins or ends with a space") && !agent.log().contains(TOKEN));
}

#[test]
fn configuration_is_read_in_the_encodings_of_windows() {
    let text = "{\r\n\"tags\": {\"city\": \"Zürich\"}\r\n}\r\n";
    let without_mark = utf16(text)[2..].to_vec();
    let big_endian = format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_be_bytes).collect();
    for content in [utf16(text), without_mark, big_endian] {
        expect(check_file(content), 0, r#"{"city":"Zürich"}"#);
    }
    let windows_1252 = b"{\"tags\": {\"city\": \"Z\xfcrich \x80\"}}";
    expect(check_file(windows_1252), 0, r#"{"city":"Zürich €"}"#);
    expect(check_file(windows_1252), 0, "warning: the file is not UTF-8, and is read as Windows-1252");
}

#[test]
fn keyring_and_tags_file_are_read_in_the_encodings_of_windows() {
    let mut agent = Agent::new(Program::Ours, "stored", &["-keyring-file=ring", "-tags-file=tags"]);
    std::fs::write(agent.path("ring"), utf16(&format!("[\"{} \"]\r\n", KEYS[0]))).expect("a file");
    std::fs::write(agent.path("tags"), b"{\"city\": \"Z\xfcrich\"}\r\n").expect("a file");
    agent.start(&[]);
    assert_eq!(agent.members()[0].2, "city=Zürich");
    assert!(String::from_utf8_lossy(&agent.cli("keys", &["-list"]).stdout).contains(KEYS[0]));
    agent.wait_log("Windows-1252");
}

#[test]
fn guessed_encoding_of_a_stored_file_is_logged() {
    let exclusion = b"{\"format\": 1, \"exclusion\": {\"excluded\": [\"Z\xfcrich\"], \"is_complete\": true}}";
    let services = b"{\"format\": 1, \"registered\": [], \"failing\": {}, \"drained\": [\"Z\xfcrich\"]}";
    for (file, content) in [("ring.exclusion", &exclusion[..]), ("services.json", services)] {
        let mut agent = Agent::new(Program::Ours, "a", &["-data-dir=.", "-keyring-file=ring"]);
        agent.write("ring", &format!("[\"{}\"]", KEYS[0]));
        std::fs::write(agent.path(file), content).expect("a file");
        agent.start(&[]);
        agent.wait_log(&format!("{file}: the file is not UTF-8"));
    }
}

#[test]
fn error_names_the_tags_file_or_keyring_of_a_configuration() {
    for key in ["tags_file", "keyring_file"] {
        let config = format!(r#"{{"{key}": "stored.json"}}"#);
        let files: [(&str, &[u8]); 2] = [("a.json", config.as_bytes()), ("stored.json", b"{")];
        expect(check(&files, &[], &["-config-file=a.json"]), 1, "stored.json must be a readable file");
    }
}

#[test]
fn warning_names_a_damaged_tags_file_in_the_data_directory() {
    let checked = check(&[("stored.json", b"{")], &[], &["-data-dir=.", "-tags-file=./stored.json"]);
    expect(checked, 0, "warning: ./stored.json: Failed to decode");
}

#[test]
fn simulation_warns_of_doubtful_parts_of_a_configuration() {
    let directory = Directory::new();
    let simulate = |content: &[u8]| {
        directory.write("a.json", content);
        let arguments = ["simulate", "-nodes=2", "-runs=1", "-rest=1s", "-config-file=a.json"];
        let out = Command::new(Program::Ours.path()).args(arguments).current_dir(directory.path()).output();
        let out = out.expect("the program starts");
        (out.status.code().expect("it exits"), String::from_utf8_lossy(&out.stderr).into_owned())
    };

    expect(simulate(b"{\"tags\": {\"city\": \"Z\xfcrich\"}}"), 0, "Windows-1252");
    expect(simulate(br#"{} {"profile": "wan"}"#), 0, "is ignored");
    assert_eq!(simulate(br#"{"profile": "wan"}"#), (0, String::new()));
}

#[test]
fn error_names_what_json_does_not_allow() {
    for (text, cause) in [
        ("{\n /* web\n \"node_name\": \"a\"}", "comment does not end"),
        (r#"{"tags": {"a": "b",}}"#, "trailing comma"),
        ("node_name: a\n", "YAML"),
        ("node_name = \"a\"\n", "TOML or HCL"),
        ("{'node_name': 'a'}", "single quotes"),
        ("{“node_name”: “a”}", "typographic quotes"),
        ("{\u{a0}\"node_name\": \"a\"}", "non-breaking space"),
        (r#"{"snapshot_path": "C:\serf\snapshot"}"#, "backslash"),
    ] {
        expect(check_file(text), 1, cause);
        expect(check(&[("tags", text.as_bytes())], &[], &["-tags-file=tags"]), 1, cause);
    }
    let ring = format!("[\"{}\",\n]", KEYS[0]);
    expect(check(&[("ring", ring.as_bytes())], &[], &["-keyring-file=ring"]), 1, "trailing comma");
    expect(check(&[], &[], &["-retry-interval='5 s'"]), 1, r#"in duration "5 s""#);
    expect(check_variable("SERF_CHECKS", "[{'name': 'a'}]"), 1, "single quotes");
    let key = format!("# production\n{}\n", KEYS[0]);
    expect(check(&[("key", key.as_bytes())], &[], &["-encrypt-file=key"]), 1, "comment");
}

#[test]
fn comments_in_a_configuration_are_skipped_and_errors_keep_their_place() {
    let text =
        "# it's \"web\"\r\n{ // one\n\"tags\": /* two\n */ {\"url\": \"http://a/#b/*c*/\"} # three\n} // end";
    let (code, output) = check_file(text);
    assert!(!output.contains("warning"), "{output}");
    expect((code, output), 0, r#"{"url":"http://a/#b/*c*/"}"#);

    assert_eq!(check_file("// {\"node_name\": \"a\"}\n").0, 0);
    expect(check_file("/* ä\n ö */ {\"nod_name\": 1}"), 1, "a.json:2:8:");
    expect(check_file("/* ä\n ö */ {]"), 1, "a.json:2:8:");
    expect(check_file("{\"node_name\": \"a\",\n// \"role\": \"b\"\n}"), 1, "trailing comma");
    // The agent rewrites this file, which would drop the comment.
    expect(check(&[("tags", b"{} // a")], &[], &["-tags-file=tags"]), 1, "no comments");
}

#[test]
fn comments_in_a_file_of_services_are_skipped() {
    let agent = InProcess::start("a", json!({}));
    let register = |text: &str| {
        agent.write("web.json", text);
        let out = agent.cli("services", &["register", &agent.path("web.json").to_string_lossy()]);
        (
            out.status.code().expect("it exits"),
            String::from_utf8_lossy(&[out.stdout, out.stderr].concat()).into_owned(),
        )
    };

    expect(register("// the shop\n{\"name\": \"web\", /* \"port\": 1, */ \"port\": 80}"), 0, "web");
    expect(register("/*\n*/ [\n{\"name\": \"web\", \"port\": \"x\"}]"), 1, "web.json:3");
}

#[test]
fn comma_in_a_right_gets_a_warning() {
    let token =
        |flag| Command::new(Program::Ours.path()).args(["token", "ci", flag]).output().expect("it runs");
    let out = token("-query=deploy,restart");
    assert!(out.status.success());
    assert!(String::from_utf8_lossy(&out.stderr).contains("repeat -query"), "{out:?}");
    assert!(token("-query=deploy").stderr.is_empty());

    let entry = json!({"name": "ci", "sha256": "0".repeat(64), "event": ["deploy,restart"]});
    let config = json!({"rpc_auth": TOKEN, "tokens": [entry]});
    expect(check_file(config.to_string()), 0, "'deploy,restart' is one name");
}

#[test]
fn doubtful_value_is_kept_with_a_warning() {
    for (text, warning) in [
        (r#"{"tags": {"role": "web "}}"#, "begins or ends with a space"),
        (r#"{"node_name": "web\u200b-1"}"#, "invisible character"),
        (r#"{"event_handlers": ["C:\tools\run.cmd"]}"#, "backslash"),
        (r#"{"tags": {"a": "1", "a": "2"}}"#, "duplicate key 'a'"),
    ] {
        expect(check_file(text), 0, warning);
    }
    expect(check_variable("SERF_TAGS", "role=web rack=7"), 0, "separate tags with commas");
    expect(check_variable("SERF_EVENT_HANDLERS", "\"/bin/my script\""), 0, "name of one program");
    expect(check_variable("serf_encrypt_key", KEYS[0]), 0, "did you mean SERF_ENCRYPT_KEY?");
}

#[test]
fn blank_key_does_not_disable_encryption() {
    expect(check_file(r#"{"encrypt_key": " "}"#), 1, "Invalid encryption key");
    expect(check_variable("SERF_ENCRYPT_KEY", "\"\""), 1, "Invalid encryption key");
}

#[test]
fn skipped_file_with_settings_is_a_warning() {
    let key = format!(r#"{{"encrypt_key": "{}"}}"#, KEYS[0]);
    let with = |name, content: &str| {
        check(&[("a.json", b"{}"), (name, content.as_bytes())], &[], &["-config-dir=.", "-tags-file=tags"])
    };
    for name in ["key.json.txt", "key.yaml", "KEY.JSON", "serf.conf", "config"] {
        expect(with(name, &key), 0, &format!("{name}: warning: the file is skipped"));
    }
    for (name, content) in [("a.json.bak", &*key), ("key", KEYS[0]), ("tags", r#"{"role": "web"}"#)] {
        let (_, output) = with(name, content);
        assert!(output.starts_with("Configuration is valid!"), "{output}");
    }
}

#[test]
fn ignored_variables_are_a_warning_and_an_ignored_key_is_an_error_beyond_loopback() {
    for name in ["SERF_ENCRYPT_KEY", "SERF_ENCRYPT_KEY_FILE", "SERF_KEYRING_FILE", "SERF_ENCRYPT"] {
        expect(check(&[], &[(name, KEYS[0])], &[]), 1, &format!("Missing encryption key: {name} is ignored"));
    }
    expect(check(&[], &[("SERF_RPC_AUTH", TOKEN)], &[]), 0, "NO TOKEN");
    expect(
        check(&[], &[("SERF_RETRY_JOIN", "a"), ("SERF_CONFIG_ENV", "No")], &[]),
        0,
        "SERF_RETRY_JOIN is ignored",
    );
    let (_, output) = check(&[], &[("SERF_RPC_ADDR", "a:1"), ("SERF_EVENT", "user")], &[]);
    assert!(output.starts_with("Configuration is valid!"), "{output}");

    let mut agent = Agent::new(Program::Ours, "open", &[]);
    agent.environment.push(("SERF_ENCRYPT_KEY", KEYS[0].into()));
    agent.start(&[]);
    let log = agent.log();
    assert!(log.contains("SERF_ENCRYPT_KEY is ignored") && !log.contains(KEYS[0]), "{log}");
}

#[test]
fn variables_give_the_value_of_the_clean_form() {
    for (name, value, setting) in [
        ("SERF_TAGS", "\"role=web,rack=7\"", r#"tags = {"rack":"7","role":"web"}"#),
        ("SERF_TAGS", "role = \"web\", rack=7,\r", r#"tags = {"rack":"7","role":"web"}"#),
        ("SERF_TAGS", r#"'{"a": null}'"#, r#"tags = {"a":""}"#),
        ("SERF_RETRY_JOIN", "a b", r#"retry_join = ["a","b"]"#),
        ("SERF_RETRY_JOIN", "['a', 'b']", r#"retry_join = ["a","b"]"#),
        ("SERF_LEAVE_ON_TERMINATE", "True", "leave_on_terminate = true"),
        ("SERF_GOSSIP_BUDDY", "OFF", "gossip.buddy = false"),
        ("SERF_GOSSIP_GOSSIP_NODES", "'4'", "gossip.gossip_nodes = 4"),
        ("SERF_GOSSIP_CIDRS_ALLOWED", "10.0.0.0/8 ::/0", r#"= ["10.0.0.0/8","::/0"]"#),
        ("SERF_NODE_NAME", "“web-1”\u{a0}", r#"node_name = "web-1""#),
        ("SERF_EVENT_HANDLERS", "\"user=echo a, b\"", r#"event_handlers = ["user=echo a, b"]"#),
    ] {
        expect(check_variable(name, value), 0, setting);
    }
}

#[test]
fn several_join_addresses_in_one_item_are_joined() {
    let seeds = ["a", "b"].map(|name| Agent::started(Program::Ours, name, &[]));
    let mut agent = Agent::new(Program::Ours, "c", &["-config-file=a.json"]);
    agent.write("a.json", &format!(r#"{{"retry_join": ["{},{}"]}}"#, seeds[0].gossip, seeds[1].gossip));
    agent.start(&[]);
    agent.wait_log("joined: 2 nodes");
    converge(&[&seeds[0], &seeds[1], &agent]);

    let out = agent.cli("join", &[&format!("{}, {}\r", seeds[0].gossip, seeds[1].gossip)]);
    assert_eq!(out.stdout, b"Successfully joined cluster by contacting 2 nodes.\n");
}

#[test]
fn keys_inside_lists_match_in_any_case_and_can_be_null() {
    let text = r#"{"checks": [{"Name": "a", "RUN": "true", "every": null}],
        "templates": [{"From": "a.json", "To": "out", "wait": null, "Needs": {"Role=web": 1, "a=b": null}}],
        "event_handlers": [{"On": "user", "Run": "true"}]}"#;
    expect(check_file(text), 0, r#"checks = [{"name":"a","run":"true"}]"#);
    expect(check_file(text), 0, r#""needs":{"Role=web":1}"#);
    expect(check_variable("SERF_CHECKS", r#"[{"Name": "a", "Run": "true", "falls": null}]"#), 0, "valid!");
    expect(check_file(r#"{"checks": [{"Name": "a", "name": "b"}]}"#), 1, "is the same key");
}

#[test]
fn check_names_values_that_a_later_file_overrides() {
    let with = |first: &str, second: &str| {
        check(&[("a.json", first.as_bytes()), ("b.json", second.as_bytes())], &[], &["-config-dir=."])
    };
    let (web, db) = (r#"{"tags": {"role": "web"}}"#, r#"{"tags": {"role": "db"}}"#);
    expect(with(web, db), 0, "b.json:1:10: note: 'tags': overrides the tag 'role' of ./a.json:1:10");
    expect(with(r#"{"role": "db"}"#, web), 0, "note: 'role': overrides the tag 'role' of ./b.json:1:10");
    expect(with(r#"{"bind": "::1"}"#, r#"{"bind": "::2"}"#), 0, "overrides the value of ./a.json:1:10");
    assert!(!with(web, web).1.contains("overrides"));
}

#[test]
fn removed_gossip_keys_are_warnings() {
    for (key, value) in [
        ("accept_encryption_v0", "true"),
        ("max_streams_per_host", "256"),
        ("piggyback_to_strangers", "true"),
        ("plaintext_for", "\"1h\""),
        ("replay_window", "1024"),
        ("stream_error_replies", "false"),
        ("strict_members", "true"),
        ("strict_networks", "true"),
        ("strict_ping_source", "true"),
        ("strict_relay_target", "true"),
    ] {
        let warning = format!("warning: 'gossip.{key}' has no effect: ");
        expect(check_file(format!(r#"{{"gossip": {{"{key}": {value}}}}}"#)), 0, &warning);
        expect(check_variable(&format!("SERF_GOSSIP_{}", key.to_uppercase()), value), 0, &warning);
    }
}

#[test]
fn template_in_utf16_gives_the_same_result() {
    let agent = InProcess::start("rendering", json!({}));
    let path = agent.path("list.j2");
    std::fs::write(&path, utf16("Zürich {{ members()[0].name }}\n")).expect("a file");
    let out = agent.cli("render", &[&path.display().to_string()]);
    assert_eq!(String::from_utf8_lossy(&out.stdout), "Zürich rendering\n");
}

/// Whether a configuration, a variable, the command and HTTP accept a service, each with its message.
fn read_everywhere(agent: &InProcess, service: &str) -> [(bool, String); 4] {
    let document = format!(r#"{{"services": [{service}]}}"#);
    let path = agent.path("web.json");
    std::fs::write(&path, &document).expect("a file");

    let file = check_file(&document);
    let variable = check_variable("SERF_SERVICES", &format!("[{service}]"));
    let command = agent.cli("services", &["register", &path.display().to_string()]);
    let reply = write(&agent.http(), "PUT /v1/local/services/web", &document);
    [
        (file.0 == 0, file.1),
        (variable.0 == 0, variable.1),
        (
            command.status.success(),
            String::from_utf8_lossy(&[command.stdout, command.stderr].concat()).into(),
        ),
        (reply.status == 200, if reply.status == 200 { reply.body } else { reply.error() }),
    ]
}

#[test]
fn service_is_read_by_the_same_rules_everywhere() {
    let (agent, http) = InProcess::with_http("a", json!({}));
    for (keys, is_valid, wanted) in [
        (r#""checks": [{"ttl": 5}]"#, false, "checks[0]: 'ttl' is 5; set a duration"),
        (r#""checks": [{"falls": "2"}]"#, false, r#"'falls' is "2"; set a whole number"#),
        (r#""checks": [{"tcp": "127.0.0.010:80"}]"#, false, "no leading zeros"),
        (r#""tags": "a,b""#, false, r#"'tags' is "a,b"; set a list"#),
        (r#""Port": 81"#, false, "is the same key"),
        (r#""port": 81"#, true, "duplicate key 'port'"),
        (r#""meta": {"a": "b "}"#, true, "ends with a space"),
        (r#""Address": " [::1]", "tags": null, "weight": 2.0, "Checks": [{"TTL": "1h "}]"#, true, "web"),
    ] {
        for (is_accepted, message) in
            read_everywhere(&agent, &format!(r#"{{"name": "web", "port": 80, {keys}}}"#))
        {
            assert!(is_accepted == is_valid && message.contains(wanted), "{keys}: {message}");
        }
    }

    let instance = &get(&http, "/v1/services/web").json()[0];
    assert_eq!((&instance["addr"], &instance["weight"]), (&json!("::1"), &json!(2)), "{instance}");
}

#[test]
fn copy_of_a_data_directory_is_noticed_with_other_line_ends() {
    let owner = include_str!("../../../../compatibility/formats/owner-1.txt");
    for (content, line) in [
        (owner.replace('\n', " \r\n"), "is a copy of the data directory of another node"),
        (String::new(), "owner is damaged"),
    ] {
        let mut agent = Agent::new(Program::Ours, "copy", &["-data-dir=."]);
        agent.write("owner", &content);
        agent.start(&[]);
        agent.wait_log(line);
    }
}

#[test]
fn selector_ignores_spaces_and_keeps_quotes() {
    let agent = InProcess::start("a", json!({"tags": {"role": "web", "v": "\"1\""}}));
    agent.write("list.j2", "text");
    let path = agent.path("list.j2").display().to_string();

    for (selector, is_met) in [("role = web", true), ("v=\"1\"", true), ("v=1", false)] {
        let out = agent.cli("render", &[&format!("-needs={selector}:1"), &path]);
        assert_eq!(out.status.success(), is_met, "{selector}: {out:?}");
    }

    let template = json!({"from": "a.json", "to": "out", "needs": {"role=\"web\"": 1}});
    expect(check_file(json!({"templates": [template]}).to_string()), 0, "tags that have these quotes");
}

#[test]
fn test_with_an_operator_in_quotes_is_a_handler() {
    for command in [r#"[ "$A" "-gt" 1 ] && c"#, r#"[ "-f" "a" ]"#] {
        expect(check_variable("SERF_EVENT_HANDLERS", command), 0, &json!([command]).to_string());
    }
    expect(check_variable("SERF_EVENT_HANDLERS", r#"[ "a" "b" ]"#), 1, "a comma or a colon is missing");
}

#[test]
fn comment_in_a_list_of_seeds_ends_at_any_line_end() {
    let seed = InProcess::start("seed", json!({}));
    let mut agent = Agent::new(Program::Ours, "a", &["-retry-join=exec=cat seeds"]);
    agent.write("seeds", &format!("# rack 1\r{}\r", seed.gossip));

    agent.start(&[]);
    seed.wait_status("a", "alive");
}

#[test]
fn unusable_part_of_a_stored_file_is_logged_with_its_cause() {
    let history = include_str!("../../../../compatibility/formats/history-log-1.jsonl");
    for (file, content, cause) in [
        ("services.log", "{\"format\":1}\n{\"serv", "incomplete last write of ./services.log"),
        ("history.log", &history[..history.len() - 9], "incomplete last write of ./history.log"),
        ("history.log", "", "./history.log is empty"),
        ("history.log", &history.replace("membership", "Membership"), "unknown change or topic in line 2"),
        ("services.json", "{\"format\": 1,\u{a0}\"drained\": []}", "non-breaking space"),
        ("consul-index.json", "\u{feff}{\"format\": 9, \"floor\": 1}", "it has format 9"),
    ] {
        let mut agent = Agent::new(Program::Ours, "a", &["-data-dir=.", "-consul-addr=:0"]);
        agent.write(file, content);
        agent.start(&[]);
        agent.wait_log(cause);
    }
}

#[test]
fn cut_key_or_authority_is_an_error_with_its_cause() {
    expect(check(&[("key", b"abcde")], &[], &["-encrypt-file=key"]), 1, "a whole key");

    let config = br#"{"checks": [{"name": "a", "http": "https://localhost", "tls_ca_file": "ca"}]}"#;
    let files: [(&str, &[u8]); 2] = [("a.json", config), ("ca", b"-----BEGIN CERTIFICATE-----\nMIIB")];
    expect(check(&files, &[], &["-config-file=a.json"]), 1, "ca has a PEM block that is incomplete");
}
