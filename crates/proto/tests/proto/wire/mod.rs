//! The wire formats: bytes captured from Go programs (`testdata/`), known encodings, and properties of arbitrary bytes.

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
mod tags;
mod tolerance;
mod values;
