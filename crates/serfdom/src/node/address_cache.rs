//! Lets a handle lend out the address of its node, although that address can change.

use std::sync::OnceLock;

use serfdom_proto::swim::Address;

/// Each address that a caller has seen, in the caller's type. An entry is never removed, because it may be borrowed.
pub(super) struct AddressCache<A> {
    address: Address,
    converted: A,
    next: OnceLock<Box<Self>>,
}

impl<A> AddressCache<A> {
    pub(super) fn new(address: Address, converted: A) -> Self {
        Self { address, converted, next: OnceLock::new() }
    }

    /// Returns the latest entry if `convert` fails.
    pub(super) fn get(&self, address: &Address, convert: impl Fn(&Address) -> Option<A>) -> &A {
        let mut entry = self;
        while entry.address != *address {
            entry = match entry.next.get() {
                Some(next) => next,
                None => {
                    let Some(converted) = convert(address) else { break };
                    entry.next.get_or_init(|| Box::new(Self::new(address.clone(), converted)))
                }
            };
        }
        &entry.converted
    }
}
