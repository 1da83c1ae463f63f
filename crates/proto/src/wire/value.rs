//! The types of message fields, and the macro that describes a message.

use alloc::borrow::Cow;

use crate::wire::error::Malformed;
use crate::wire::msgpack::{Reader, Writer};

/// A type that is sent as one MessagePack value, or as one pair of a map.
pub trait Value<'a>: Clone {
    /// Whether a [`List`](crate::wire::list::List) of this type is a map.
    const IS_PAIR: bool = false;

    /// Reads the value or the pair.
    ///
    /// # Errors
    /// Those of the [`Reader`]: the input is truncated, or a value does not fit its type.
    fn read(r: &mut Reader<'a>) -> Result<Self, Malformed>;

    /// Writes the value or the pair.
    fn write(&self, w: &mut Writer<'_>);
}

/// A message. An absent one is nil on the wire.
pub trait Message<'a>: Value<'a> {}

impl<'a, T: Message<'a>> Value<'a> for Option<T> {
    fn read(r: &mut Reader<'a>) -> Result<Self, Malformed> {
        if r.is_nil() { r.skip().map(|()| None) } else { T::read(r).map(Some) }
    }

    fn write(&self, w: &mut Writer<'_>) {
        match self {
            Some(message) => message.write(w),
            None => w.nil(),
        }
    }
}

/// Implements [`Value`] for types that have a method in [`Reader`] and in [`Writer`].
macro_rules! values {
    ($($type:ty: $read:ident, $write:ident;)*) => {$(
        impl<'a> Value<'a> for $type {
            fn read(r: &mut Reader<'a>) -> Result<Self, Malformed> {
                r.$read()
            }

            fn write(&self, w: &mut Writer<'_>) {
                w.$write((*self).into());
            }
        }
    )*};
}

values! {
    bool: bool, bool;
    u8: uint, uint;
    u16: uint, uint;
    u32: uint, uint;
    u64: uint, uint;
    i64: i64, int;
    f64: f64, f64;
    &'a [u8]: str, str;
}

/// A byte string for which nil is read as empty. An empty one is written as nil, as Go does.
impl<'a> Value<'a> for Cow<'a, [u8]> {
    fn read(r: &mut Reader<'a>) -> Result<Self, Malformed> {
        Ok(r.bytes()?.unwrap_or_default())
    }

    fn write(&self, w: &mut Writer<'_>) {
        if self.is_empty() { w.nil() } else { w.bytes(self) }
    }
}

/// A byte string, or nil for `None`.
impl<'a> Value<'a> for Option<Cow<'a, [u8]>> {
    fn read(r: &mut Reader<'a>) -> Result<Self, Malformed> {
        r.bytes()
    }

    fn write(&self, w: &mut Writer<'_>) {
        match self {
            Some(bytes) => w.bytes(bytes),
            None => w.nil(),
        }
    }
}

impl<'a, V: Value<'a>> Value<'a> for (&'a [u8], V) {
    const IS_PAIR: bool = true;

    fn read(r: &mut Reader<'a>) -> Result<Self, Malformed> {
        Ok((r.str()?, V::read(r)?))
    }

    fn write(&self, w: &mut Writer<'_>) {
        w.str(self.0);
        self.1.write(w);
    }
}

/// Defines message structs, with `read` and `write`.
///
/// The fields are in the order of the Go struct, which is also their order in an array. Each field ends with its
/// name on the wire. A field with `if is_set` is omitted if it is zero or empty. A nested struct is flattened if it has
/// a name for each of its own fields: `Name(field) | Name(field)`.
macro_rules! messages {
    ($($(#[$about:meta])* $vis:vis struct $name:ident $(<$life:lifetime>)? {$(
        $(#[$doc:meta])* $field_vis:vis $field:ident: $type:ty =
            $($key:ident $(($part:ident))? $(if $is_set:ident)?)|+,
    )+})+) => {$(
        $(#[$about])*
        #[derive(Debug, Clone, PartialEq, Default)]
        $vis struct $name $(<$life>)? {
            $($(#[$doc])* $field_vis $field: $type,)+
        }

        const _: () = {
            use $crate::wire::{Malformed, Reader, Value, Writer, value};

            #[derive(Clone, Copy)]
            enum Field { $($($key,)+)+ }

            const FIELDS: &[Field] = &[$($(Field::$key,)+)+];
            const NAMES: [&str; FIELDS.len()] = [$($(stringify!($key),)+)+];

            impl<'a> $name $(<$life>)? {
                /// Reads the message without its type byte. Missing fields are zero or empty.
                ///
                /// # Errors
                /// Those of [`record`](crate::wire::msgpack::Reader::record): the input is truncated, or a
                /// value does not fit its field.
                $vis fn read(r: &mut Reader<'a>) -> Result<Self, Malformed> {
                    let mut message = Self::default();
                    r.record(&NAMES, |r, position| match FIELDS[position] {
                        $($(Field::$key => Value::read(r).map(|value| message.$field$(.$part)? = value),)+)+
                    })?;
                    Ok(message)
                }

                /// Writes the message without its type byte.
                $vis fn write(&self, w: &mut Writer<'_>) {
                    let is_written = [$($({
                        let _value = &self.$field$(.$part)?;
                        true $(&& value::$is_set(_value))?
                    },)+)+];
                    w.map(is_written.into_iter().map(usize::from).sum());
                    for position in const { value::byte_order(NAMES) } {
                        match FIELDS[position] {
                            $($(Field::$key => if is_written[position] {
                                w.key(stringify!($key));
                                Value::write(&self.$field$(.$part)?, w);
                            })+)+
                        }
                    }
                }
            }

            impl<'a> Value<'a> for $name $(<$life>)? {
                fn read(r: &mut Reader<'a>) -> Result<Self, Malformed> {
                    Self::read(r)
                }

                fn write(&self, w: &mut Writer<'_>) {
                    self.write(w);
                }
            }

            impl<'a> value::Message<'a> for $name $(<$life>)? {}
        };
    )+};
}

pub(crate) use messages;

/// Whether the value is not zero or empty.
pub(crate) fn is_set<T: Default + PartialEq>(value: &T) -> bool {
    *value != T::default()
}

/// The positions of the names in byte order, in which Go writes the fields of a map.
pub(crate) const fn byte_order<const N: usize>(names: [&str; N]) -> [usize; N] {
    let mut order = [0; N];
    let mut sorted = 0;
    while sorted < N {
        let mut place = sorted;
        while place > 0 && is_before(names[sorted].as_bytes(), names[order[place - 1]].as_bytes()) {
            order[place] = order[place - 1];
            place -= 1;
        }
        order[place] = sorted;
        sorted += 1;
    }
    order
}

const fn is_before(a: &[u8], b: &[u8]) -> bool {
    match (a, b) {
        ([a, a_rest @ ..], [b, b_rest @ ..]) if *a == *b => is_before(a_rest, b_rest),
        ([a, ..], [b, ..]) => *a < *b,
        _ => a.is_empty() && !b.is_empty(),
    }
}
