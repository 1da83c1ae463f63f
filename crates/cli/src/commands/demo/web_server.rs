//! The demo's application: it answers every HTTP request with the name of its machine, and its version.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

/// Names the file in which the deploy command leaves the version.
pub(super) const VERSION_VARIABLE: &str = "SERFDOM_DEMO_VERSION_FILE";

/// A browser opens up to six connections in advance, and the health check must still get through.
const THREADS: usize = 8;
const READ_TIMEOUT: Duration = Duration::from_secs(5);
/// The most bytes that are read of a request.
const REQUEST_MAX: u64 = 64 << 10;

static IS_BROKEN: AtomicBool = AtomicBool::new(false);

/// Serves until the process ends. Returns the actual address.
pub(super) fn start(name: &str, address: &str) -> io::Result<SocketAddr> {
    let listener = TcpListener::bind(address)?;
    for _ in 0..THREADS {
        let (listener, name) = (listener.try_clone()?, name.to_owned());
        std::thread::Builder::new().spawn(move || {
            for stream in listener.incoming().flatten() {
                // An error only concerns this client.
                let _ = respond(&stream, &name);
            }
        })?;
    }
    listener.local_addr()
}

/// A broken server answers with the status 500.
pub(super) fn set_broken(is_broken: bool) {
    IS_BROKEN.store(is_broken, Relaxed);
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
