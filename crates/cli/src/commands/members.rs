//! `serf members`: lists the members of the cluster.

use chrono::{DateTime, Local};
use serfdom_agent::members::{MemberDocument, address};
use serfdom_client::Records;
use serfdom_client::message::Condition;

use super::*;

pub(crate) const COMMAND: Command = Command {
    name: "members",
    synopsis: "Lists the members of a Serf cluster",
    about: "List the members of the cluster with their addresses, states and tags.\n\
        Filters are regular expressions that must match the whole value. With several filters, a member must match all \
        of them.",
    flags: &[
        Flag::switch("detailed").help("Also show protocol versions. JSON output always has them."),
        FORMAT,
        Flag::text("name", "REGEXP").help("Show only members whose name matches."),
        Flag::text("status", "REGEXP")
            .help("Show only members whose state matches: alive, leaving, left or failed."),
        Flag::list("tag", "KEY=REGEXP").help("Show only members whose tag KEY matches."),
        Flag::switch("watch").help("Print the list again after each change, until interrupted."),
        Flag::text("role", "REGEXP")
            .help("Show only members whose role tag matches. Deprecated: use -tag role=REGEXP."),
    ],
    document: r#"{"members": [
  {"name": "n1", "addr": "127.0.0.1:17901", "port": 17901, "tags": {"dc": "east", "role": "web"},
   "status": "alive", "protocol": {"max": 5, "min": 2, "version": 5}}
]}"#,
    output: "Text output has one line per member, sorted by name. On a terminal it has a heading, and states have \
        colours unless NO_COLOR is set. In JSON, an empty list is `null`.\n\
        Only a terminal shows `unreachable` in place of `alive`; filters and scripts see `alive`. If a member is \
        unreachable or not alive, a terminal also has columns with the time and the reason.\n\
        With -watch, the list is printed again after each change. On a terminal it replaces the previous list. \
        Otherwise an empty line separates the lists, or each list is one line of JSON. The state `leaving` causes no \
        event, so it appears only with the next change. A terminal follows `unreachable` twice a second, or less often \
        if the agent responds slowly.",
    examples: &[
        ("serf members -status=alive -tag role=web", "List the web servers that are alive."),
        ("serf members -watch", "Watch members join and leave."),
        ("serf members -format=json | jq -r '.members[].name'", "Print the names of all members."),
    ],
    run: |flags, out| block_on(run(flags, out)),
    ..Command::PLAIN
};

/// The events that change the list.
const EVENTS: &str = "member-join,member-leave,member-failed,member-update,member-reap";
/// Maximum number of names in the description of a change.
const NAMED_MAX: usize = 5;
/// Moves the cursor to the top left and clears the screen.
const CLEAR: &str = "\x1b[H\x1b[2J";

/// Minimum time between two requests that look for a change of reachability. It causes no event.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The pause after such a request is this many times its duration, so that it does not keep the agent busy.
const POLL_FACTOR: u32 = 20;

/// The members to print.
#[derive(Default, PartialEq)]
struct Listing {
    /// Sorted by name.
    members: Vec<Member>,
    /// By name. Only a table on a terminal has them, and only for members that are unreachable or not alive.
    conditions: BTreeMap<Text, Condition>,
}

impl Listing {
    async fn request(agent: &Client, filter: &MembersFilteredRequest, out: &Output) -> Result<Self, Error> {
        if !shows_conditions(out) {
            return Ok(Self { members: list(agent, filter.clone()).await?, ..Self::default() });
        }

        let mut response = agent.conditions(filter.clone()).await?;
        response.members.sort_by(|one, other| one.name.cmp(&other.name));
        Ok(Self { members: response.members, conditions: response.conditions.iter().cloned().collect() })
    }

    /// The status of a member, or `unreachable` in place of `alive`.
    fn state(&self, member: &Member) -> Text {
        let is_unreachable = self.conditions.get(&member.name).is_some_and(|it| it.is_unreachable);
        if is_unreachable && member.status == "alive" { "unreachable".into() } else { member.status.clone() }
    }

    fn unreachable(&self) -> BTreeSet<&Text> {
        self.conditions.iter().filter(|(_, it)| it.is_unreachable).map(|(name, _)| name).collect()
    }
}

fn shows_conditions(out: &Output) -> bool {
    out.is_terminal && !out.is_json
}

async fn run(flags: &Flags, out: &mut Output) -> Result {
    let (mut tags, role) = (flags.list(&["tag"]), flags.text("role"));
    if !role.is_empty() {
        out.line("Deprecation warning: 'Role' has been replaced with 'Tags'");
        tags.push(format!("role={role}"));
    }
    let [status, name] = ["status", "name"].map(|flag| flags.text(flag).into());
    let filter = MembersFilteredRequest { tags: Some(parse_tags(tags)?.into_iter().collect()), status, name };
    let agent = connect(flags).await?;
    if flags.is_on("watch") {
        return interruptible(watch(&agent, &filter, flags, out), Failure::Exit(0)).await;
    }
    let listing = Listing::request(&agent, &filter, out).await.map_err(failed("Error retrieving members"))?;
    match out.is_json {
        true => out.report("", &document(&listing.members)),
        false => out.line(text(&listing, flags.is_on("detailed"), out)),
    }
    Ok(())
}

/// Requests the members that match the filter, sorted by name.
pub(super) async fn list(agent: &Client, filter: MembersFilteredRequest) -> Result<Vec<Member>, Error> {
    let mut members = agent.members_filtered(filter).await?;
    // HashiCorp's agents return members in any order.
    members.sort_by(|one, other| one.name.cmp(&other.name));
    Ok(members)
}

fn text(listing: &Listing, detailed: bool, out: &Output) -> Vec<u8> {
    let Listing { members, conditions } = listing;
    if members.is_empty() && out.is_terminal {
        return "No member matches.".into();
    }
    let row = |member: &Member| {
        let Member { name, tags, delegate_cur, delegate_min, delegate_max, .. } = member;
        let mut tags =
            Vec::from_iter(tags.iter().map(|(key, it)| [key.as_bytes(), b"=", it.as_bytes()].concat()));
        tags.sort_unstable();
        let state = listing.state(member);
        let state = Cell(state.as_bytes().into(), style_of(&state.to_string()));

        let mut row = vec![name.into(), address(member).into(), state];
        match conditions.get(name) {
            Some(it) => row.extend([since(it, Local::now()).into(), (&it.reason).into()]),
            None if conditions.is_empty() => {}
            None => row.extend(["".into(), "".into()]),
        }
        row.push(tags.join(&b',').into());
        if detailed {
            row.push(format!("Protocol Version: {delegate_cur}").into());
            row.push(format!("Available Protocol Range: [{delegate_min}, {delegate_max}]").into());
        }
        row
    };

    let heading: &[_] = if conditions.is_empty() {
        &["NAME", "ADDRESS", "STATUS", "TAGS"]
    } else {
        &["NAME", "ADDRESS", "STATUS", "SINCE", "REASON", "TAGS"]
    };
    let text = table(heading, &Vec::from_iter(members.iter().map(row)), out);
    if out.is_terminal { text } else { trimmed(&text).to_vec() }
}

/// The local time of a change, with its date unless that is today.
fn since(condition: &Condition, now: DateTime<Local>) -> String {
    let time = condition.since.try_into().ok().and_then(DateTime::from_timestamp_millis);
    let Some(time) = time.map(|time| time.with_timezone(&Local)) else { return String::new() };

    let format = if time.date_naive() == now.date_naive() { "%H:%M:%S" } else { "%Y-%m-%d %H:%M:%S" };
    time.format(format).to_string()
}

fn style_of(status: &str) -> Style {
    match status {
        "alive" => Style::Green,
        "unreachable" | "leaving" => Style::Yellow,
        "left" => Style::Dim,
        "failed" => Style::Red,
        _ => Style::Plain,
    }
}

/// An empty list is `null`, as in HashiCorp's Serf.
fn document(members: &[Member]) -> Value {
    let members: Vec<_> = members.iter().map(MemberDocument::of).collect();
    json!({"members": Some(members).filter(|members| !members.is_empty())})
}

/// Prints the members now and after each change, until writing fails or the agent disconnects.
async fn watch(agent: &Client, filter: &MembersFilteredRequest, flags: &Flags, out: &mut Output) -> Result {
    // Subscribe before the first request, so that no change is missed in between.
    let mut events = agent.stream(EVENTS).await.map_err(failed("Error starting stream"))?;
    let now = || Local::now().format("%H:%M:%S");
    let (mut shown, mut last_change) = (None, format!("Watching since {}.", now()));
    loop {
        match Listing::request(agent, filter, out).await {
            Ok(listing) if shown.as_ref() == Some(&listing) => {}
            Ok(listing) if out.is_json => out.record("", &document(&shown.insert(listing).members)),
            Ok(listing) => {
                // On a terminal, the members replace the previous list. Otherwise an empty line separates lists.
                let separator = if shown.is_some() && !out.is_terminal { "\n" } else { "" };
                out.text(if out.clears { CLEAR } else { separator });
                out.line(text(&listing, flags.is_on("detailed"), out));
                // The summary is last: it stays visible if the list is longer than the screen.
                if out.is_terminal {
                    out.line(format!("\n{}. {last_change}", counts(&listing, out.colours)));
                }
                shown = Some(listing);
            }
            Err(Error::Closed) => break,
            Err(error) => return Err(failed("Error retrieving members")(error)),
        }
        // Check before waiting: the next event may be days away.
        if out.error.is_some() {
            return Ok(());
        }

        let unreachable = shown.as_ref().map(Listing::unreachable).unwrap_or_default();
        let change = tokio::select! {
            event = next_event(&mut events) => event,
            change = next_reachability(agent, filter, &unreachable, out), if shows_conditions(out) => Some(change),
        };
        let Some(change) = change else { break };
        last_change = format!("Last change at {}: {change}.", now());
    }
    let address = flags.text("rpc-addr");
    Err(disconnected(&format!("The agent at {address} has ended, or the connection to it is lost."), out))
}

/// Waits for events, and describes the latest. `None` if the connection has ended.
async fn next_event(events: &mut Records<EventRecord>) -> Option<String> {
    // Only the latest event counts: the next list of members includes the earlier changes.
    let mut latest = events.next().await?;
    while let Ok(Some(event)) = timeout(Duration::ZERO, events.next()).await {
        latest = event;
    }
    // An invalid record may still be a change, so the members are requested again.
    Some(describe(latest.ok()))
}

/// Waits until the unreachable members differ from these, and describes the change. An error also ends the wait: the
/// caller's next request reports it, if it lasts.
async fn next_reachability(
    agent: &Client,
    filter: &MembersFilteredRequest,
    unreachable: &BTreeSet<&Text>,
    out: &Output,
) -> String {
    let mut pause = POLL_INTERVAL;
    loop {
        sleep(pause).await;
        let start = Instant::now();
        let Ok(listing) = Listing::request(agent, filter, out).await else { return describe(None) };
        pause = (start.elapsed() * POLL_FACTOR).clamp(POLL_INTERVAL, TIMEOUT);

        let current = listing.unreachable();
        let names: Vec<_> = current.symmetric_difference(unreachable).map(escape_control).collect();
        if !names.is_empty() {
            return format!("state of {}", first_of(&names, NAMED_MAX));
        }
    }
}

fn describe(event: Option<EventRecord>) -> String {
    let Some(EventRecord::Members(event)) = event else { return "something else".into() };
    let names: Vec<_> = event.members.iter().map(|member| escape_control(&member.name)).collect();
    format!("{} {}", escape_control(&event.event), first_of(&names, NAMED_MAX))
}

fn counts(listing: &Listing, colours: bool) -> String {
    let members = &listing.members;
    let mut states: BTreeMap<_, usize> = BTreeMap::new();
    members.iter().for_each(|member| *states.entry(escape_control(listing.state(member))).or_default() += 1);
    let each =
        states.iter().map(|(state, count)| style_of(state).apply(&format!("{count} {state}"), colours));
    match members.len() {
        0 => "No members".into(),
        count => format!("{}: {}", counted(count as u64, "member"), Vec::from_iter(each).join(", ")),
    }
}

#[cfg(test)]
mod tests {
    use chrono::TimeZone;
    use serfdom_client::message::MemberEventRecord;

    use super::*;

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
        assert_eq!(document(&members), testing::example(&COMMAND));
        assert_eq!(document(&[]), json!({"members": null}));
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

    #[test]
    fn description_of_change_names_at_most_five_members() {
        let event = |count: usize| {
            let members = members(&vec!["failed"; count]);
            describe(Some(EventRecord::Members(MemberEventRecord { event: "member-failed".into(), members })))
        };
        assert_eq!(event(2), r"member-failed n0\x1b, n1\x1b");
        assert!(event(7).ends_with(r"n4\x1b and 2 more"), "{}", event(7));
    }
}
