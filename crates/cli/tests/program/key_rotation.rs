//! `serf keys -rotate`. `tests/integration/security/keys.py` examines its packets, and interrupts each of its steps.

use std::ops::Deref;
use std::process::Output;

use serde_json::{Value, json};
use serfdom_agent::config::keyring::decode_base64;

use crate::agents::{Agent, KEYS, Program, hashicorp_serf_is_installed};
use crate::harness::host::{Host, converge, form_cluster, free_address};
use crate::harness::in_process::InProcess;
use crate::harness::wait::until;

const KEYRING: &str = "data/keyring";
const INCOMPLETE_EXCLUSION: &str = include_str!("../../../../compatibility/formats/exclusion-1.json");

/// An agent with the settings that the manual recommends.
fn agent(name: &str) -> Agent {
    agent_with(name, json!({}))
}

fn agent_with(name: &str, gossip: Value) -> Agent {
    let mut agent = Agent::new(Program::Ours, name, &["-config-file=config.json", "-encrypt-file=key"]);
    let config =
        json!({"data_dir": "data", "keyring_file": KEYRING, "keyring_create": true, "gossip": gossip});
    agent.write("config.json", &config.to_string());
    agent.write("key", KEYS[0]);
    agent.start(&[]);
    agent
}

/// Like [`agent`], in the process of the test.
fn in_process(name: &str, mut settings: Value) -> InProcess {
    settings["data_dir"] = json!("$DIR/data");
    settings["keyring_file"] = json!(format!("$DIR/{KEYRING}"));
    settings["keyring_create"] = json!(true);
    settings["encrypt_key"] = json!(KEYS[0]);
    InProcess::start(name, settings)
}

fn keyring(agent: &Host) -> Vec<String> {
    serde_json::from_str(&agent.read(KEYRING)).expect("a list of keys")
}

fn rotate(agent: &Host, flags: &[&str]) -> Output {
    agent.cli("keys", &[&["-rotate"], flags].concat())
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

/// Asserts that all agents have stored the same single key, which is new and in no log. Returns it.
fn common_new_key(agents: &[&Host]) -> String {
    let key = keyring(agents[0]).remove(0);
    assert!(!KEYS.contains(&key.as_str()));
    for agent in agents {
        assert_eq!(keyring(agent), [key.as_str()], "{}", agent.name);
        assert!(!agent.log().contains(&key));
    }
    key
}

/// Asserts that the rotation stops in its check. Returns the errors.
fn refusal(agent: &Host, flags: &[&str]) -> String {
    let before = agent.read(KEYRING);
    let out = rotate(agent, flags);
    let errors = text(&out.stderr);

    assert_eq!((text(&out.stdout).as_str(), out.status.code()), ("==> Checking all members...\n", Some(1)));
    assert!(errors.ends_with("No key has changed.\n"), "{errors}");
    assert_eq!(agent.read(KEYRING), before);
    errors
}

fn assert_refused(agent: &Host, flags: &[&str], reason: &str) {
    let errors = refusal(agent, flags);
    assert!(errors.contains(reason), "{errors}");
}

#[test]
fn rotation_leaves_one_new_key_that_survives_a_restart() {
    let [a, mut b] = ["a", "b"].map(agent);
    form_cluster(&[&a, &b]);
    until("a second key", || a.cli("keys", &["-install", KEYS[1]]).status.success().then_some(()));

    let out = rotate(&a, &[]);
    let expected = format!(
        "==> Checking all members...\n==> These members receive the new key:\n    a ({})\n    b ({})\n\
        ==> Installing the new key...\n==> Changing the primary key...\n==> Removing all other keys...\n\
        ==> Verifying the keys...\n==> Successfully replaced the key on 2 members!\n",
        a.gossip, b.gossip
    );
    assert_eq!((text(&out.stdout), text(&out.stderr), out.status.code()), (expected, String::new(), Some(0)));
    common_new_key(&[&a, &b]);

    b.kill();
    b.start(&[]);
    b.join(&a);
}

#[test]
fn rotation_removes_more_keys_than_one_list_shows() {
    let mut a = agent("a");
    a.kill();
    let keys = Vec::from_iter(('a'..='z').map(|letter| format!("{}A==", String::from(letter).repeat(21))));
    a.write(KEYRING, &json!(keys).to_string());
    a.start(&[]);

    assert!(rotate(&a, &[]).status.success());
    assert!(!keys.contains(&common_new_key(&[&a])));
}

#[test]
fn failed_member_stops_the_rotation_until_it_has_left() {
    let [a, mut b] = ["a", "b"].map(agent);
    form_cluster(&[&a, &b]);
    b.kill_after_probe_by(&a);
    a.wait_status("b", "failed");
    assert_refused(
        &a,
        &[],
        "b: has failed, and would be locked out; start it, remove it with `serf force-leave`",
    );

    // A later member does not list the failed one.
    let late = agent("late");
    form_cluster(&[&a, &late]);
    assert_refused(&late, &[], "b: has failed");

    assert!(a.cli("force-leave", &["b"]).status.success());
    let out = rotate(&a, &[]);
    assert!(out.status.success(), "{out:?}");
    assert!(text(&out.stderr).contains("have left, and need the new key before they return: b."), "{out:?}");
    common_new_key(&[&a, &late]);
}

#[test]
fn silent_member_stops_the_rotation_and_a_running_rotation_stops_others() {
    let [a, b, silent] = ["a", "b", "silent"].map(|name| agent_with(name, json!({"probe_interval": "1h"})));
    form_cluster(&[&a, &b, &silent]);
    silent.signal("-STOP");

    std::thread::scope(|scope| {
        scope.spawn(|| assert_refused(&a, &[], "silent: the member has not responded in time; start it"));
        a.wait_log("key rotation: checking all members");

        let out = rotate(&a, &["-exclude=silent"]);
        assert!(text(&out.stderr).contains("this agent runs a rotation with other flags"), "{out:?}");
        assert_refused(&b, &["-exclude=silent"], "a: runs another rotation");
    });
}

#[test]
fn simultaneous_rotations_leave_one_key() {
    let agents = ["a", "b", "c"].map(|name| in_process(name, json!({})));
    let all = agents.each_ref().map(Deref::deref);
    form_cluster(&all);

    for _ in 0..5 {
        std::thread::scope(|scope| {
            for agent in all {
                scope.spawn(|| rotate(agent, &[]));
            }
        });
        assert_eq!(keyring(all[0]).len(), 1);
        assert!(all.iter().all(|agent| keyring(agent) == keyring(all[0])));
    }
}

#[test]
fn unsafe_settings_and_wrong_names_stop_the_rotation() {
    let a = in_process("a", json!({}));
    let lax = in_process("lax", json!({"gossip": {"gossip_verify_incoming": false}}));
    let forgetful = InProcess::start("forgetful", json!({"encrypt_key": KEYS[0]}));
    form_cluster(&[&a, &lax, &forgetful]);

    assert_refused(&a, &[], "forgetful: no keyring_file, so a restart would lose the key");
    assert_refused(&a, &["-assume-keyring-files"], "forgetful: no keyring_file");
    assert_refused(&a, &["-exclude=forgetful"], "lax: allows unencrypted gossip");
    assert_refused(&a, &["-exclude=a"], "an agent cannot exclude itself");
    assert_refused(
        &a,
        &["-exclude=lax", "-exclude=forgetful", "-exclude=typo"],
        "typo: no member has this name",
    );
    assert_refused(&InProcess::start("plain", json!({})), &[], "the cluster is not encrypted");

    for flags in
        [&["-exclude=lax"][..], &["-rotate", "-list"], &["-rotate", "-exclude="], &["-rotate", "lax"]]
    {
        let out = a.cli("keys", flags);
        assert!(out.status.code() == Some(1) && !text(&out.stdout).contains("==>"), "{flags:?}: {out:?}");
    }
    assert_eq!(keyring(&a), [KEYS[0]]);
}

#[test]
fn member_that_cannot_write_its_keyring_stops_the_rotation() {
    let [a, b, c] = ["a", "b", "c"].map(agent);
    form_cluster(&[&a, &b, &c]);
    std::fs::rename(b.path("data"), b.path("moved")).expect("a directory can be renamed");

    assert_refused(&a, &[], "b: Failed to write keyring file");
    assert_refused(&a, &["-exclude=c"], "b: write to data: ");
}

#[test]
fn agent_that_has_not_joined_does_not_rotate() {
    let a = in_process("a", json!({"retry_join": [free_address()]}));

    assert_refused(&a, &[], "this agent has not joined its cluster yet");
}

#[test]
fn excluded_members_are_removed_and_return_only_with_the_new_key() {
    let [a, b, mut live, mut crashed] = ["a", "b", "live", "crashed"].map(agent);
    form_cluster(&[&a, &b, &live, &crashed]);
    until("a planted key", || live.cli("keys", &["-install", KEYS[1]]).status.success().then_some(()));
    crashed.kill_after_probe_by(&a);
    a.wait_status("crashed", "failed");

    // The second run finds neither name in a member list.
    for coordinator in [&a, &b] {
        let out = rotate(coordinator, &["-exclude=live", "-exclude=crashed", "-format=json"]);
        let expected = json!({
            "action": "rotate", "error": null, "rotated": true, "step": "verify", "excluded": ["crashed", "live"],
            "recipients": [{"name": "a", "addr": a.gossip}, {"name": "b", "addr": b.gossip}],
        });
        assert_eq!(serde_json::from_slice::<Value>(&out.stdout).expect("a document"), expected);
        assert_eq!([&a, &b].map(|agent| agent.members().len()), [2, 2]);
    }
    for (agent, name) in [(&a, "live"), (&a, "crashed"), (&b, "live"), (&b, "crashed")] {
        let history = text(&agent.cli("history", &[name]).stdout);
        assert!(history.contains("  excluded  ") && !history.contains("leave"), "{history}");
    }
    let key = common_new_key(&[&a, &b]);
    assert_eq!(keyring(&live), KEYS);
    assert!(!live.cli("join", &[&a.gossip]).status.success());
    until("the key is listed", || text(&a.cli("keys", &["-list"]).stdout).contains(&key).then_some(()));

    live.kill();
    live.write(KEYRING, &a.read(KEYRING));
    live.start(&[]);
    live.join(&a);
    converge(&[&a, &b, &live]);
}

#[test]
fn stored_exclusion_locks_the_keys_until_it_is_complete() {
    let mut a = agent("a");
    a.kill();
    a.write("data/keyring.exclusion", INCOMPLETE_EXCLUSION);
    a.start(&[]);

    let listed = text(&a.cli("keys", &["-list"]).stdout);
    assert!(listed.contains("the keys are locked") && !listed.contains(KEYS[0]), "{listed}");
    for flags in [&[][..], &["-exclude=web-3"]] {
        assert_refused(&a, flags, "a: an exclusion is incomplete; add -exclude=Zürich -exclude=web-3");
    }

    assert!(rotate(&a, &["-exclude=web-3", "-exclude=Zürich"]).status.success());
    a.kill();
    a.start(&[]);
    assert!(text(&a.cli("keys", &["-list"]).stdout).contains(&common_new_key(&[&a])));
}

#[test]
fn exclusion_of_a_later_format_stops_the_start() {
    let mut a = agent("a");
    a.kill();
    a.write("data/keyring.exclusion", r#"{"format": 2}"#);
    a.spawn(&[]);

    assert_eq!(a.exit_code(), Some(1));
    assert!(a.log().contains("the file has format 2, and this version reads format 1"), "{}", a.log());
}

#[test]
fn restart_is_refused_while_the_exclusion_would_stop_the_next_agent() {
    let a = agent("a");
    a.write("data/keyring.exclusion", "{");

    let refused = a.cli("restart", &[]);
    let said = format!("{}{}", text(&refused.stdout), text(&refused.stderr));
    assert!(!refused.status.success() && said.contains("the new agent would not start"), "{said}");
    assert!(said.contains("keyring.exclusion away") && a.cli("info", &[]).status.success(), "{said}");
}

#[test]
fn hashicorp_agent_takes_part_after_a_confirmation_but_not_in_an_exclusion() {
    if !hashicorp_serf_is_installed() {
        return;
    }
    let [a, b] = ["a", "b"].map(agent);
    let mut theirs = Agent::new(Program::Go, "theirs", &["-keyring-file=data/keyring"]);
    std::fs::create_dir(theirs.path("data")).expect("a directory");
    theirs.write(KEYRING, &a.read(KEYRING));
    theirs.start(&[]);
    form_cluster(&[&a, &b, &theirs]);

    assert_refused(&a, &[], "theirs: does not report whether it has a keyring_file");
    let errors = refusal(&a, &["-exclude=b", "-assume-keyring-files"]);
    assert!(errors.contains("theirs: can receive a key only through gossip") && errors.contains("firewall"));
    assert!(text(&rotate(&theirs, &[]).stderr).contains("this agent cannot rotate keys"));

    assert!(rotate(&a, &["-assume-keyring-files"]).status.success());
    common_new_key(&[&a, &b, &theirs]);
    assert!(
        !theirs.log().contains("[ERR] serf") && !theirs.log().contains("[WARN] serf"),
        "{}",
        theirs.log()
    );

    assert!(rotate(&a, &["-exclude=theirs"]).status.success());
    assert_ne!(keyring(&theirs), [common_new_key(&[&a, &b])]);
}

#[test]
fn embedded_node_that_answers_no_calls_takes_part_through_gossip() {
    let [a, b] = ["a", "b"].map(|name| in_process(name, json!({})));
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    runtime.block_on(async {
        let bind = "127.0.0.1:0".parse().unwrap();
        let keyring_file = Some(a.path("embedded.keyring"));
        let mut config = serfdom::Config { bind, keyring_file, ..serfdom::Config::local("embedded") };
        config.serf.gossip.keys = vec![serfdom::Key::new(&decode_base64(KEYS[0]).unwrap()).unwrap()];
        // It has the mark of a node without the feature `trust`.
        let (node, _) = serfdom::Serf::start_for_agent(config).await.unwrap();
        node.join([&a.gossip, &b.gossip]).await.unwrap();

        let commands = tokio::task::spawn_blocking(move || {
            converge(&[&a, &b]);
            a.wait_status("embedded", "alive");
            assert_refused(&a, &["-exclude=b"], "embedded: can receive a key only through gossip");
            assert!(rotate(&a, &[]).status.success());
            common_new_key(&[&a, &b])
        });
        let key = decode_base64(&commands.await.unwrap()).unwrap();

        assert_eq!(node.keys().local(), [serfdom::Key::new(&key).unwrap()]);
        assert_eq!(node.stats().serf.requests_received, 0);
    });
}
