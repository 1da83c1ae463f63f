//! Helpers that do not depend on an agent: text, files, the shell, the log, and the operating system.

pub(crate) mod exposure;
pub(crate) mod files;
pub(crate) mod hints;
pub(crate) mod journal;
pub(crate) mod json;
pub(crate) mod kept_sockets;
pub(crate) mod logging;
pub(crate) mod platform;
pub(crate) mod shell;
pub(crate) mod text;

pub(crate) use serfdom_client::remote::duration_text;
