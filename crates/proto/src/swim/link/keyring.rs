//! The encryption keys: the first one encrypts, all of them decrypt.

use alloc::vec::Vec;

use crate::swim::command::KeyringError;
use crate::swim::config::Config;
use crate::wire::encrypt::Key;
use crate::wire::packet::Inbound;

/// An ordered list of distinct keys. Without keys there is no encryption.
///
/// A node starts with [`Config::keys`].
/// [`Command::Keyring`](crate::swim::Command::Keyring) changes them:
///
/// ```
/// use serfdom_proto::swim::{Address, Command, CommandId, Config, Gossip, Input, Instant, KeyChange};
/// use serfdom_proto::wire::encrypt::Key;
///
/// let old = Key::new(&[1; 32]).unwrap();
/// let new = Key::new(&[2; 32]).unwrap();
/// let mut config = Config::lan("web-1".into(), Address::new(&[10, 0, 0, 1], 7946));
/// config.keys = vec![old.clone()];
/// let mut gossip = Gossip::new(config, [7; 32], Instant::ZERO, &mut ())?;
///
/// for (id, change) in [(1, KeyChange::Install(new.clone())), (2, KeyChange::Use(new.clone()))] {
///     let command = Command::Keyring { id: CommandId(id), change };
///     gossip.handle(Instant::ZERO, Input::Command(command), &mut ());
/// }
///
/// assert_eq!(gossip.keyring().keys(), [new, old]);
/// # Ok::<(), serfdom_proto::swim::ConfigError>(())
/// ```
#[derive(Debug, Clone, Default)]
pub struct Keyring(Vec<Key>);

impl Keyring {
    /// Creates a keyring. The first key becomes the primary one; duplicates are dropped.
    pub(crate) fn new(keys: impl IntoIterator<Item = Key>) -> Self {
        let mut ring = Self::default();
        for key in keys {
            ring.install(key);
        }
        ring
    }

    /// All keys, the primary one first.
    pub fn keys(&self) -> &[Key] {
        &self.0
    }

    /// The primary key, which encrypts.
    pub fn primary(&self) -> Option<&Key> {
        self.0.first()
    }

    /// Whether there are no keys, so that nothing is encrypted.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn inbound<'k>(&'k self, config: &'k Config) -> Inbound<'k> {
        Inbound { label: &config.label, keys: &self.0, verify_incoming: config.verify_incoming }
    }

    /// Adds a key at the end. No effect if it exists.
    pub(crate) fn install(&mut self, key: Key) {
        if !self.0.contains(&key) {
            self.0.push(key);
        }
    }

    /// Makes a key the primary one. The others keep their order.
    pub(crate) fn make_primary(&mut self, key: &Key) -> Result<(), KeyringError> {
        let at = self.0.iter().position(|k| k == key).ok_or(KeyringError::NotInRing)?;
        self.0[..=at].rotate_right(1);
        Ok(())
    }

    /// Removes a key, unless it is the primary one. No effect if it does not exist.
    pub(crate) fn remove(&mut self, key: &Key) -> Result<(), KeyringError> {
        if self.primary() == Some(key) {
            return Err(KeyringError::IsPrimary);
        }
        self.0.retain(|k| k != key);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec;

    use super::*;

    fn key(b: u8, len: usize) -> Key {
        Key::new(&vec![b; len]).unwrap()
    }

    #[test]
    fn empty_keyring_has_no_primary_key() {
        let ring = Keyring::default();
        assert!(ring.is_empty() && ring.primary().is_none());
    }

    #[test]
    fn keys_are_distinct_and_the_first_is_primary() {
        let ring = Keyring::new([key(1, 16), key(2, 24), key(1, 16), key(3, 32)]);
        assert_eq!(ring.keys(), [key(1, 16), key(2, 24), key(3, 32)]);
        assert_eq!(ring.primary(), Some(&key(1, 16)));
    }

    #[test]
    fn installed_key_is_last_until_it_becomes_primary() {
        let mut ring = Keyring::new([key(1, 16)]);
        ring.install(key(2, 16));
        ring.install(key(3, 16));
        assert_eq!(ring.primary(), Some(&key(1, 16)));
        assert_eq!(ring.make_primary(&key(9, 16)), Err(KeyringError::NotInRing));
        ring.make_primary(&key(3, 16)).unwrap();
        assert_eq!(ring.keys(), [key(3, 16), key(1, 16), key(2, 16)]);
    }

    #[test]
    fn removing_fails_for_the_primary_key_only() {
        let mut ring = Keyring::new([key(1, 16), key(2, 16)]);
        assert_eq!(ring.remove(&key(1, 16)), Err(KeyringError::IsPrimary));
        ring.remove(&key(7, 16)).unwrap();
        ring.remove(&key(2, 16)).unwrap();
        assert_eq!(ring.keys(), [key(1, 16)]);
    }

    #[test]
    fn keys_of_other_lengths_are_rejected() {
        for len in [0, 3, 15, 17, 31, 33, 38] {
            assert!(Key::new(&vec![0; len]).is_err(), "{len}");
        }
    }
}
