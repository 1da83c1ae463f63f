//! The labels of containers.

#[path = "../../crates/cli/src/commands/containers/arbitrary.rs"]
mod arbitrary;
#[path = "../../crates/cli/src/commands/containers/attributes.rs"]
mod attributes;
#[allow(dead_code, reason = "the command uses more of it")]
#[path = "../../crates/cli/src/commands/containers/container.rs"]
mod container;
#[path = "../../crates/cli/src/commands/containers/label.rs"]
mod label;
#[allow(dead_code, reason = "the command uses more of it")]
#[path = "../../crates/cli/src/commands/containers/parser.rs"]
mod parser;
#[path = "../../crates/cli/src/commands/containers/traefik.rs"]
mod traefik;

/// Input: one line with the ports of a container, and one line for each label.
pub fn labels(bytes: &[u8]) {
    let text = String::from_utf8_lossy(bytes);
    let (ports, labels) = text.split_once('\n').unwrap_or_default();
    arbitrary::check(labels, ports, |_| Ok(()));
}

pub(crate) fn seeds() -> Vec<(String, Vec<u8>)> {
    let seeds = [
        (
            "published",
            "80=0.0.0.0:1 53/udp=:::2\nSERVICE_80_ID=a\nSERVICE_TAGS=a\\,b,c\nSERVICE_CHECK_HTTP=/",
        ),
        ("host", "80\nSERVICE_PORT=81\nSERVICE_ADDRESS=::1\nSERVICE_CHECK_TCP=1\nSERVICE_CHECK_INTERVAL=1s"),
        ("traefik", "80=:1\ntraefik.enable=true\ntraefik.http.services.a.loadbalancer.server.port=80"),
    ];
    seeds.map(|(name, text)| (name.to_owned(), text.into())).into()
}
