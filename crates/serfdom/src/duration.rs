//! Durations in the format of Go, as in configuration files: `300ms`, `1h15m0.5s`, `-2m`.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use serfdom_proto::text::go_duration;

/// A signed duration in nanoseconds, as written in configuration files and flags. Negative values are accepted
/// because existing files may contain them. [`GoDuration::to_std`] turns them into zero.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct GoDuration(i64);

/// An invalid duration. The message is that of Go.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("time: {0}")]
pub struct DurationError(String);

const MICROSECOND: u64 = 1_000;
const MILLISECOND: u64 = 1_000 * MICROSECOND;
const SECOND: u64 = 1_000 * MILLISECOND;
const MINUTE: u64 = 60 * SECOND;
const HOUR: u64 = 60 * MINUTE;

impl GoDuration {
    /// Creates a duration from nanoseconds.
    pub const fn from_nanos(nanos: i64) -> Self {
        Self(nanos)
    }

    /// The duration in nanoseconds.
    pub const fn as_nanos(self) -> i64 {
        self.0
    }

    /// Converts to a [`Duration`]. A negative duration becomes zero.
    pub const fn to_std(self) -> Duration {
        if self.0 < 0 { Duration::ZERO } else { Duration::from_nanos(self.0.unsigned_abs()) }
    }
}

impl From<Duration> for GoDuration {
    fn from(time: Duration) -> Self {
        Self(i64::try_from(time.as_nanos()).unwrap_or(i64::MAX))
    }
}

impl FromStr for GoDuration {
    type Err = DurationError;

    fn from_str(text: &str) -> Result<Self, DurationError> {
        let error = |problem: &str| DurationError(format!("{problem} duration {}", quoted(text)));
        let mut rest = text.strip_prefix(['-', '+']).unwrap_or(text);
        if rest == "0" {
            return Ok(Self(0));
        }
        if rest.is_empty() {
            return Err(error("invalid"));
        }
        let mut total: i128 = 0;
        while !rest.is_empty() {
            let (whole, tail) = split_digits(rest);
            let (fraction, tail) = tail.strip_prefix('.').map_or(("", tail), split_digits);
            if whole.is_empty() && fraction.is_empty() {
                return Err(error("invalid"));
            }
            let unit_len = tail.find(|c: char| c == '.' || c.is_ascii_digit()).unwrap_or(tail.len());
            let scale = match &tail[..unit_len] {
                "ns" => 1,
                // The micro sign and the Greek letter mu look alike, and both are in use.
                "us" | "\u{b5}s" | "\u{3bc}s" => MICROSECOND,
                "ms" => MILLISECOND,
                "s" => SECOND,
                "m" => MINUTE,
                "h" => HOUR,
                "" => return Err(error("missing unit in")),
                unit => return Err(error(&format!("unknown unit {} in", quoted(unit)))),
            };
            total = total.saturating_add(scaled(whole, fraction, scale).ok_or_else(|| error("invalid"))?);
            rest = &tail[unit_len..];
        }
        let total = if text.starts_with('-') { -total } else { total };
        i64::try_from(total).map(Self).map_err(|_| error("invalid"))
    }
}

/// Splits a text after its leading digits.
fn split_digits(text: &str) -> (&str, &str) {
    text.split_at(text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len()))
}

/// `whole.fraction` times `scale`, truncated to nanoseconds. `None` if the number is too large.
fn scaled(whole: &str, fraction: &str, scale: u64) -> Option<i128> {
    let number = |digits: &str| if digits.is_empty() { Some(0) } else { digits.parse::<u64>().ok() };
    // Digits after the 13th decimal place are below a nanosecond in every unit.
    let fraction = &fraction[..fraction.len().min(15)];
    let parts = i128::from(number(fraction)?) * i128::from(scale) / 10_i128.pow(fraction.len() as u32);
    Some(i128::from(number(whole)?) * i128::from(scale) + parts)
}

impl fmt::Display for GoDuration {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let sign = if self.0 < 0 { "-" } else { "" };
        write!(f, "{sign}{}", go_duration(Duration::from_nanos(self.0.unsigned_abs())))
    }
}

/// Quotes a text as Go does: bytes that are not printable ASCII become `\x` escapes.
fn quoted(text: &str) -> String {
    let escape = |byte| match byte {
        b'"' | b'\\' => format!("\\{}", char::from(byte)),
        b' '..=0x7f => char::from(byte).to_string(),
        _ => format!("\\x{byte:02x}"),
    };
    format!("\"{}\"", text.bytes().map(escape).collect::<String>())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_units_and_combinations_are_parsed() {
        for (text, nanos) in [
            ("0", 0),
            ("-0", 0),
            ("0s", 0),
            ("5s", 5 * SECOND as i64),
            ("+5s", 5 * SECOND as i64),
            ("-5s", -5 * SECOND as i64),
            ("1h2m3.5s", 3_723_500_000_000),
            ("100ms", 100_000_000),
            ("250us", 250_000),
            ("250\u{b5}s", 250_000),
            ("250\u{3bc}s", 250_000),
            ("7ns", 7),
            ("1.5h", 5_400_000_000_000),
            (".5s", 500_000_000),
            ("5.s", 5_000_000_000),
            ("1m0.5s", 60_500_000_000),
            ("1s1s", 2_000_000_000),
            ("0.1234567891s", 123_456_789),
            ("0.3333333333333333333h", 1_199_999_999_999),
            ("2562047h47m16.854775807s", i64::MAX),
            ("-2562047h47m16.854775808s", i64::MIN),
        ] {
            assert_eq!(text.parse(), Ok(GoDuration(nanos)), "{text}");
        }
    }

    #[test]
    fn invalid_durations_are_rejected_with_messages_of_go() {
        for (text, message) in [
            ("", r#"time: invalid duration """#),
            ("abc", r#"time: invalid duration "abc""#),
            ("-", r#"time: invalid duration "-""#),
            (".s", r#"time: invalid duration ".s""#),
            ("1 s", r#"time: unknown unit " s" in duration "1 s""#),
            ("5", r#"time: missing unit in duration "5""#),
            ("1h5", r#"time: missing unit in duration "1h5""#),
            ("1.2.3s", r#"time: missing unit in duration "1.2.3s""#),
            ("5d", r#"time: unknown unit "d" in duration "5d""#),
            ("5s-3s", r#"time: unknown unit "s-" in duration "5s-3s""#),
            ("\"\u{e9}", r#"time: invalid duration "\"\xc3\xa9""#),
            ("2562047h47m16.854775808s", r#"time: invalid duration "2562047h47m16.854775808s""#),
            ("99999999999999999999s", r#"time: invalid duration "99999999999999999999s""#),
        ] {
            let error = text.parse::<GoDuration>().expect_err(text);
            assert_eq!(error.to_string(), message);
        }
    }

    #[test]
    fn displayed_duration_parses_to_same_value() {
        for (nanos, text) in [
            (0, "0s"),
            (7, "7ns"),
            (250_000, "250\u{b5}s"),
            (1_100_000, "1.1ms"),
            (SECOND as i64, "1s"),
            (-1_500_000_000, "-1.5s"),
            (60_500_000_000, "1m0.5s"),
            (5_400_000_000_000, "1h30m0s"),
            (i64::MIN, "-2562047h47m16.854775808s"),
        ] {
            assert_eq!(GoDuration(nanos).to_string(), text);
            assert_eq!(text.parse(), Ok(GoDuration(nanos)));
        }
        assert_eq!(GoDuration(-5).to_std(), Duration::ZERO);
    }
}
