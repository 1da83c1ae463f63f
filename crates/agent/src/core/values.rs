//! The shared values, as clients read and write them.

use serfdom::Serf;

use crate::config::Config;

pub(crate) struct ValueStore {}

impl ValueStore {
    pub(super) fn new(_serf: &Serf, _config: &Config) -> Self {
        Self {}
    }
}
