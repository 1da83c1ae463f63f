//! HTTP servers for the checks of an agent, and the results of those checks.

use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::thread;

use serde_json::{Value, json};

use super::host::Host;
use super::wait::until;

/// Serves one connection after another.
pub(crate) fn serve_on(
    listener: TcpListener,
    handle: impl Fn(TcpStream) -> io::Result<()> + Send + 'static,
) -> SocketAddr {
    let address = listener.local_addr().expect("it is bound");
    thread::spawn(move || listener.incoming().flatten().for_each(|stream| drop(handle(stream))));
    address
}

pub(crate) fn serve(handle: impl Fn(TcpStream) -> io::Result<()> + Send + 'static) -> SocketAddr {
    serve_on(TcpListener::bind("127.0.0.1:0").expect("a free port"), handle)
}

pub(crate) fn read_request(stream: &mut impl Read) -> io::Result<String> {
    let (mut request, mut byte) = (Vec::new(), [0]);
    while !request.ends_with(b"\r\n\r\n") {
        stream.read_exact(&mut byte)?;
        request.extend(byte);
    }
    Ok(String::from_utf8_lossy(&request).into_owned())
}

pub(crate) fn respond(mut stream: impl Read + Write, response: &[u8]) -> io::Result<()> {
    read_request(&mut stream)?;
    stream.write_all(response)?;
    stream.flush()
}

/// The settings of an agent with these checks, which are named by their positions.
pub(crate) fn with_checks(checks: impl IntoIterator<Item = Value>) -> Value {
    let mut checks: Vec<_> = checks.into_iter().collect();
    for (n, check) in checks.iter_mut().enumerate() {
        check["name"] = format!("c{n}").into();
        check["every"] = "100ms".into();
        check["timeout"] = "10m".into();
    }
    json!({ "checks": checks })
}

/// The first result of a check, as the log has it.
pub(crate) fn first_result(agent: &Host, n: usize) -> String {
    let start = format!("check 'c{n}' is ");
    until(&start, || Some(agent.log().split_once(&start)?.1.split_once('\n')?.0.to_owned()))
}
