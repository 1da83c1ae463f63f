//! The log lines about member changes.

use alloc::format;

use crate::serf::condition::Cause;
use crate::serf::context::Context;
use crate::serf::event::{Event, MemberChange, MemberEventKind};
use crate::serf::member::Status;
use crate::serf::members::table::Record;
use crate::swim::{LogLimiter, LoggedName, Notice, Severity, Topic};

/// Most lines in 10 seconds. A large cluster may start at once, but peers can invent members.
const LINES_MAX: u32 = 10_000;

#[derive(Debug, Default)]
pub(super) struct MemberLog {
    limiter: LogLimiter,
}

impl MemberLog {
    pub(super) fn write(&mut self, cx: &mut Context, change: &MemberChange) {
        let Some(suppressed) = self.limiter.admit(cx.now(), LINES_MAX) else { return };

        let name = LoggedName(change.identity.name.as_bytes());
        let host = &change.identity.addr.host;
        let text = match change.kind {
            MemberEventKind::Join => format!("EventMemberJoin: {name} {host}"),
            MemberEventKind::Leave if change.is_forced => format!("EventMemberLeave (forced): {name} {host}"),
            MemberEventKind::Leave => format!("EventMemberLeave: {name} {host}"),
            MemberEventKind::Failed => format!("EventMemberFailed: {name} {host}"),
            MemberEventKind::Update => format!("EventMemberUpdate: {name}"),
            MemberEventKind::Reap if change.is_forced => format!("EventMemberReap (forced): {name} {host}"),
            MemberEventKind::Reap => format!("EventMemberReap: {name}"),
        };
        cx.outbox.push(Event::Notice(Notice::new(Severity::Info, Topic::Serf, text, suppressed)));
    }

    /// Logs why a member has failed, or why its reachability has changed.
    pub(super) fn write_cause(&mut self, cx: &mut Context, record: &Record) {
        let Some(suppressed) = self.limiter.admit(cx.now(), LINES_MAX) else { return };

        let name = LoggedName(record.name().as_bytes());
        let text = match record.cause() {
            cause if record.status() == Status::Failed => format!("member '{name}' has failed: {cause}"),
            Cause::Answered => format!("member '{name}' is reachable again"),
            Cause::Flapping => format!("member '{name}' is flapping: its return to rotation is delayed"),
            cause => format!("member '{name}' is unreachable: {cause}"),
        };
        cx.outbox.push(Event::Notice(Notice::new(Severity::Info, Topic::Serf, text, suppressed)));
    }
}
