//! Size limits that several parts apply. HashiCorp's Serf lacks them.

/// Maximum length of the name, of the meta data and of the host in a claim, in bytes. A ping and an
/// accusation, which both contain the name, must fit into one datagram.
pub(crate) const CLAIM_MAX: usize = 16 << 10;

/// Members that releases of Serf can announce have fewer bytes than this in name, meta data and address
/// together.
pub(crate) const USUAL_CLAIM_MAX: usize = 1 << 10;

/// Maximum length of an accuser's name, in bytes. A suspicion stores the names of its accusers.
pub(crate) const ACCUSER_MAX: usize = 512;

/// Most rows that a debug build recounts after a change of a collection. More would slow down large simulations.
pub(crate) const RECOUNT_MAX: usize = 32;
