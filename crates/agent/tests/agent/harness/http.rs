//! An HTTP client for tests that control each byte of a request.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;

use serde_json::Value;

use super::wait::{WAIT_MAX, until};

pub(crate) fn connect(address: &str) -> TcpStream {
    let stream = TcpStream::connect(address).expect("the agent listens");
    stream.set_read_timeout(Some(WAIT_MAX)).expect("a timeout can be set");
    stream
}

/// A response. `header` is in lower case.
#[derive(Debug)]
pub(crate) struct Reply {
    pub(crate) status: u16,
    pub(crate) header: String,
    pub(crate) body: String,
}

impl Reply {
    pub(crate) fn json(&self) -> Value {
        serde_json::from_str(&self.body).unwrap_or_else(|error| panic!("{error}: {self:?}"))
    }

    pub(crate) fn error(&self) -> String {
        let document = self.json();
        assert_eq!(document.as_object().map(serde_json::Map::len), Some(1), "{self:?}");
        document["error"].as_str().expect("a text").to_owned()
    }

    pub(crate) fn has(&self, line: &str) -> bool {
        self.header.lines().any(|it| it == line)
    }
}

/// Sends a request on a new connection, and reads until the agent closes it.
pub(crate) fn send(address: &str, request: &str, headers: &[&str], body: &str) -> Reply {
    let mut stream = connect(address);
    let host = if headers.iter().any(|it| it.starts_with("Host:")) { "" } else { "Host: localhost\r\n" };
    let more: String = headers.iter().map(|it| format!("{it}\r\n")).collect();
    let length = body.len();
    let head = format!(
        "{request} HTTP/1.1\r\nConnection: close\r\nContent-Length: {length}\r\n{host}{more}\r\n{body}"
    );
    stream.write_all(head.as_bytes()).expect("written");
    read_reply(stream)
}

/// Reads until the agent closes the connection.
pub(crate) fn read_reply(mut stream: TcpStream) -> Reply {
    let mut all = String::new();
    stream.read_to_string(&mut all).expect("text to its end");
    let (head, body) = all.split_once("\r\n\r\n").expect("a header");
    let status = head.split(' ').nth(1).and_then(|status| status.parse().ok()).expect("a status");
    Reply { status, header: head.to_lowercase(), body: body.to_owned() }
}

pub(crate) fn get(address: &str, url: &str) -> Reply {
    send(address, &format!("GET {url}"), &[], "")
}

pub(crate) fn post(address: &str, url: &str, body: &Value) -> Reply {
    send(address, &format!("POST {url}"), &["Content-Type: application/json"], &body.to_string())
}

/// An open event stream. Chunks are not decoded: the agent writes each event as one chunk.
pub(crate) struct Stream(pub(crate) BufReader<TcpStream>);

impl Stream {
    pub(crate) fn open(address: &str, request: &str, body: &str) -> Self {
        let mut stream = connect(address);
        let length = body.len();
        let head = format!(
            "{request} HTTP/1.1\r\nHost: localhost\r\nAccept: text/event-stream\r\nContent-Type: application/json\r\n\
             Content-Length: {length}\r\n\r\n{body}"
        );
        stream.write_all(head.as_bytes()).expect("written");
        let mut this = Self(BufReader::new(stream));
        assert_eq!(this.line(), "HTTP/1.1 200 OK");
        assert!(this.until("content-type: ").ends_with("text/event-stream"));
        this
    }

    fn line(&mut self) -> String {
        let mut line = String::new();
        let n = self.0.read_line(&mut line).expect("a line comes");
        assert!(n > 0, "the stream has ended");
        line.trim_end().to_owned()
    }

    /// Skips to the next line that starts with `begin`.
    pub(crate) fn until(&mut self, begin: &str) -> String {
        loop {
            let line = self.line();
            if line.starts_with(begin) {
                return line;
            }
        }
    }

    pub(crate) fn event(&mut self) -> (String, Value) {
        let kind = self.until("event: ").split_off("event: ".len());
        let data = self.until("data: ");
        (kind, serde_json::from_str(&data["data: ".len()..]).expect("JSON"))
    }

    pub(crate) fn rest(mut self) -> String {
        let mut rest = String::new();
        self.0.read_to_string(&mut rest).expect("text to its end");
        rest
    }
}

/// Waits until `/metrics` has this line.
pub(crate) fn wait_metric(address: &str, line: &str) {
    until(line, || get(address, "/metrics").body.lines().any(|it| it == line).then_some(()));
}

/// Sends a request with the content type that `curl -d` sets.
pub(crate) fn write(http: &str, request: &str, body: &str) -> Reply {
    send(http, request, &["Content-Type: application/x-www-form-urlencoded"], body)
}
