//! Reads the response to an HTTP check. Only its status decides, so this accepts more than a strict client
//! such as `hyper`: the health endpoints of scripts and small devices often break the rules. A check in Consul's
//! format rejects what Go's client rejects.

use std::io;
use std::io::ErrorKind;

use serfdom_support::text::logged_name;
use tokio::io::{AsyncBufRead, AsyncBufReadExt, AsyncReadExt, copy_buf, sink};

use crate::dialect::Dialect;

/// Maximum size of the status lines and headers of a response, in bytes. curl accepts 300 KiB.
const HEAD_MAX: u64 = 1 << 20;
/// Maximum number of bytes of a body that are read. It keeps an endless body from occupying the agent.
const BODY_MAX: u64 = 64 << 20;
/// Maximum size of a line between the chunks of a body, in bytes.
const CHUNK_LINE_MAX: u64 = 4 << 10;
/// In an error, these words precede the text of the server.
pub(crate) const FIRST_LINE: &str = "the first line is";
/// Like [`FIRST_LINE`], for HTTP/2 and gRPC.
pub(crate) const SERVER_MESSAGE: &str = "the message is";

/// What a check needs of the head of a response.
pub(crate) struct Head {
    pub(crate) status: u16,
    location: Option<String>,
    body: Body,
}

/// Where a body ends.
enum Body {
    Length(u64),
    Chunked,
    UntilClose,
}

/// Reads up to the body of the final response. It skips interim ones, such as `103 Early Hints`.
pub(crate) async fn read_head(
    stream: &mut (impl AsyncBufRead + Unpin),
    dialect: Dialect,
) -> io::Result<Head> {
    let mut stream = stream.take(HEAD_MAX);
    loop {
        let head = read_one_head(&mut stream, dialect).await;
        if stream.limit() == 0 {
            return Err(io::Error::other(format!("the headers are larger than {} MiB", HEAD_MAX >> 20)));
        }

        let head = head?;
        if head.status >= 200 || head.status == 101 {
            return Ok(head);
        }
    }
}

async fn read_one_head(stream: &mut (impl AsyncBufRead + Unpin), dialect: Dialect) -> io::Result<Head> {
    let is_strict = dialect == Dialect::Consul;
    let status = loop {
        match read_line(stream).await? {
            None => return Err(io::Error::other("the server closed the connection")),
            Some(line) if line.is_empty() && !is_strict => {}
            Some(line) => break parse_status(&line, is_strict)?,
        }
    };

    let mut headers = Headers::default();
    loop {
        match read_line(stream).await? {
            Some(line) if !line.is_empty() => headers.add(&line),
            None if is_strict => return Err(io::Error::other("the connection ended within the headers")),
            _ => break,
        }
    }
    if is_strict && let Some(fault) = headers.fault {
        return Err(io::Error::other(fault));
    }

    let body = match status {
        204 | 304 => Body::Length(0),
        _ if headers.is_chunked => Body::Chunked,
        _ => headers.length.map_or(Body::UntilClose, Body::Length),
    };
    Ok(Head { status, location: headers.location, body })
}

#[derive(Default)]
struct Headers {
    length: Option<u64>,
    is_chunked: bool,
    location: Option<String>,
    /// A violation of the rules of HTTP.
    fault: Option<&'static str>,
}

impl Headers {
    fn add(&mut self, line: &str) {
        let Some((name, value)) = line.split_once(':') else {
            // An indented line continues the last header.
            if !line.starts_with([' ', '\t']) {
                self.fault = Some("a header has no colon");
            }
            return;
        };

        let value = value.trim();
        match name.trim().to_ascii_lowercase().as_str() {
            "content-length" => {
                let length = value.parse().ok();
                if length.is_none() || (self.length.is_some() && self.length != length) {
                    self.fault = Some("Content-Length is not one number");
                }
                self.length = length;
            }
            "transfer-encoding" => self.is_chunked = value.to_ascii_lowercase().ends_with("chunked"),
            "location" if self.location.is_none() && !value.is_empty() => {
                self.location = Some(value.to_owned())
            }
            _ => {}
        }
    }
}

fn parse_status(line: &str, is_strict: bool) -> io::Result<u16> {
    let mut words = line.split_ascii_whitespace();
    let version = words.next().unwrap_or_default().to_ascii_uppercase();
    let code = words.next().unwrap_or_default();

    let is_valid = if is_strict {
        let rest = line.strip_prefix("HTTP/").unwrap_or_default();
        matches!(rest.as_bytes(), [b'0'..=b'9', b'.', b'0'..=b'9', b' ', ..]) && code.len() == 3
    } else {
        version.starts_with("HTTP/")
    };

    let digits = code.bytes().take_while(u8::is_ascii_digit).count();
    match code[..digits].parse() {
        Ok(status @ 100..=999) if is_valid => Ok(status),
        _ => Err(io::Error::other(format!("{FIRST_LINE} '{}'", logged_name(line.as_bytes())))),
    }
}

/// Reads a line without its end. Returns `None` at the end of the stream.
async fn read_line(stream: &mut (impl AsyncBufRead + Unpin)) -> io::Result<Option<String>> {
    let mut line = Vec::new();
    let result = stream.read_until(b'\n', &mut line).await;

    // Many servers close a TLS connection without `close_notify`.
    if let Err(error) = result
        && error.kind() != ErrorKind::UnexpectedEof
    {
        return Err(error);
    }
    if line.is_empty() {
        return Ok(None);
    }

    let line = String::from_utf8_lossy(&line);
    Ok(Some(line.trim_end_matches(['\r', '\n']).to_owned()))
}

impl Head {
    /// The target, if a client can follow this response.
    pub(crate) fn redirect(&self) -> Option<&str> {
        match self.status {
            301..=303 | 307 | 308 => self.location.as_deref(),
            _ => None,
        }
    }

    /// The headers of a response to `HEAD` describe a body that is not sent.
    pub(crate) fn without_body(self) -> Self {
        Self { body: Body::Length(0), ..self }
    }

    /// Reads the body up to its end or [`BODY_MAX`], and discards it.
    pub(crate) async fn skip_body(&self, stream: &mut (impl AsyncBufRead + Unpin)) -> io::Result<()> {
        let mut stream = stream.take(BODY_MAX);
        match self.body {
            Body::Length(len) => skip(&mut stream, len).await,
            Body::Chunked => skip_chunks(&mut stream).await,
            Body::UntilClose => skip(&mut stream, BODY_MAX).await,
        }
    }
}

async fn skip(stream: &mut (impl AsyncBufRead + Unpin), len: u64) -> io::Result<()> {
    copy_buf(&mut stream.take(len), &mut sink()).await.map(drop)
}

async fn skip_chunks(stream: &mut (impl AsyncBufRead + Unpin)) -> io::Result<()> {
    let mut has_last_chunk = false;
    while let Some(line) = read_line(&mut (&mut *stream).take(CHUNK_LINE_MAX)).await? {
        // An empty line ends each chunk, and the trailers after the last one.
        if line.is_empty() && has_last_chunk {
            break;
        }
        if line.is_empty() || has_last_chunk {
            continue;
        }

        let size = line.split(';').next().unwrap_or_default().trim();
        match u64::from_str_radix(size, 16).map_err(io::Error::other)? {
            0 => has_last_chunk = true,
            size => skip(stream, size).await?,
        }
    }
    Ok(())
}
