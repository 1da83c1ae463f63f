//! Lets equal services share their memory. The machines of a fleet mostly announce the same ones, because a service has no
//! address of its own.

use std::collections::HashMap;
use std::hash::BuildHasher;
use std::sync::{Arc, Weak};

use super::Service;

#[derive(Debug, Default)]
pub(crate) struct Pool {
    by_hash: HashMap<u64, Weak<Service>>,
}

impl Pool {
    /// Replaces a service by an equal one that is in use, if there is one.
    pub(crate) fn share(&mut self, service: &mut Arc<Service>) {
        // Sweeping only when the table is full spreads the cost over as many calls as it has room for.
        if self.by_hash.len() == self.by_hash.capacity() {
            self.by_hash.retain(|_, known| known.strong_count() > 0);
            self.by_hash.reserve(self.by_hash.len());
        }

        let known = self.by_hash.entry(self.by_hash.hasher().hash_one(&**service)).or_default();
        match known.upgrade() {
            Some(equal) if equal == *service => *service = equal,
            _ => *known = Arc::downgrade(service),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_equal_services_are_shared_and_unused_ones_are_forgotten() {
        let mut pool = Pool::default();
        let mut share = |port| {
            let mut service = Arc::new(Service::new("web", port));
            pool.share(&mut service);
            service
        };

        let first = share(80);
        (81..10_000).for_each(|port| assert_eq!(share(port).port, port));
        assert!(Arc::ptr_eq(&first, &share(80)));
        assert!(pool.by_hash.capacity() < 100);
    }
}
