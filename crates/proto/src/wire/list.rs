//! Lists and maps inside messages: decoded lazily from received bytes, or written from a slice. They preserve
//! order and duplicates. The caller decides what a duplicate means.

use core::fmt;

use crate::wire::error::Malformed;
use crate::wire::msgpack::{Reader, Writer};
use crate::wire::value::Value;

/// An array of values, or a map if `T` is a pair.
///
/// Received lists are validated once, and decoded again by every [`iter`](Self::iter). Lists to be sent borrow a slice.
/// An absent list is nil on the wire. Receivers treat it like an empty one, but its bytes differ.
#[derive(Clone, Default)]
pub struct List<'a, T> {
    /// The number of elements. `None` for an absent list.
    count: Option<usize>,
    /// The elements of a list to be sent.
    given: &'a [T],
    /// The encoded elements of a received list.
    received: &'a [u8],
}

impl<'a, T: Value<'a>> List<'a, T> {
    /// Creates an absent list.
    pub fn absent() -> Self {
        Self { count: None, given: &[], received: &[] }
    }

    /// Creates a list to be sent.
    pub fn of(values: &'a [T]) -> Self {
        Self { count: Some(values.len()), given: values, received: &[] }
    }

    /// Iterates over the elements in wire order.
    pub fn iter(&self) -> impl Iterator<Item = T> + use<'a, T> {
        let mut r = Reader::new(self.received);
        let received = self.len() - self.given.len();
        // Reading does not fail: the elements were validated when the list was received.
        self.given.iter().cloned().chain((0..received).map_while(move |_| T::read(&mut r).ok()))
    }

    /// Number of elements. 0 for an absent list.
    pub fn len(&self) -> usize {
        self.count.unwrap_or(0)
    }

    /// Whether the list has no elements. Also true for an absent list.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

impl<'a, T: Value<'a>> Value<'a> for List<'a, T> {
    fn read(r: &mut Reader<'a>) -> Result<Self, Malformed> {
        let count = if T::IS_PAIR { r.map()? } else { r.array()? };
        let (rest, start) = (r.rest(), r.position());
        for _ in 0..count.unwrap_or(0) {
            T::read(r)?;
        }
        Ok(Self { count, given: &[], received: &rest[..r.position() - start] })
    }

    fn write(&self, w: &mut Writer<'_>) {
        match self.count {
            None => w.nil(),
            Some(count) if T::IS_PAIR => w.map(count),
            Some(count) => w.array(count),
        }
        self.iter().for_each(|value| value.write(w));
    }
}

// Not derived, because that would require `T: Copy`.
impl<T: Clone> Copy for List<'_, T> {}

/// Two lists are equal if both are absent, or if both are present and have equal elements.
impl<'a, T: Value<'a> + PartialEq> PartialEq for List<'a, T> {
    fn eq(&self, other: &Self) -> bool {
        self.count == other.count && self.iter().eq(other.iter())
    }
}

impl<'a, T: Value<'a> + fmt::Debug> fmt::Debug for List<'a, T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.count.is_none() {
            f.write_str("absent")
        } else {
            f.debug_list().entries(self.iter()).finish()
        }
    }
}
