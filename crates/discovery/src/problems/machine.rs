//! What has happened to this node itself. It can explain why all others seem to be down.

use std::net::IpAddr;

use super::facts::{Facts, Incident};
use super::problem::{Problem, faults};
use crate::names::first_names;

pub const REVOKED: &str = "revoked";
pub const OVERLOADED: &str = "overloaded";
pub const CLOCK_JUMP: &str = "clock-jump";
pub const ALONE: &str = "alone";
pub const CHECK_LOAD: &str = "Check the load, the CPU limit and the swap of its machine.";

faults! {
    /// The agent's own invitation is [revoked](security.md#revoke). It then lists no other problem.
    Error REVOKED "This machine is revoked": Revoked "Its invitation is revoked, so its cluster no longer accepts it.",
        "If this machine is retired, stop its agent. To bring it back, run `serf setup` on it, which lists the steps.";
    /// The agent is [cut off](../failures.md#one-machine-is-cut-off): members failed while no peer answered it.
    Error "cut-off" "Cut off from the cluster": CutOff { members: usize }
        "It is cut off: {members} member(s) failed while no peer answered. Service discovery still lists them.",
        "Check its network and firewall. If those members are really gone, remove them with `serf force-leave`.";
    /// The machine no longer has the [advertised address](../failures.md#a-machine-gets-a-new-address).
    Error "address-gone" "Address is gone": AddressGone { ip: IpAddr } "Its machine no longer has its address {ip}.",
        "Give the machine that address again, or run `serf setup -bind=NEW_ADDRESS` if you used that command. \
         Otherwise restart the agent without an \
         address in 'bind' and 'advertise', so that it follows the machine's address. It only moves to a public one \
         that you put into 'advertise'.";
    /// Two addresses have claimed one name in the last 5 minutes.
    Error "duplicate-name" "Duplicate name": NameClaimed { ago: u64 }
        "It saw two addresses claim the same member name {ago}s ago.",
        "Find 'Conflicting address' in its log. Rename one of the two nodes, unless the member has moved.";
    /// The agent has no peers, and its former ones have [expired](running.md#when-members-are-gone).
    Warning ALONE "No peers left": LeftAlone { names: String }
        "It has no peers, and has stopped waiting for {names}. If they are still running, it is cut off from them.",
        "Check its network. If those members are gone for good, remove them with `serf force-leave NAME`.";
    /// The agent was at least 500 ms late for a timer in the last 5 minutes.
    Warning OVERLOADED "Overloaded": Stalled { ago: u64 }
        "It stalled for more than 500ms about {ago}s ago, so members may report it as failed.", "{CHECK_LOAD}";
    /// The system clock has jumped by 2 s or more in the last 5 minutes, often because the machine was suspended.
    Warning CLOCK_JUMP "Clock has jumped": ClockJumped { ago: u64, seconds: i64 }
        "Its system clock jumped by {seconds:+}s, {ago}s ago.",
        "Do not suspend the machine, and let NTP adjust the clock gradually.";
}

pub(super) fn assess(facts: &Facts) -> Vec<Problem> {
    let mut faults = Vec::new();
    if facts.gauges.cut_off {
        faults.push(Fault::CutOff { members: facts.silent });
    }
    faults.extend(facts.lost_address.map(|ip| Fault::AddressGone { ip }));
    if !facts.expired.is_empty() && facts.live_members() < 2 {
        faults.push(Fault::LeftAlone { names: first_names(&facts.expired) });
    }

    faults.extend(facts.incidents.iter().filter_map(|incident| match *incident {
        Incident::ClockJumped { ago, seconds } => Some(Fault::ClockJumped { ago, seconds }),
        Incident::Stalled { ago } => Some(Fault::Stalled { ago }),
        Incident::NameClaimed { ago } => {
            (facts.gauges.disputed_names > 0).then_some(Fault::NameClaimed { ago })
        }
    }));
    facts.own(faults.iter().map(Fault::problem))
}
