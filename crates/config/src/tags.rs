//! Tags: `KEY=VALUE` on the command line, and the tags file.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use serfdom::text::json::describe;
use serfdom::text::members;
use serfdom_support::files::FileError;
use serfdom_support::{files, json};

use crate::normalize;

type Tags = BTreeMap<String, String>;

/// Parses tags, each as `KEY=VALUE`. The key ends at the first equals sign and must not be empty. The value may be
/// empty. If a key occurs more than once, the last value is used.
///
/// # Errors
///
/// A text has no equals sign, or nothing before it. The error is the text for the operator.
pub fn parse_all<T: AsRef<str>>(texts: impl IntoIterator<Item = T>) -> Result<Tags, String> {
    let parse = |text: T| match text.as_ref().split_once('=') {
        Some((key, value)) if !key.is_empty() => Ok((key.to_owned(), value.to_owned())),
        _ => Err(format!("Invalid tag: '{}'", text.as_ref())),
    };
    texts.into_iter().map(parse).collect()
}

/// The content of a tags file.
#[derive(Debug, Default)]
pub struct TagsFile {
    pub(crate) tags: Tags,
    pub(crate) warnings: Vec<String>,
}

#[derive(Debug, thiserror::Error)]
pub enum TagsFileError {
    #[error("Failed to read tags file: {0}")]
    Read(FileError),
    #[error("Failed to decode tags file: {0}")]
    Decode(String),
    #[error("Failed to write tags file: {0}")]
    Write(FileError),
}

/// Reads the tags from a file. A file that does not exist has none.
pub fn load(path: &Path) -> Result<TagsFile, TagsFileError> {
    let file = match files::read_text(path) {
        Err(error) if error.source.kind() == io::ErrorKind::NotFound => return Ok(TagsFile::default()),
        file => file.map_err(TagsFileError::Read)?,
    };
    let tags = decode(&file.text)?;

    let doubt = normalize::warning("tags", &serde_json::json!(tags));
    let warnings = [file.warning().map(str::to_owned), members::duplicate_warning(&file.text), doubt];
    let warnings = warnings.into_iter().flatten().map(|text| format!("{}: {text}", path.display())).collect();
    Ok(TagsFile { tags, warnings })
}

fn decode(text: &str) -> Result<Tags, TagsFileError> {
    let tags: Option<BTreeMap<String, Option<String>>> =
        serde_json::from_str(text).map_err(|error| TagsFileError::Decode(describe(text, &error)))?;
    Ok(tags.into_iter().flatten().map(|(key, value)| (key, value.unwrap_or_default())).collect())
}

/// Why the content of a file is invalid. A file that cannot be read may be intact, so it has no damage.
pub fn damage(path: &Path) -> Option<TagsFileError> {
    decode(&files::read_text(path).ok()?.text).err()
}

/// Writes the tags to a file; see [`serfdom::files::replace`].
pub fn save(path: &Path, tags: &Tags) -> Result<(), TagsFileError> {
    serfdom::files::replace(path, json::to_string_pretty(tags).as_bytes())
        .map_err(|error| TagsFileError::Write(FileError::of("open", path)(error)))
}

#[cfg(test)]
mod tests {
    use serfdom_testing::Directory;

    use super::*;

    #[test]
    fn tags_need_a_key() {
        for (text, value) in [("a=b", "b"), ("a=", ""), ("a=b=c", "b=c"), ("a= ", " ")] {
            assert_eq!(parse_all([text]).expect(text)["a"], value);
        }
        for text in ["", "=", "=x", "x"] {
            assert_eq!(parse_all([text]), Err(format!("Invalid tag: '{text}'")));
        }
        assert_eq!(parse_all(["a=1", "a=2"]).expect("valid")["a"], "2");
    }

    #[test]
    fn saved_tags_are_loaded() {
        let directory = Directory::new();
        let path = directory.path().join("tags");
        assert!(load(&path).expect("fine").tags.is_empty());
        let tags = parse_all(["role=web", "empty=", "x=<&>"]).expect("valid");
        save(&path, &tags).expect("written");
        let text = std::fs::read_to_string(&path).expect("read");
        assert_eq!(
            text,
            "{\n  \"empty\": \"\",\n  \"role\": \"web\",\n  \"x\": \"\\u003c\\u0026\\u003e\"\n}"
        );
        assert_eq!(load(&path).expect("fine").tags, tags);
    }

    #[test]
    fn invalid_tags_file_is_rejected() {
        let directory = Directory::new();
        for (text, message) in [
            ("[]", "invalid type: sequence, expected a map at line 1 column 0"),
            ("{\"a\": 1}", "invalid type: integer `1`, expected a string at line 1 column 7"),
            ("", "EOF while parsing a value at line 1 column 0: the file is empty"),
            ("{\"a\"", "EOF while parsing an object at line 1 column 4"),
            ("{} {}", "trailing characters at line 1 column 4"),
        ] {
            let path = directory.write("tags", text);
            let error = load(&path).expect_err(text);
            assert_eq!(error.to_string(), format!("Failed to decode tags file: {message}"));
        }
        let error = load(directory.path()).expect_err("a directory");
        assert!(error.to_string().starts_with("Failed to read tags file: "), "{error}");
        let unwritable = directory.path().join("no/tags");
        let error = save(&unwritable, &BTreeMap::new()).expect_err("no directory");
        assert!(error.to_string().starts_with("Failed to write tags file: open "), "{error}");
    }
}
