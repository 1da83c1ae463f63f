//! Detects the encoding of a file, and converts it to UTF-8.

/// The characters of the bytes 0x80 to 0x9f in Windows-1252. All other bytes equal their code points.
const WINDOWS_1252: [char; 32] = [
    '€', '\u{81}', '‚', 'ƒ', '„', '…', '†', '‡', 'ˆ', '‰', 'Š', '‹', 'Œ', '\u{8d}', 'Ž', '\u{8f}', '\u{90}',
    '‘', '’', '“', '”', '•', '–', '—', '˜', '™', 'š', '›', 'œ', '\u{9d}', 'ž', 'Ÿ',
];

/// The encoding of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Encoding {
    /// UTF-8 without a byte order mark.
    Utf8,
    /// UTF-8 with a byte order mark.
    MarkedUtf8,
    /// UTF-16 or UTF-32, in either byte order.
    Wide,
    /// The guess for bytes that are not valid UTF-8.
    Windows1252,
}

/// The text of a file.
#[derive(Clone, PartialEq, Eq, derive_more::Debug)]
#[debug("Decoded({encoding:?})")] // The text may have secrets.
#[non_exhaustive]
pub struct Decoded {
    /// The text, without a byte order mark.
    pub text: String,
    /// The encoding that the file has.
    pub encoding: Encoding,
}

impl Decoded {
    /// The warning for a file whose encoding is a guess.
    pub fn warning(&self) -> Option<&'static str> {
        let is_guess = self.encoding == Encoding::Windows1252;
        is_guess.then_some("the file is not UTF-8, and is read as Windows-1252; save it as UTF-8")
    }
}

/// Converts the content of a file to text.
pub fn decode(content: &[u8]) -> Decoded {
    let (text, encoding) = match content {
        [0xff, 0xfe, 0, 0, ..] => (utf32(content, u32::from_le_bytes), Encoding::Wide),
        [0, 0, 0xfe, 0xff, ..] => (utf32(content, u32::from_be_bytes), Encoding::Wide),
        // Without a mark, the zero bytes of the first two characters show the byte order.
        [0xff, 0xfe, ..] | [1..=255, 0, 1..=255, 0, ..] => {
            (utf16(content, u16::from_le_bytes), Encoding::Wide)
        }
        [0xfe, 0xff, ..] | [0, 1..=255, 0, 1..=255, ..] => {
            (utf16(content, u16::from_be_bytes), Encoding::Wide)
        }
        _ => match str::from_utf8(content) {
            Ok(text) if text.starts_with('\u{feff}') => (text.to_owned(), Encoding::MarkedUtf8),
            Ok(text) => (text.to_owned(), Encoding::Utf8),
            Err(_) => (windows_1252(content), Encoding::Windows1252),
        },
    };
    Decoded { text: text.trim_start_matches('\u{feff}').to_owned(), encoding }
}

fn utf16(content: &[u8], unit: fn([u8; 2]) -> u16) -> String {
    let units = content.as_chunks().0.iter().copied().map(unit);
    char::decode_utf16(units).map(|it| it.unwrap_or(char::REPLACEMENT_CHARACTER)).collect()
}

fn utf32(content: &[u8], unit: fn([u8; 4]) -> u32) -> String {
    let units = content.as_chunks().0.iter().copied().map(unit);
    units.map(|it| char::from_u32(it).unwrap_or(char::REPLACEMENT_CHARACTER)).collect()
}

/// Keeps the parts that are valid UTF-8, because two editors may have written one file.
fn windows_1252(content: &[u8]) -> String {
    let character = |&byte: &u8| match byte {
        0x80..=0x9f => WINDOWS_1252[usize::from(byte - 0x80)],
        _ => char::from(byte),
    };
    let mut text = String::with_capacity(content.len());
    for chunk in content.utf8_chunks() {
        text.push_str(chunk.valid());
        text.extend(chunk.invalid().iter().map(character));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_encoding_gives_the_same_text() {
        for (content, encoding) in [
            ("aü€".as_bytes(), Encoding::Utf8),
            ("\u{feff}aü€".as_bytes(), Encoding::MarkedUtf8),
            (b"\xff\xfea\0\xfc\0\xac\x20", Encoding::Wide),
            (b"\xfe\xff\0a\0\xfc\x20\xac", Encoding::Wide),
            (b"a\0\xfc\0\xac\x20", Encoding::Wide),
            (b"\0a\0\xfc\x20\xac", Encoding::Wide),
            (b"\xff\xfe\0\0a\0\0\0\xfc\0\0\0\xac\x20\0\0", Encoding::Wide),
            (b"\0\0\xfe\xff\0\0\0a\0\0\0\xfc\0\0\x20\xac", Encoding::Wide),
            (b"a\xfc\x80", Encoding::Windows1252),
            (b"a\xc3\xbc\x80", Encoding::Windows1252),
        ] {
            assert_eq!(decode(content), Decoded { text: "aü€".into(), encoding }, "{content:?}");
        }
    }
}
