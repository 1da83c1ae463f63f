//! MessagePack: a reader for every form that the Go codecs accept, and a writer for the forms that they emit.

use alloc::borrow::Cow;
use alloc::vec::Vec;

use crate::wire::error::Malformed;

/// The formats in which values are written. Readers accept all of them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Dialect {
    /// Gossip messages. Old peers reject extended formats, so all strings are "raw": `a0..bf`, `da`, `db`.
    Gossip,
    /// RPC messages. Strings may also be `d9`, and byte strings are `c4`, `c5`, `c6`.
    Rpc,
}

/// First bytes of an array: up to 15 values, with a 16-bit count, with a 32-bit count.
const ARRAY: [u8; 3] = [0x90, 0xdc, 0xdd];
/// First bytes of a map, likewise.
const MAP: [u8; 3] = [0x80, 0xde, 0xdf];

/// A cursor over MessagePack values. It borrows from the input and does not recurse.
///
/// Every method reads exactly one value, or one array or map header. Nil is the zero value of every type, as
/// in Go. Announced lengths and counts are checked against the available bytes and never used to reserve
/// memory.
///
/// ```
/// use serfdom_proto::wire::msgpack::Reader;
///
/// let mut reader = Reader::new(b"\x92\xa3web\x50");
/// assert_eq!(reader.array()?, Some(2));
/// assert_eq!(reader.str()?, b"web");
/// assert_eq!(reader.uint::<u16>()?, 80);
/// # Ok::<(), serfdom_proto::wire::Malformed>(())
/// ```
///
/// # Errors
/// Reading cannot continue after an error. The methods share these errors:
/// - [`Malformed::Truncated`] if the input ends inside the value.
/// - [`Malformed::WrongType`] for a value of another type.
/// - [`Malformed::Reserved`] for a value that begins with `0xc1`.
#[derive(Debug, Clone, Copy)]
pub struct Reader<'a> {
    bytes: &'a [u8],
    position: usize,
}

impl<'a> Reader<'a> {
    /// Creates a cursor at the start of `bytes`.
    pub fn new(bytes: &'a [u8]) -> Self {
        Self::at(bytes, 0)
    }

    /// Creates a cursor at `position`, which must not exceed the length of `bytes`.
    pub(crate) fn at(bytes: &'a [u8], position: usize) -> Self {
        Self { bytes, position }
    }

    /// Reads a Go struct.
    ///
    /// `fields` are the field names in declaration order. `f` is called once per field that is present, with
    /// the index of its name. It must read exactly one value. Accepted forms are
    /// - a map, in any order. A repeated name calls `f` again, so the last value wins. Unknown fields are skipped.
    /// - an array with the fields in declaration order. Missing fields are not reported. Surplus elements are skipped.
    /// - nil, for which `f` is not called.
    ///
    /// # Errors
    /// Those of `f`, [`Malformed::BadKey`] for a name that is not a string, and the [shared
    /// errors](Reader#errors).
    pub fn record(
        &mut self,
        fields: &[&str],
        mut f: impl FnMut(&mut Self, usize) -> Result<(), Malformed>,
    ) -> Result<(), Malformed> {
        self.read_fields(fields, &mut f)
    }

    /// Not generic, so that it is compiled once instead of for each message.
    fn read_fields(
        &mut self,
        fields: &[&str],
        f: &mut dyn FnMut(&mut Self, usize) -> Result<(), Malformed>,
    ) -> Result<(), Malformed> {
        let head = self.take()?;
        if let Some(count) = self.count(head, MAP)? {
            for _ in 0..count {
                let head = self.take()?;
                let length = self.text_length(head)?.ok_or(Malformed::BadKey(head))?;
                let name = self.slice(length)?;
                // Most names differ in their first letter, which saves the call of `memcmp`.
                let is_name = |field: &[u8]| field.first() == name.first() && field == name;
                match fields.iter().position(|field| is_name(field.as_bytes())) {
                    Some(index) => f(self, index)?,
                    None => self.skip()?,
                }
            }
            return Ok(());
        }
        let Some(count) = self.count(head, ARRAY)? else { return nil_only(head) };
        let known = count.min(fields.len());
        (0..known).try_for_each(|index| f(self, index))?;
        self.skip_values(count - known)
    }

    /// Reads an integer of any width and signedness as an unsigned type.
    ///
    /// # Errors
    /// [`Malformed::OutOfRange`] or [`Malformed::NegativeForUnsigned`] if the value does not fit `T`, and the
    /// [shared errors](Reader#errors).
    pub fn uint<T: TryFrom<i128>>(&mut self) -> Result<T, Malformed> {
        let head = self.take()?;
        let value = self.integer(head)?;
        T::try_from(value).map_err(|_| match i64::try_from(value) {
            Ok(value @ ..0) => Malformed::NegativeForUnsigned(value),
            _ => Malformed::OutOfRange(value as u64),
        })
    }

    /// Reads an integer of any width and signedness. A value above `i64::MAX` wraps around, as in both Go codecs.
    ///
    /// # Errors
    /// The [shared errors](Reader#errors).
    pub fn i64(&mut self) -> Result<i64, Malformed> {
        let head = self.take()?;
        self.integer(head).map(|value| value as i64)
    }

    /// Reads a bool. Also accepts the one-byte integers 0 and 1, but no others.
    ///
    /// # Errors
    /// The [shared errors](Reader#errors).
    pub fn bool(&mut self) -> Result<bool, Malformed> {
        match self.take()? {
            0xc0 | 0xc2 | 0x00 => Ok(false),
            0xc3 | 0x01 => Ok(true),
            head => Err(wrong_type(head)),
        }
    }

    /// Reads a floating-point number of either width, or any integer.
    ///
    /// # Errors
    /// The [shared errors](Reader#errors).
    pub fn f64(&mut self) -> Result<f64, Malformed> {
        match self.take()? {
            0xca => Ok(f32::from_bits(self.be::<4>()? as u32).into()),
            0xcb => Ok(f64::from_bits(self.be::<8>()?)),
            head => self.integer(head).map(|value| value as f64),
        }
    }

    /// Reads a string or byte string in any format. Nil gives an empty one. The bytes need not be UTF-8.
    ///
    /// Rejects an array of integers, which [`bytes`](Self::bytes) accepts: the codec of Serf up to 0.10.1
    /// rejects it here too, and no implementation sends it.
    ///
    /// # Errors
    /// The [shared errors](Reader#errors).
    #[inline]
    pub fn str(&mut self) -> Result<&'a [u8], Malformed> {
        let head = self.take()?;
        match self.text_length(head)? {
            Some(length) => self.slice(length),
            None => nil_only(head).map(|()| &[][..]),
        }
    }

    /// Reads a byte string: any value that [`str`](Self::str) accepts, or an array of integers up to 255. Nil
    /// gives `None`. The result is borrowed, except for an array.
    ///
    /// # Errors
    /// Those of [`uint`](Self::uint) for an element of an array, and the [shared errors](Reader#errors).
    pub fn bytes(&mut self) -> Result<Option<Cow<'a, [u8]>>, Malformed> {
        let head = self.take()?;
        if let Some(length) = self.text_length(head)? {
            return self.slice(length).map(|bytes| Some(Cow::Borrowed(bytes)));
        }
        let Some(count) = self.count(head, ARRAY)? else { return nil_only(head).map(|()| None) };
        (0..count).map(|_| self.uint()).collect::<Result<Vec<u8>, _>>().map(|octets| Some(octets.into()))
    }

    /// Reads the header of an array and returns the number of values that follow. Nil gives `None`.
    /// The number is not validated. Do not reserve memory for it.
    ///
    /// # Errors
    /// The [shared errors](Reader#errors).
    pub fn array(&mut self) -> Result<Option<usize>, Malformed> {
        self.header(ARRAY)
    }

    /// Like [`array`](Self::array), for a map. Returns the number of pairs.
    ///
    /// # Errors
    /// The [shared errors](Reader#errors).
    pub fn map(&mut self) -> Result<Option<usize>, Malformed> {
        self.header(MAP)
    }

    /// Skips one value of any type, including nested values. Uses no memory for nesting.
    ///
    /// # Errors
    /// [`Malformed::Truncated`] if the input ends inside the value, and [`Malformed::Reserved`] if it or a
    /// nested value begins with `0xc1`.
    pub fn skip(&mut self) -> Result<(), Malformed> {
        self.skip_values(1)
    }

    /// Number of bytes read.
    pub fn position(&self) -> usize {
        self.position
    }

    /// The bytes not yet read.
    pub fn rest(&self) -> &'a [u8] {
        &self.bytes[self.position..]
    }

    /// Whether the next value is nil. Does not read it.
    pub fn is_nil(&self) -> bool {
        self.bytes.get(self.position) == Some(&0xc0)
    }

    fn skip_values(&mut self, count: usize) -> Result<(), Malformed> {
        let mut scan = Scan::new(self.position, count);
        match scan.advance(self.bytes, self.bytes.len()) {
            Ok(true) => self.position = scan.position,
            Err(Malformed::Reserved) => return Err(Malformed::Reserved),
            _ => return Err(Malformed::Truncated),
        }
        Ok(())
    }

    /// Reads the first bytes of any value. Returns the number of bytes, and then of nested values, that follow them.
    fn extent(&mut self) -> Result<(u64, u64), Malformed> {
        let head = self.take()?;
        if let Some(octets) = self.text_length(head)? {
            return Ok((octets, 0));
        }
        if let Some(count) = self.count(head, ARRAY)? {
            return Ok((0, count as u64));
        }
        if let Some(pairs) = self.count(head, MAP)? {
            return Ok((0, 2 * pairs as u64));
        }
        let octets = match head {
            0x00..=0x7f | 0xe0..=0xff | 0xc0 | 0xc2 | 0xc3 => 0,
            0xcc | 0xd0 => 1,
            0xcd | 0xd1 => 2,
            0xca | 0xce | 0xd2 => 4,
            0xcb | 0xcf | 0xd3 => 8,
            // Extension types have a type byte before the data.
            0xd4..=0xd8 => (1 << (head - 0xd4)) + 1,
            0xc7 => self.be::<1>()? + 1,
            0xc8 => self.be::<2>()? + 1,
            0xc9 => self.be::<4>()? + 1,
            _ => return Err(Malformed::Reserved),
        };
        Ok((octets, 0))
    }

    /// Reads the rest of an integer that begins with `head`.
    fn integer(&mut self, head: u8) -> Result<i128, Malformed> {
        Ok(match head {
            0x00..=0x7f => head.into(),
            0xc0 => 0,
            0xcc => self.be::<1>()?.into(),
            0xcd => self.be::<2>()?.into(),
            0xce => self.be::<4>()?.into(),
            0xcf => self.be::<8>()?.into(),
            0xd0 => (self.be::<1>()? as i8).into(),
            0xd1 => (self.be::<2>()? as i16).into(),
            0xd2 => (self.be::<4>()? as i32).into(),
            0xd3 => (self.be::<8>()? as i64).into(),
            0xe0..=0xff => (head as i8).into(),
            _ => return Err(wrong_type(head)),
        })
    }

    /// The length of a string or byte string that begins with `head`. `None` for other types.
    #[inline]
    fn text_length(&mut self, head: u8) -> Result<Option<u64>, Malformed> {
        Ok(Some(match head {
            0xa0..=0xbf => u64::from(head & 0x1f),
            0xd9 | 0xc4 => self.be::<1>()?,
            0xda | 0xc5 => self.be::<2>()?,
            0xdb | 0xc6 => self.be::<4>()?,
            _ => return Ok(None),
        }))
    }

    fn header(&mut self, formats: [u8; 3]) -> Result<Option<usize>, Malformed> {
        let head = self.take()?;
        match self.count(head, formats)? {
            None => nil_only(head).map(|()| None),
            count => Ok(count),
        }
    }

    /// The count of an array or map that begins with `head`. `None` for other types.
    fn count(&mut self, head: u8, [short, in16, in32]: [u8; 3]) -> Result<Option<usize>, Malformed> {
        Ok(Some(match head {
            _ if head & 0xf0 == short => usize::from(head & 0x0f),
            _ if head == in16 => self.be::<2>()? as usize,
            _ if head == in32 => self.be::<4>()? as usize,
            _ => return Ok(None),
        }))
    }

    fn take(&mut self) -> Result<u8, Malformed> {
        Ok(self.be::<1>()? as u8)
    }

    /// Reads a big-endian number of `N` bytes.
    fn be<const N: usize>(&mut self) -> Result<u64, Malformed> {
        let bytes = self.rest().first_chunk::<N>().ok_or(Malformed::Truncated)?;
        self.position += N;
        Ok(bytes.iter().fold(0, |number, &byte| number << 8 | u64::from(byte)))
    }

    fn slice(&mut self, length: u64) -> Result<&'a [u8], Malformed> {
        let bytes = usize::try_from(length).ok().and_then(|length| self.rest().get(..length));
        bytes.inspect(|bytes| self.position += bytes.len()).ok_or(Malformed::Truncated)
    }
}

/// Accepts nil and rejects all other types.
fn nil_only(head: u8) -> Result<(), Malformed> {
    if head == 0xc0 { Ok(()) } else { Err(wrong_type(head)) }
}

fn wrong_type(head: u8) -> Malformed {
    if head == 0xc1 { Malformed::Reserved } else { Malformed::WrongType(head) }
}

/// Finds the end of some values while their bytes arrive. It scans each byte once, and uses no memory for nesting.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Scan {
    pub(crate) position: usize,
    pending: u64,
}

impl Scan {
    /// Creates a scan of a number of values, the first of which begins at `position`.
    pub(crate) fn new(position: usize, values: usize) -> Self {
        Self { position, pending: values as u64 }
    }

    /// Returns whether the values are complete; they then end at `position`. `bytes` must begin with the bytes of the
    /// previous call. Fails as soon as it is certain that the values end after `max`.
    pub(crate) fn advance(&mut self, bytes: &[u8], max: usize) -> Result<bool, Malformed> {
        while self.pending > 0 {
            let mut r = Reader::at(bytes, self.position);
            let (octets, values) = match r.extent() {
                Err(Malformed::Truncated) => return Ok(false),
                extent => extent?,
            };
            let end = r.position as u64 + octets;
            let pending = self.pending - 1 + values;
            // Each pending value takes at least one byte.
            let min_end = end + pending;
            if min_end > max as u64 {
                return Err(Malformed::FrameTooLarge(u32::try_from(min_end).unwrap_or(u32::MAX)));
            }
            if end > bytes.len() as u64 {
                return Ok(false);
            }
            (self.position, self.pending) = (end as usize, pending);
        }
        Ok(true)
    }
}

/// Appends MessagePack values to a buffer, each in the shortest form of its dialect.
///
/// To write a struct, call [`map`](Self::map) with the number of fields. Then call [`key`](Self::key) and
/// write the value for each field, in ascending byte order of the names, as Go does.
///
/// ```
/// use serfdom_proto::wire::msgpack::{Dialect, Writer};
///
/// let mut bytes = Vec::new();
/// let mut writer = Writer::new(&mut bytes, Dialect::Gossip);
/// writer.map(1);
/// writer.key("SeqNo");
/// writer.uint(7);
///
/// assert_eq!(bytes, b"\x81\xa5SeqNo\x07");
/// ```
///
/// # Panics
/// All methods that take a length or a count panic if it exceeds 32 bits, the limit of MessagePack.
#[derive(Debug)]
pub struct Writer<'v> {
    out: &'v mut Vec<u8>,
    dialect: Dialect,
}

impl<'v> Writer<'v> {
    /// Creates a writer that appends to `out`.
    pub fn new(out: &'v mut Vec<u8>, dialect: Dialect) -> Self {
        Self { out, dialect }
    }

    /// Writes the header of a map with `pairs` pairs.
    pub fn map(&mut self, pairs: usize) {
        self.count(pairs, MAP);
    }

    /// Writes the header of an array with `values` values.
    pub fn array(&mut self, values: usize) {
        self.count(values, ARRAY);
    }

    /// Writes nil.
    pub fn nil(&mut self) {
        self.out.push(0xc0);
    }

    /// Writes a bool.
    pub fn bool(&mut self, value: bool) {
        self.out.push(if value { 0xc3 } else { 0xc2 });
    }

    /// Writes an integer whose type in Go is unsigned, of any width.
    pub fn uint(&mut self, value: u64) {
        match value {
            0..=0x7f => self.out.push(value as u8),
            0x80..=0xff => self.put(0xcc, &[value as u8]),
            0x100..=0xffff => self.put(0xcd, &(value as u16).to_be_bytes()),
            0x1_0000..=0xffff_ffff => self.put(0xce, &(value as u32).to_be_bytes()),
            _ => self.put(0xcf, &value.to_be_bytes()),
        }
    }

    /// Writes an integer whose type in Go is signed, of any width.
    pub fn int(&mut self, value: i64) {
        match value {
            -0x20..0x80 => self.out.push(value as u8),
            -0x80..-0x20 => self.put(0xd0, &[value as u8]),
            // Values from 128 to 255 take 16 bits, because `d0` ends at 127.
            -0x8000..0x8000 => self.put(0xd1, &(value as i16).to_be_bytes()),
            -0x8000_0000..0x8000_0000 => self.put(0xd2, &(value as i32).to_be_bytes()),
            _ => self.put(0xd3, &value.to_be_bytes()),
        }
    }

    /// Writes a floating-point number, always with 64 bits.
    pub fn f64(&mut self, value: f64) {
        self.put(0xcb, &value.to_be_bytes());
    }

    /// Writes a string. The bytes need not be UTF-8.
    pub fn str(&mut self, value: &[u8]) {
        let length = length32(value.len());
        match length {
            0..=0x1f => self.out.push(0xa0 | length as u8),
            0x20..=0xff if self.dialect == Dialect::Rpc => self.put(0xd9, &[length as u8]),
            0x20..=0xffff => self.put(0xda, &(length as u16).to_be_bytes()),
            _ => self.put(0xdb, &length.to_be_bytes()),
        }
        self.out.extend_from_slice(value);
    }

    /// Writes a byte string, possibly empty.
    pub fn bytes(&mut self, value: &[u8]) {
        if self.dialect == Dialect::Gossip {
            return self.str(value);
        }
        let length = length32(value.len());
        match length {
            0..=0xff => self.put(0xc4, &[length as u8]),
            0x100..=0xffff => self.put(0xc5, &(length as u16).to_be_bytes()),
            _ => self.put(0xc6, &length.to_be_bytes()),
        }
        self.out.extend_from_slice(value);
    }

    /// Writes the name of a field.
    pub fn key(&mut self, name: &str) {
        self.str(name.as_bytes());
    }

    fn count(&mut self, count: usize, [short, in16, in32]: [u8; 3]) {
        let count = length32(count);
        match count {
            0..=0x0f => self.out.push(short | count as u8),
            0x10..=0xffff => self.put(in16, &(count as u16).to_be_bytes()),
            _ => self.put(in32, &count.to_be_bytes()),
        }
    }

    fn put(&mut self, head: u8, bytes: &[u8]) {
        self.out.push(head);
        self.out.extend_from_slice(bytes);
    }
}

fn length32(length: usize) -> u32 {
    u32::try_from(length).expect("lengths on the wire have 32 bits")
}
