//! What the cluster stores and announces about a deploy. Any member with the right role can write these values.

use serfdom_discovery::deploy::{
    Deployment, Intent, Plan, ServiceState, Standing, check_version, intent_key, read_intents, read_plans,
    release_key,
};

/// Microseconds since 1970.
const NOW: u64 = 1_800_000_000_000_000;

/// Input: one line with a service's version, one with the intent of its deploy, and one for each instance's announcement.
///
/// Whatever they say, a rollback has a valid target, and repeating it before it has finished doesn't change that target.
pub fn deploys(bytes: &[u8]) {
    let mut lines = bytes.split(|byte| *byte == b'\n');
    let mut stored: Vec<(String, Vec<u8>)> = [release_key("web"), intent_key("web")]
        .into_iter()
        .map(|key| (key, lines.next().unwrap_or_default().to_vec()))
        .collect();
    let lines: Vec<_> = lines.map(String::from_utf8_lossy).collect();
    let deployments: Vec<_> = lines.iter().filter_map(|line| Deployment::parse(line)).collect();
    for line in lines.iter().filter(|line| Standing::parse(line) != Standing::default()) {
        assert!(line.matches(' ').count() >= 3, "a standing is the fourth word");
    }
    for deployment in &deployments {
        assert_eq!(Deployment::parse(&deployment.to_string()).as_ref(), Some(deployment));
    }

    let (plan, intent) = read(&stored);
    let state =
        ServiceState { plan: &plan, intent: intent.as_ref(), deployments: deployments.iter().collect() };
    let Ok(rollback) = state.roll_back(&state.deployments, false, NOW) else { return };
    assert_eq!(check_version(&rollback.release.version), Ok(()));

    let Ok(writes) = rollback.writes("web", &plan, intent.as_ref()) else { return };
    stored.extend(writes);
    let (plan, intent) = read(&stored);
    assert_eq!(intent.as_ref(), Some(&rollback));

    let state =
        ServiceState { plan: &plan, intent: intent.as_ref(), deployments: deployments.iter().collect() };
    if let Ok(repeated) = state.roll_back(&state.deployments, false, NOW + 1) {
        assert_eq!(repeated.release.version, rollback.release.version);
    }
}

/// The later of two values for a key counts.
fn read(stored: &[(String, Vec<u8>)]) -> (Plan, Option<Intent>) {
    let values = || stored.iter().map(|(key, value)| (key.as_str(), value.as_slice()));
    let plan = read_plans(values()).get("web").cloned().unwrap_or_default();
    (plan, read_intents(values()).remove("web"))
}

pub(crate) fn seeds() -> Vec<(String, Vec<u8>)> {
    let version = r#"{"format":1,"version":"v17","order":1798832000000000,"previous":"v16"}"#;
    let rollback = include_str!("../../compatibility/formats/deploy-intent-1.json").trim();
    let forward = r#"{"format":1,"version":"v18","order":1798832000000005,"kind":"forward","force":false}"#;
    let terms = include_str!("../../compatibility/formats/deploy-intent-1-terms.json").trim();
    let seeds = [
        ("terms", format!("{version}\n{terms}\nrunning v17 1798832000000001 ol;2")),
        ("finished", format!("{version}\n\nrunning v17 1798832000000000;1f3a\nwaiting")),
        ("rollback", format!("{version}\n{rollback}\ndeploying v17 1798832000000001;2")),
        ("failed", format!("{version}\n{forward}\nfailed v18 1798832000000005;3")),
        ("without_intent", format!("{version}\n\nrunning v16 1798832000000009;4")),
    ];
    seeds.map(|(name, text)| (name.to_owned(), text.into())).into()
}
