//! Filters for text.

use base64ct::{Base64, Encoding};
use minijinja::Error;
use serfdom::text::is_blank;

use super::invalid;

pub(super) fn quote(text: String) -> String {
    format!("\"{}\"", text.replace('\\', r"\\").replace('"', "\\\""))
}

pub(super) fn shell_quote(text: String) -> String {
    format!("'{}'", text.replace('\'', r"'\''"))
}

pub(super) fn b64encode(text: String) -> String {
    Base64::encode_string(text.as_bytes())
}

pub(super) fn b64decode(text: String) -> Result<String, Error> {
    // `base64` breaks its output into lines.
    let encoded = text.replace(is_blank, "");
    let bytes =
        Base64::decode_vec(&encoded).map_err(|_| invalid("b64decode: the value is not base64".into()))?;
    String::from_utf8(bytes).map_err(|_| invalid("b64decode: the result is not UTF-8".into()))
}

pub(super) fn basename(path: String) -> String {
    path.rsplit('/').next().unwrap_or_default().to_owned()
}

pub(super) fn dirname(path: String) -> String {
    let Some(last_slash) = path.rfind('/') else { return String::new() };

    let directory = &path[..=last_slash];
    match directory.trim_end_matches('/') {
        "" => directory.to_owned(),
        trimmed => trimmed.to_owned(),
    }
}
