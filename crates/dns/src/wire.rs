//! Records and names in the format of a message.

use std::net::IpAddr;

use domain::base::iana::Class;
use domain::base::message_builder::{PushError, RecordSectionBuilder};
use domain::base::rdata::ComposeRecordData;
use domain::base::record::ComposeRecord;
use domain::base::wire::Composer;
use domain::base::{Name, Ttl};
use domain::rdata::{A, Aaaa};

/// Members change at any time, so clients must not cache records.
pub(crate) const TTL: Ttl = Ttl::ZERO;
/// Size of the header in bytes. The question follows it.
pub(crate) const HEADER_SIZE: usize = 12;
/// Size of the type, class, TTL and length of a record, in bytes.
pub(crate) const FIELDS_SIZE: usize = 10;
/// Size of the priority, weight and port of an SRV record, in bytes. The target follows them.
pub(crate) const SRV_FIELDS_SIZE: usize = 6;
/// Size of a compressed name in bytes.
pub(crate) const POINTER_SIZE: usize = 2;
/// The bits that mark the first byte of a compressed name.
pub(crate) const POINTER_MARK: u8 = 0xc0;
/// The first position that a compressed name cannot refer to.
pub(crate) const POINTER_LIMIT: usize = 1 << 14;
/// The name of the question, compressed.
pub(crate) const QUESTION: [u8; POINTER_SIZE] = pointer(HEADER_SIZE);

/// Adding records fails at the first one that does not fit.
pub(crate) type Pushed = Result<(), PushError>;

/// A record with its owner in wire format, which is usually a [`pointer()`]. The positions of all names are
/// known here. The compressors of `domain` search for them, which takes most of the time of a long response.
pub(crate) struct Record<O, D> {
    /// An array is quicker than a slice, whose copy takes a call for each record.
    pub(crate) owner: O,
    pub(crate) data: D,
}

impl<O: AsRef<[u8]>, D: ComposeRecordData> ComposeRecord for Record<O, D> {
    fn compose_record<T: Composer + ?Sized>(&self, target: &mut T) -> Result<(), T::AppendError> {
        const CLASS_AND_TTL: u64 = (Class::IN.to_int() as u64) << 32 | TTL.as_secs() as u64;
        let fields = u64::from(self.data.rtype().to_int()) << 48 | CLASS_AND_TTL;

        target.append_slice(self.owner.as_ref())?;
        target.append_slice(&fields.to_be_bytes())?;
        self.data.compose_len_rdata(target)
    }
}

/// Refers to the name at this position of the message (RFC 1035, section 4.1.4).
pub(crate) const fn pointer(position: usize) -> [u8; POINTER_SIZE] {
    let [high, low] = (position as u16).to_be_bytes();
    [POINTER_MARK | high, low]
}

pub(crate) fn push_address(
    to: &mut impl RecordSectionBuilder<Vec<u8>>,
    owner: impl AsRef<[u8]>,
    ip: IpAddr,
) -> Pushed {
    match ip {
        IpAddr::V4(ip) => to.push(Record { owner, data: A::new(ip) }),
        IpAddr::V6(ip) => to.push(Record { owner, data: Aaaa::new(ip) }),
    }
}

/// The labels of a name as text, without the root label. A label that is not UTF-8 becomes U+FFFD.
pub(crate) fn text_labels(name: &Name<Vec<u8>>) -> Vec<&str> {
    let labels = name.iter().filter(|label| !label.is_root());
    labels.map(|label| str::from_utf8(label.as_slice()).unwrap_or("\u{fffd}")).collect()
}
