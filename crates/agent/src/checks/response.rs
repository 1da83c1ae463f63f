//! Reads the response to an HTTP check. Only its status decides, so this accepts more than a strict client
//! such as `hyper`: the health endpoints of scripts and small devices often break the rules.

use std::io::{self, ErrorKind};

use tokio::io::{AsyncBufRead, AsyncBufReadExt, AsyncReadExt, copy_buf, sink};

use crate::support::text::logged_name;

/// Maximum size of the status lines and headers of a response, in bytes. curl accepts 300 KiB.
const HEAD_MAX: u64 = 1 << 20;
/// Maximum number of bytes of a body that are read. It keeps an endless body from occupying the agent.
const BODY_MAX: u64 = 64 << 20;
/// Maximum size of a line between the chunks of a body, in bytes.
const CHUNK_LINE_MAX: u64 = 4 << 10;
/// In an error, these words precede the text of the server.
pub(super) const FIRST_LINE: &str = "the first line is";

/// What a check needs of the head of a response.
pub(super) struct Head {
    pub(super) status: u16,
    body: Body,
}

/// Where a body ends.
enum Body {
    Length(u64),
    Chunked,
    UntilClose,
}

/// Reads up to the body of the final response. It skips interim ones, such as `103 Early Hints`.
pub(super) async fn read_head(stream: &mut (impl AsyncBufRead + Unpin)) -> io::Result<Head> {
    let mut stream = stream.take(HEAD_MAX);
    loop {
        let head = read_one_head(&mut stream).await;
        if stream.limit() == 0 {
            return Err(io::Error::other(format!("the headers are larger than {} MiB", HEAD_MAX >> 20)));
        }

        let head = head?;
        if head.status >= 200 || head.status == 101 {
            return Ok(head);
        }
    }
}

async fn read_one_head(stream: &mut (impl AsyncBufRead + Unpin)) -> io::Result<Head> {
    let status = loop {
        match read_line(stream).await? {
            None => return Err(io::Error::other("the server closed the connection")),
            Some(line) if line.is_empty() => {}
            Some(line) => break parse_status(&line)?,
        }
    };

    let mut length = None;
    let mut is_chunked = false;
    while let Some(line) = read_line(stream).await?
        && !line.is_empty()
    {
        let line = line.to_ascii_lowercase();
        let Some((name, value)) = line.split_once(':') else { continue };
        match name.trim() {
            "content-length" => length = value.trim().parse().ok(),
            "transfer-encoding" => is_chunked = value.trim().ends_with("chunked"),
            _ => {}
        }
    }

    let body = match status {
        204 | 304 => Body::Length(0),
        _ if is_chunked => Body::Chunked,
        _ => length.map_or(Body::UntilClose, Body::Length),
    };
    Ok(Head { status, body })
}

fn parse_status(line: &str) -> io::Result<u16> {
    let mut words = line.split_ascii_whitespace();
    let version = words.next().unwrap_or_default().to_ascii_uppercase();
    let code = words.next().unwrap_or_default();

    let digits = code.bytes().take_while(u8::is_ascii_digit).count();
    match code[..digits].parse() {
        Ok(status @ 100..=999) if version.starts_with("HTTP/") => Ok(status),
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
    /// Reads the body up to its end or [`BODY_MAX`], and discards it.
    pub(super) async fn skip_body(&self, stream: &mut (impl AsyncBufRead + Unpin)) -> io::Result<()> {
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
