//! Tests of the protocol through its public API. Each module has the name of the module that it tests.

mod coordinate;
mod serf;
mod support;
mod swim;
mod wire;
