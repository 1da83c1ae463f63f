//! What an import changes, and in which order it fits into the quotas.

use std::collections::BTreeMap;
use std::fmt;
use std::fmt::{Display, Formatter};

use serfdom::proto::serf::state::{SHARED_BYTES_MAX, SHARED_KEYS_MAX};
use serfdom_client::remote::values::Value;

/// The room that values take, as the quotas count it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Size {
    pub(super) keys: usize,
    /// Of the keys and the values.
    pub(super) bytes: usize,
}

/// The difference between a file and the cluster.
pub(super) struct Plan {
    /// All values of the file. Equal ones are written too, so that they win against writes that are still under way.
    /// Those that take no further room are first.
    pub(super) values: Vec<Value>,
    pub(super) created: Vec<String>,
    pub(super) changed: Vec<String>,
    pub(super) deleted: Vec<String>,
    /// Whether the values fit only after the deletions. Otherwise they are first, so that readers never find too little.
    pub(super) deletes_first: bool,
    /// The size of all values of the cluster after the import.
    pub(super) result: Size,
}

impl Size {
    pub(super) fn of(values: &[Value]) -> Self {
        Self {
            keys: values.len(),
            bytes: values.iter().map(|value| value.key.len() + value.bytes.len()).sum(),
        }
    }

    pub(super) fn quota(factor: usize) -> Self {
        Self { keys: factor * SHARED_KEYS_MAX, bytes: factor * SHARED_BYTES_MAX }
    }

    pub(super) fn fits(self, factor: usize) -> bool {
        let quota = Self::quota(factor);
        self.keys <= quota.keys && self.bytes <= quota.bytes
    }

    fn plus(self, other: Self) -> Self {
        Self { keys: self.keys + other.keys, bytes: self.bytes + other.bytes }
    }

    fn minus(self, other: Self) -> Self {
        Self { keys: self.keys.saturating_sub(other.keys), bytes: self.bytes.saturating_sub(other.bytes) }
    }
}

impl Display for Size {
    fn fmt(&self, out: &mut Formatter<'_>) -> fmt::Result {
        write!(out, "{} keys and {} bytes", self.keys, self.bytes)
    }
}

impl Plan {
    /// `current` has the cluster's values under the prefix of the import, and `used` is the size of all its values.
    pub(super) fn new(
        file: Vec<Value>,
        current: Vec<Value>,
        replaces: bool,
        used: Size,
        factor: usize,
    ) -> Self {
        let only_file = used.minus(Size::of(&current)).plus(Size::of(&file));
        let mut unmatched: BTreeMap<_, _> =
            current.into_iter().map(|value| (value.key.clone(), value)).collect();

        let (mut created, mut changed) = (Vec::new(), Vec::new());
        let (mut values, mut growing) = (Vec::new(), Vec::new());
        for value in file {
            let former = unmatched.remove(&value.key);
            match &former {
                None => created.push(value.key.clone()),
                Some(former) if *former != value => changed.push(value.key.clone()),
                Some(_) => {}
            }

            if former.is_some_and(|former| value.bytes.len() <= former.bytes.len()) {
                values.push(value);
            } else {
                growing.push(value);
            }
        }
        values.append(&mut growing);

        let others: Vec<Value> = unmatched.into_values().collect();
        let with_others = only_file.plus(Size::of(&others));
        let (deleted, result) = if replaces {
            (others.into_iter().map(|value| value.key).collect(), only_file)
        } else {
            (Vec::new(), with_others)
        };
        Self { values, created, changed, deleted, deletes_first: !with_others.fits(factor), result }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn values(pairs: &[(&str, &str)]) -> Vec<Value> {
        pairs.iter().map(|&(key, text)| Value::new(key, text).expect("a valid value")).collect()
    }

    #[test]
    fn room_is_freed_first_only_if_the_quota_needs_it() {
        let file = values(&[("new", "1"), ("short", "")]);
        let current = values(&[("old", "1"), ("short", "x")]);

        for (keys, deletes_first) in [(SHARED_KEYS_MAX - 1, false), (SHARED_KEYS_MAX, true)] {
            let plan = Plan::new(file.clone(), current.clone(), true, Size { keys, bytes: 100 }, 1);
            assert_eq!((plan.deletes_first, plan.result), (deletes_first, Size { keys, bytes: 99 }));
            assert_eq!(plan.values, values(&[("short", ""), ("new", "1")]));
            assert_eq!([plan.created, plan.changed, plan.deleted], [["new"], ["short"], ["old"]]);
        }
    }
}
