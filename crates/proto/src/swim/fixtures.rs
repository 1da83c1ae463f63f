//! Values for the unit tests of the parts. Node `i` has the name `n{i}`. The local node is node 0.

use alloc::format;
use alloc::sync::Arc;
use alloc::vec::Vec;

use crate::swim::command::Event;
use crate::swim::config::Config;
use crate::swim::cx::Cx;
use crate::swim::delegate::{Claim, Delegate};
use crate::swim::env::Env;
use crate::swim::identity::{Address, Identity, Name, Peer};
use crate::swim::machine::Output;
use crate::swim::member::Slot;
use crate::swim::members::view::View;
use crate::swim::rng::Rng;
use crate::swim::time::Instant;

fn name(node: u8) -> Name {
    format!("n{node}").into()
}

pub(crate) fn address(node: u8) -> Address {
    Address::new(&[10, 0, 0, node], 7946)
}

pub(crate) fn peer(node: u8) -> Peer {
    Peer::new(address(node), name(node))
}

pub(crate) fn identity(node: u8) -> Identity {
    Identity { name: name(node), addr: address(node), meta: Arc::default(), versions: config().versions() }
}

pub(crate) fn config() -> Config {
    Config::lan(name(0), address(0))
}

pub(crate) fn env() -> Env {
    env_with(config())
}

pub(crate) fn env_with(config: Config) -> Env {
    Env::new(config, Rng::from_seed([1; 32]), Instant::ZERO)
}

pub(crate) fn cx(delegate: &mut dyn Delegate) -> Cx<'_> {
    Cx::new(Instant::ZERO, delegate, None)
}

/// A view in which this many nodes are alive with incarnation 1, including the local one.
pub(crate) fn view(env: &mut Env, nodes: u8) -> View {
    let mut view = View::new(env.config(), 1);
    view.announce(env, &mut cx(&mut ())).unwrap();
    for node in 1..nodes {
        view.apply_alive(env, &mut cx(&mut ()), &Claim::alive(&identity(node), 1));
    }
    view
}

pub(crate) fn slot(view: &View, node: u8) -> Slot {
    view.members().find(name(node).as_bytes()).unwrap()
}

/// Removes and returns all outputs.
pub(crate) fn outputs(env: &mut Env) -> Vec<Output<Event>> {
    let mut outputs = Vec::new();
    loop {
        match env.poll() {
            Output::Timeout(..) => return outputs,
            output => outputs.push(output),
        }
    }
}
