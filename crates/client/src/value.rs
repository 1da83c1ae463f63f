//! The [`Value`] trait, its implementations for field types, and the macro that defines the message structs.

use std::fmt;

use derive_more::{AsRef, Deref, IntoIterator};
use serfdom_proto::wire::Malformed;
use serfdom_proto::wire::msgpack::{Reader, Writer};

/// A type that is encoded as one MessagePack value: a whole message or one of its fields.
///
/// Decoding accepts what HashiCorp's agents accept: fields in any order, unknown fields (skipped), missing
/// fields (zero), and structs encoded as arrays. Encoding yields the same bytes as HashiCorp's agents.
pub trait Value: Sized {
    /// Reads one value.
    ///
    /// # Errors
    /// A [`Malformed`] if the input is truncated, or a value does not fit its type. Do not use the reader
    /// after an error.
    fn decode(reader: &mut Reader<'_>) -> Result<Self, Malformed>;

    /// Appends the value.
    fn encode(&self, writer: &mut Writer<'_>);
}

/// A string of the protocol: usually UTF-8, but agents copy names, tags and log lines without validating them.
/// `Display` replaces each invalid byte with U+FFFD, as Go does. [`as_bytes`](Self::as_bytes) has the exact bytes.
///
/// ```
/// use serfdom_client::Text;
///
/// let name = Text::from(b"web-\xff");
/// assert_eq!(name.to_string(), "web-\u{fffd}");
/// assert_eq!(name.as_bytes(), b"web-\xff");
/// ```
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash, AsRef, derive_more::Debug)]
#[as_ref([u8])]
#[debug("{:?}", String::from_utf8_lossy(_0))]
pub struct Text(Vec<u8>);

impl Text {
    /// Returns the bytes as received.
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    /// Returns whether the text is empty. For most fields, empty means "not set".
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl<T: Into<Vec<u8>>> From<T> for Text {
    fn from(text: T) -> Self {
        Self(text.into())
    }
}

impl PartialEq<&str> for Text {
    fn eq(&self, other: &&str) -> bool {
        self.0 == other.as_bytes()
    }
}

impl fmt::Display for Text {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&serfdom_proto::text::lossy(&self.0))
    }
}

/// A map with string keys. It keeps order and duplicates, so that a decoded message encodes to the same bytes. The
/// order has no meaning: HashiCorp's agents send maps in random order.
///
/// ```
/// use serfdom_client::{Pairs, Text};
///
/// let tags: Pairs<Text> = [("role", "web"), ("rack", "r7")].into_iter().collect();
/// assert_eq!(tags.get("role"), Some(&Text::from("web")));
/// ```
#[derive(Debug, Clone, Default, PartialEq, Eq, Deref, IntoIterator)]
#[into_iterator(ref)]
pub struct Pairs<V>(Vec<(Text, V)>);

impl<V> Pairs<V> {
    /// Returns the value of `key`. Of duplicates, the last one counts, as in Go.
    pub fn get(&self, key: impl AsRef<[u8]>) -> Option<&V> {
        self.0.iter().rev().find(|(name, _)| name.as_bytes() == key.as_ref()).map(|(_, value)| value)
    }
}

impl<K: Into<Text>, V, U: Into<V>> FromIterator<(K, U)> for Pairs<V> {
    fn from_iter<I: IntoIterator<Item = (K, U)>>(pairs: I) -> Self {
        Self(pairs.into_iter().map(|(key, value)| (key.into(), value.into())).collect())
    }
}

/// Implements [`Value`]. Each row has a type, the expression that reads it and the expression that writes it.
macro_rules! values {
    (|$reader:ident, $writer:ident, $value:ident| $($type:ty: $read:expr, $write:expr;)*) => {$(
        #[allow(unused_variables)]
        impl Value for $type {
            fn decode($reader: &mut Reader<'_>) -> Result<Self, Malformed> {
                $read
            }

            fn encode(&self, $writer: &mut Writer<'_>) {
                let $value = self;
                $write
            }
        }
    )*};
}

pub(crate) use values;

values! { |reader, writer, value|
    // The body of a message that has none.
    (): Ok(()), ();
    bool: reader.bool(), writer.bool(*value);
    u8: reader.uint(), writer.uint((*value).into());
    u16: reader.uint(), writer.uint((*value).into());
    u64: reader.uint(), writer.uint(*value);
    i32: reader.i64().and_then(narrow), writer.int((*value).into());
    i64: reader.i64(), writer.int(*value);
    f64: reader.f64(), writer.f64(*value);
    Text: reader.str().map(Self::from), writer.str(&value.0);
    // A byte string, unlike the other vectors. That is why there is no generic implementation for `Vec`.
    Vec<u8>: Ok(reader.bytes()?.unwrap_or_default().into_owned()), writer.bytes(value);
    Vec<f64>: decode_array(reader), encode_array(value, writer);
    Vec<Text>: decode_array(reader), encode_array(value, writer);
}

fn narrow(wide: i64) -> Result<i32, Malformed> {
    wide.try_into().map_err(|_| Malformed::OutOfRange(wide.unsigned_abs()))
}

/// Reads an array. Memory grows as the values arrive, because the announced length can't be trusted.
pub(crate) fn decode_array<V: Value>(reader: &mut Reader<'_>) -> Result<Vec<V>, Malformed> {
    (0..reader.array()?.unwrap_or(0)).map(|_| V::decode(reader)).collect()
}

pub(crate) fn encode_array(values: &[impl Value], writer: &mut Writer<'_>) {
    writer.array(values.len());
    values.iter().for_each(|value| value.encode(writer));
}

/// `None` is encoded as nil. HashiCorp's agents write nil and empty values differently, but read both as empty.
impl<T: Value> Value for Option<T> {
    fn decode(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        if reader.is_nil() { reader.skip().map(|()| None) } else { T::decode(reader).map(Some) }
    }

    fn encode(&self, writer: &mut Writer<'_>) {
        match self {
            Some(value) => value.encode(writer),
            None => writer.nil(),
        }
    }
}

impl<V: Value> Value for Pairs<V> {
    fn decode(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        (0..reader.map()?.unwrap_or(0)).map(|_| Ok((Text::decode(reader)?, V::decode(reader)?))).collect()
    }

    fn encode(&self, writer: &mut Writer<'_>) {
        writer.map(self.0.len());
        for (key, value) in &self.0 {
            key.encode(writer);
            value.encode(writer);
        }
    }
}

/// Defines message structs. Each field has a row, in the order of the array encoding: its name, its type, its name on
/// the wire and its documentation.
macro_rules! records {
    ($($(#[$about:meta])* $name:ident { $($field:ident: $type:ty = $key:literal, $doc:literal;)* })*) => {$(
        $(#[$about])*
        #[derive(Debug, Clone, Default, PartialEq)]
        pub struct $name {
            $(#[doc = $doc] pub $field: $type,)*
        }

        impl Value for $name {
            fn decode(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
                let (mut record, keys) = (Self::default(), [$($key),*]);
                reader.record(&keys, |reader, index| match keys[index] {
                    $($key => Value::decode(reader).map(|value| record.$field = value),)*
                    _ => unreachable!("every field has a match arm"),
                })?;
                Ok(record)
            }

            fn encode(&self, writer: &mut Writer<'_>) {
                static KEYS: std::sync::LazyLock<Vec<&str>> = std::sync::LazyLock::new(|| {
                    // Go writes the fields in ascending order.
                    std::collections::BTreeSet::from([$($key),*]).into_iter().collect()
                });
                writer.map(KEYS.len());
                for &key in &*KEYS {
                    writer.key(key);
                    match key {
                        $($key => self.$field.encode(writer),)*
                        _ => unreachable!("every field has a match arm"),
                    }
                }
            }
        }
    )*};
}

pub(crate) use records;

#[cfg(test)]
mod tests {
    use serfdom_proto::wire::msgpack::Dialect;

    use super::*;

    fn decode<V: Value>(bytes: &[u8]) -> Result<V, Malformed> {
        V::decode(&mut Reader::new(bytes))
    }

    #[test]
    fn announced_length_is_not_allocated() {
        assert_eq!(decode::<Vec<Text>>(b"\xdd\xff\xff\xff\xff\xa1a"), Err(Malformed::Truncated));
        assert_eq!(decode::<Pairs<Text>>(b"\xdf\xff\xff\xff\xff\xa1a"), Err(Malformed::Truncated));
    }

    #[test]
    fn fields_are_written_in_byte_order() {
        let mut out = vec![];
        crate::message::ResponseHeader::default().encode(&mut Writer::new(&mut out, Dialect::Rpc));
        assert_eq!(out, b"\x82\xa5Error\xa0\xa3Seq\x00");
    }

    #[test]
    fn duplicate_key_returns_last_value() {
        let pairs: Pairs<Text> = decode(b"\x82\xa1a\xa1x\xa1a\xa1y").unwrap();
        assert_eq!(pairs.get("a").unwrap(), &"y");
        assert_eq!(pairs.len(), 2);
    }

    #[test]
    fn nil_and_empty_are_distinct() {
        assert_eq!(decode::<Option<Vec<u8>>>(b"\xc0"), Ok(None));
        assert_eq!(decode::<Option<Vec<u8>>>(b"\xc4\x00"), Ok(Some(vec![])));
        let mut out = vec![];
        let mut writer = Writer::new(&mut out, Dialect::Rpc);
        None::<Vec<Text>>.encode(&mut writer);
        Some(Vec::<Text>::new()).encode(&mut writer);
        assert_eq!(out, b"\xc0\x90");
    }

    #[test]
    fn out_of_range_i32_is_rejected() {
        assert_eq!(decode::<i32>(b"\xd2\x80\x00\x00\x00"), Ok(i32::MIN));
        assert_eq!(decode::<i32>(b"\xce\x80\x00\x00\x00"), Err(Malformed::OutOfRange(1 << 31)));
    }

    #[test]
    fn invalid_utf8_is_displayed_lossily_and_kept_verbatim() {
        let text: Text = decode(b"\xa3n\xff1").unwrap();
        assert_eq!(format!("{text} {text:?} [{text:>4}]"), "n\u{fffd}1 \"n\u{fffd}1\" [ n\u{fffd}1]");
        assert_eq!(text.as_bytes(), b"n\xff1");
    }
}
