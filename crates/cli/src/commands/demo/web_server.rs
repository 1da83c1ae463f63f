//! The demo's application: it answers every HTTP request with the name of its machine, and its version.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::thread::JoinHandle;
use std::time::Duration;
use std::{io, thread};

/// Names the file in which the deploy command leaves the version.
pub(super) const VERSION_VARIABLE: &str = "SERFDOM_DEMO_VERSION_FILE";

const READ_TIMEOUT: Duration = Duration::from_secs(5);
/// The most bytes that are read of a request.
const REQUEST_MAX: u64 = 64 << 10;

static IS_BROKEN: AtomicBool = AtomicBool::new(false);
static IS_CRASHED: AtomicBool = AtomicBool::new(false);

/// The web server of one machine.
pub(super) struct WebServer {
    name: String,
    pub(super) address: SocketAddr,
    /// The thread that holds the port. `None` after a crash.
    acceptor: Option<JoinHandle<()>>,
}

impl WebServer {
    pub(super) fn start(name: &str, address: &str) -> io::Result<Self> {
        let listener = TcpListener::bind(address)?;
        let address = listener.local_addr()?;
        Ok(Self { name: name.to_owned(), address, acceptor: Some(accept(listener, name.to_owned())?) })
    }

    /// A broken server answers with the status 500.
    pub(super) fn set_broken(&self) {
        IS_BROKEN.store(true, Relaxed);
    }

    /// Closes the port.
    pub(super) fn crash(&mut self) {
        IS_CRASHED.store(true, Relaxed);
        // The thread only looks at the flag after a connection.
        if let Some(acceptor) = self.acceptor.take()
            && TcpStream::connect(self.address).is_ok()
        {
            let _ = acceptor.join();
        }
    }

    pub(super) fn repair(&mut self) -> io::Result<()> {
        IS_BROKEN.store(false, Relaxed);
        IS_CRASHED.store(false, Relaxed);
        if self.acceptor.is_none() {
            self.acceptor = Some(accept(TcpListener::bind(self.address)?, self.name.clone())?);
        }
        Ok(())
    }
}

fn accept(listener: TcpListener, name: String) -> io::Result<JoinHandle<()>> {
    thread::Builder::new().spawn(move || {
        for stream in listener.incoming().flatten().take_while(|_| !IS_CRASHED.load(Relaxed)) {
            // A browser opens connections in advance, and the health check must still get through. An error only
            // concerns this client.
            let name = name.clone();
            let _ = thread::Builder::new().spawn(move || respond(&stream, &name));
        }
    })
}

fn version() -> Option<String> {
    std::fs::read_to_string(std::env::var_os(VERSION_VARIABLE)?).ok()
}

fn respond(mut stream: &TcpStream, name: &str) -> io::Result<()> {
    // Closing a connection with unread headers would reset it.
    stream.set_read_timeout(Some(READ_TIMEOUT))?;
    let mut request = BufReader::new(stream.take(REQUEST_MAX));
    while request.skip_until(b'\n')? > "\r\n".len() {}

    let (status, body) = match IS_BROKEN.load(Relaxed) {
        true => ("500 Internal Server Error", format!("{name} is broken\n")),
        false => match version() {
            Some(version) => ("200 OK", format!("Hello from {name}, running {}\n", version.trim())),
            None => ("200 OK", format!("Hello from {name}\n")),
        },
    };
    let headers = format!("Content-Type: text/plain\r\nContent-Length: {}\r\nConnection: close", body.len());
    stream.write_all(format!("HTTP/1.1 {status}\r\n{headers}\r\n\r\n{body}").as_bytes())
}
