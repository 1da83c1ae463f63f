//! The two forms of a text. Each function reads one at `offset`, and moves `offset` behind it.

use super::error::{Problem, SyntaxError};

/// A text in double quotes. `${...}` stays as written, also with quotes, backslashes and line breaks in it.
pub(super) fn quoted(source: &str, offset: &mut usize) -> Result<String, SyntaxError> {
    let mut text = Vec::new();
    let mut next = *offset + 1;
    loop {
        match &source.as_bytes()[next..] {
            [] | [b'\n', ..] => {
                return Err(Problem::Unclosed { what: "text", end: "\" on its line" }.at(*offset));
            }
            [b'"', ..] => break,
            [b'\\', rest @ ..] => {
                next += 1 + unescape(rest, &mut text).ok_or_else(|| Problem::Escape.at(next))?
            }
            rest @ [b'$', b'{', ..] => {
                let length =
                    braced_length(rest).ok_or_else(|| Problem::Unclosed { what: "${", end: "}" }.at(next))?;
                text.extend(source[next..next + length].replace("\r\n", "\n").bytes());
                next += length;
            }
            [byte, ..] => {
                text.push(*byte);
                next += 1;
            }
        }
    }

    *offset = next + 1;
    Ok(String::from_utf8_lossy(&text).into_owned())
}

/// The length up to the brace that closes the first one.
fn braced_length(bytes: &[u8]) -> Option<usize> {
    let mut open = 0;
    for (index, byte) in bytes.iter().enumerate() {
        match byte {
            b'{' => open += 1,
            b'}' if open == 1 => return Some(index + 1),
            b'}' => open -= 1,
            _ => {}
        }
    }
    None
}

/// Appends what the bytes after a backslash stand for. Returns how many belong to the escape.
fn unescape(escape: &[u8], text: &mut Vec<u8>) -> Option<usize> {
    const LETTERS: &[u8] = b"abfnrtv\\\"";
    const BYTES: &[u8] = b"\x07\x08\x0c\n\r\t\x0b\\\"";

    let first = *escape.first()?;
    let (digits, radix) = match first {
        b'0'..=b'7' => (0..3, 8),
        b'x' => (1..3, 16),
        b'u' => (1..5, 16),
        b'U' => (1..9, 16),
        _ => {
            text.push(BYTES[LETTERS.iter().position(|letter| *letter == first)?]);
            return Some(1);
        }
    };

    let mut code = 0;
    for digit in escape.get(digits.clone())? {
        code = code * radix + char::from(*digit).to_digit(radix)?;
    }

    if first.eq_ignore_ascii_case(&b'u') {
        let character = char::from_u32(code).unwrap_or(char::REPLACEMENT_CHARACTER);
        text.extend(character.encode_utf8(&mut [0; 4]).bytes());
    } else {
        text.push(code.try_into().ok()?);
    }
    Some(digits.end)
}

/// The lines between `<<WORD` and `WORD`. `<<-WORD` removes the indentation of the last line, if all lines have it.
pub(super) fn heredoc(source: &str, offset: &mut usize) -> Result<String, SyntaxError> {
    let mut lines = source[*offset..].split_inclusive('\n');
    let opening = lines.next().unwrap_or_default();
    let unindents = opening.starts_with("<<-");

    let word = opening["<<".len() + usize::from(unindents)..].trim_end_matches(['\r', '\n']);
    if word.is_empty() || !word.chars().all(|it| it.is_alphanumeric() || it == '_') {
        return Err(Problem::Expected("a word and a line feed after <<, without spaces").at(*offset));
    }

    let start = *offset + opening.len();
    let mut end = start;
    for line in lines {
        if let Some(indentation) = line.trim_end_matches(['\r', '\n']).strip_suffix(word)
            && indentation.trim_ascii().is_empty()
        {
            *offset = end + line.len();
            let body = source[start..end].replace("\r\n", "\n");
            return Ok(if unindents {
                unindented(&body, indentation).unwrap_or(body)
            } else {
                body + indentation
            });
        }
        end += line.len();
    }
    Err(Problem::Unclosed { what: "text", end: "a line with only the word after <<" }.at(*offset))
}

fn unindented(body: &str, indentation: &str) -> Option<String> {
    body.split_inclusive('\n').map(|line| line.strip_prefix(indentation)).collect()
}
