//! International host names in their ASCII form (RFC 3492). The tables of Unicode are left out for their size, so a
//! name has to be in its usual, composed form.

const DIGITS: &[u8; 36] = b"abcdefghijklmnopqrstuvwxyz0123456789";
const BASE: usize = DIGITS.len();
/// The range of the threshold below which a digit ends a number.
const THRESHOLD_MIN: usize = 1;
const THRESHOLD_MAX: usize = 26;
/// Maximum length of a label in DNS.
const LABEL_MAX: usize = 63;

/// `None` if a label is too long.
pub(crate) fn to_ascii(name: &str) -> Option<String> {
    let name: String = name.chars().map(narrow).flat_map(char::to_lowercase).collect();
    let labels: Option<Vec<_>> = name.split('.').map(encode_label).collect();
    Some(labels?.join("."))
}

/// Keyboards for Chinese and Japanese type wide forms of the ASCII characters.
fn narrow(character: char) -> char {
    match character {
        '。' => '.',
        '！'..='～' => char::from((u32::from(character) - 0xfee0) as u8),
        _ => character,
    }
}

fn encode_label(label: &str) -> Option<String> {
    if label.is_ascii() {
        return Some(label.to_owned());
    }
    let points: Vec<usize> = label.chars().map(|it| it as usize).collect();
    if points.len() > LABEL_MAX {
        return None;
    }

    let plain: String = label.chars().filter(char::is_ascii).collect();
    let mut encoded = format!("xn--{plain}{}", if plain.is_empty() { "" } else { "-" });

    // Each number says how far a decoder has to advance, through all places for each code point, to insert the next.
    let (mut done, mut floor, mut distance, mut bias) = (plain.len(), 0x80, 0, 72);
    while let Some(&next) = points.iter().filter(|point| **point >= floor).min() {
        distance += (next - floor) * (done + 1);
        for &point in &points {
            distance += usize::from(point < next);
            if point == next {
                push_number(&mut encoded, distance, bias);
                bias = next_bias(distance / if done == plain.len() { 700 } else { 2 }, done + 1);
                (done, distance) = (done + 1, 0);
            }
        }
        (floor, distance) = (next + 1, distance + 1);
    }
    Some(encoded)
}

fn push_number(encoded: &mut String, mut number: usize, bias: usize) {
    for place in 1_usize.. {
        let threshold = (place * BASE).saturating_sub(bias).clamp(THRESHOLD_MIN, THRESHOLD_MAX);
        let Some(rest) = number.checked_sub(threshold) else { break };
        encoded.push(DIGITS[threshold + rest % (BASE - threshold)].into());
        number = rest / (BASE - threshold);
    }
    encoded.push(DIGITS[number].into());
}

fn next_bias(damped: usize, length: usize) -> usize {
    let (mut distance, mut bias) = (damped + damped / length, 0);
    while distance > (BASE - THRESHOLD_MIN) * THRESHOLD_MAX / 2 {
        distance /= BASE - THRESHOLD_MIN;
        bias += BASE;
    }
    bias + BASE * distance / (distance + 38)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn international_names_get_their_ascii_form() {
        for (name, wanted) in [
            ("München.test", "xn--mnchen-3ya.test"),
            ("ñandú-café.test", "xn--and-caf-hya8dze.test"),
            ("пример.испытание", "xn--e1afmkfd.xn--80akhbyknj4f"),
            ("例え。テスト", "xn--r8jz45g.xn--zckzah"),
            ("ｌocalhost", "localhost"),
        ] {
            assert_eq!(to_ascii(name).as_deref(), Some(wanted));
        }
        assert_eq!(to_ascii(&"ü".repeat(LABEL_MAX + 1)), None);
    }
}
