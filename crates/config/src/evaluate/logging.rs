//! The settings of the log: level, format and syslog.

use log::Level;
use serfdom_support::logging::syslog::{Syslog, SyslogError};
use serfdom_support::logging::{parse_level, syslog};
use serfdom_support::text::list;

use crate::collector::Collector;
use crate::diagnostic::{Fault, Kind};
use crate::settings::Settings;

pub(super) fn level(collector: &mut Collector, settings: &Settings) -> Level {
    match parse_level(&settings.log_level) {
        Ok(level) => level,
        Err(error) => {
            collector.report_fault(Fault::LogLevel, Kind::Value, "log_level", error, "");
            Level::Info
        }
    }
}

/// Whether the format is JSON instead of text.
pub(super) fn is_json(collector: &mut Collector, settings: &Settings) -> bool {
    let format = &settings.log_format;
    let is_json = format.eq_ignore_ascii_case("json");

    if !is_json && !format.eq_ignore_ascii_case("text") {
        let text = format!("Invalid log format: {format}. Valid log formats are: [text json]");
        collector.reject("log_format", text, "");
    }
    is_json
}

pub(super) fn validate_syslog(collector: &mut Collector, settings: &Settings) {
    if !settings.enable_syslog {
        return;
    }

    match Syslog::connect(&settings.syslog_facility, &syslog::SOCKETS) {
        Ok(_) => {}
        Err(error @ SyslogError::Facility(_)) => {
            let names = list(syslog::FACILITIES.iter().filter(|name| !name.is_empty()));
            collector.reject("syslog_facility", error, &format!("name one of {names}"));
        }
        Err(error) => {
            let remedy =
                "no log daemon listens at /dev/log: start one, or remove -syslog and 'enable_syslog'";
            collector.reject("enable_syslog", error, remedy);
        }
    }
}
