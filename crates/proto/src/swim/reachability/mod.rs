//! The early verdict: a member is *unreachable* if several nodes reach it neither by datagram nor by stream.
//!
//! ```text
//!   a probe is late twice ─► inquiry: ping, dial, and ask the observers ──ack or connection──► reachable
//!                                          │ half of the observers send a nack
//!                                          ▼
//!                            verdict: a report goes to all members ──refutation──► reachable
//! ```
//!
//! The verdict changes no state of the view, and does not shorten a suspicion. A host accepts connections for
//! a paused process, so such a member stays reachable. A node whose own timer is late begins its test again.
//!
//! | Part | Job |
//! |---|---|
//! | [`inquiry::Inquiries`] | asks the observers of a silent member, and counts their answers |
//! | [`observation::Observations`] | tests a member for the inquiry of another node, or because a peer suspects it |
//! | [`verdicts::Verdicts`] | stores the unreachable members, and asks them to refute |
//! | [`sites::Sites`] | tests another site as a whole, and calls it while it is lost |
//!
//! Only nodes for which [`Delegate::detects_unreachable`](crate::swim::Delegate::detects_unreachable) is true
//! make inquiries and keep verdicts. HashiCorp's nodes serve as slower observers, and can be unreachable themselves.

pub(super) mod inquiry;
pub(super) mod messages;
pub(super) mod observation;
pub(super) mod sites;
mod timing;
pub(super) mod verdicts;
