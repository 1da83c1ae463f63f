//! The text of a template, with that of the files which it includes.
//!
//! An included file is pasted in when the template is read. So the engine and all searches for mistakes see one text, and
//! no value from the cluster can choose a file.

use std::io::ErrorKind::NotFound;
use std::ops::Range;
use std::path::{Path, PathBuf};

use minijinja::Error;
use minijinja::machinery::{Span, Token, tokenize};
use minijinja::syntax::SyntaxConfig;
use serde::{Deserialize, Serialize};
use serfdom_support::files;
use serfdom_support::text::{os_error, printable};

use crate::limits::{INCLUDE_DEPTH_MAX, INCLUDES_MAX, SOURCE_MAX};

/// These take the place of the words in an `include` tag, around the file's text. `with` keeps the file's variables to
/// itself. The line breaks print nothing, and give each line a single origin.
const OPENING: &str = "with -%}\n{# #}\n";
const CLOSING: &str = "{%+ endwith\n";

#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize)]
pub(crate) struct Source {
    pub(crate) path: String,
    pub(crate) text: String,
    /// In the order of the text.
    origins: Vec<Origin>,
    pub(crate) uses_round_trips: bool,
    /// What is wrong for any data.
    pub(crate) mistakes: Option<String>,
}

/// From the line `start` of the whole text on, the lines are those of this file from `line` on.
#[derive(Clone, Debug, PartialEq, Deserialize, Serialize)]
struct Origin {
    start: usize,
    path: String,
    line: usize,
}

/// An `include` tag.
struct Include {
    name: String,
    ignores_missing: bool,
    /// The bytes between its delimiters.
    words: Range<usize>,
    line: usize,
}

impl Source {
    pub(crate) fn read(path: &str) -> Result<Self, String> {
        let text = read_text(path)?;
        if text.trim().is_empty() {
            return Err(format!("{path} is empty"));
        }

        let source = Self { path: path.to_owned(), ..Self::default() };
        let open_files = Vec::from_iter(Path::new(path).canonicalize());
        let mut reader = Reader { source, open_files, breaks: 0, includes: 0 };
        reader.add_file(path, &text)?;
        Ok(reader.source)
    }

    /// A template cannot call a function without its name in the text.
    pub(crate) fn mentions(&self, word: &str) -> bool {
        self.text.contains(word)
    }

    /// The paths of the template and of what it includes. Some are repeated.
    pub(crate) fn files(&self) -> impl Iterator<Item = &str> {
        self.origins.iter().map(|origin| origin.path.as_str())
    }

    /// Where a line of the whole text comes from, as `FILE:LINE`.
    pub(crate) fn place(&self, line: usize) -> String {
        match self.origins.iter().rfind(|origin| origin.start <= line) {
            Some(origin) => format!("{}:{}", origin.path, origin.line + line - origin.start),
            None => self.path.clone(),
        }
    }
}

pub(crate) fn syntax() -> SyntaxConfig {
    let mut syntax = SyntaxConfig::builder();
    syntax
        .trim_blocks(true)
        .lstrip_blocks(true)
        .keep_trailing_newline(true)
        .build()
        .expect("the usual delimiters")
}

fn read_text(path: &str) -> Result<String, String> {
    let file = files::read_text(path.as_ref()).map_err(|error| error.to_string())?;
    // A guessed encoding would change the characters in the result.
    if file.encoding == serfdom::text::Encoding::Windows1252 {
        return Err(format!("{path} is not UTF-8; save it as UTF-8"));
    }
    Ok(file.text)
}

struct Reader {
    source: Source,
    /// The real paths of the files that are being added, the outermost first.
    open_files: Vec<PathBuf>,
    /// The line breaks in the text so far.
    breaks: usize,
    /// The `include` tags so far.
    includes: usize,
}

impl Reader {
    fn add_file(&mut self, path: &str, text: &str) -> Result<(), String> {
        self.continue_at(path, 1);
        let mut copied = 0;

        for include in includes_in(path, text)? {
            self.add_text(&text[copied..include.words.start])?;
            self.add_text(OPENING)?;

            let refusal = |cause| {
                printable(&format!("{path}:{}: cannot include '{}': {cause}", include.line, include.name))
            };
            if let Some((included, content)) = self.open(&include).map_err(refusal)? {
                self.add_file(&included, &content)?;
                self.open_files.pop();
            }

            // A brace would form a delimiter with the one that follows.
            if self.source.text.ends_with('{') {
                self.add_text("{ '{' }}")?;
            }
            self.add_text(CLOSING)?;
            self.continue_at(path, include.line + text[include.words.clone()].matches('\n').count());
            copied = include.words.end;
        }
        self.add_text(&text[copied..])
    }

    /// The path and the text of an included file. `None` if it may be missing, and is.
    fn open(&mut self, include: &Include) -> Result<Option<(String, String)>, String> {
        self.includes += 1;
        if self.includes > INCLUDES_MAX || self.open_files.len() > INCLUDE_DEPTH_MAX {
            return Err(format!("the limit is {INCLUDES_MAX} includes in {INCLUDE_DEPTH_MAX} levels"));
        }

        // The template may be a link into a repository, where the other files are.
        let template = Path::new(&self.source.path).canonicalize().map_err(|error| os_error(&error))?;
        let directory = files::directory_of(&template);
        let path = directory.join(&include.name);
        let real = match path.canonicalize() {
            Err(error) if error.kind() == NotFound && include.ignores_missing => return Ok(None),
            real => real.map_err(|error| format!("{}: {}", path.display(), os_error(&error)))?,
        };

        if !real.starts_with(directory) {
            return Err(format!(
                "it is outside the template's directory; move it to {}",
                directory.display()
            ));
        }
        if !real.is_file() {
            return Err("it is not a regular file".into());
        }
        if self.open_files.contains(&real) {
            return Err("it would include itself without end".into());
        }

        let path = path.display().to_string();
        let text = read_text(&path)?;
        self.open_files.push(real);
        Ok(Some((path, text)))
    }

    fn continue_at(&mut self, path: &str, line: usize) {
        self.source.origins.push(Origin { start: self.breaks + 1, path: path.to_owned(), line });
    }

    fn add_text(&mut self, text: &str) -> Result<(), String> {
        if self.source.text.len() + text.len() > SOURCE_MAX {
            return Err(format!(
                "{}: with its includes, it is larger than {} MiB",
                self.source.path,
                SOURCE_MAX >> 20
            ));
        }
        self.breaks += text.matches('\n').count();
        self.source.text.push_str(text);
        Ok(())
    }
}

/// The engine's own lexer skips the tags in comments, in strings and in `raw` blocks.
fn includes_in(path: &str, text: &str) -> Result<Vec<Include>, String> {
    let invalid = |error: Error| {
        let detail = printable(error.detail().unwrap_or_default());
        format!("{path}:{}: {}: {detail}", error.line().unwrap_or(1), error.kind())
    };

    let mut includes = Vec::new();
    let mut tokens = tokenize(text, false, syntax());
    let mut is_tag_start = false;
    while let Some((token, span)) = tokens.next().transpose().map_err(invalid)? {
        if is_tag_start && matches!(token, Token::Ident("include")) {
            includes.push(Include::read(span, &mut tokens).ok_or_else(|| {
                let line = span.start_line;
                format!("{path}:{line}: write one file's name in quotes, as in {{% include \"common.j2\" %}}")
            })?);
        }
        is_tag_start = matches!(token, Token::BlockStart);
    }
    Ok(includes)
}

impl Include {
    /// Reads the rest of a tag whose first word is at `keyword`.
    fn read<'a>(
        keyword: Span,
        tokens: &mut impl Iterator<Item = Result<(Token<'a>, Span), Error>>,
    ) -> Option<Self> {
        let mut next = || tokens.next()?.ok();
        let name = match next()?.0 {
            Token::Str(name) => name.to_owned(),
            Token::String(name) => name.into(),
            _ => return None,
        };

        let mut end = next()?;
        let ignores_missing =
            matches!(end.0, Token::Ident("ignore")) && matches!(next()?.0, Token::Ident("missing"));
        if ignores_missing {
            end = next()?;
        }

        let (Token::BlockEnd, end) = end else { return None };
        let words = keyword.start_offset as usize..end.start_offset as usize;
        Some(Self { name, ignores_missing, words, line: keyword.start_line.into() })
    }
}
