//! Hidden items of 0.4.0 and earlier that we no longer use. They stay because they were released.

use serfdom_proto::serf::Readiness;

use crate::identity::{Identity, NodeAddress};
use crate::node::serf::Serf;

#[doc(hidden)]
impl<I: Identity, A: NodeAddress> Serf<I, A> {
    #[deprecated = "use `knowledge`"]
    pub fn has_partial_view(&self) -> bool {
        self.inspect(|node, _| node.has_partial_view())
    }

    #[deprecated = "use `knowledge`"]
    pub fn readiness(&self) -> Readiness {
        self.knowledge().phase()
    }
}
