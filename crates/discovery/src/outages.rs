//! The outage guard, which limits how many unreachable members and suspects are taken out of rotation.

use std::collections::BTreeSet;
use std::time::{SystemTime, UNIX_EPOCH};

use serde::{Deserialize, Serialize};
use serfdom_proto::serf::Cause;

use crate::service::suspicion::Symptom;

/// The name of [`Cause::Site`] in the records of an agent.
const SITE_CAUSE: &str = "site";

/// Since when a member is unreachable, and why.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub struct Outage {
    pub rank: Rank,
    /// A phrase for operators.
    pub reason: String,
}

/// The order in which unreachable members and suspects leave a selection, the lowest first. `serf render` exchanges it
/// with agents of other versions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Deserialize, Serialize)]
pub struct Rank {
    /// A flapping member and a suspect that passes again answer, so they leave last.
    #[serde(rename = "is_flapping")]
    pub answers: bool,
    /// `None` for an unreachable member.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    symptom: Option<Symptom>,
    /// Suspects have no time, so all readers pick the same ones.
    pub since: SystemTime,
    /// Whether its whole site is lost, or its port refuses connections. If it `answers`, that was so in its crash loop.
    #[serde(default, rename = "is_site_lost")]
    is_hopeless: bool,
}

impl Outage {
    /// `cause` is a word of [`Cause::as_str`].
    pub fn new(since: SystemTime, cause: &str, reason: String) -> Self {
        let answers = cause == Cause::Flapping.as_str();
        Self { rank: Rank { answers, symptom: None, since, is_hopeless: cause == SITE_CAUSE }, reason }
    }
}

impl Rank {
    pub(crate) fn of_suspect(symptom: Symptom, is_port_closed: bool) -> Self {
        let answers = symptom == Symptom::Recovering;
        Self { answers, symptom: Some(symptom), since: UNIX_EPOCH, is_hopeless: is_port_closed }
    }

    pub(crate) fn serves_nobody(self) -> bool {
        self.is_hopeless && !self.answers
    }

    fn is_between_crashes(self) -> bool {
        self.is_hopeless && self.answers
    }

    /// Whether it looks like a server that is overloaded, or that lacks something which all share.
    fn is_struggling(self) -> bool {
        matches!(self.symptom, Some(Symptom::Errors | Symptom::Timeout | Symptom::Recovering))
    }

    /// The rank of something that has all of these.
    pub fn worst(ranks: impl IntoIterator<Item = Self>) -> Option<Self> {
        ranks.into_iter().min_by_key(|rank| (!rank.serves_nobody(), !rank.is_hopeless, *rank))
    }
}

/// The outage guard: returns the unreachable members and the suspects that leave a selection, which are at most half
/// of it. If there are more, the network or something else that they share is the likely cause, and the rest could
/// not carry the load. `T` identifies a member or an instance, and must sort like its name.
///
/// Those that can't serve anybody do not count. They all leave, unless the selection has no others. So do those in a
/// crash loop, as long as another one is well.
pub fn withdrawn<T: Ord>(selection: impl Iterator<Item = (T, Option<Rank>)>) -> BTreeSet<T> {
    let mut well = 0;
    let (mut hopeless, mut looping, mut doubtful) = (Vec::new(), Vec::new(), Vec::new());
    for (member, rank) in selection {
        match rank {
            None => well += 1,
            Some(rank) if rank.serves_nobody() => hopeless.push(member),
            Some(rank) if rank.is_between_crashes() => looping.push(member),
            Some(rank) => doubtful.push((rank, member)),
        }
    }

    // Without a server that is well, those in a crash loop are the best that is left.
    if well == 0 {
        well = looping.drain(..).count();
    }
    let size = well + doubtful.len();
    if size == 0 {
        return BTreeSet::new();
    }

    // If most servers struggle, those that would stay are no better than the others.
    let limit = size / 2;
    if doubtful.iter().filter(|(rank, _)| rank.is_struggling()).count() > limit {
        doubtful.retain(|(rank, _)| !rank.is_struggling());
    }
    if doubtful.len() > limit {
        doubtful.sort();
        doubtful.truncate(limit);
    }
    doubtful.into_iter().map(|(_, member)| member).chain(hopeless).chain(looping).collect()
}

#[cfg(test)]
mod tests {
    use crate::catalog::Catalog;
    use crate::instance::{Fitness, Instance};
    use crate::node::Node;
    use crate::selector::Selector;
    use crate::service::CheckResult;
    use crate::service::announcement::Announcement;
    use crate::testing::{agent, catalog_with_outages, node, outages, suspect};

    fn withdrawn(selection: &str, unreachable: &[&str]) -> String {
        let outages = outages(unreachable);
        let with_rank = |name| (name, outages.get(name).map(|outage| outage.rank));
        let withdrawn = super::withdrawn(selection.split_whitespace().map(with_rank));
        Vec::from_iter(withdrawn).join(" ")
    }

    #[test]
    fn unreachable_members_leave_a_selection() {
        assert_eq!(withdrawn("a b c d", &[]), "");
        assert_eq!(withdrawn("a b c d", &["b 1 silent", "d 2 refused"]), "b d");
        assert_eq!(withdrawn("a b", &["b 1 flapping"]), "b");
    }

    #[test]
    fn at_least_half_of_a_selection_stays() {
        let all = ["a 1 silent", "b 2 silent", "c 3 silent", "d 4 silent", "e 5 silent"];
        for (selection, wanted) in
            [("", ""), ("a", ""), ("a b", "a"), ("a b c", "a"), ("a b c d", "a b"), ("a b c d e", "a b")]
        {
            assert_eq!(withdrawn(selection, &all), wanted, "{selection}");
        }
    }

    #[test]
    fn members_outside_the_selection_do_not_count() {
        assert_eq!(withdrawn("c d", &["a 1 silent", "b 1 silent", "d 2 silent"]), "d");
    }

    #[test]
    fn longest_outage_leaves_first_and_names_break_ties() {
        assert_eq!(withdrawn("a b c", &["a 3 silent", "b 2 silent", "c 1 silent"]), "c");
        assert_eq!(withdrawn("c b a", &["a 2 silent", "b 1 silent", "c 1 silent"]), "b");
    }

    #[test]
    fn lost_site_leaves_whatever_its_size_unless_nothing_would_stay() {
        let unreachable = ["b 9 silent", "c 9 silent", "x 1 site", "y 1 site", "z 1 site"];

        assert_eq!(withdrawn("a x y z", &unreachable), "x y z");
        assert_eq!(withdrawn("a b c x y z", &unreachable), "b x y z");
        assert_eq!(withdrawn("x y z", &unreachable), "");
    }

    /// The members whose instance of `web` is in rotation. Each of `a`, `b` and so on has one of these words.
    fn in_rotation(words: &[&str], unreachable: &[&str]) -> String {
        let line = |(name, word)| format!("{name} 10.0.0.1 alive | web 80 {word}");
        let lines: Vec<_> = ('a'..).zip(words).map(line).collect();
        names(&catalog_with_outages(&lines, unreachable))
    }

    fn names(catalog: &Catalog) -> String {
        let available = catalog.instances(|_, _| true).into_iter().filter(Instance::is_available);
        available.map(|instance| instance.node.name.as_str()).collect()
    }

    #[test]
    fn suspects_whose_port_is_closed_leave_unless_nothing_would_stay() {
        let closed = "suspect=80";
        assert_eq!(in_rotation(&[closed, closed, closed, "up"], &[]), "d");
        assert_eq!(in_rotation(&[closed, "suspect=errors"], &[]), "b");
        assert_eq!(in_rotation(&[closed, closed, "failing", "drained"], &[]), "ab");
    }

    #[test]
    fn instance_that_only_listens_on_loopback_leaves_while_another_one_accepts_clients() {
        assert_eq!(in_rotation(&["loopback", "loopback", "up"], &[]), "c");
        assert_eq!(in_rotation(&["loopback", "suspect=timeout"], &[]), "b");
        assert_eq!(in_rotation(&["loopback", "loopback"], &[]), "ab");
        assert_eq!(in_rotation(&["loopback", "failing", "drained"], &[]), "a");
    }

    #[test]
    fn service_that_only_listens_on_loopback_everywhere_keeps_its_status_and_its_spares() {
        for (other, wanted) in [("loopback", ("passing", Fitness::Spare)), ("up", ("failing", Fitness::Down))]
        {
            let second = format!("b 10.0.0.2 alive | web 80 {other}");
            let catalog = catalog_with_outages(&["a 10.0.0.1 alive | web 80 loopback", second.as_str()], &[]);
            let first = catalog.instances(|_, _| true)[0];

            assert_eq!((first.status().as_str(), first.fitness()), wanted);
        }
    }

    #[test]
    fn other_suspects_share_one_half_with_unreachable_members() {
        assert_eq!(in_rotation(&["suspect=9100"; 4], &[]), "cd");
        assert_eq!(in_rotation(&["suspect=errors", "suspect=errors", "up", "up"], &["d 9 silent"]), "bc");
        assert_eq!(in_rotation(&["suspect=timeout"], &[]), "a");
    }

    #[test]
    fn errors_and_timeouts_take_nobody_out_if_most_servers_have_them() {
        let [errors, timeout] = ["suspect=errors", "suspect=timeout"];
        assert_eq!(in_rotation(&[errors, timeout], &[]), "ab");
        assert_eq!(in_rotation(&[errors, errors, timeout, "up"], &[]), "abcd");
        assert_eq!(in_rotation(&[errors, timeout, "up", "up"], &[]), "cd");
        assert_eq!(in_rotation(&[errors, errors, "suspect=80"], &[]), "ab");
    }

    #[test]
    fn suspect_that_may_still_answer_leaves_last() {
        assert_eq!(in_rotation(&["suspect=timeout", "suspect=errors", "up", "up"], &["d 9 silent"]), "ac");
        assert_eq!(in_rotation(&["suspect=recovering", "suspect=9100"], &[]), "a");
        assert_eq!(in_rotation(&["suspect=of-a-later-version", "up", "up"], &[]), "bc");
    }

    #[test]
    fn crash_loops_stay_out_while_any_server_is_well() {
        let looping = "looping";
        assert_eq!(in_rotation(&[looping, looping, looping, "up"], &[]), "d");
        assert_eq!(in_rotation(&[looping, "suspect=80", "up"], &[]), "c");
        assert_eq!(in_rotation(&[looping; 4], &[]), "abcd");
        assert_eq!(in_rotation(&[looping, looping, "suspect=80"], &[]), "ab");
        assert_eq!(in_rotation(&[looping, "suspect=errors"], &[]), "a");
    }

    #[test]
    fn probation_after_errors_counts_like_the_errors() {
        let flaky = "suspect=recovering";
        assert_eq!(in_rotation(&[flaky], &[]), "a");
        assert_eq!(in_rotation(&[flaky, "up"], &[]), "b");
        assert_eq!(in_rotation(&[flaky, "suspect=errors"], &[]), "ab", "they must not take turns");
        assert_eq!(in_rotation(&[flaky, flaky, "up"], &[]), "abc");
    }

    #[test]
    fn member_with_a_suspect_check_gets_no_job_unless_too_few_others_remain() {
        let candidates = |suspects: &str, tags: &str| {
            let member = |name: char| {
                let node =
                    Node::of(&agent(&format!("{name} 10.0.0.1 alive name={name}"))).expect("an address");
                let node_checks = Vec::from_iter(suspects.contains(name).then(|| suspect("81")));
                let announcement = Announcement { node_checks, ..node.announcement() };
                node.with_announcement(announcement)
            };
            let catalog = Catalog::of_nodes("a".into(), "abc".chars().map(member), false);
            let selector = Selector(tags.chars().map(|name| ("name".into(), name.into())).collect());
            catalog.job_candidates(&selector).concat()
        };

        assert_eq!(candidates("c", ""), "ab");
        assert_eq!(candidates("c", "c"), "c");
        assert_eq!(candidates("abc", ""), "bc");

        let [a, mut b] =
            ["a 10.0.0.1 alive", "b 10.0.0.2 alive"].map(|line| Node::of(&agent(line)).expect("an address"));
        b.outage = outages(&["b 1 silent"]).get("b").cloned().map(Box::new);
        let silent = Catalog::of_nodes("a".into(), [a, b], false);
        assert_eq!(silent.job_candidates(&Selector::default()), ["a", "b"]);
    }

    #[test]
    fn closed_port_of_a_node_check_only_concerns_services_at_that_address() {
        let with_check = |line: &str| {
            let node = node(line);
            let announcement = Announcement { node_checks: vec![suspect("80")], ..node.announcement() };
            node.with_announcement(announcement)
        };
        let catalog = |service: &str| {
            let suspects =
                ["a", "b", "c"].map(|name| with_check(&format!("{name} 10.0.0.1 alive {service}")));
            Catalog::of_nodes(
                "a".into(),
                suspects.into_iter().chain([node("d 10.0.0.1 alive | web 80")]),
                false,
            )
        };

        assert_eq!(names(&catalog("| web 80")), "d");
        assert_eq!(names(&catalog("service=web port=80")), "d");
        assert_eq!(names(&catalog("| web 81")), "cd");
        assert_eq!(names(&catalog("| web 80 address=172.17.0.2")), "cd");
        assert_eq!(names(&catalog("| web 80").without_suspicions()), "abcd");
        assert_eq!(catalog("role=web").nodes().filter_map(Node::rank).count(), 3);
    }

    #[test]
    fn member_stays_out_between_the_failure_of_its_check_and_its_tag() {
        let rank = |check| {
            let announcement = Announcement { node_checks: vec![check], ..Announcement::default() };
            node("a 10.0.0.1 alive").with_announcement(announcement).rank()
        };

        assert!(rank(CheckResult { is_failing: true, ..suspect("errors") }).is_some());
        assert!(rank(CheckResult { details: Some(Box::default()), ..suspect("errors") }).is_none());
    }

    #[test]
    fn flapping_member_stays_before_a_silent_one() {
        assert_eq!(withdrawn("a b", &["a 1 flapping", "b 9 silent"]), "b");
    }
}
