//! The header of the messages that go only to members whose mark announces replicated state.

use crate::wire::value::messages;

messages! {
    /// What all these messages begin with.
    #[derive(Copy)]
    pub(crate) struct Header<'a> {
        /// The name of the sender. A node that passes a message on writes its own.
        pub(crate) from: &'a [u8] = F,
        /// Chosen by the sender of a request, and repeated in the reply.
        pub(crate) id: u64 = I if is_set,
        /// The number of the set of entries that the message is about.
        pub(crate) set: u8 = S if is_set,
        /// The cluster ID of the sender's values.
        pub(crate) cluster: u64 = C if is_set,
        pub(crate) is_settled: bool = E if is_set,
        /// Whether the sender has caught up with other nodes that have its ID.
        pub(crate) is_shared: bool = H if is_set,
        /// Whether a third of the members or more have another ID than the sender.
        pub(crate) is_contested: bool = A if is_set,
        /// Whether two thirds of the members or more have another ID than the sender.
        pub(crate) is_outnumbered: bool = O if is_set,
        /// The stamp up to which the sender has forgotten deletions.
        pub(crate) floor: u64 = L if is_set,
        /// Whether a reply must use a stream, because datagrams are lost.
        pub(crate) wants_stream: bool = T if is_set,
    }
}
