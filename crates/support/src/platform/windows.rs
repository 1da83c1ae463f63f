//! Windows. The items of the same names in `unix` have the documentation. Comments here describe what differs.

use std::io;
use std::task::{Context, Poll};

use futures_util::stream;
use futures_util::stream::{BoxStream, StreamExt};
use tokio::signal::windows::{
    CtrlBreak, CtrlC, CtrlClose, CtrlShutdown, {self as console},
};

use super::SignalKind;

type Events = BoxStream<'static, ()>;

pub(super) fn signals(kind: SignalKind) -> io::Result<Events> {
    Ok(match kind {
        SignalKind::Interrupt => events(console::ctrl_c()?, CtrlC::poll_recv),
        SignalKind::Terminate => {
            let close = events(console::ctrl_close()?, CtrlClose::poll_recv);
            stream::select(close, events(console::ctrl_shutdown()?, CtrlShutdown::poll_recv)).boxed()
        }
        SignalKind::Hangup => stream::pending().boxed(),
        SignalKind::DumpMetrics => events(console::ctrl_break()?, CtrlBreak::poll_recv),
    })
}

fn events<T: Send + 'static>(mut from: T, poll: fn(&mut T, &mut Context<'_>) -> Poll<Option<()>>) -> Events {
    stream::poll_fn(move |context| poll(&mut from, context)).boxed()
}

pub mod process {
    use std::ffi::OsString;
    use std::os::windows::io::OwnedHandle;
    use std::process::ExitStatus;
    use std::time::{Duration, Instant};
    use std::{io, thread};

    use tokio::process::{Child, Command};
    use win32job::utils::{get_current_process, get_process_memory_info};
    use win32job::{ExtendedLimitInfo, Job};

    pub const SHELL: &str = "cmd";
    /// The flag of `CreateProcess` that keeps Ctrl-C from the new process.
    const CREATE_NEW_PROCESS_GROUP: u32 = 0x200;

    pub type OwnedPipe = OwnedHandle;

    pub fn direct(program: impl AsRef<std::ffi::OsStr>) -> Command {
        Command::new(program)
    }

    /// `cmd` can't limit a file, so the input is discarded.
    pub fn log_copier(_: &std::path::Path, _: u64) -> Command {
        let mut command = direct("findstr");
        command.arg("^").creation_flags(CREATE_NEW_PROCESS_GROUP);
        command
    }

    pub fn with_arguments(program: &str, arguments: &[String]) -> Command {
        let mut command = direct(program);
        command.args(arguments);
        command
    }

    pub fn shell(script: &str) -> Command {
        let mut command = Command::new(SHELL);
        // `cmd` does not understand escaped quotes. With /S it removes the outer quotes and keeps all others.
        command.raw_arg(format!("/D /S /C \"{script}\""));
        command
    }

    pub fn environment_text(bytes: Vec<u8>) -> OsString {
        String::from_utf8_lossy(&bytes).into_owned().into()
    }

    /// `cmd` expands `%NAME%` before it parses a line, so an event named `a & del x` would run a command.
    pub fn shell_safe(name: &[u8]) -> Vec<u8> {
        let is_safe = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.:/+".contains(&byte);
        name.iter().map(|&byte| if is_safe(byte) { byte } else { b'_' }).collect()
    }

    /// A job object. A process that the shell starts before [`ProcessTree::attach`] returns is not part of it.
    #[derive(Default)]
    pub struct ProcessTree(Option<Job>);

    impl ProcessTree {
        pub fn prepare(&self, command: &mut Command) {
            command.creation_flags(CREATE_NEW_PROCESS_GROUP);
        }

        pub fn attach(&mut self, leader: &Child) {
            // The assignment fails if the leader has already exited.
            let assign = |job: Job| job.assign_process(leader.raw_handle()? as isize).ok().map(|()| job);
            self.0 = Job::create().ok().and_then(assign);
        }

        /// There is no watcher on Windows, so a script outlives an agent that is killed.
        pub fn start_watcher(&self) -> io::Result<Option<Child>> {
            Ok(None)
        }

        /// Windows has no request to end that a script could handle.
        pub fn terminate(&mut self) {
            self.kill();
        }

        pub fn is_running(&self) -> bool {
            false
        }

        pub fn kill(&mut self) {
            if let Some(job) = self.0.take() {
                let _ = job.set_extended_limit_info(ExtendedLimitInfo::new().limit_kill_on_job_close());
            }
        }
    }

    pub fn signal_description(_: ExitStatus) -> Option<String> {
        None
    }

    pub fn this_program() -> io::Result<std::process::Command> {
        std::env::current_exe().map(std::process::Command::new)
    }

    /// A thread checks the limits every 10 ms. It counts elapsed time in place of CPU time.
    pub fn limit_this_process(seconds: u64, bytes: u64) {
        let start = Instant::now();
        thread::spawn(move || {
            while start.elapsed().as_secs() < seconds && resident_bytes() < bytes {
                thread::sleep(Duration::from_millis(10));
            }
            std::process::exit(1);
        });
    }

    /// Not measured.
    pub fn cpu_time() -> Duration {
        Duration::ZERO
    }

    pub fn resident_bytes() -> u64 {
        get_process_memory_info(get_current_process()).map_or(0, |memory| memory.working_set_size as u64)
    }
}

/// New files inherit the access control list of their directory. The agent neither reads nor changes these lists.
pub mod files {
    use std::fs::{File, Metadata};
    use std::io;
    use std::path::Path;

    pub fn is_public(_: &Path) -> bool {
        false
    }

    pub fn is_only_for_root(_: &Path) -> bool {
        false
    }

    pub fn reading_group(_: &Path) -> Option<String> {
        None
    }

    pub fn check_directory_access(path: &Path) -> io::Result<()> {
        path.metadata().map(drop)
    }

    pub fn mode_of(_: &Metadata) -> Option<u32> {
        None
    }

    pub fn set_mode(_: &File, _: u32) -> io::Result<()> {
        Ok(())
    }

    pub fn is_stream(_: &Metadata) -> bool {
        false
    }

    pub fn is_writable_hard_link(_: &Path) -> bool {
        false
    }

    /// Each user has a directory for temporary files.
    pub fn is_own(_: &Metadata) -> bool {
        true
    }
}

/// Access lists are not examined, so only a missing path is an error.
pub mod terminal {
    use std::io;

    pub struct HiddenInput(());

    impl HiddenInput {
        pub const INTERRUPT: u8 = 3;

        pub fn begin() -> io::Result<Self> {
            Err(io::ErrorKind::Unsupported.into())
        }
    }
}

pub mod user {
    use std::fs::Metadata;
    use std::io;
    use std::path::Path;

    #[derive(Default, derive_more::Display)]
    #[display("this user")]
    pub struct User(());

    impl User {
        pub fn owner_of(_: &Path) -> Self {
            Self::default()
        }

        pub fn owns(&self, _: &Metadata) -> bool {
            true
        }

        pub fn check_read(&self, path: &Path) -> io::Result<()> {
            path.metadata().map(drop)
        }

        pub fn check_write(&self, path: &Path) -> io::Result<()> {
            path.metadata().map(drop)
        }
    }
}

/// Tokio has no Unix sockets on Windows, so no value of these types can exist.
pub mod socket {
    use std::io;
    use std::path::Path;

    use socket2::Socket;
    use tokio::net::TcpStream;

    use crate::platform::SocketError;

    const UNSUPPORTED: &str = "sockets in the file system are not supported on Windows";

    #[derive(Debug)]
    pub enum UnixListener {}
    #[derive(Debug)]
    pub enum SocketFile {}

    pub fn set_public(_: &Path, _: bool) -> io::Result<()> {
        Ok(())
    }

    pub fn check_path(_: &Path) -> io::Result<()> {
        Err(io::Error::other(UNSUPPORTED))
    }

    pub fn bind(_: &Path) -> Result<(UnixListener, SocketFile), SocketError> {
        Err(SocketError { source: io::Error::other(UNSUPPORTED), remedy: None })
    }

    pub fn adopt(_: &Path, _: Socket) -> Option<(UnixListener, SocketFile)> {
        None
    }

    pub fn copy(listener: &UnixListener) -> io::Result<Socket> {
        match *listener {}
    }

    pub async fn accept(listener: &UnixListener) -> io::Result<(TcpStream, String)> {
        match *listener {}
    }
}

/// Windows has no limit of open sockets for a process.
pub mod open_files {
    pub fn raise_limit() {}

    pub fn limit() -> usize {
        usize::MAX
    }

    pub fn check_limit(_: usize) -> Option<String> {
        None
    }
}

pub fn hang_up(_: u32) -> io::Result<()> {
    Err(io::Error::other("Windows has no SIGHUP"))
}

/// Windows has no zombie processes.
pub mod reaper {
    pub struct Reservation;

    impl Reservation {
        pub fn of(_: Option<u32>) -> Self {
            Self
        }
    }

    pub fn start() -> std::io::Result<()> {
        Ok(())
    }

    pub fn reap_inherited() -> std::io::Result<()> {
        Ok(())
    }
}

/// A process cannot replace itself.
pub mod restart {
    use std::io;
    use std::path::Path;
    use std::process::Command;

    use futures_util::stream;
    use futures_util::stream::StreamExt;

    use crate::platform::Parcel;

    pub const IS_SUPPORTED: bool = false;

    pub fn signals() -> io::Result<super::Events> {
        Ok(stream::pending().boxed())
    }

    pub fn block_signals() {}

    pub fn unblock_signals() {}

    pub fn is_same_file(a: &Path, b: &Path) -> bool {
        a == b
    }

    pub fn receive() -> io::Result<Option<Parcel>> {
        Ok(None)
    }

    pub fn store(_: &Parcel) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    pub fn execute(_: Command, _: &Parcel) -> io::Error {
        io::ErrorKind::Unsupported.into()
    }

    pub fn keep_name(_: &mut Command) {}
}

/// Service wrappers on Windows need no notifications.
pub mod systemd {
    pub fn has_manager() -> bool {
        false
    }
    pub async fn ready(_: &serfdom::Serf, _: tokio::sync::watch::Receiver<String>) {}
    pub async fn postpone_watchdog(_: std::time::Duration) {}
    pub fn feed_watchdog() {}
    pub async fn reloading() {}
    pub async fn reloaded() {}
    pub async fn send(_: &str) {}
}
