//! Passes a [`Parcel`] to the next process: through `exec`, or through the descriptor store of systemd.
//!
//! The parcel is one message in the queue of a Unix socket. It has the descriptors of the sockets, and that of an unnamed
//! file with the bytes. So one descriptor carries everything, and the sockets stay open while no process has them.

use std::fs::File;
use std::io::{IoSlice, IoSliceMut, Read, Seek, Write};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd, RawFd};
use std::os::unix::fs::MetadataExt;
use std::os::unix::net::UnixDatagram;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;
use std::{env, io, iter};

use futures_util::stream;
use futures_util::stream::{BoxStream, StreamExt};
use listenfd::ListenFd;
use nix::sys::signal::SigSet;
use rustix::io::{FdFlags, fcntl_setfd};
use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer, SendAncillaryMessage,
    SendFlags, recvmsg, sendmsg,
};
use rustix::process::Signal;
use socket2::Socket;
use zeroize::Zeroizing;

use super::{open_files, process, systemd};
use crate::platform::Parcel;

pub const IS_SUPPORTED: bool = true;
/// The name of the descriptor in the store of the service manager.
const STORE_NAME: &str = "serfdom-restart";
/// Room for the descriptors of a parcel. An agent has at most seven sockets.
const CONTROL_BYTES: usize = rustix::cmsg_space!(ScmRights(32));
/// Whether a socket stays intact while only a queued message refers to it. macOS takes such a socket for garbage, and
/// shuts down its receiving side.
const MESSAGE_KEEPS_SOCKETS: bool = cfg!(target_os = "linux");

/// The signals with which a service manager announces a restart. Earlier releases ignore SIGUSR2, and would not stop.
pub fn signals() -> io::Result<BoxStream<'static, ()>> {
    let mut listener = super::listen(Signal::ALARM)?;
    Ok(stream::poll_fn(move |context| listener.poll_recv(context)).boxed())
}

/// Makes the signals of an agent wait, also across `exec`, where they have no handler.
pub fn block_signals() {
    let _ = agent_signals().thread_block();
}

pub fn unblock_signals() {
    let _ = agent_signals().thread_unblock();
}

fn agent_signals() -> SigSet {
    use nix::sys::signal::Signal::{SIGALRM, SIGHUP, SIGINT, SIGTERM, SIGUSR1, SIGUSR2};
    [SIGALRM, SIGHUP, SIGINT, SIGTERM, SIGUSR1, SIGUSR2].into_iter().collect()
}

pub fn is_same_file(a: &Path, b: &Path) -> bool {
    let identity = |path: &Path| path.metadata().ok().map(|found| (found.dev(), found.ino()));
    identity(a).is_some_and(|a| Some(a) == identity(b))
}

/// Takes the parcel of the previous process, if there is one. Call it before other threads start: it changes the
/// environment.
pub fn receive() -> io::Result<Option<Parcel>> {
    if let Ok(variable) = env::var(process::RESTART_VARIABLE) {
        let parcel = unpack(io::stdin().as_fd());
        close_originals(&variable);
        rustix::stdio::dup2_stdin(File::open("/dev/null")?)?;
        return parcel.map(Some);
    }

    let names = env::var("LISTEN_FDNAMES").unwrap_or_default();
    let Some(position) = names.split(':').position(|name| name == STORE_NAME) else { return Ok(None) };
    let Some(carrier) = ListenFd::from_env().take_unix_datagram(position)? else { return Ok(None) };
    systemd::send_now(&format!("FDSTOREREMOVE=1\nFDNAME={STORE_NAME}\n"), None)?;
    unpack(carrier.as_fd()).map(Some)
}

/// Leaves the parcel with the service manager. It is lost if the unit has no `FileDescriptorStoreMax=`.
pub fn store(parcel: &Parcel) -> io::Result<()> {
    if !systemd::has_manager() {
        return Err(io::Error::other("there is no service manager to keep it"));
    }
    let message = format!("FDSTORE=1\nFDNAME={STORE_NAME}\nFDPOLL=0\n");
    systemd::send_now(&message, Some(pack(parcel)?.as_fd()))
}

/// Replaces this process, and passes the parcel as standard input. Returns only after an error.
pub fn execute(mut command: Command, parcel: &Parcel) -> io::Error {
    // Not on all systems, because an earlier release would never close them.
    let originals = if MESSAGE_KEEPS_SOCKETS { &[][..] } else { &parcel.sockets };
    let (carrier, variable) = match (pack(parcel), leave_open(originals)) {
        (Ok(carrier), Ok(variable)) => (carrier, variable),
        (Err(error), _) | (_, Err(error)) => return error,
    };

    open_files::restore_limit();
    command.env(process::RESTART_VARIABLE, variable).stdin(OwnedFd::from(carrier)).exec()
}

/// Lets sockets survive `exec`. Returns the value of the restart variable: `1`, and then their descriptors.
fn leave_open(sockets: &[Socket]) -> io::Result<String> {
    let mut variable = "1".to_owned();
    for socket in sockets {
        fcntl_setfd(socket, FdFlags::empty())?;
        variable += &format!(" {}", socket.as_raw_fd());
    }
    Ok(variable)
}

/// Closes what [`leave_open`] has passed on. Scripts would inherit it, and a port that is no longer used would stay open.
fn close_originals(variable: &str) {
    for descriptor in variable.split(' ').skip(1).filter_map(|number| number.parse::<RawFd>().ok()) {
        let _ = nix::unistd::close(descriptor);
    }
}

/// Sets the name under which a program runs.
pub fn keep_name(command: &mut Command) {
    command.arg0(env::args_os().next().unwrap_or_default());
}

/// Returns a socket whose queue has the parcel.
fn pack(parcel: &Parcel) -> io::Result<UnixDatagram> {
    let mut file = unnamed_file()?;
    file.write_all(&parcel.bytes)?;
    file.rewind()?;

    let descriptors: Vec<_> =
        iter::once(file.as_fd()).chain(parcel.sockets.iter().map(AsFd::as_fd)).collect();
    let mut space = [MaybeUninit::uninit(); CONTROL_BYTES];
    let mut control = SendAncillaryBuffer::new(&mut space);
    control.push(SendAncillaryMessage::ScmRights(&descriptors));

    let (sender, carrier) = UnixDatagram::pair()?;
    sendmsg(&sender, &[IoSlice::new(&[0])], &mut control, SendFlags::empty())?;
    Ok(carrier)
}

fn unpack(carrier: BorrowedFd<'_>) -> io::Result<Parcel> {
    let mut space = [MaybeUninit::uninit(); CONTROL_BYTES];
    let mut control = RecvAncillaryBuffer::new(&mut space);
    recvmsg(carrier, &mut [IoSliceMut::new(&mut [0])], &mut control, RecvFlags::DONTWAIT)?;

    let mut descriptors = Vec::new();
    for message in control.drain() {
        if let RecvAncillaryMessage::ScmRights(received) = message {
            descriptors.extend(received);
        }
    }
    descriptors.iter().try_for_each(|descriptor| fcntl_setfd(descriptor, FdFlags::CLOEXEC))?;

    let mut descriptors = descriptors.into_iter();
    let mut bytes = Zeroizing::new(Vec::new());
    File::from(descriptors.next().ok_or(io::ErrorKind::InvalidData)?).read_to_end(&mut bytes)?;
    Ok(Parcel { bytes, sockets: descriptors.map(Socket::from).collect() })
}

/// A file in memory, so that a full disk does not matter and no key reaches a disk.
#[cfg(target_os = "linux")]
fn unnamed_file() -> io::Result<File> {
    Ok(rustix::fs::memfd_create(STORE_NAME, rustix::fs::MemfdFlags::CLOEXEC)?.into())
}

#[cfg(not(target_os = "linux"))]
fn unnamed_file() -> io::Result<File> {
    use std::os::unix::fs::OpenOptionsExt;

    let path =
        env::temp_dir().join(format!("{STORE_NAME}-{:x}", getrandom::u64().map_err(io::Error::other)?));
    let file = File::options().read(true).write(true).create_new(true).mode(0o600).open(&path)?;
    std::fs::remove_file(path)?;
    Ok(file)
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};
    use std::os::fd::IntoRawFd;
    use std::os::unix::net::UnixStream;

    use super::*;

    #[test]
    fn listener_in_a_parcel_queues_clients_for_the_next_process() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let bytes = vec![7; 1 << 20];
        let carrier = pack(&Parcel { bytes: bytes.clone().into(), sockets: vec![listener.into()] }).unwrap();

        let client = TcpStream::connect(address).unwrap();
        let parcel = unpack(carrier.as_fd()).unwrap();

        assert_eq!(*parcel.bytes, bytes);
        assert_eq!(parcel.sockets[0].accept().unwrap().1.as_socket(), client.local_addr().ok());
        assert!(unpack(carrier.as_fd()).is_err());
    }

    #[test]
    fn originals_survive_exec_until_the_next_process_closes_them() {
        let (original, mut peer) = UnixStream::pair().unwrap();
        let sockets = [Socket::from(original)];

        let variable = leave_open(&sockets).unwrap();
        assert_eq!(rustix::io::fcntl_getfd(&sockets[0]).unwrap(), FdFlags::empty());
        // The children of other tests must not keep it.
        fcntl_setfd(&sockets[0], FdFlags::CLOEXEC).unwrap();
        let [number] = sockets.map(IntoRawFd::into_raw_fd);
        assert_eq!(variable, format!("1 {number}"));

        close_originals(&variable);
        peer.set_read_timeout(Some(std::time::Duration::from_secs(60))).unwrap();
        assert_eq!(peer.read(&mut [0]).unwrap(), 0);
    }
}
