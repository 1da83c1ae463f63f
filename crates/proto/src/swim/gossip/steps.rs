//! The work on full states. It runs in steps, and the node answers pings between them.
//!
//! A large state takes several steps. Small states from clients share steps, oldest first. So a seed serves joins as
//! fast as it can, stays a healthy member meanwhile, and learns of the clients that give up before their turn.

use alloc::boxed::Box;
use core::time::Duration;

use super::Gossip;
use super::merges::{CLAIMS_PER_STEP, Merge, Sender};
use crate::swim::cx::Cx;
use crate::swim::link::sealer::Direction;
use crate::swim::machine::StreamId;
use crate::swim::origin::Origin;
use crate::swim::timer::Timer;
use crate::wire::compress::Deflation;
use crate::wire::stream::{Inflating, StreamReader};

/// The time from one step to the next. After a shorter step, the driver gets to wait for its sockets.
const STEP_INTERVAL: Duration = Duration::from_millis(5);
/// The time until a step that serves clients. A step usually takes longer, so this only limits a very fast node.
const CLIENT_INTERVAL: Duration = Duration::from_micros(200);
/// Most jobs that wait. Each holds a full state, so further ones run at once.
const JOBS_MAX: usize = 4;

/// Work that takes several steps.
#[derive(Debug)]
pub(super) enum Job {
    /// Decompresses and validates the message of a stream.
    Read(StreamId, StreamReader, Inflating),
    Merge(Box<Merge>),
    /// Compresses a message, and writes it to a stream.
    Write(StreamId, Direction, Deflation),
}

impl Gossip {
    pub(super) fn run_at_once(&mut self, cx: &mut Cx<'_>, mut job: Job) {
        while let Some(rest) = self.advance_job(cx, job) {
            job = rest;
        }
    }

    pub(super) fn run_in_steps(&mut self, cx: &mut Cx<'_>, job: Job) {
        if self.jobs.len() >= JOBS_MAX {
            return self.run_at_once(cx, job);
        }

        self.jobs.push_back(job);
        self.schedule_step(STEP_INTERVAL);
    }

    pub(super) fn schedule_step(&mut self, delay: Duration) {
        if self.env.timers.get(&Timer::Step).is_none() {
            self.env.set_timer(Timer::Step, delay);
        }
    }

    pub(super) fn merge_at_once(&mut self, cx: &mut Cx<'_>, reader: StreamReader, sender: Sender) {
        let merge = Merge::new(cx, reader, sender);
        self.run_at_once(cx, Job::Merge(Box::new(merge)));
    }

    /// Runs all waiting jobs to their end, because a stream cannot wait for its steps.
    pub(super) fn finish_jobs(&mut self, cx: &mut Cx<'_>) {
        while !self.jobs.is_empty() {
            self.run_next_step(cx);
        }
    }

    pub(super) fn run_next_step(&mut self, cx: &mut Cx<'_>) {
        if let Some(job) = self.jobs.pop_front() {
            if let Some(rest) = self.advance_job(cx, job) {
                self.jobs.push_front(rest);
            }
        } else {
            // Each reply has the whole member list. A node that is short of CPU gets few steps, so one step
            // serves as many clients as the size of that list allows.
            for _ in 0..CLAIMS_PER_STEP.div_ceil(self.view.members().known()) {
                let Some(id) = self.streams.admit_next(&mut self.env) else { break };
                if let Some((from, reader)) = self.streams.take_state(id) {
                    cx.certificate = self.streams.certificate(id);
                    self.merge_at_once(cx, reader, Sender::Client { id, from });
                }
                if !self.jobs.is_empty() {
                    break;
                }
            }
        }

        if !self.jobs.is_empty() {
            self.schedule_step(STEP_INTERVAL);
        } else if self.streams.has_waiting() {
            self.schedule_step(CLIENT_INTERVAL);
        }

        // Forget the sender, because the other timers that expire in this input have nothing to do with it.
        (cx.origin, cx.connected_host, cx.certificate) = (Origin::UNKNOWN, None, None);
    }

    /// Runs one step, and returns the work that is left.
    fn advance_job(&mut self, cx: &mut Cx<'_>, job: Job) -> Option<Job> {
        match job {
            Job::Read(id, ..) | Job::Write(id, ..) if !self.streams.is_open(id) => None,
            Job::Read(id, reader, inflating) => {
                cx.certificate = self.streams.certificate(id);
                self.read_stream(cx, id, reader, inflating, &[])
            }
            Job::Merge(merge) => self.advance_merge(cx, merge).map(Job::Merge),
            Job::Write(id, direction, mut deflation) => {
                let Some(message) = deflation.step() else {
                    return Some(Job::Write(id, direction, deflation));
                };
                let sealed = self.link.seal_uncompressed(&mut self.env, &message, direction);
                self.write_sealed(id, direction, sealed);
                None
            }
        }
    }
}
