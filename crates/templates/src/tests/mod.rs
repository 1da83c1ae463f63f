//! The template language, and each way in which a good file could be lost.

mod conditions;
mod includes;
mod mistakes;
mod services;
mod values;
mod warnings;

use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown, symlink};
use std::time::Duration;

use serde_json::{Value, json};
use serfdom_discovery::testing;
use serfdom_testing::Directory;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use super::*;

const NAMES: &str = "{% for m in members(role='web') %}{{ m.name }}{% endfor %}";

fn catalog(lines: &[impl AsRef<str>]) -> Arc<Catalog> {
    Arc::new(Catalog::of(&testing::catalog(lines)))
}

/// The catalog of an agent that has found no other member yet.
fn incomplete_catalog(local: &str) -> Arc<Catalog> {
    Arc::new(Catalog { awaits_join: true, ..Catalog::of(&testing::catalog(&[local])) })
}

impl Cluster for Arc<Catalog> {
    fn catalog(&self) -> Self {
        self.clone()
    }

    async fn round_trips(&self) -> Result<RoundTrips, String> {
        Ok([("c".into(), Duration::from_millis(2))].into())
    }
}

fn cluster() -> Arc<Catalog> {
    catalog(&[
        "b fd00::2 alive role=web port=80 port_admin=81",
        "a 10.0.0.1 alive role=web port=x note=1\n2 text=it's\"x\"",
        "c 10.0.0.3 failed role=web port=80",
    ])
}

/// A template whose file has the content `old`. In its settings, `DIR` stands for the directory.
struct Fixture {
    directory: Directory,
    group: Vec<Template>,
}

impl Fixture {
    fn new(text: &str, mut settings: Value) -> Self {
        let directory = Directory::new();
        settings["from"] = json!(directory.write("in", text));
        settings["to"] = json!(directory.write("out", "old"));
        let settings = settings.to_string().replace("DIR", &directory.path().to_string_lossy());
        let settings: TemplateSettings = serde_json::from_str(&settings).expect("known keys");
        Self { directory, group: vec![settings.load().expect("valid")] }
    }

    fn path(&self, file: &str) -> PathBuf {
        self.directory.path().join(file)
    }

    fn read(&self, file: &str) -> String {
        fs::read_to_string(self.path(file)).unwrap_or_default()
    }

    async fn update(&self) -> Outcome {
        update(&self.group, &cluster()).await.remove(0)
    }
}

/// Asserts that an update fails with this message, runs no command and leaves the directory unchanged.
async fn assert_file_is_kept(text: &str, mut settings: Value, cluster: Arc<Catalog>, message: &str) {
    settings["then"] = "touch DIR/reloaded".into();
    let fixture = Fixture::new(text, settings);
    let error = update(&fixture.group, &cluster).await.remove(0).expect_err(text).to_string();
    assert!(error.contains(message) && !error.contains('\n'), "{text}: {error}");
    assert_eq!(fixture.read("out"), "old");
    assert_eq!(fs::read_dir(fixture.path("")).expect("a directory").count(), 2);
}

#[tokio::test]
async fn functions_fields_and_filters_render() {
    for (text, wanted) in [
        (
            "  {% for m in members() %}\n{{ m.hostname }} {{ m.addr }}\n{% endfor %}\n",
            "a 10.0.0.1\nb fd00::2\n",
        ),
        (
            "{% for m in members(port=80) %}{{ m.endpoint }} {{ m.endpoint_admin }}{% endfor %}",
            "[fd00::2]:80 [fd00::2]:81",
        ),
        (
            "{% for m in nearest(all_members()) %}{{ m.name }}{{ rtt(m) | default('?') }} {% endfor %}",
            "a0.0 c2.0 b? ",
        ),
        ("{{ node.tags.text | quote }} {{ node.tags.text | shell_quote }}", r#""it's\"x\"" 'it'\''s"x"'"#),
        ("{{ node.tags.note | multiline }} {{ node.tags.note | tojson }}", "1\n2 \"1\\n2\""),
        (r"{{ ['a', 'b'] | join('\n' | multiline) }}", "a\nb"),
        ("{% macro lines(m) %}{{ m.name }}\nx{% endmacro %}{{ lines(node) }}", "a\nx"),
    ] {
        assert_eq!(Fixture::new(text, json!({})).group[0].render(&cluster()).await.as_deref(), Ok(wanted));
    }
}

#[tokio::test]
async fn methods_of_python_and_filters_of_ansible_render() {
    for (expression, wanted) in [
        ("'a,b'.split(',')[1].upper()", "B"),
        ("node.name.startswith(('a', 'x')) | ternary('yes', 'no')", "yes"),
        ("node.tags.items() | map('first') | join(' ')", "note port role text"),
        ("node.tags.get('dc', 'none')", "none"),
        ("{'a': [1, none, true], 'b': 'ü\\n'} | to_json", r#"{"a": [1, null, true], "b": "\u00fc\n"}"#),
        ("{'a': [1.5], 'b': {}} | to_nice_json(indent=1)", "{\n \"a\": [\n  1.5\n ],\n \"b\": {}\n}"),
        ("{'a': [{'b': 'no', 'c': 'x'}]} | to_yaml", "a:\n- b: \"no\"\n  c: x\n"),
        ("('{\"a\": [7]}' | from_json).a[0]", "7"),
        (r"'web-12' | regex_replace('(?P<role>\w+)-(\d+)', '\\2.\\g<role>$1')", "12.web$1"),
        (r"'a1b22' | regex_findall('\d+') | join(' ')", "1 22"),
        ("['ab', 'ba'] | select('match', 'a') | join", "ab"),
        ("['false', 'No', 'true', ''] | map('bool') | select | list | length", "1"),
        ("[1, [2, [2, 3]]] | flatten | difference([1]) | union([0]) | join", "230"),
        (
            "{'a': {'b': 1}} | combine({'a': {'c': 2}}, recursive=true) | to_json",
            r#"{"a": {"b": 1, "c": 2}}"#,
        ),
    ] {
        let fixture = Fixture::new(&format!("{{{{ {expression} }}}}"), json!({}));
        assert_eq!(fixture.group[0].render(&cluster()).await.as_deref(), Ok(wanted), "{expression}");
    }
}

#[tokio::test]
async fn each_suggested_filter_exists() {
    let tests: String = filters::names()
        .map(|name| format!("{{{{ '{name}' if '{name}' is not filter else '' }}}}"))
        .collect();
    assert_eq!(Fixture::new(&tests, json!({})).group[0].render(&cluster()).await.as_deref(), Ok(""));
}

#[tokio::test]
async fn unknown_filter_or_method_gets_a_hint() {
    for (text, message) in [
        ("{{ 1 | to_jsno }}", "did you mean 'to_json'?"),
        ("{{ 1 | ansible.builtin.to_json }}", "did you mean 'to_json'?"),
        ("{{ 1 | password_hash }}", "lists the filters"),
        ("{{ 1 is version }}", "lists the tests"),
        ("{{ 'a'.zfill(3) }}", "lists the methods"),
        ("{{ [].append(1) }}", "namespace(list=[])"),
        ("{{ lookup('env', 'HOME') }}", "members, all_members"),
        (r"{{ 'a' | regex_replace('(a)', '\1') }}", "two backslashes"),
        ("{{ [node.tags.missing] | to_json }}", "undefined value"),
    ] {
        assert_file_is_kept(text, json!({}), cluster(), message).await;
    }
}

#[tokio::test]
async fn file_is_kept_if_the_cluster_has_lost_its_members() {
    assert_file_is_kept(NAMES, json!({"needs": {"role=web": 1}}), catalog(&["a 10.0.0.1 alive"]), "found 0")
        .await;
}

#[tokio::test]
async fn file_is_kept_if_all_servers_fail_their_checks_or_are_drained() {
    let cluster =
        catalog(&["a 10.0.0.1 alive role=web failing=web", "b 10.0.0.2 alive role=web drained=true"]);
    assert_file_is_kept(NAMES, json!({"needs": {"role=web": 1}}), cluster, "found 0").await;
}

#[tokio::test]
async fn file_is_kept_if_one_of_several_minimums_is_not_met() {
    let needs = json!({"needs": {"*": 2, "role=web,port=*": 2}});
    assert_file_is_kept(NAMES, needs, cluster(), "port=*,role=web: found 1, 'needs' requires 2").await;
}

#[tokio::test]
async fn file_is_kept_before_a_restarted_agent_has_joined() {
    let alone = incomplete_catalog("a 10.0.0.1 alive role=web");
    assert_file_is_kept(NAMES, json!({}), alone.clone(), "no other member").await;
    let fixture = Fixture::new(NAMES, json!({}));
    fs::remove_file(fixture.path("out")).expect("removed");
    assert_eq!(update(&fixture.group, &alone).await, [Ok(true)], "a missing file is created");
}

#[tokio::test]
async fn file_is_kept_if_the_check_fails_or_hangs() {
    let check = json!({"check": "cat \"$SERF_FILE\" DIR/out; exit 1"});
    assert_file_is_kept(NAMES, check, cluster(), "exit status 1: abold").await;
    assert_file_is_kept(NAMES, json!({"check": "yes", "timeout": "50ms"}), cluster(), "timed out").await;
}

#[tokio::test]
async fn file_is_kept_if_the_template_has_an_error() {
    for (text, message) in [
        ("", "is empty"),
        ("\n{% for %}", "in:2: syntax error"),
        ("{{ node.tags.missing }}", "in:1: undefined value"),
        ("{{ node.tags.missing | quote }}", "undefined value"),
        ("{{ node.endpoint }}", "undefined value"),
        ("{{ members(role=typo) }}", "undefined value"),
    ] {
        assert_file_is_kept(text, json!({}), cluster(), message).await;
    }
}

#[tokio::test]
async fn file_is_kept_if_the_template_is_endless_or_huge() {
    for (text, message) in [
        (
            "{% for a in range(99999) %}{% set s = 'x' * (a + 99999) %}{% endfor %}",
            "the limit is 10000000 steps",
        ),
        ("{{ range(100001) }}", "the limit is 100000 numbers"),
        (
            "{% set n = namespace(s='x') %}{% for a in range(99) %}{% set n.s = n.s ~ n.s %}{% endfor %}",
            "too much",
        ),
        ("{% macro f() %}{{ f() }}{% endmacro %}{{ f() }}", "the limit is 100 levels"),
        ("{{ ('x' * 17000000) | multiline }}", "larger than 16 MiB"),
    ] {
        assert_file_is_kept(text, json!({}), cluster(), message).await;
    }
}

#[tokio::test]
async fn file_is_kept_if_a_tag_would_add_a_line() {
    for value in [
        "note",
        "note | quote",
        "note | e",
        "[note] | join(',' | safe)",
        "note ~ ('' | safe)",
        "note.strip()",
        "('{}' | safe).format(note)",
        "note | to_json | from_json",
        "note | b64encode | b64decode",
        "('x' | safe) | regex_replace('x', note)",
        "note | truncate",
    ] {
        let text = format!("{{% set note = node.tags.note %}}{{{{ {value} }}}}");
        assert_file_is_kept(&text, json!({}), cluster(), "line break").await;
    }
}

#[tokio::test]
async fn unwritable_target_is_an_error() {
    let mut fixture = Fixture::new(NAMES, json!({}));
    for (to, message) in [("missing/out", "cannot create"), ("", "not a regular file")] {
        fixture.group[0].settings.to = fixture.path(to).display().to_string();
        assert!(fixture.update().await.expect_err(to).to_string().contains(message));
    }
}

#[tokio::test]
async fn replacement_is_atomic_and_keeps_link_owner_and_mode() {
    let fixture = Fixture::new(NAMES, json!({}));
    let real = fixture.path("real");
    fs::rename(fixture.path("out"), &real)
        .and_then(|()| symlink(&real, fixture.path("out")))
        .expect("linked");
    fs::set_permissions(&real, fs::Permissions::from_mode(0o640)).expect("changed");
    // Only root can change the owner.
    let _ = chown(&real, Some(4321), Some(1234));
    let access = || fs::metadata(&real).map(|it| (it.uid(), it.gid(), it.mode())).expect("it exists");
    let (before, reader) = (access(), fs::File::open(&real).expect("it exists"));
    assert_eq!(fixture.update().await, Ok(true));
    assert_eq!((fixture.read("real").as_str(), access()), ("ab", before));
    assert_eq!(std::io::read_to_string(reader).expect("read"), "old");
}

#[tokio::test]
async fn command_runs_once_for_a_group_and_only_after_a_change() {
    let mut fixture = Fixture::new(NAMES, json!({"then": "cat DIR/out DIR/second >>DIR/runs"}));
    fixture.group.push(fixture.group[0].clone());
    fixture.group[1].settings.to = fixture.path("second").display().to_string();
    assert_eq!([fixture.update().await, fixture.update().await], [Ok(true), Ok(false)]);
    assert_eq!(fixture.read("runs"), "abab");
}

#[tokio::test]
async fn failed_command_is_repeated_although_the_file_is_unchanged() {
    let fixture = Fixture::new(NAMES, json!({"then": "test -e DIR/ready"}));
    assert_eq!(fixture.update().await, Err(TemplateError::Then("exit status 1".into())));
    fixture.directory.write("ready", "");
    assert_eq!([fixture.update().await, fixture.update().await], [Ok(true), Ok(false)]);
}

#[tokio::test]
async fn command_that_times_out_stays_an_error_until_the_file_or_its_limit_changes() {
    let mut fixture = Fixture::new(NAMES, json!({"then": "test -e DIR/quick || sleep 60", "timeout": "1s"}));
    let timeout = Err(TemplateError::ThenTimeout(Duration::from_secs(1)));
    let time_out = async |fixture: &Fixture| {
        let _ = fs::remove_file(fixture.path("quick"));
        fixture.directory.write("out", "old");
        assert_eq!(fixture.update().await, timeout);

        // A repeat would succeed now.
        fixture.directory.write("quick", "");
        let restarted = [fixture.group[0].settings.clone().load().expect("valid")];
        assert_eq!(update(&restarted, &cluster()).await, std::slice::from_ref(&timeout));
    };

    time_out(&fixture).await;
    assert_eq!(update(&fixture.group, &catalog(&["d 10.0.0.4 alive role=web"])).await, [Ok(true)]);

    time_out(&fixture).await;
    fixture.group[0].settings.timeout = Duration::from_secs(60).into();
    assert_eq!([fixture.update().await, fixture.update().await], [Ok(true), Ok(false)]);
}

#[tokio::test]
async fn mode_applies_to_a_new_file_and_to_what_its_check_sees() {
    let fixture = Fixture::new(NAMES, json!({"mode": "0640", "check": r#"cp -p "$SERF_FILE" DIR/seen"#}));
    let mode_of = |file| fs::metadata(fixture.path(file)).expect("a file").mode() & 0o777;
    fs::set_permissions(fixture.path("out"), fs::Permissions::from_mode(0o600)).expect("our file");
    assert_eq!((fixture.update().await, mode_of("out")), (Ok(true), 0o600));

    fs::remove_file(fixture.path("out")).expect("our file");
    assert_eq!((fixture.update().await, mode_of("out"), mode_of("seen")), (Ok(true), 0o640, 0o640));

    assert_eq!((fixture.update().await, fixture.group[0].warning()), (Ok(false), None));
    fs::set_permissions(fixture.path("out"), fs::Permissions::from_mode(0o644)).expect("our file");
    assert_eq!(fixture.update().await, Ok(false));
    assert!(fixture.group[0].warning().is_some_and(|warning| warning.contains("chmod 640")));

    for mode in ["rw-r-----", "0680", "4755", "64"] {
        let settings = TemplateSettings { mode: mode.into(), ..fixture.group[0].settings.clone() };
        assert!(settings.load().is_err_and(|error| error.contains("three octal digits")), "{mode}");
    }
}

#[tokio::test]
async fn update_without_a_command_leaves_a_failed_command_pending() {
    let fixture = Fixture::new(NAMES, json!({"then": "false"}));
    let failed = fixture.update().await;
    let mut without_command = fixture.group.clone();
    without_command[0].settings.then.clear();
    assert_eq!(update(&without_command, &cluster()).await, [Ok(false)]);
    assert_eq!(fixture.update().await, failed);
}

/// An agent that restarts while a client reads its round-trip times.
struct RestartingAgent(watch::Sender<Arc<Catalog>>);

impl Cluster for RestartingAgent {
    fn catalog(&self) -> Arc<Catalog> {
        self.0.borrow().clone()
    }

    async fn round_trips(&self) -> Result<RoundTrips, String> {
        self.0.send_replace(incomplete_catalog("a 10.0.0.1 alive"));
        Ok(RoundTrips::new())
    }
}

#[tokio::test]
async fn restart_during_an_update_does_not_remove_members() {
    let fixture = Fixture::new("{{ nearest(members()) | length }}", json!({}));
    update(&fixture.group, &RestartingAgent(watch::Sender::new(cluster()))).await;
    assert_eq!(fixture.read("out"), "2");
}

/// Reports a change every 300 ms of virtual time. Returns the time of each update in ms, and whether it is logged.
async fn updates(settings: Value, changes: usize) -> Vec<(u128, bool)> {
    updates_of(Fixture::new(NAMES, settings), changes).await
}

async fn updates_of(fixture: Fixture, changes: usize) -> Vec<(u128, bool)> {
    let (cluster, start) = (cluster(), Instant::now());
    let ((changed, receiver), mut updates) = (watch::channel(()), Vec::new());
    let change = async move {
        for _ in 0..changes {
            sleep(Duration::from_millis(300)).await;
            changed.send_replace(());
        }
        sleep(Duration::from_secs(6)).await;
    };
    let report = |_: &Template, _: &Outcome, is_news| updates.push((start.elapsed().as_millis(), is_news));
    tokio::join!(follow(&fixture.group, &cluster, receiver, report), change);
    updates
}

#[tokio::test(start_paused = true)]
async fn ten_changes_cause_one_update_unless_wait_max_expires() {
    assert_eq!(updates(json!({}), 10).await, [(3500, true)]);
    assert_eq!(updates(json!({"wait_max": "2s"}), 10).await, [(2000, true), (3500, false)]);
}

#[tokio::test(start_paused = true)]
async fn failed_update_is_repeated_with_growing_pauses_and_logged_once() {
    assert_eq!(updates(json!({"needs": {"*": 9}}), 0).await, [(500, true), (2000, false), (4500, false)]);
}

#[tokio::test(start_paused = true)]
async fn missing_file_waits_neither_for_a_long_wait_nor_for_the_end_of_changes() {
    let missing = |settings| {
        let fixture = Fixture::new(NAMES, settings);
        fs::remove_file(fixture.path("out")).expect("removed");
        fixture
    };

    assert_eq!(updates(json!({"wait": "20s"}), 0).await, []);
    assert_eq!(updates_of(missing(json!({"wait": "20s"})), 3).await, [(500, true)]);
    assert_eq!(updates_of(missing(json!({})), 10).await, [(500, true), (3500, false)]);

    let not_yet = missing(json!({"wait": "20s", "needs": {"*": 9}}));
    assert_eq!(updates_of(not_yet, 0).await, [(500, true), (2000, false), (4500, false)]);
}

/// Each look at this cluster finds one more member.
struct Growing(watch::Sender<Vec<String>>);

impl Cluster for Growing {
    fn catalog(&self) -> Arc<Catalog> {
        self.0.send_modify(|lines| lines.push(format!("m{} 10.0.0.1 alive role=web", lines.len())));
        catalog(&self.0.borrow())
    }

    async fn round_trips(&self) -> Result<RoundTrips, String> {
        Ok(RoundTrips::new())
    }
}

#[tokio::test]
async fn files_of_a_group_come_from_one_state() {
    let mut fixture = Fixture::new(NAMES, json!({"then": "cmp DIR/out DIR/second"}));
    fixture.group.push(fixture.group[0].clone());
    fixture.group[1].settings.to = fixture.path("second").display().to_string();

    assert_eq!(update(&fixture.group, &Growing(watch::Sender::default())).await, [Ok(true), Ok(true)]);
}

/// Four members. The value of the channel has the unreachable ones, and the number of changes.
struct Outage(watch::Sender<(Outages, u64)>);

impl Outage {
    fn of(unreachable: &[&str]) -> Self {
        Self(watch::Sender::new((Outages { by_name: testing::outages(unreachable) }, 0)))
    }
}

impl Cluster for Outage {
    fn catalog(&self) -> Arc<Catalog> {
        catalog(&[
            "a 10.0.0.1 alive role=web",
            "b 10.0.0.2 alive role=web",
            "c 10.0.0.3 alive role=web dc=east",
            "d 10.0.0.4 alive role=web dc=east drained=true",
        ])
    }

    fn catalog_with_outages(&self) -> (Arc<Catalog>, Outages) {
        (self.catalog(), self.0.borrow().0.clone())
    }

    fn reachability_changes(&self) -> u64 {
        self.0.borrow().1
    }

    async fn round_trips(&self) -> Result<RoundTrips, String> {
        Ok(RoundTrips::new())
    }
}

#[tokio::test]
async fn unreachable_members_leave_at_most_half_of_each_call() {
    let cluster = Outage::of(&["b 2 silent", "c 1 silent"]);
    for (expression, wanted) in [
        ("members() | map(attribute='name') | join", "ab"),
        ("members(dc='east') | map(attribute='name') | join", "c"),
        ("all_members() | selectattr('available') | map(attribute='name') | join", "ab"),
        ("all_members(dc='east') | selectattr('available') | map(attribute='name') | join", "c"),
        ("all_members() | selectattr('unreachable') | map(attribute='name') | join", "bc"),
        ("all_members()[2].status", "alive"),
        ("all_members()[2].unreachable_since", "1970-01-01T00:00:01.000Z"),
        ("all_members()[2].unreachable_reason", "silent"),
        ("node.unreachable_reason | default('none')", "none"),
    ] {
        let fixture = Fixture::new(&format!("{{{{ {expression} }}}}"), json!({}));
        assert_eq!(fixture.group[0].render(&cluster).await.as_deref(), Ok(wanted), "{expression}");
    }
}

#[tokio::test]
async fn needs_counts_only_the_members_that_stay() {
    let fixture = Fixture::new(NAMES, json!({"needs": {"*": 3}}));
    let result = fixture.group[0].render(&Outage::of(&["b 2 silent", "c 1 silent"])).await;
    assert_eq!(result, Err(TemplateError::Needs(Selector::default(), 2, 3)));
}

/// A member is unreachable from 3.0 s to 3.1 s of virtual time. Returns the time of each update in ms, and its result.
async fn updates_during_a_short_outage(settings: Value) -> Vec<(u128, String)> {
    let fixture = Fixture::new(NAMES, settings);
    let cluster = Outage::of(&[]);
    let start = Instant::now();
    let (changed, receiver) = watch::channel(());

    let change = async {
        for (pause, unreachable, changes) in [(3000, &["b 1 silent"][..], 1), (100, &[], 2)] {
            sleep(Duration::from_millis(pause)).await;
            cluster.0.send_replace((Outages { by_name: testing::outages(unreachable) }, changes));
            changed.send_replace(());
        }
        sleep(Duration::from_secs(6)).await;
        drop(changed);
    };
    let mut updates = Vec::new();
    let report =
        |_: &Template, _: &Outcome, _| updates.push((start.elapsed().as_millis(), fixture.read("out")));
    tokio::join!(follow(&fixture.group, &cluster, receiver, report), change);
    updates
}

#[tokio::test(start_paused = true)]
async fn change_of_reachability_ends_the_wait_once_per_wait() {
    let updates = updates_during_a_short_outage(json!({})).await;
    assert_eq!(updates, [(500, "abc".into()), (3000, "ac".into()), (3500, "abc".into())]);
}

#[tokio::test(start_paused = true)]
async fn long_wait_hides_a_short_outage() {
    let updates = updates_during_a_short_outage(json!({"wait": "2s"})).await;
    assert_eq!(updates, [(2000, "abc".into()), (5100, "abc".into())]);
}

#[tokio::test]
async fn ten_thousand_members_are_within_the_limits() {
    let lines: Vec<_> = (0..10_000).map(|n| format!("m{n} 10.0.0.1 alive role=web port=80")).collect();
    let text = "{% for m in members(role='web') %}{{ m.hostname }} {{ m.endpoint }} {{ m.tags.role | quote }}\n{% endfor %}";
    let result = Fixture::new(&text.repeat(4), json!({})).group[0].render(&catalog(&lines)).await;
    assert_eq!(result.map(|text| text.lines().count()), Ok(40_000));
}

#[tokio::test]
async fn nested_loop_over_a_thousand_members_is_within_the_limits() {
    let lines: Vec<_> = (0..1000).map(|n| format!("m{n} 10.0.0.1 alive role=r{}", n % 250)).collect();
    let text = "{% set all = members() %}{% for role in all | map(attribute='tags.role') | unique %}\
        {% for m in all if m.tags.role == role %}{{ m.name }}\n{% endfor %}{% endfor %}";
    let result = Fixture::new(text, json!({})).group[0].render(&catalog(&lines)).await;
    assert_eq!(result.map(|text| text.lines().count()), Ok(1000));
}
