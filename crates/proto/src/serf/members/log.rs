//! The log lines about member changes.

use alloc::format;

use crate::serf::context::Context;
use crate::serf::event::{Event, MemberChange, MemberEventKind};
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
}
