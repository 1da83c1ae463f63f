//! The sending side of a connection, which a session shares with the tasks of its streams. Each response or record is
//! written as a whole, so that they do not interleave.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use serfdom_agent_core::core::Core;
use serfdom_agent_core::operations::access::Access;
use serfdom_support::server::ClientErrorLogs;
use tokio::io::AsyncWriteExt;
use tokio::sync::Mutex;
use tokio::time::timeout;

use super::encoded_members::{EncodedMembers, MemberListCache};
use super::listener::WriteHalf;

/// How long a client may take to read a response. Then its connection is closed.
const WRITE_TIMEOUT: Duration = Duration::from_secs(30);

/// What all connections share.
pub(super) struct Shared {
    pub(super) core: Arc<Core>,
    /// The token that clients must send. Empty if none is required.
    pub(super) token: Vec<u8>,
    pub(super) member_list: MemberListCache,
    pub(super) errors: ClientErrorLogs,
}

/// A connected client.
pub(super) struct Client {
    pub(super) shared: Arc<Shared>,
    /// The address or the process of the client, for log lines.
    pub(super) from: String,
    pub(super) access: Access,
    writer: Mutex<WriteHalf>,
}

impl Client {
    pub(super) fn new(shared: Arc<Shared>, from: String, writer: WriteHalf) -> Self {
        let access = Access::new(shared.core.clone());
        Self { shared, from, access, writer: Mutex::new(writer) }
    }

    pub(super) fn core(&self) -> &Core {
        &self.shared.core
    }

    pub(super) fn errors(&self) -> &ClientErrorLogs {
        &self.shared.errors
    }

    /// Writes a record of a stream, without a time limit.
    pub(super) async fn write(&self, bytes: &[u8]) -> io::Result<()> {
        let mut writer = self.writer.lock().await;
        writer.write_all(bytes).await
    }

    pub(super) async fn respond(&self, bytes: &[u8]) -> io::Result<()> {
        timeout(WRITE_TIMEOUT, self.write(bytes)).await?
    }

    /// Responds with the members at the `selected` positions, or with all members.
    pub(super) async fn respond_with_members(
        &self,
        seq: u64,
        list: &EncodedMembers,
        selected: Option<Vec<usize>>,
    ) -> io::Result<()> {
        let written = async {
            let mut writer = self.writer.lock().await;
            list.write(seq, selected, &mut *writer).await
        };
        timeout(WRITE_TIMEOUT, written).await?
    }

    /// Closes the sending side.
    pub(super) async fn shutdown(&self) -> io::Result<()> {
        let mut writer = self.writer.lock().await;
        writer.shutdown().await
    }
}
