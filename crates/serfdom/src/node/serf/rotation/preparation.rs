//! The step before a new key in a cluster with invitations.
//!
//! Each member that can hand out the key first stores all revocations, so it never hands the key to a revoked machine.
//! It also stores the proof of the rotation, which convinces the members that were away.

use std::io;

use base64ct::{Base64, Encoding};
use serde::{Deserialize, Serialize};
use serfdom_proto::serf::trust::Record;
use serfdom_proto::wire::encrypt::Key;

use crate::node::serf::Serf;

/// Most records in one call, whose body is limited to 1 MiB.
const RECORDS_PER_CALL: usize = 512;

/// The content of one call, in base64.
#[derive(Debug, Clone, Deserialize, Serialize)]
pub struct Preparation {
    records: Vec<String>,
    /// Only in the last call.
    proof: Option<String>,
}

impl Preparation {
    /// The calls that precede this key, in their order.
    pub async fn for_key(serf: &Serf, key: &Key, excluded: &[u64]) -> io::Result<Vec<Self>> {
        let (proof, records) = serf.keys().sign_rotation(key, excluded).await?;

        let mut calls = Vec::new();
        for records in records.chunks(RECORDS_PER_CALL) {
            let records = records.iter().map(|record| Base64::encode_string(&record.to_bytes())).collect();
            calls.push(Self { records, proof: None });
        }
        calls.push(Self { records: Vec::new(), proof: Some(Base64::encode_string(&proof)) });
        Ok(calls)
    }

    pub async fn store(self, serf: &Serf) -> io::Result<()> {
        let decode =
            |text: &str| Base64::decode_vec(text).map_err(|_| io::Error::other("the call is damaged"));
        let proof = self.proof.as_deref().map(decode).transpose()?;

        // A later version may have further kinds of records. The proof names the revocations that must be there.
        let mut records = Vec::new();
        for text in &self.records {
            records.extend(Record::from_bytes(&decode(text)?));
        }
        serf.keys().prepare_rotation(&records, proof.as_deref()).await
    }
}
