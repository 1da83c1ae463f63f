//! Writes the log of each agent in this process to a file of its own. An agent is recognized by its threads.

use std::cell::RefCell;
use std::fs::File;
use std::io::Write;
use std::sync::{Arc, Once};

use log::{Level, LevelFilter, Log, Metadata, Record};

thread_local!(static FILE: RefCell<Option<Arc<File>>> = const { RefCell::new(None) });

/// Sends the records of the current thread to a file, as `[WARN] agent.http: text`.
pub(super) fn attach(file: Arc<File>) {
    static INSTALL: Once = Once::new();
    INSTALL.call_once(|| {
        log::set_logger(&Logger).expect("no agent has installed a logger");
        log::set_max_level(LevelFilter::Debug);
    });

    FILE.set(Some(file));
}

struct Logger;

impl Log for Logger {
    fn enabled(&self, _: &Metadata<'_>) -> bool {
        true
    }

    fn log(&self, record: &Record<'_>) {
        let Some(file) = FILE.with_borrow(Option::clone) else { return };

        let level = if record.level() == Level::Error { "ERR" } else { record.level().as_str() };
        let line = format!("[{level}] {}: {}\n", record.target(), record.args());
        file.as_ref().write_all(line.as_bytes()).expect("the log is written");
    }

    fn flush(&self) {}
}
