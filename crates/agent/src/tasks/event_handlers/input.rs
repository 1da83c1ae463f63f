//! The input of an event handler: environment variables, and the event on standard input as text or JSON.

use std::ffi::OsString;

use serde::Serialize;
use serde_json::{Value, json};
use serfdom::{Event, Member, Name};
use serfdom_agent_core::model::events::EventDocument;
use serfdom_client::remote::values::Change;
use serfdom_config::events::VALUES_KIND;
use serfdom_discovery::names::identifier;
use serfdom_proto::wire::tags;
use serfdom_proto::wire::tags::Tags;
use serfdom_support::platform::process::{environment_text, shell_safe};
use serfdom_support::text;

use super::values::ValuesEvent;

/// An event that handlers can receive.
#[derive(Default)]
pub(super) struct HandlerEvent<'a> {
    /// The event type, as filters name it.
    pub(super) kind: &'static str,
    /// Empty for user events and queries.
    pub(super) members: &'a [Member],
    /// The name of a user event or query.
    pub(super) name: &'a [u8],
    pub(super) ltime: u64,
    pub(super) payload: &'a [u8],
    /// The verified sender of a user event or query.
    pub(super) sender: Option<&'a Name>,
}

impl<'a> HandlerEvent<'a> {
    /// Returns `None` for an event that handlers do not receive.
    pub(super) fn of(event: &'a Event) -> Option<Self> {
        match event {
            Event::Member(change) => Some(Self {
                kind: change.kind.as_str(),
                members: &change.members,
                name: &[],
                ltime: 0,
                payload: &[],
                sender: None,
            }),
            Event::User(user) => Some(Self {
                kind: "user",
                members: &[],
                name: user.name.as_bytes(),
                ltime: user.ltime,
                payload: &user.payload,
                sender: None,
            }),
            Event::Query(query) => Some(Self {
                kind: "query",
                members: &[],
                name: query.name.as_bytes(),
                ltime: query.ltime,
                payload: &query.payload,
                sender: None,
            }),
            _ => None,
        }
    }

    /// The memory that the event uses while it is queued, in bytes.
    pub(super) fn size(&self) -> usize {
        let mut size = size_of::<Event>() + self.name.len() + self.payload.len();
        for member in self.members {
            size += size_of::<Member>() + member.name.as_bytes().len() + member.meta.len();
        }
        size
    }

    /// The text for standard input: a line for each member, or the payload. It is empty or ends with a
    /// newline.
    pub(super) fn text(&self) -> Vec<u8> {
        let mut text = Vec::new();
        for member in self.members {
            append_member_line(&mut text, member);
        }
        text.extend(self.payload);

        if !text.is_empty() && !text.ends_with(b"\n") {
            text.push(b'\n');
        }
        text
    }
}

/// The node that runs the handlers.
#[derive(Default)]
pub(super) struct LocalNode {
    pub(super) name: Vec<u8>,
    pub(super) tags: Tags,
}

impl LocalNode {
    /// The variables to add to the agent's environment. If a name occurs twice, the last value counts.
    pub(super) fn environment(&self, event: &HandlerEvent<'_>, json: bool) -> Vec<(OsString, OsString)> {
        let mut variables = Vec::new();
        let mut set = |name: &str, value: &[u8]| variables.push((name.into(), variable_value(value)));

        set("SERF_EVENT", event.kind.as_bytes());
        set("SERF_SELF_NAME", &self.name);
        set("SERF_SELF_ROLE", role(&self.tags));

        if event.kind == "user" {
            set("SERF_USER_EVENT", &shell_safe(event.name));
            set("SERF_USER_LTIME", event.ltime.to_string().as_bytes());
        } else if event.kind == "query" {
            set("SERF_QUERY_NAME", &shell_safe(event.name));
            set("SERF_QUERY_LTIME", event.ltime.to_string().as_bytes());
        }

        if let Some(sender) = event.sender {
            set("SERF_SENDER", &shell_safe(sender.as_bytes()));
        }
        if json {
            set("SERF_EVENT_JSON", b"1");
        }

        for (name, value) in &self.tags {
            set(&format!("SERF_TAG_{}", variable_name(name)), value);
        }
        variables
    }

    /// Like [`Self::environment`], for changes of shared values. Keys and values are only on standard input.
    pub(super) fn values_environment(&self, event: &ValuesEvent, json: bool) -> Vec<(OsString, OsString)> {
        let mut variables =
            self.environment(&HandlerEvent { kind: VALUES_KIND, ..HandlerEvent::default() }, json);
        variables.push(("SERF_KV_PREFIX".into(), variable_value(event.prefix.as_bytes())));
        variables.push(("SERF_KV_INITIAL".into(), if event.is_initial { "1" } else { "0" }.into()));
        variables
    }

    /// The standard input for changes of shared values: a line for each key, or one line of JSON.
    pub(super) fn values_input(&self, event: &ValuesEvent, json: bool) -> Vec<u8> {
        #[derive(Serialize)]
        struct Document<'a> {
            event: &'static str,
            prefix: &'a str,
            initial: bool,
            values: &'a [Change],
        }

        let ValuesEvent { prefix, is_initial, changes, .. } = event;
        if json {
            return self.json_line(Document {
                event: VALUES_KIND,
                prefix,
                initial: *is_initial,
                values: changes,
            });
        }
        changes.iter().flat_map(|change| format!("{change}\n").into_bytes()).collect()
    }

    /// Formats an event and this node as one line of JSON.
    pub(super) fn json(&self, event: &Event, sender: Option<&Name>) -> Vec<u8> {
        #[derive(Serialize)]
        struct Document<T> {
            #[serde(flatten)]
            event: T,
            #[serde(skip_serializing_if = "Option::is_none")]
            sender: Option<String>,
        }

        self.json_line(Document { event: EventDocument::of(event), sender: sender.map(Name::to_string) })
    }

    fn json_line(&self, event: impl Serialize) -> Vec<u8> {
        #[derive(Serialize)]
        struct Input<T> {
            #[serde(flatten)]
            event: T,
            #[serde(rename = "self")]
            node: Value,
        }

        let lossy = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        let tags: Value = self.tags.iter().map(|(name, value)| (lossy(name), lossy(value))).collect();
        let node = json!({ "name": lossy(&self.name), "tags": tags });
        let input = Input { event, node };

        let mut line = serde_json::to_vec(&input).expect("maps with string keys always serialize");
        line.push(b'\n');
        line
    }
}

/// Appends `NAME⇥IP⇥ROLE⇥TAGS` and a newline. The tags are `NAME=VALUE`, with commas between them.
fn append_member_line(text: &mut Vec<u8>, member: &Member) {
    let (tags, _) = tags::decode(&member.meta);
    let ip = member.addr.host.to_string();

    for column in [member.name.as_bytes(), ip.as_bytes(), role(&tags)] {
        append_escaped(text, column);
        text.push(b'\t');
    }

    for (index, (name, value)) in tags.iter().enumerate() {
        if index > 0 {
            text.push(b',');
        }
        append_escaped(text, name);
        text.push(b'=');
        append_escaped(text, value);
    }
    text.push(b'\n');
}

/// Only tabs and newlines are escaped, as `\t` and `\n`.
fn append_escaped(text: &mut Vec<u8>, value: &[u8]) {
    for &byte in value {
        match byte {
            b'\t' => text.extend(br"\t"),
            b'\n' => text.extend(br"\n"),
            _ => text.push(byte),
        }
    }
}

fn role(tags: &Tags) -> &[u8] {
    tags.get(&b"role"[..]).map_or(&[], Vec::as_slice)
}

/// Converts the name of a tag to upper case, with `_` for all characters but A to Z, digits and `_`.
fn variable_name(name: &[u8]) -> String {
    // Each character and each invalid byte becomes one character, even if its upper case has several letters.
    let mut upper = String::new();
    for character in text::lossy(name).chars() {
        let capitals = character.to_uppercase();
        if capitals.len() == 1 {
            upper.extend(capitals);
        } else {
            upper.push('_');
        }
    }

    identifier(&upper)
}

/// Removes zero bytes. The environment cannot contain them: with one, no script would start.
fn variable_value(value: &[u8]) -> OsString {
    let bytes = value.iter().copied().filter(|byte| *byte != 0).collect();
    environment_text(bytes)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::sync::Arc;

    use base64ct::{Base64, Encoding};
    use serfdom::proto::serf::{MemberEvent, MemberEventKind, Versions};
    use serfdom::{Address, Status};

    use super::*;

    fn text(value: &Value) -> &str {
        value.as_str().unwrap_or_default()
    }

    fn member(name: &str, ip: &str, tags: &Tags) -> Member {
        let host = match ip.parse().expect("an IP address") {
            std::net::IpAddr::V4(ip) => ip.octets().to_vec(),
            std::net::IpAddr::V6(ip) => ip.octets().to_vec(),
        };
        Member {
            name: name.into(),
            addr: Address::new(&host, 7946),
            meta: Arc::from(tags::encode_pairs(5, tags.iter())),
            status: Status::Alive,
            versions: Versions::default(),
        }
    }

    fn tags(pairs: &[(&str, &str)]) -> Tags {
        pairs.iter().map(|(name, value)| (name.as_bytes().to_vec(), value.as_bytes().to_vec())).collect()
    }

    /// Parses the tags in a recorded line. Their values may contain commas.
    fn recorded_tags(line: &str) -> Tags {
        let mut pairs: Vec<(String, String)> = Vec::new();
        for piece in line.split(',').filter(|piece| !piece.is_empty()) {
            match (piece.split_once('='), pairs.last_mut()) {
                (Some((name, value)), _) => pairs.push((name.into(), value.into())),
                (None, Some((_, value))) => *value = format!("{value},{piece}"),
                (None, None) => panic!("tags begin with a name: {line}"),
            }
        }
        let plain = |text: &str| text.replace(r"\t", "\t").replace(r"\n", "\n").into_bytes();
        pairs.iter().map(|(name, value)| (plain(name), plain(value))).collect()
    }

    /// Sorts the tags of each line, because Go writes them in random order.
    fn sorted(stdin: &[u8]) -> String {
        let line = |line: &str| {
            let (front, tags) = line.rsplit_once('\t').expect("four columns");
            format!("{front}\t{:?}", recorded_tags(tags))
        };
        let stdin = std::str::from_utf8(stdin).expect("text");
        assert!(stdin.ends_with('\n'));
        stdin.lines().map(|l| line(l) + "\n").collect()
    }

    #[test]
    fn handler_input_matches_recordings() {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/testdata/event_handlers.json");
        let entries: Vec<Value> =
            serde_json::from_slice(&std::fs::read(path).expect("test data")).expect("a list");
        let invocations = entries.iter().filter(|entry| entry["kind"] == "invocation");
        let mut seen = BTreeMap::new();
        for entry in invocations {
            let name = text(&entry["name"]);
            let theirs: BTreeMap<&str, &str> = entry["environment"]
                .as_object()
                .expect("variables")
                .iter()
                .map(|(name, value)| (name.as_str(), text(value)))
                .collect();
            let stdin = Base64::decode_vec(text(&entry["stdin_base64"])).expect("base64");
            let kind = theirs["SERF_EVENT"];
            let members: Vec<Member> = entry["decoded"]["members"]
                .as_array()
                .into_iter()
                .flatten()
                .map(|m| member(text(&m["name"]), text(&m["addr"]), &recorded_tags(text(&m["tags"]))))
                .collect();
            // The payload is not recorded. Standard input serves instead: its final newline is not repeated.
            let payload = stdin.as_slice();
            let named = |kind, name: &str, ltime: &str| {
                let ltime = theirs[ltime].parse().expect("a time");
                HandlerEvent {
                    sender: None,
                    kind,
                    members: &[],
                    name: theirs[name].as_bytes(),
                    ltime,
                    payload,
                }
            };
            let input = match kind {
                "user" => named("user", "SERF_USER_EVENT", "SERF_USER_LTIME"),
                "query" => named("query", "SERF_QUERY_NAME", "SERF_QUERY_LTIME"),
                kind => {
                    let kinds = serfdom_config::events::KINDS;
                    let kind = kinds.into_iter().find(|k| *k == kind).expect("a known kind");
                    HandlerEvent { kind, members: &members, ..HandlerEvent::default() }
                }
            };
            // Recorded are the names of variables, not of tags. Converting them again changes nothing.
            let node = LocalNode {
                name: theirs["SERF_SELF_NAME"].into(),
                tags: theirs
                    .iter()
                    .filter_map(|(name, value)| Some((name.strip_prefix("SERF_TAG_")?, value)))
                    .map(|(name, value)| match name {
                        "ROLE" => (b"role".to_vec(), value.as_bytes().to_vec()),
                        name => (name.into(), value.as_bytes().to_vec()),
                    })
                    .collect(),
            };
            let ours = node.environment(&input, false);
            let ours: BTreeMap<&str, &str> = ours
                .iter()
                .map(|(name, value)| (name.to_str().expect("text"), value.to_str().expect("text")))
                .collect();
            assert_eq!(ours, theirs, "{name}");
            if members.is_empty() {
                assert_eq!(input.text(), stdin, "{name}");
            } else {
                assert_eq!(sorted(&input.text()), sorted(&stdin), "{name}");
            }
            *seen.entry(kind.to_owned()).or_insert(0) += 1;
        }
        assert_eq!(seen.len(), 7, "{seen:?}");
    }

    #[test]
    fn newline_is_added_to_payload_unless_empty() {
        for (payload, stdin) in [
            (&b""[..], &b""[..]),
            (b"v1", b"v1\n"),
            (b"v1\n", b"v1\n"),
            (b"\n", b"\n"),
            (b"a\nb\t\\", b"a\nb\t\\\n"),
            (b"\0\xff", b"\0\xff\n"),
        ] {
            assert_eq!(HandlerEvent { payload, ..HandlerEvent::default() }.text(), stdin);
        }
    }

    #[test]
    fn member_line_has_four_columns_and_escaped_separators() {
        let all = [
            member("n\t1\n", "127.0.0.1", &tags(&[("role", "a\tb"), ("k\n", r"v\"), ("e", "a=b,c")])),
            member("n2", "::1", &Tags::new()),
            member("n3", "::ffff:10.0.0.1", &tags(&[("role", "")])),
        ];
        let text = HandlerEvent { members: &all, ..HandlerEvent::default() }.text();
        let want = concat!(
            r"n\t1\n",
            "\t127.0.0.1\t",
            r"a\tb",
            "\t",
            r"e=a=b,c,k\n=v\,role=a\tb",
            "\n",
            "n2\t::1\t\t\n",
            "n3\t10.0.0.1\t\trole=\n",
        );
        assert_eq!(String::from_utf8(text).expect("text"), want);
    }

    #[test]
    fn variables_have_no_zero_bytes() {
        let node = LocalNode { name: b"me".to_vec(), tags: tags(&[("a", "x\0y")]) };
        let event = Event::Member(MemberEvent { kind: MemberEventKind::Join, members: Vec::new() });
        let event = HandlerEvent::of(&event).expect("handlers get it");
        assert!(node.environment(&event, false).contains(&("SERF_TAG_A".into(), "xy".into())));
    }

    #[test]
    fn tag_names_become_variables() {
        for (name, want) in [
            (&b"role"[..], "ROLE"),
            (b"My-Tag.x", "MY_TAG_X"),
            (b"9x_", "9X_"),
            ("uml\u{e4}ut".as_bytes(), "UML_UT"),
            // `ß` has two capital letters, so it becomes one underscore. The capital of `ı` is the ASCII `I`.
            ("\u{df}\u{131}".as_bytes(), "_I"),
            (b"\xff\xfea", "__A"),
            (b"", ""),
            (b"a=b c", "A_B_C"),
        ] {
            assert_eq!(variable_name(name), want);
        }
    }

    #[test]
    fn json_contains_the_event_and_the_node() {
        let node = LocalNode { name: b"me".to_vec(), tags: tags(&[("a-b", "1"), ("a.b", "2")]) };
        let members = vec![member("n\t1", "127.0.0.1", &tags(&[("k", "v,w=x\n")]))];
        let event = Event::Member(MemberEvent { kind: MemberEventKind::Join, members });
        assert_eq!(
            String::from_utf8(node.json(&event, None)).expect("JSON is text"),
            concat!(
                r#"{"event":"member-join","members":[{"name":"n\t1","addr":"127.0.0.1:7946","port":7946,"#,
                r#""tags":{"k":"v,w=x\n"},"status":"alive","protocol":{"max":0,"min":0,"version":0}}],"#,
                r#""self":{"name":"me","tags":{"a-b":"1","a.b":"2"}}}"#,
                "\n"
            )
        );
        let variables = node.environment(&HandlerEvent::default(), true);
        assert!(variables.contains(&("SERF_EVENT_JSON".into(), "1".into())));
    }
}
