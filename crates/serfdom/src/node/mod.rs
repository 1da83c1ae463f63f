//! The handles through which a program uses a node.

pub(crate) mod auto_join;
pub(crate) mod error;
pub(crate) mod handle;
pub(crate) mod join;
pub(crate) mod membership;
pub(crate) mod serf;
pub(crate) mod subscription;
