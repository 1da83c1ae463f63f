//! The counters and the log of a driver.

use std::io;
use std::time::Duration;

use serfdom_proto::swim::{Address, Histogram, Instant, LogLimiter, Name, Notice, Severity, Topic};

use crate::error_text;

/// Counters of a driver, since its start.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct DriverStats {
    /// Number of wake-ups.
    pub wakes: u64,
    /// Timers handled more than 500 ms after their time. The machine was overloaded, or a task blocked the thread.
    pub stalls: u64,
    /// The sum of the delays of those timers. A stall can begin before the timer is due, and is then longer.
    pub stalled_time: Duration,
    /// Datagrams rejected by the kernel, for example because there is no route or they are too long.
    pub send_errors: u64,
    /// Datagrams dropped because too many were waiting for the kernel.
    pub datagrams_dropped: u64,
    /// Failed reads from the gossip socket.
    pub receive_errors: u64,
    /// Connections that could not be accepted.
    pub accept_errors: u64,
    /// Durations of the gossip rounds: processing in the machine, and handing the datagrams to the kernel.
    pub round_time: Histogram,
}

/// Collects counters and log lines while the machine is locked.
#[derive(Default)]
pub(super) struct Diagnostics {
    /// The name of the local node.
    node: Name,
    stats: DriverStats,
    notices: Vec<Notice>,
    socket_errors: LogLimiter,
}

impl Diagnostics {
    pub(super) fn new(node: Name) -> Self {
        Self { node, ..Self::default() }
    }

    pub(super) fn stats(&self) -> DriverStats {
        self.stats
    }

    pub(super) fn count_wake(&mut self) {
        self.stats.wakes += 1;
    }

    pub(super) fn record_stall(&mut self, delay: Duration) {
        self.stats.stalls += 1;
        self.stats.stalled_time += delay;
    }

    pub(super) fn count_dropped_datagram(&mut self) {
        self.stats.datagrams_dropped += 1;
    }

    pub(super) fn count_accept_error(&mut self) {
        self.stats.accept_errors += 1;
    }

    pub(super) fn record_round(&mut self, time: Duration) {
        self.stats.round_time.record(time);
    }

    pub(super) fn record_send_error(&mut self, now: Instant, to: &Address, error: &io::Error) {
        self.stats.send_errors += 1;
        let cause = error_text::call("sendto", error);
        self.queue_socket_error(now, format!("Failed to send UDP packet to {to}: {cause}"));
    }

    pub(super) fn record_receive_error(&mut self, now: Instant, error: &io::Error) {
        self.stats.receive_errors += 1;
        let cause = error_text::call("recvfrom", error);
        self.queue_socket_error(now, format!("Error reading UDP packet: {cause}"));
    }

    /// Keeps a line for [`Self::write_log`].
    pub(super) fn queue_notice(&mut self, notice: Notice) {
        self.notices.push(notice);
    }

    /// Writes the queued lines. The machine must not be locked, because the logger may be the program's code.
    pub(super) fn write_log(&mut self) {
        for notice in std::mem::take(&mut self.notices) {
            log_notice(&self.node, &notice);
        }
    }

    /// Queues at most one line in 10 seconds.
    fn queue_socket_error(&mut self, now: Instant, text: String) {
        if let Some(suppressed) = self.socket_errors.admit(now, 1) {
            self.queue_notice(Notice::new(Severity::Error, Topic::BadPacket, text, suppressed));
        }
    }
}

fn log_notice(node: &Name, notice: &Notice) {
    let level = match notice.severity {
        Severity::Debug => log::Level::Debug,
        Severity::Info => log::Level::Info,
        Severity::Warn => log::Level::Warn,
        Severity::Error => log::Level::Error,
    };
    let target = match notice.topic {
        Topic::Serf => "serf",
        Topic::Values => "serf::values",
        _ => "memberlist",
    };
    log::log!(target: target, level, node:%; "{}", notice.text);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_socket_errors_are_counted_but_only_the_first_is_logged() {
        let mut diagnostics = Diagnostics::default();
        let error = io::Error::other("no route");
        diagnostics.record_send_error(Instant::ZERO, &Address::new(&[127, 0, 0, 1], 7946), &error);
        diagnostics.record_receive_error(Instant::ZERO, &error);

        assert_eq!(diagnostics.stats().send_errors, 1);
        assert_eq!(diagnostics.stats().receive_errors, 1);
        let [notice] = &diagnostics.notices[..] else { panic!("{:?}", diagnostics.notices) };
        assert!(notice.text.starts_with("Failed to send UDP packet to 127.0.0.1:7946: no route"));
    }
}
