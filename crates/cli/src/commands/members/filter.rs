//! The words of `-status`, and the reasons why a filter matches no member.

use std::collections::BTreeSet;

use serfdom_client::message::{Member, MembersFilteredRequest};
use serfdom_client::remote::health::HealthStatus;
use serfdom_support::text::nearest;

use super::state::{PROBLEMS, STATUSES};
use crate::output::first_of;

/// Maximum number of values of a tag in a note.
const VALUES_MAX: usize = 8;

fn is_problem(word: &str) -> bool {
    PROBLEMS.iter().any(|problem| problem.to_string() == word)
}

/// Whether a regular expression stands for itself.
fn is_plain(text: &str) -> bool {
    !text.is_empty() && text.chars().all(|character| character.is_alphanumeric() || "-_".contains(character))
}

/// An expression that matches what `status` matches. An agent would take a text such as `serfdom:history` for another
/// request, so it gets an empty group in front.
pub(super) fn status_expression(status: String) -> String {
    if status.starts_with("serfdom:") { format!("(?:){status}") } else { status }
}

/// The words of a status filter such as `failed|failing`, if the agent cannot match one of them.
pub(super) fn problem_words(status: &str) -> Option<Vec<&str>> {
    let words: Vec<_> = status.split('|').collect();
    let has_problem = words.iter().any(|word| is_problem(word));
    (has_problem && words.iter().all(|word| is_plain(word))).then_some(words)
}

/// A note about a word in the status filter that can match no member.
pub(super) fn status_note(status: &str, shows_problems: bool) -> Option<String> {
    let words: Vec<_> = status.split('|').collect();
    if !words.iter().all(|word| is_plain(word)) {
        return None;
    }

    let states =
        [STATUSES.map(|it| it.to_string()).to_vec(), PROBLEMS.map(|it| it.to_string()).to_vec()].concat();
    // The agent anchors only the first and the last alternative, so `fail|left` does match.
    let can_match =
        |word: &str| states.iter().any(|state| state == word || words.len() > 1 && state.contains(word));
    if let Some(word) = words.iter().find(|word| !can_match(word)) {
        return Some(match nearest(word, states.iter().map(String::as_str)) {
            Some(meant) => format!("there is no status '{word}'. Did you mean '{meant}'?"),
            None => {
                format!("there is no status '{word}'. Write one of: {}.", states.join(", "))
            }
        });
    }

    let word = words.iter().find(|word| !shows_problems && is_problem(word))?;
    let source = if *word == HealthStatus::Unreachable.as_str() {
        "GET /v1/members"
    } else {
        "`serf checks -cluster`"
    };
    Some(format!("the status '{word}' is only shown on a terminal. For a script, use {source}."))
}

/// A note about the name or the tag in a filter that none of all members has.
pub(super) fn mismatch_note(filter: &MembersFilteredRequest, members: &[Member]) -> Option<String> {
    let name = filter.name.to_string();
    let names: Vec<_> = members.iter().map(|member| member.name.to_string()).collect();
    if is_plain(&name) && !names.contains(&name) {
        if names.iter().any(|other| other.contains(&name)) {
            return Some(format!("-name must match the whole name. Write -name='.*{name}.*'."));
        }
        return nearest(&name, names.iter().map(String::as_str))
            .map(|meant| format!("did you mean '{meant}'?"));
    }

    let mut tags = filter.tags.iter().flat_map(|tags| tags.iter());
    tags.find_map(|(key, value)| tag_note(&key.to_string(), &value.to_string(), members))
}

fn tag_note(key: &str, value: &str, members: &[Member]) -> Option<String> {
    let values: BTreeSet<_> =
        members.iter().filter_map(|member| member.tags.get(key)).map(ToString::to_string).collect();
    if values.is_empty() {
        let tags = members.iter().flat_map(|member| member.tags.iter());
        let keys: BTreeSet<_> = tags.map(|(key, _)| key.to_string()).collect();
        let hint =
            nearest(key, keys.iter().map(String::as_str)).map(|meant| format!(" Did you mean '{meant}'?"));
        return Some(format!("no member has the tag '{key}'.{}", hint.unwrap_or_default()));
    }

    if !is_plain(value) || values.contains(value) {
        return None;
    }
    Some(format!("the tag '{key}' has the values {}.", first_of(&Vec::from_iter(values), VALUES_MAX)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_status_that_cannot_match_has_a_note() {
        for status in ["", "alive", "fail.*", "fail|left", "failed|failing"] {
            assert_eq!(status_note(status, true), None, "{status}");
        }
        for (status, end) in [
            ("faild", "Did you mean 'failed'?"),
            ("alive|Drained", "Did you mean 'drained'?"),
            ("dead", "service-failing, service-drained."),
            ("failing", "use `serf checks -cluster`."),
        ] {
            let note = status_note(status, false).expect("a note");
            assert!(note.ends_with(end), "{note}");
        }
    }
}
