//! Tests of the module: natively, and under Node.js.

mod module;
mod node;
