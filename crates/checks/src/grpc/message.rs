//! The two messages of the health call, in Protocol Buffers. Each has one field.
//!
//! gRPC puts five bytes before a message: whether it is compressed, and its length.

/// The key of `service` in a request: field 1, with a length.
const SERVICE_KEY: u8 = 0x0a;
/// The key of `status` in a response: field 1, a varint.
const STATUS_KEY: u64 = 0x08;

pub(super) fn request(service: &str) -> Vec<u8> {
    let mut message = Vec::new();
    if !service.is_empty() {
        message.push(SERVICE_KEY);
        write_varint(&mut message, service.len());
        message.extend(service.as_bytes());
    }

    let length = (message.len() as u32).to_be_bytes();
    [&[0], length.as_slice(), &message].concat()
}

/// Returns `None` unless the body is exactly one valid message. Unknown fields are skipped.
pub(super) fn serving_status(body: &[u8]) -> Option<u64> {
    let (length, mut fields) = body.strip_prefix(&[0])?.split_first_chunk()?;
    if u32::from_be_bytes(*length) as usize != fields.len() {
        return None;
    }

    let mut status = 0;
    while !fields.is_empty() {
        match read_varint(&mut fields)? {
            STATUS_KEY => status = read_varint(&mut fields)?,
            key => fields = skip_value(key, fields)?,
        }
    }
    Some(status)
}

/// The lowest three bits of a key are the wire type of its value.
fn skip_value(key: u64, mut bytes: &[u8]) -> Option<&[u8]> {
    let length = match key & 7 {
        0 => read_varint(&mut bytes).map(|_| 0)?,
        1 => 8,
        2 => read_varint(&mut bytes)?.try_into().ok()?,
        5 => 4,
        _ => return None,
    };
    bytes.get(length..)
}

fn write_varint(bytes: &mut Vec<u8>, mut value: usize) {
    while value >= 0x80 {
        bytes.push(value as u8 | 0x80);
        value >>= 7;
    }
    bytes.push(value as u8);
}

fn read_varint(bytes: &mut &[u8]) -> Option<u64> {
    let mut value = 0;
    for shift in (0..u64::BITS).step_by(7) {
        let byte = *bytes.split_off_first()?;
        value |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(value);
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    fn framed(fields: &[u8]) -> Vec<u8> {
        [&[0, 0, 0, 0, fields.len() as u8], fields].concat()
    }

    #[test]
    fn request_has_the_name_of_the_service() {
        assert_eq!(request(""), [0; 5]);
        assert_eq!(request("db"), framed(b"\x0a\x02db"));
        assert_eq!(request(&"a".repeat(300))[..9], *b"\0\0\0\x01\x2f\x0a\xac\x02a");
    }

    #[test]
    fn unknown_fields_are_skipped() {
        let body = framed(b"\x10\x80\x01\x1912345678\x08\x01\x22\x02\x08\x02\x2d1234");
        assert_eq!(serving_status(&body), Some(1));
        assert_eq!(serving_status(&framed(b"")), Some(0));

        for length in 0..body.len() {
            assert_eq!(serving_status(&body[..length]), None);
        }
    }

    #[test]
    fn malformed_message_has_no_status() {
        let huge_length = b"\x12\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01";
        for fields in [b"\x08".as_slice(), b"\x08\x81", b"\x0f", &[0xff; 11], huge_length] {
            assert_eq!(serving_status(&framed(fields)), None, "{fields:?}");
        }
        assert_eq!(serving_status(&framed(b"\x08\x01").repeat(2)), None);
    }
}
