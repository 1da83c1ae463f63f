//! Reads the OPT record of a query (RFC 6891).

use domain::base::{Message, Rtype};

/// What the OPT record of a query requests.
#[derive(Clone, Copy, Default)]
pub(crate) struct Edns {
    /// The largest UDP response that the client accepts, in bytes.
    pub(crate) udp_size: u16,
    pub(crate) version: u8,
    /// The DO bit. The response repeats it (RFC 3225, section 3).
    pub(crate) dnssec_ok: bool,
}

/// The records of a query are malformed. If there is an OPT record, the response needs one too. Otherwise the
/// client concludes that the server has no EDNS (RFC 6891, section 7).
pub(crate) struct Malformed(pub(crate) Option<Edns>);

impl Edns {
    /// Returns `None` for a valid query without an OPT record.
    pub(crate) fn of(query: &Message<&[u8]>) -> Result<Option<Self>, Malformed> {
        let mut section = query.additional().map_err(|_| Malformed(None))?;
        let mut found = None;

        loop {
            let fields = Self::parse(&query.as_slice()[section.pos()..]);
            let Some(record) = section.next() else { break };
            let record = record.map_err(|_| Malformed(found.or(fields)))?;
            if record.rtype() != Rtype::OPT {
                continue;
            }

            // A query has at most one OPT record, and its owner is the root.
            if found.is_some() || fields.is_none() {
                return Err(Malformed(Some(found.unwrap_or_default())));
            }
            found = fields;
        }

        // Later versions may have another format for options.
        if found.is_some_and(|edns| edns.version == 0) && query.opt().is_none() {
            return Err(Malformed(found));
        }
        Ok(found)
    }

    /// Reads the fixed fields, if the bytes begin with an OPT record. Its options may be cut off or invalid.
    fn parse(bytes: &[u8]) -> Option<Self> {
        // The record begins with the root as its name, and the type 41.
        let [0, 0, 41, size_high, size_low, _code, version, flags, _, _, _, ..] = *bytes else { return None };

        let udp_size = u16::from_be_bytes([size_high, size_low]);
        let dnssec_ok = flags & 0x80 != 0;
        Some(Self { udp_size, version, dnssec_ok })
    }
}
