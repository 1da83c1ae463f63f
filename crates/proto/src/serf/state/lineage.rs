//! [`Lineage`]: what a node must know about the past of its values.

/// The cluster that the values of a node belong to, and how far that cluster has forgotten deletions. A driver stores
/// its bytes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Lineage {
    /// The cluster ID. 0 until the node has a value.
    pub(crate) cluster: u64,
    /// Deletions with a stamp up to this one may be forgotten.
    pub(crate) floor: u64,
    /// The ID that this node had until an operator joined two clusters. Members that still have it follow this node.
    pub(crate) former: u64,
    /// Members of the former cluster keep their values if they have this floor.
    pub(crate) former_floor: u64,
    /// The number of live and absent members with state. The roster has their names, if there is a snapshot file.
    pub(crate) size: u32,
    /// Whether all members have agreed on the ID. It then changes only by a command.
    pub(crate) is_settled: bool,
    /// Whether the node has ever exchanged values.
    pub(crate) has_met: bool,
}

impl Lineage {
    /// The length of [`Lineage::to_bytes`].
    pub const LEN: usize = 4 * 8 + 4 + 1;

    /// The cluster ID, the floor, the former ID and its floor (8 bytes each), the size (4), and a byte of flags: 1 for
    /// a settled ID, 2 after an exchange. Numbers are little-endian.
    pub fn to_bytes(&self) -> [u8; Self::LEN] {
        let numbers = [self.cluster, self.floor, self.former, self.former_floor].map(u64::to_le_bytes);

        let mut bytes = [0; Self::LEN];
        bytes[..32].copy_from_slice(numbers.as_flattened());
        bytes[32..36].copy_from_slice(&self.size.to_le_bytes());
        bytes[36] = u8::from(self.is_settled) | u8::from(self.has_met) << 1;
        bytes
    }

    /// Reads the result of [`Lineage::to_bytes`]. Returns `None` for other bytes.
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let (&[cluster, floor, former, former_floor], &[a, b, c, d, flags @ 0..4]) = bytes.as_chunks() else {
            return None;
        };
        Some(Self {
            cluster: u64::from_le_bytes(cluster),
            floor: u64::from_le_bytes(floor),
            former: u64::from_le_bytes(former),
            former_floor: u64::from_le_bytes(former_floor),
            size: u32::from_le_bytes([a, b, c, d]),
            is_settled: flags & 1 != 0,
            has_met: flags & 2 != 0,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_have_each_field_at_its_place() {
        let lineage = Lineage {
            cluster: 1,
            floor: 2,
            former: 3,
            former_floor: 4,
            size: 5,
            is_settled: false,
            has_met: true,
        };
        let bytes = lineage.to_bytes();

        assert_eq!([0, 8, 16, 24, 32, 36].map(|at| bytes[at]), [1, 2, 3, 4, 5, 2]);
        assert_eq!(Lineage::from_bytes(&bytes), Some(lineage));
        assert_eq!(Lineage::from_bytes(&bytes[1..]), None);
    }
}
