//! Templates and the files that they write.
