use serde_json::json;
use xxhash_rust::xxh3::xxh3_64;

use super::shapes::HEALTH_ENTRY;
use super::syntax::{DEPTH_MAX, LENGTH_MAX};
use super::*;

/// Conditions with their results for the item of [`evaluate`].
const CONDITIONS: &[(&str, bool)] = &[
    ("Service.Port==80", true),
    (r#"Service.Port != "80""#, false),
    ("Service.ID == web.a", true),
    ("eb in Service.ID", true),
    ("v in Service.Tags", false),
    ("notable not in Service.Tags", true),
    ("Service.Tags contains `v1`", true),
    (r#"Service.Meta not contains "a-b""#, false),
    (r#"Service["Meta"][ `a-b` ] == "\u00e4\xc3\244\t\"""#, true),
    (r#"Service.Meta.absent == """#, false),
    ("Service.Meta.absent != x", true),
    (r"Service.ID matches `^\w+\.`", true),
    ("Service.ID not matches b", false),
    ("Service.Tags is empty", false),
    ("Service.Meta is not empty", true),
    ("Service.TaggedAddresses is empty", true),
    ("Service.Connect.Native == false", true),
    ("Service.Kind == ``", true),
    ("Checks.Status == passing", true),
    ("Checks.Status != passing", true),
    ("Checks.Status == warning", false),
    ("Service.Proxy.Upstreams.Datacenter != x", false),
];

fn evaluate(text: &str) -> Result<bool, String> {
    let item = json!({
        "Service": {"ID": "web.a", "Port": 80, "Tags": ["v1"], "Meta": {"a-b": "ää\t\""}},
        "Checks": [{"Status": "passing"}, {"Status": "critical"}],
    });
    let filter = Filter::new(text, HEALTH_ENTRY).map_err(|(_, message)| message)?;
    Ok(filter.matches(|| item))
}

struct Random(u64);

impl Random {
    fn below(&mut self, end: usize) -> usize {
        self.0 = xxh3_64(&self.0.to_le_bytes());
        self.0 as usize % end
    }

    /// An expression that relies on the precedence of its operators, and its result.
    fn expression(&mut self, depth: usize) -> (String, bool) {
        if depth == 0 || self.below(3) == 0 {
            let (text, result) = CONDITIONS[self.below(CONDITIONS.len())];
            return (text.to_owned(), result);
        }

        let [(a, x), (b, y), (c, z)] = [(); 3].map(|()| self.expression(depth - 1));
        match self.below(3) {
            0 => (format!("({a} or {b} and {c})"), x || (y && z)),
            1 => (format!("( not {a} and {b}\nor {c} )"), (!x && y) || z),
            _ => (format!("not (({a} or {b}) and {c})"), !((x || y) && z)),
        }
    }
}

#[test]
fn random_expression_has_the_result_of_its_conditions() {
    for seed in 0..500 {
        let (text, result) = Random(seed).expression(3);
        assert_eq!(evaluate(&text), Ok(result), "{text}");
    }
}

#[test]
fn damaged_expression_is_evaluated_or_refused_with_a_position() {
    let alphabet: Vec<_> = "\"`\\()[].-=! 0xuUä\u{1f600}\0".chars().collect();
    for seed in 0..3000 {
        let mut random = Random(seed);
        let mut characters: Vec<_> = random.expression(1).0.chars().collect();
        for _ in 0..=random.below(3) {
            let at = random.below(characters.len());
            characters[at] = alphabet[random.below(alphabet.len())];
        }
        characters.truncate(1 + random.below(2 * characters.len()));

        if let Err(message) = evaluate(&String::from_iter(characters)) {
            assert!(message.contains(" at position ") && !message.contains(char::is_control), "{message}");
        }
    }
}

#[test]
fn fields_of_later_versions_of_consul_are_empty() {
    for text in [
        "Checks.Interval == `` and Checks.Timeout != `1s` and Checks.ExposedPort == 0",
        "Service.Proxy.LocalServiceSocketPath == `` and Service.Proxy.AccessLogs.Enabled == false",
        "Service.Proxy.Expose.Paths is empty and Service.Proxy.EnvoyExtensions is empty",
        "not Service.Proxy.Upstreams.DestinationPeer == a",
    ] {
        assert_eq!(evaluate(text), Ok(true), "{text}");
    }
}

#[test]
fn error_has_the_position_and_the_remedy() {
    for (text, wanted) in [
        (" ", "2: expected a condition"),
        ("Service.Port > 1", "14: expected '=='"),
        ("Service.ID == 'a'", "15: expected a word"),
        ("Service.ID == `ä` AND x", "19: expected 'and', 'or' or the end"),
        ("(Service.ID == a", "17: expected 'and', 'or' or ')'"),
        ("Service.ID == \"a", "15: the text does not end"),
        (r#"Service.ID matches "\w""#, "21: invalid escape"),
        ("Service.ID matches `(`", "1: error parsing regexp"),
        ("Node.Address == 10.0.0.1", "17: expected a number, or double quotes"),
        ("Checks is empty or Id == a", "20: unknown selector 'Id'; use one of Node, Service, Checks"),
        ("Service.Tags.a == a", "1: unknown selector 'a'"),
        ("Service.Tags == a", "1: the operator does not fit the selector; use 'in'"),
        ("Service.Port == a", "1: the value does not fit"),
    ] {
        let message = evaluate(text).expect_err(text);
        assert!(message.contains(&format!("position {wanted}")), "{text}: {message}");
    }
}

#[test]
fn limits_are_exact() {
    let check = |limit: usize, wanted: &str, text: fn(usize) -> String| {
        assert_eq!(evaluate(&text(limit)), Ok(false));
        assert!(evaluate(&text(limit + 1)).is_err_and(|message| message.contains(wanted)), "{wanted}");
    };

    check(LENGTH_MAX, "longer", |count| format!("{:count$}", "Checks is empty"));
    check(DEPTH_MAX, "nested", |count| format!("{}Checks is empty{}", "(".repeat(count), ")".repeat(count)));
    check(DEPTH_MAX, "nested", |count| format!("{}Checks is empty", "not ".repeat(count)));
    check(PATTERNS_MAX, "regular", |count| vec!["Service.ID matches x"; count].join(" or "));
}
