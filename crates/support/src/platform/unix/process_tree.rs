//! Finds and ends all processes that a command has started.
//!
//! Each command leads a process group, but programs such as `su`, `timeout` and `setsid` leave that group. Linux lists
//! all processes in `/proc`, so there the tree also follows parents. A process whose parent has exited is recognized by
//! a variable that it has inherited. Other systems only have the group.

use std::collections::BTreeSet;
use std::hash::{BuildHasher, RandomState};
use std::process::Stdio;
use std::{fs, io};

use rustix::process::{Pid, Signal, kill_process, kill_process_group, test_kill_process_group};
use tokio::process::{Child, Command};

/// Its value differs for each run of a command.
const RUN_VARIABLE: &str = "SERFDOM_RUN";
/// Waits for the end of its input. Then it kills the group `$1`, and each process that has `$2` in its environment.
const WATCHER: &str = r#"read -r _; kill -s KILL -- "-$1"
for file in $(grep -ls "$2" /proc/[0-9]*/environ); do id=${file#/proc/}; kill -s KILL "${id%/*}"; done"#;

/// All processes of a command.
pub struct ProcessTree {
    run: String,
    leader: Option<i32>,
    /// The processes that have received a signal. Their parents may have exited since.
    signalled: Vec<Process>,
}

#[derive(Clone, Copy)]
struct Process {
    id: i32,
    parent: i32,
    group: i32,
    session: i32,
    /// In ticks since the boot. It tells a process from a later one with the same ID.
    started: u64,
}

impl Default for ProcessTree {
    fn default() -> Self {
        Self { run: format!("{:016x}", RandomState::new().hash_one(())), leader: None, signalled: Vec::new() }
    }
}

impl ProcessTree {
    /// Makes the command the leader of this tree.
    pub fn prepare(&self, command: &mut Command) {
        command.process_group(0).env(RUN_VARIABLE, &self.run);
    }

    /// Takes the process of the prepared command. The first signal must precede the reading of its exit status.
    pub fn attach(&mut self, leader: &Child) {
        self.leader = leader.id().map(u32::cast_signed);
    }

    /// Starts a process that kills the tree when the agent dies, even of `kill -9`. Dropping the result spares the tree.
    pub fn start_watcher(&self) -> io::Result<Option<Child>> {
        let Some(leader) = self.leader else { return Ok(None) };
        let mut command = Command::new("/bin/sh");
        command.args(["-c", WATCHER, "sh", &leader.to_string(), &format!("{RUN_VARIABLE}={}", self.run)]);
        command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
        command.process_group(0).kill_on_drop(true).spawn().map(Some)
    }

    /// Asks all processes to end. It blocks while it lists the processes of the machine.
    pub fn terminate(&mut self) {
        self.send(Signal::TERM);
    }

    /// Ends all processes at once. It blocks like [`Self::terminate`].
    pub fn kill(&mut self) {
        self.send(Signal::KILL);
    }

    /// Whether any process is left after a signal. It blocks like [`Self::terminate`].
    pub fn is_running(&self) -> bool {
        let Some(leader) = self.leader else { return false };
        Pid::from_raw(leader).is_some_and(|group| test_kill_process_group(group).is_ok())
            || !self.members(leader).is_empty()
    }

    fn send(&mut self, signal: Signal) {
        let Some(leader) = self.leader else { return };
        let members = self.members(leader);

        // A signal for a group also reaches a process that is being started right now.
        let mut groups: BTreeSet<i32> =
            members.iter().filter(|it| it.id == it.group).map(|it| it.id).collect();
        if self.signalled.is_empty() {
            groups.insert(leader);
        }
        let others = members.iter().filter(|it| !groups.contains(&it.group)).map(|it| it.id);

        // Any of them may have just ended.
        for group in groups.iter().copied().filter_map(Pid::from_raw) {
            let _ = kill_process_group(group, signal);
        }
        for process in others.filter_map(Pid::from_raw) {
            let _ = kill_process(process, signal);
        }
        self.signalled.extend(members);
    }

    fn members(&self, leader: i32) -> Vec<Process> {
        let mut others = Process::all();
        let leader = self.signalled.iter().chain(&others).find(|it| it.id == leader);
        let Some(&leader) = leader else { return Vec::new() };
        others.retain(|it| it.started >= leader.started);

        let variable = format!("{RUN_VARIABLE}={}", self.run);
        let is_known = |process: &Process| self.signalled.iter().chain([&leader]).any(|it| it.is(process));
        let mut members: Vec<_> = others.extract_if(.., |it| is_known(it) || it.has(&variable)).collect();

        let mut next = 0;
        while let Some(&Process { id, .. }) = members.get(next) {
            members.extend(others.extract_if(.., |it| [it.parent, it.group, it.session].contains(&id)));
            next += 1;
        }
        members
    }
}

/// The children of this process, their children, and so on. It blocks like [`ProcessTree::terminate`].
#[cfg(target_os = "linux")]
pub(crate) fn descendants() -> Vec<Pid> {
    let (mut others, mut found) = (Process::all(), vec![std::process::id().cast_signed()]);
    let mut next = 0;
    while let Some(&parent) = found.get(next) {
        found.extend(others.extract_if(.., |it| it.parent == parent).map(|it| it.id));
        next += 1;
    }
    found.into_iter().skip(1).filter_map(Pid::from_raw).collect()
}

impl Process {
    fn all() -> Vec<Self> {
        // The list may be that of another PID namespace, in which the same IDs stand for other processes.
        if !fs::read_link("/proc/self").is_ok_and(|own| own.as_os_str() == &*std::process::id().to_string()) {
            return Vec::new();
        }

        let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
        entries.filter_map(|entry| Self::read(entry.file_name().to_str()?.parse().ok()?)).collect()
    }

    fn read(id: i32) -> Option<Self> {
        let stat = fs::read(format!("/proc/{id}/stat")).ok()?;
        // The name of the program comes before the fields, in parentheses, and may have any bytes.
        let after_name = stat.rsplit(|&byte| byte == b')').next()?;
        let fields: Vec<_> = str::from_utf8(after_name).ok()?.split_whitespace().collect();

        let [parent, group, session] = [1, 2, 3].map(|at| fields.get(at)?.parse().ok());
        let started = fields.get(19)?.parse().ok()?;
        Some(Self { id, parent: parent?, group: group?, session: session?, started })
    }

    fn is(&self, other: &Self) -> bool {
        (self.id, self.started) == (other.id, other.started)
    }

    /// Whether it was started with this `NAME=VALUE` in its environment.
    fn has(&self, variable: &str) -> bool {
        let environment = fs::read(format!("/proc/{}/environ", self.id)).unwrap_or_default();
        environment.split(|&byte| byte == 0).any(|entry| entry == variable.as_bytes())
    }
}
