//! The messages between an agent and the deploy bridge, which runs as root.

#[allow(dead_code, reason = "the bridge uses more of it")]
#[path = "../../crates/support/src/bridge/wire.rs"]
mod wire;

use std::path::{Component, Path};
use std::pin::pin;
use std::task::{Context, Poll, Waker};

use serfdom_support::bridge::{Installation, check_script_name};

use self::wire::{Frame, Request};

/// Input: the bytes that one side receives, which are a request or frames.
///
/// A script that the bridge admits is a file directly in its directory, and frames encode to the bytes that they came from.
pub fn bridge(bytes: &[u8]) {
    match at_once(Request::read(&mut &*bytes)) {
        Ok(request) if check_script_name(&request.script).is_ok() => {
            let parts: Vec<_> = Path::new(&request.script).components().collect();
            assert_eq!(parts, [Component::Normal(request.script.as_ref())]);
        }
        Ok(_) => {}
        Err(error) => assert!(!error.contains(char::is_control), "it goes into the journal"),
    }

    let (mut rest, mut encoded) = (bytes, Vec::new());
    while let Ok(frame @ Frame::Output(_)) = at_once(Frame::read(&mut rest)) {
        at_once(frame.write(&mut encoded)).expect("a vector has room");
    }
    assert!(bytes.starts_with(&encoded));
}

fn at_once<T>(future: impl Future<Output = T>) -> T {
    match pin!(future).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(output) => output,
        Poll::Pending => unreachable!("bytes in memory are always ready"),
    }
}

pub(crate) fn seeds() -> Vec<(String, Vec<u8>)> {
    let request =
        r#"{"script":"web.sh","version":"v17","service":"web","id":"web","port":80,"check_only":false}"#;
    let seeds =
        [("request", format!("{request}\n")), ("frames", "O\0\0\0\x03ok\nE\0\0\0\x04fail".to_owned())];
    seeds.map(|(name, text)| (name.to_owned(), text.into())).into()
}
