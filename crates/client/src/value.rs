//! The [`Value`] trait, which encodes and decodes one MessagePack value, its implementations for field types,
//! and the macro that defines the message structs.

use std::fmt;
use std::ops::Deref;

use serfdom_proto::wire::Malformed;
use serfdom_proto::wire::msgpack::{Reader, Writer};

/// A type that is encoded as one MessagePack value: a whole message or one of its fields.
///
/// Decoding accepts what HashiCorp's agents accept: fields in any order, unknown fields (skipped), missing
/// fields (zero), and structs encoded as arrays. Encoding yields the same bytes as HashiCorp's agents.
pub trait Value: Sized {
    /// Reads one value and advances the reader past it.
    ///
    /// # Errors
    /// The input is truncated or has the wrong type. Do not use the reader after an error.
    fn decode(reader: &mut Reader<'_>) -> Result<Self, Malformed>;

    /// Appends the value.
    fn encode(&self, writer: &mut Writer<'_>);
}

/// A string of the protocol: usually UTF-8, but any bytes are kept as received.
///
/// Agents copy node names, tags and log lines without validating them. `Display` replaces invalid UTF-8 with
/// U+FFFD; use [`as_bytes`](Self::as_bytes) for the exact bytes.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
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

/// Converts strings and bytes.
impl<T: Into<Vec<u8>>> From<T> for Text {
    fn from(text: T) -> Self {
        Self(text.into())
    }
}

impl AsRef<[u8]> for Text {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

impl PartialEq<&str> for Text {
    fn eq(&self, other: &&str) -> bool {
        self.0 == other.as_bytes()
    }
}

/// Each invalid byte becomes one U+FFFD, as in Go.
impl fmt::Display for Text {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut text = String::with_capacity(self.0.len());
        for chunk in self.0.utf8_chunks() {
            text += chunk.valid();
            text.extend(chunk.invalid().iter().map(|_| char::REPLACEMENT_CHARACTER));
        }
        f.pad(&text)
    }
}

impl fmt::Debug for Text {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&String::from_utf8_lossy(&self.0), f)
    }
}

/// A map with string keys that keeps the order of its pairs.
///
/// The order has no meaning: HashiCorp's agents send maps in random order. It is kept so that a decoded
/// message encodes to the same bytes. Duplicate keys are kept too; [`get`](Self::get) returns the value of
/// the last one, as in Go.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Pairs<V>(Vec<(Text, V)>);

impl<V> Pairs<V> {
    /// Returns the value of `key`.
    pub fn get(&self, key: impl AsRef<[u8]>) -> Option<&V> {
        self.0.iter().rev().find(|(name, _)| name.as_bytes() == key.as_ref()).map(|(_, value)| value)
    }
}

impl<V> Deref for Pairs<V> {
    type Target = [(Text, V)];

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

impl<K: Into<Text>, V, U: Into<V>> FromIterator<(K, U)> for Pairs<V> {
    fn from_iter<I: IntoIterator<Item = (K, U)>>(pairs: I) -> Self {
        Self(pairs.into_iter().map(|(key, value)| (key.into(), value.into())).collect())
    }
}

impl<'a, V> IntoIterator for &'a Pairs<V> {
    type Item = &'a (Text, V);
    type IntoIter = std::slice::Iter<'a, (Text, V)>;

    fn into_iter(self) -> Self::IntoIter {
        self.0.iter()
    }
}

impl Value for Text {
    fn decode(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        reader.str().map(Self::from)
    }

    fn encode(&self, writer: &mut Writer<'_>) {
        writer.str(&self.0);
    }
}

/// A byte string. A field that may be nil is an `Option<Vec<u8>>`.
impl Value for Vec<u8> {
    fn decode(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        Ok(reader.bytes()?.unwrap_or_default().into_owned())
    }

    fn encode(&self, writer: &mut Writer<'_>) {
        writer.bytes(self);
    }
}

/// Implements `Value` for numbers and booleans. Each row has the methods that read and write the type.
macro_rules! scalars {
    ($($type:ty: $read:ident, $write:ident;)*) => {$(
        impl Value for $type {
            fn decode(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
                reader.$read()
            }

            fn encode(&self, writer: &mut Writer<'_>) {
                writer.$write((*self).into());
            }
        }
    )*};
}

scalars! {
    bool: bool, bool;
    u8: uint, uint;
    u16: uint, uint;
    u64: uint, uint;
    i64: i64, int;
    f64: f64, f64;
}

impl Value for i32 {
    fn decode(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        let wide = reader.i64()?;
        Self::try_from(wide).map_err(|_| Malformed::OutOfRange(wide.unsigned_abs()))
    }

    fn encode(&self, writer: &mut Writer<'_>) {
        writer.int(i64::from(*self));
    }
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
        // Allocate as pairs arrive: the announced length is not trustworthy.
        let mut pairs = Vec::new();
        for _ in 0..reader.map()?.unwrap_or(0) {
            pairs.push((Text::decode(reader)?, V::decode(reader)?));
        }
        Ok(Self(pairs))
    }

    fn encode(&self, writer: &mut Writer<'_>) {
        writer.map(self.0.len());
        for (key, value) in &self.0 {
            key.encode(writer);
            value.encode(writer);
        }
    }
}

/// Implements `Value` for `Vec` of each type, as an array. A generic impl would conflict with `Vec<u8>`,
/// which is a byte string.
macro_rules! lists {
    ($($type:ty),*) => {$(
        impl Value for Vec<$type> {
            fn decode(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
                let mut list = Self::new();
                for _ in 0..reader.array()?.unwrap_or(0) {
                    list.push(Value::decode(reader)?);
                }
                Ok(list)
            }

            fn encode(&self, writer: &mut Writer<'_>) {
                writer.array(self.len());
                for value in self {
                    value.encode(writer);
                }
            }
        }
    )*};
}

lists!(Text, f64, crate::message::Member, crate::message::Finding);

/// Defines message structs. Fields are listed in the order of the array encoding, each with its name on the wire.
macro_rules! records {
    ($($(#[$about:meta])* $name:ident { $($(#[$note:meta])* $field:ident: $type:ty = $key:literal,)* })*) => {$(
        $(#[$about])*
        #[derive(Debug, Clone, Default, PartialEq)]
        pub struct $name {
            $($(#[$note])* pub $field: $type,)*
        }

        impl $name {
            const FIELDS: [&'static str; [$($key),*].len()] = [$($key),*];
        }

        impl Value for $name {
            fn decode(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
                let mut record = Self::default();
                reader.record(&Self::FIELDS, |reader, index| {
                    match Self::FIELDS[index] {
                        $($key => record.$field = Value::decode(reader)?,)*
                        _ => unreachable!("every field has a match arm"),
                    }
                    Ok(())
                })?;
                Ok(record)
            }

            fn encode(&self, writer: &mut Writer<'_>) {
                static ORDER: LazyLock<[usize; $name::FIELDS.len()]> =
                    LazyLock::new(|| $crate::value::ascending(&$name::FIELDS));
                writer.map(ORDER.len());
                for index in *ORDER {
                    let key = Self::FIELDS[index];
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

/// Returns the indices of `names` in ascending byte order of the names. Go writes struct fields in this order.
pub(crate) fn ascending<const N: usize>(names: &[&str; N]) -> [usize; N] {
    let mut order = std::array::from_fn(|index| index);
    order.sort_by_key(|&index| names[index]);
    order
}

#[cfg(test)]
mod tests {
    use serfdom_proto::wire::msgpack::Dialect;

    use super::*;

    fn decode<V: Value>(bytes: &[u8]) -> Result<V, Malformed> {
        V::decode(&mut Reader::new(bytes))
    }

    #[test]
    fn fields_are_written_in_byte_order() {
        assert_eq!(ascending(&["Version", "Name", "NameX", "Addr", "a"]), [3, 1, 2, 0, 4]);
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
