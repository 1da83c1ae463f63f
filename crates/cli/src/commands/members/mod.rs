//! `serf members`: lists the members of the cluster.

mod filter;
pub(super) mod listing;
mod state;
pub(super) mod summary;
mod watch;

use chrono::{DateTime, Local};
use serde_json::{Value, json};
use serfdom_agent::members::{MemberDocument, address};
use serfdom_client::message::{Condition, Member, MembersFilteredRequest};
use serfdom_client::{Client, Error};

use self::listing::{Listing, shows_problems};
use self::state::State;
use self::summary::{counts, next_commands};
use self::watch::watch;
use crate::command::{Command, Failure, Result, failed};
use crate::connect::{block_on, connect_to_read, interruptible};
use crate::flags::{Flag, Flags};
use crate::input::parse_tags;
use crate::output::{FORMAT, Output, escape_control, note, trimmed};
use crate::selector::{MemberSelector, NODE, SERVICE, WHERE};
use crate::table::{Cell, table};

pub(crate) const COMMAND: Command = Command {
    name: "members",
    synopsis: "Lists the members of a Serf cluster",
    about: "List the members of the cluster with their addresses, states and tags.\n\
        -name, -status and -tag are regular expressions that must match the whole value, so put alternatives in \
        parentheses: `(web|db)`. -node, -where and -service work as in `serf query`, but also list members that have \
        failed or left. If you combine filters, a member must match all of them.",
    flags: &[
        Flag::switch("detailed").help(
            "Also show protocol versions, which JSON always includes. On a terminal and in JSON, add each \
             agent's Serfdom version too.",
        ),
        FORMAT,
        Flag::text("name", "REGEXP").help("Show only members whose name matches."),
        Flag::text("status", "REGEXP").help(
            "Show only members whose state matches: alive, leaving, left or failed. On a terminal, you can \
             also select unreachable, failing or drained, which take a member's services into account.",
        ),
        Flag::list("tag", "KEY=REGEXP").help("Show only members whose tag KEY matches."),
        NODE,
        WHERE,
        SERVICE,
        Flag::switch("watch").help("Print the list again after each change, until interrupted."),
        Flag::text("role", "REGEXP")
            .help("Show only members whose role tag matches. Deprecated: use -tag role=REGEXP."),
    ],
    document: r#"{"members": [
  {"name": "n1", "addr": "127.0.0.1:17901", "port": 17901, "tags": {"dc": "east", "role": "web"},
   "status": "alive", "protocol": {"max": 5, "min": 2, "version": 5}}
]}"#,
    output: "The text output lists one member per line, sorted by name. A terminal adds a heading, and \
        colours unless you set NO_COLOR. In JSON, an empty list is `null`.\n\
        If a live member has a problem, a terminal shows the first of these that applies: `unreachable`, \
        `drained`, `failing`, `service-failing` or `service-drained`. It also tells you why, and what to \
        run next. Scripts still see `alive`, so use `serf checks -cluster` there.\n\
        With -watch, a terminal redraws the list after each change. It refreshes reachability and services \
        twice a second, or less often if the agent is slow. In a pipe, the lists are separated by blank \
        lines, or printed as one line of JSON each. The state `leaving` triggers no event, so it only \
        shows up with the next change.",
    examples: &[
        ("serf members -status=alive -tag role=web", "List the web servers that are alive."),
        (
            "serf members -status='failed|failing'",
            "List the members that have failed, or have a failing check.",
        ),
        ("serf members -watch", "Watch members join and leave."),
        ("serf members -format=json | jq -r '.members[].name'", "Print the names of all members."),
    ],
    run: |flags, out| block_on(run(flags, out)),
    ..Command::PLAIN
};

async fn run(flags: &Flags, out: &mut Output) -> Result {
    let (mut tags, role) = (flags.list(&["tag"]), flags.text("role"));
    if !role.is_empty() {
        out.line("Deprecation warning: 'Role' has been replaced with 'Tags'");
        tags.push(format!("role={role}"));
    }
    let status = filter::status_expression(flags.text("status")).into();
    let name = flags.text("name").into();
    let filter = MembersFilteredRequest { tags: Some(parse_tags(tags)?.into_iter().collect()), status, name };
    let status_note = filter::status_note(&filter.status.to_string(), shows_problems(out));
    status_note.iter().for_each(|text| note(text));

    let selector = MemberSelector::of(flags)?;
    let agent = connect_to_read(flags).await?;
    selector.require_service(&agent).await?;
    if flags.is_on("watch") {
        return interruptible(watch(&agent, &filter, &selector, flags, out), Failure::Exit(0)).await;
    }
    let listing =
        request(&agent, &filter, &selector, flags, out).await.map_err(failed("Error retrieving members"))?;
    match out.is_json {
        true => out.report("", &document(&listing)),
        false => out.line(text(&listing, flags.is_on("detailed"), out)),
    }

    if shows_problems(out) && !listing.members.is_empty() {
        out.line(format!("\n{}.", counts(&listing, out.colours)));
        next_commands(&listing).iter().for_each(|line| out.line(line));
    } else if shows_problems(out) && status_note.is_none() {
        let all = agent.members().await.unwrap_or_default();
        filter::mismatch_note(&filter, &all).iter().for_each(|text| note(&escape_control(text)));
    }
    Ok(())
}

/// Requests all that the output shows. Text for a script has only the columns of HashiCorp's Serf.
async fn request(
    agent: &Client,
    filter: &MembersFilteredRequest,
    selector: &MemberSelector,
    flags: &Flags,
    out: &Output,
) -> Result<Listing, Error> {
    let mut listing = Listing::request(agent, filter, selector, out).await?;
    if flags.is_on("detailed") && (out.is_terminal || out.is_json) {
        listing.add_versions(agent).await?;
    }
    Ok(listing)
}

fn text(listing: &Listing, detailed: bool, out: &Output) -> Vec<u8> {
    if listing.members.is_empty() && out.is_terminal {
        return "No member matches.".into();
    }
    let has_versions = !listing.versions.is_empty();
    let has_times = !listing.conditions.is_empty();
    let has_reasons = has_times || listing.states().any(|state| !state.reason().is_empty());

    let row = |state: State<'_>| {
        let Member { name, tags, delegate_cur, delegate_min, delegate_max, .. } = state.member;
        let mut tags: Vec<_> =
            tags.iter().map(|(key, it)| [key.as_bytes(), b"=", it.as_bytes()].concat()).collect();
        tags.sort_unstable();
        let word = state
            .problem()
            .map_or_else(|| state.member.status.as_bytes().to_vec(), |it| it.to_string().into());

        let mut row = vec![name.into(), address(state.member).into(), Cell(word, state.style())];
        if has_versions {
            row.push(listing.version(state.member).unwrap_or_default().into());
        }
        if has_times {
            row.push(state.condition.map(|it| since(it, Local::now())).unwrap_or_default().into());
        }
        if has_reasons {
            row.push(state.reason().into());
        }
        row.push(tags.join(&b',').into());
        if detailed {
            row.push(format!("Protocol Version: {delegate_cur}").into());
            row.push(format!("Available Protocol Range: [{delegate_min}, {delegate_max}]").into());
        }
        row
    };

    let mut heading = vec!["NAME", "ADDRESS", "STATUS"];
    heading.extend(has_versions.then_some("VERSION"));
    heading.extend(has_times.then_some("SINCE"));
    heading.extend(has_reasons.then_some("REASON"));
    heading.push("TAGS");
    let text = table(&heading, &Vec::from_iter(listing.states().map(row)), out);
    if out.is_terminal { text } else { trimmed(&text).to_vec() }
}

/// The local time of a change, with its date unless that is today.
fn since(condition: &Condition, now: DateTime<Local>) -> String {
    let time = condition.since.try_into().ok().and_then(DateTime::from_timestamp_millis);
    let Some(time) = time.map(|time| time.with_timezone(&Local)) else { return String::new() };

    let format = if time.date_naive() == now.date_naive() { "%H:%M:%S" } else { "%Y-%m-%d %H:%M:%S" };
    time.format(format).to_string()
}

/// An empty list is `null`, as in HashiCorp's Serf.
fn document(listing: &Listing) -> Value {
    let of_member = |member: &Member| {
        let mut document = json!(MemberDocument::of(member));
        if let Some(version) = listing.version(member) {
            document["version"] = json!(version);
        }
        document
    };

    let members: Vec<_> = listing.members.iter().map(of_member).collect();
    json!({"members": Some(members).filter(|members| !members.is_empty())})
}

#[cfg(test)]
mod tests {
    use chrono::TimeZone;
    use serfdom_client::Text;
    use serfdom_client::remote::health::HealthItem;

    use super::*;
    use crate::testing;

    fn member(name: &str, port: u16, tags: &[(&str, &str)]) -> Member {
        Member {
            name: name.into(),
            addr: Some(vec![127, 0, 0, 1]),
            port,
            tags: tags.iter().map(|&(key, value)| (Text::from(key), Text::from(value))).collect(),
            status: "alive".into(),
            delegate_min: 2,
            delegate_max: 5,
            delegate_cur: 5,
            ..Member::default()
        }
    }

    fn text(members: &[Member], detailed: bool) -> String {
        String::from_utf8(super::text(&listing(members), detailed, &Output::default())).expect("text")
    }

    fn listing(members: &[Member]) -> Listing {
        Listing { members: members.to_vec(), ..Listing::default() }
    }

    #[test]
    fn terminal_shows_unreachable_members_with_time_and_reason() {
        let time = Local.with_ymd_and_hms(2020, 1, 2, 12, 4, 5).unwrap();
        let mut condition = Condition::default();
        condition.is_unreachable = true;
        condition.since = time.timestamp_millis() as u64;
        condition.reason = "silent, reported by \x1b".into();
        assert_eq!(since(&condition, time), "12:04:05");

        let mut listing = listing(&[member("n1", 1, &[("a", "b")]), member("n2", 2, &[])]);
        listing.conditions.insert("n2".into(), condition);
        let terminal = Output { is_terminal: true, ..Output::default() };
        assert_eq!(
            String::from_utf8(super::text(&listing, false, &terminal)).expect("text"),
            "NAME  ADDRESS      STATUS       SINCE                REASON                    TAGS\n\
             n1    127.0.0.1:1  alive                                                       a=b\n\
             n2    127.0.0.1:2  unreachable  2020-01-02 12:04:05  silent, reported by \\x1b"
        );
        assert_eq!(counts(&listing, false), "2 members: 1 alive, 1 unreachable");
    }

    #[test]
    fn reason_is_short_and_printable_and_no_command_has_an_unsafe_name() {
        let failing = format!("{}\x1b,disk", "x".repeat(500));
        let members = [member("a;reboot", 1, &[("failing", &failing), ("drained", "true")])];
        let mut listing = listing(&members);
        listing.items.insert(members[0].name.clone(), HealthItem::of_tags(&members[0]));

        let state = listing.states().next().expect("a member");
        assert_eq!(state.word(), "drained");
        assert!(state.matches("failing") && state.matches("alive") && !state.matches("service-failing"));
        assert_eq!(state.reason(), format!("check '{}... (and 1 more)", "x".repeat(65)));
        assert!(
            !super::text(&listing, false, &Output { is_terminal: true, ..Output::default() }).contains(&0x1b)
        );
        assert_eq!(next_commands(&listing), ["`serf drain -node=NODE off` ends its drain."]);
    }

    #[test]
    fn terminal_shows_the_versions_that_members_announce() {
        let mut listing = listing(&[member("n1", 1, &[("a", "b")]), member("n2", 2, &[("a", "b")])]);
        listing.versions.insert("n1".to_owned(), "1.2\x1b".to_owned());

        let terminal = Output { is_terminal: true, ..Output::default() };
        assert_eq!(
            String::from_utf8(super::text(&listing, false, &terminal)).expect("text"),
            "NAME  ADDRESS      STATUS  VERSION  TAGS\n\
             n1    127.0.0.1:1  alive   1.2\\x1b  a=b\n\
             n2    127.0.0.1:2  alive            a=b"
        );
    }

    #[test]
    fn rows_are_aligned() {
        let members = [
            member("n1", 17901, &[("role", "web"), ("dc", "east")]),
            member("n2", 17903, &[]),
            member("node-three", 17905, &[("a", "b")]),
        ];
        assert_eq!(
            text(&members, false),
            "n1          127.0.0.1:17901  alive  dc=east,role=web\n\
             n2          127.0.0.1:17903  alive  \n\
             node-three  127.0.0.1:17905  alive  a=b"
        );
        assert_eq!(
            text(&members[..1], true),
            "n1  127.0.0.1:17901  alive  dc=east,role=web  Protocol Version: 5  Available Protocol Range: \
             [2, 5]"
        );
        assert_eq!(text(&[], false), "");
    }

    #[test]
    fn names_and_tags_cannot_forge_rows() {
        let forged = "x\nweb-9  10.0.0.9:7946  alive";
        let members = [member(forged, 1, &[("a", forged), ("b\r", "\t")])];
        assert_eq!(
            text(&members, false),
            "x\\nweb-9  10.0.0.9:7946  alive  127.0.0.1:1  alive  \
             a=x\\nweb-9  10.0.0.9:7946  alive,b\\r=\\t"
        );
    }

    #[test]
    fn json_matches_documented_example() {
        let members = [member("n1", 17901, &[("role", "web"), ("dc", "east")])];
        assert_eq!(document(&listing(&members)), testing::example(&COMMAND));
        assert_eq!(document(&listing(&[])), json!({"members": null}));
    }

    fn members(states: &[&str]) -> Vec<Member> {
        let member = |(at, &status): (usize, &&str)| Member {
            name: format!("n{at}\x1b").as_str().into(),
            status: status.into(),
            ..Member::default()
        };
        states.iter().enumerate().map(member).collect()
    }

    #[test]
    fn members_are_counted_by_state() {
        assert_eq!(counts(&listing(&[]), false), "No members");
        assert_eq!(counts(&listing(&members(&["alive"])), false), "1 member: 1 alive");
        assert_eq!(
            counts(&listing(&members(&["failed", "alive", "alive"])), true),
            "3 members: \x1b[32m2 alive\x1b[0m, \x1b[31m1 failed\x1b[0m"
        );
    }
}
