//! The calls for values.

use super::{Outcome, unknown};
use crate::core::Core;

pub(super) async fn execute(_core: &Core, verb: &str, _body: &[u8]) -> Outcome {
    Err(unknown(verb))
}
