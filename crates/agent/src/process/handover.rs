//! What the process of an agent passes to the next one: a line of JSON, the agent's state as another, and the resumption
//! of its node. The next one may be another release, so a release only adds fields, with defaults.

use std::io;
use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use serde::{Deserialize, Serialize};
use serfdom_support::kept_sockets::KeptSockets;
use serfdom_support::platform::{Parcel, SignalKind, restart};
use zeroize::Zeroizing;

use crate::agent::Agent;
use crate::agent::restart::{Handover, Inheritance, Suspension};

/// An agent takes only the sockets of a parcel with another number.
const FORMAT: u32 = 1;
/// An older parcel is dropped. Its checks have not run, and the clients in its sockets have given up their requests.
const AGE_MAX: Duration = Duration::from_secs(30);

/// The part of the process.
#[derive(Default, Deserialize, Serialize)]
#[serde(default)]
pub(super) struct Header {
    format: u32,
    time: Option<SystemTime>,
    /// The names of the sockets, in their order.
    sockets: Vec<String>,
    /// The path of the program, which may no longer lead to the running one.
    pub(super) program: Option<PathBuf>,
    pub(super) failure: Option<String>,
    /// The signals that have arrived during the restart.
    signals: Vec<String>,
    /// Whether the service manager has asked for a restart meanwhile.
    pub(super) must_pause: bool,
}

impl Header {
    pub(super) fn add_signal(&mut self, signal: SignalKind) {
        self.signals.push(signal.to_string());
    }

    pub(super) fn signals(&self) -> impl Iterator<Item = SignalKind> {
        let known = [SignalKind::Interrupt, SignalKind::Terminate, SignalKind::Hangup];
        known.into_iter().filter(|signal| self.signals.contains(&signal.to_string()))
    }
}

/// An agent that has stopped for a restart.
pub(super) struct Suspended {
    pub(super) header: Header,
    /// Whether a peer has all shared values.
    pub(super) has_confirmed_values: bool,
    handover: Handover,
    parcel: Parcel,
}

impl Suspended {
    pub(super) async fn of(agent: Agent, values_wait: Duration) -> Self {
        let Suspension { handover, sockets, has_confirmed_values } = agent.suspend(values_wait).await;
        let (names, sockets) = sockets.into_iter().unzip();
        let header =
            Header { format: FORMAT, time: Some(SystemTime::now()), sockets: names, ..Header::default() };
        Self {
            header,
            has_confirmed_values,
            handover,
            parcel: Parcel { bytes: Zeroizing::default(), sockets },
        }
    }

    /// The next agent still gets the state, but binds its own sockets.
    pub(super) fn close_sockets(&mut self) {
        self.header.sockets.clear();
        self.parcel.sockets.clear();
    }

    /// The parcel with the current header.
    pub(super) fn parcel(&mut self) -> &Parcel {
        let bytes = &mut *self.parcel.bytes;
        bytes.clear();
        // A part that cannot be encoded cannot be read either, and the next agent reports that.
        let _ = serde_json::to_writer(&mut *bytes, &self.header);
        bytes.push(b'\n');
        let _ = serde_json::to_writer(&mut *bytes, &self.handover);
        bytes.push(b'\n');
        bytes.extend_from_slice(&self.handover.resumption);
        &self.parcel
    }
}

/// What this process has received from the one before it.
pub(super) struct Received {
    /// `None` after an ordinary start.
    pub(super) header: Option<Header>,
    pub(super) inheritance: Inheritance,
    /// Why the state of the previous agent is not used.
    pub(super) problem: Option<String>,
}

impl Received {
    /// Call it before other threads start.
    pub(super) fn take() -> Self {
        let inheritance = Inheritance { sockets: KeptSockets::keeping([]), ..Inheritance::default() };
        let mut received = Self { header: None, inheritance, problem: None };
        received.problem = received.unpack().err().map(|error| error.to_string());
        received
    }

    fn unpack(&mut self) -> io::Result<()> {
        let Some(parcel) = restart::receive()? else { return Ok(()) };
        let mut lines = parcel.bytes.splitn(3, |byte| *byte == b'\n');
        let mut next = || lines.next().unwrap_or_default();

        let header = self.header.insert(serde_json::from_slice(next())?);
        self.inheritance.failure = header.failure.take();
        if header.time.is_none_or(|time| time.elapsed().unwrap_or_else(|early| early.duration()) > AGE_MAX) {
            return Err(io::Error::other(format!("it is older than {AGE_MAX:?}")));
        }
        self.inheritance.sockets = KeptSockets::keeping(header.sockets.iter().cloned().zip(parcel.sockets));
        if header.format != FORMAT {
            return Err(io::Error::other(format!("it has the format {}", header.format)));
        }

        let mut handover: Handover = serde_json::from_slice(next())?;
        handover.resumption = next().to_vec().into();
        self.inheritance.handover = Some(handover);
        Ok(())
    }
}
