//! Integration tests: bytes captured from Go programs (`testdata/`), known encodings, and properties of
//! arbitrary bytes. All tests are in one binary, which is linked only once.

mod arbitrary;
mod codecs;
mod golden;
mod hostile;
mod json;
mod lzw;
mod packets;
mod properties;
mod serf_messages;
mod streams;
#[path = "../support/mod.rs"]
mod support;
mod tags;
mod tolerance;
mod values;
