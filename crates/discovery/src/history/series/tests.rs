//! Which actions share an entry.

use super::*;
use crate::history::reports::merge_observations;

const SECOND: u64 = 1_000_000;

fn keep(queues: &mut Queues, added: Added) {
    if let Added::New(entry) = added {
        queues.push(*entry);
    }
}

/// The line has the name, the payload and the targets.
fn query(queues: &mut Queues, second: u64, line: &str) {
    let words: Vec<_> = line.split(' ').map(str::to_owned).collect();
    let message = Action::of_message(&words[0].as_str().into(), words[1].as_bytes());
    let action = Action { targets: words[2..].to_vec(), ..message };
    let added =
        add(queues, Entry::of_action(&"a".into(), Change::Query, Topic::Query, action), second * SECOND);
    keep(queues, added);
}

fn put(queues: &mut Queues, time: u64, key: &str) {
    let write = Write { key: key.into(), is_deleted: false, sender: Some("a".into()), token: None, time };
    let added = add_write(queues, &write, &"a".into());
    keep(queues, added);
}

fn phrases<'a>(entries: impl Iterator<Item = &'a Entry>) -> Vec<String> {
    entries.map(|entry| entry.action.as_ref().expect("an action").phrase(entry.change, entry.topic)).collect()
}

#[test]
fn each_rolling_deploy_is_one_entry() {
    let queues = &mut Queues::default();
    for n in 0..100 {
        query(queues, n * 60, &format!("deploy v1 w{n}"));
    }
    for line in ["deploy v1 w0", "deploy v1 w1", "deploy v2 w2", "deploy v2 w2"] {
        query(queues, 6000, line);
    }

    let expected = [
        r#"sent the query 'deploy' with "v1" to w0, w1, w2, w3, w4 and others over 1h39m0s"#,
        r#"sent the query 'deploy' with "v1" to w0 and w1"#,
        r#"sent the query 'deploy' with "v2" to w2 (2 times in 1s)"#,
    ];
    assert_eq!(phrases(queues.entries()), expected);
}

#[test]
fn frequent_queries_neither_replace_nor_hide_a_deploy() {
    for (line, entries) in [("load x", 1), ("load #", NAME_ENTRIES_MAX + 1), ("job-# x", SENDER_ENTRIES_MAX)]
    {
        let queues = &mut Queues::default();
        query(queues, 0, "deploy v1");
        for n in 0..5000 {
            query(queues, n, &line.replace('#', &n.to_string()));
        }
        query(queues, 5000, "deploy v2");

        let phrases = phrases(queues.entries());
        assert_eq!(phrases.len(), entries + 2, "{line}");
        assert!(phrases[0].contains("v1") && phrases[entries + 1].contains("v2"), "{phrases:?}");
    }
}

#[test]
fn full_topic_drops_the_entries_of_periodic_jobs_first() {
    let queues = &mut Queues::default();
    query(queues, 0, "deploy v1");
    for n in 0..3000 {
        query(queues, n * 60, &format!("job-{} x", n % 30));
    }

    assert!(queues.dropped() > 0 && phrases(queues.entries())[0].contains("deploy"));
}

#[test]
fn import_is_one_entry_that_still_names_a_single_key() {
    let queues = &mut Queues::default();
    for n in 0..20_000 {
        put(queues, n * 1000, &format!("app/{}/é{n}", n / 1000));
    }
    put(queues, 20 * SECOND, "flags/dark");
    put(queues, 30 * SECOND, "app/1/x");

    assert_eq!(
        phrases(queues.entries()),
        ["set 'app/*' (20000 changes) and 'flags/dark' over 20s", "set 'app/1/x'"]
    );
}

#[test]
fn busy_writer_neither_replaces_nor_hides_other_keys() {
    for (key, pause) in
        [("beat", SECOND / 10), ("beat", 30 * SECOND), ("jobs/#", SECOND / 10), ("jobs/#", SECOND)]
    {
        let queues = &mut Queues::default();
        for n in 0..5000 {
            put(queues, n * pause, &key.replace('#', &n.to_string()));
            if n == 4000 {
                put(queues, n * pause, "flags/dark");
            }
        }

        let phrases = phrases(queues.entries());
        assert!(phrases.len() <= NAME_ENTRIES_MAX + 2, "{phrases:?}");
        assert_eq!(phrases.last().expect("an entry"), "set 'flags/dark'");
    }
}

#[test]
fn report_replaces_only_its_own_observation() {
    let event = |payload: &str| Action::of_message(&"deploy".into(), payload.as_bytes());
    let mut entries = vec![
        Entry::of_action(&"b".into(), Change::Event, Topic::Observed, event("v1")),
        Entry::of_action(&"a".into(), Change::Event, Topic::Event, Action { payload: None, ..event("v1") }),
        Entry::of_action(&"b".into(), Change::Event, Topic::Observed, event("v2")),
    ];
    merge_observations(&mut entries);

    let expected = [r#"sent the event 'deploy' with "v1""#, r#"received the event 'deploy' with "v2""#];
    assert_eq!(phrases(entries.iter()), expected);
}
