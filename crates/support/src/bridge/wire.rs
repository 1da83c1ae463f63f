//! The agent sends one line of JSON, and the bridge answers with frames.
//!
//! After an upgrade, the running agent talks to a newer bridge, so any key that is added needs a default.

use std::io::{self, ErrorKind};

use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader};

use super::Installation;
use crate::text::{os_error, printable};

/// Has the socket and the locks. Only root can write to it.
pub(super) const RUNTIME_DIRECTORY: &str = "/run/serf-deploy";
/// In bytes. The longest valid request has about 500.
const REQUEST_MAX: u64 = 4096;
/// Maximum size of a frame's content, in bytes.
pub(super) const FRAME_MAX: usize = 64 << 10;

#[derive(Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Request {
    pub(super) script: String,
    #[serde(flatten)]
    pub(super) installation: Installation,
    /// Whether the agent only asks if the script could run.
    pub(super) check_only: bool,
}

/// A tag, a length in four bytes, and the content.
pub(super) enum Frame {
    Output(Vec<u8>),
    /// The last frame. Its content is the error, or empty.
    End(Result<(), String>),
}

impl Request {
    pub(super) async fn write(&self, writer: &mut (impl AsyncWrite + Unpin)) -> io::Result<()> {
        writer.write_all((serde_json::to_string(self)? + "\n").as_bytes()).await
    }

    pub(super) async fn read(reader: &mut (impl AsyncRead + Unpin)) -> Result<Self, String> {
        let mut line = Vec::new();
        let mut reader = BufReader::new(reader.take(REQUEST_MAX));
        reader.read_until(b'\n', &mut line).await.map_err(|error| os_error(&error))?;
        if !line.ends_with(b"\n") {
            return Err(format!("the request is cut off, or longer than {REQUEST_MAX} bytes"));
        }

        serde_json::from_slice(&line).map_err(|error| printable(&format!("the request is invalid: {error}")))
    }
}

impl Frame {
    pub(super) async fn write(&self, writer: &mut (impl AsyncWrite + Unpin)) -> io::Result<()> {
        let (tag, content) = match self {
            Self::Output(bytes) => (b'O', &bytes[..]),
            Self::End(Ok(())) => (b'E', &[][..]),
            Self::End(Err(error)) => (b'E', error.as_bytes()),
        };
        writer.write_all(&[&[tag], &(content.len() as u32).to_be_bytes()[..], content].concat()).await
    }

    pub(super) async fn read(reader: &mut (impl AsyncRead + Unpin)) -> io::Result<Self> {
        let (tag, length) = (reader.read_u8().await?, reader.read_u32().await? as usize);
        if length > FRAME_MAX {
            return Err(ErrorKind::InvalidData.into());
        }
        let mut content = vec![0; length];
        reader.read_exact(&mut content).await?;

        match tag {
            b'O' => Ok(Self::Output(content)),
            b'E' if content.is_empty() => Ok(Self::End(Ok(()))),
            b'E' => Ok(Self::End(Err(String::from_utf8_lossy(&content).into_owned()))),
            _ => Err(ErrorKind::InvalidData.into()),
        }
    }
}
