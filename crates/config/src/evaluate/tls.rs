//! The settings for TLS on the HTTP listeners.

use std::path::Path;
use std::time::UNIX_EPOCH;

use serfdom_support::exposure::exposure_warning;

use crate::certificate;
use crate::certificate::{CERT_FILE, Certificate, KEY_FILE};
use crate::collector::Collector;

/// Reads the certificate and its key. `None` if they are not set, or after an error.
pub(super) fn server_config(collector: &mut Collector) -> Option<Certificate> {
    let cert_file: String = collector.values().get(CERT_FILE);
    let key_file: String = collector.values().get(KEY_FILE);
    if cert_file.is_empty() && key_file.is_empty() {
        return None;
    }

    if cert_file.is_empty() || key_file.is_empty() {
        let (set, missing) = if key_file.is_empty() { (CERT_FILE, KEY_FILE) } else { (KEY_FILE, CERT_FILE) };
        let remedy = "set both; they may name the same file";
        if collector.is_complete() {
            collector.reject(set, format!("TLS also needs '{missing}'"), remedy);
        }
        return None;
    }

    if !collector.values().is_set("http_addr") && !collector.values().is_set("consul_addr") {
        collector.warn(CERT_FILE, "has no effect without 'http_addr' or 'consul_addr'");
    }

    match certificate::load(Path::new(&cert_file), Path::new(&key_file)) {
        Ok(config) => {
            if let Some(text) = exposure_warning(Path::new(&key_file)) {
                collector.warn(KEY_FILE, text);
            }
            if UNIX_EPOCH.elapsed().unwrap_or_default().as_secs() > config.not_after {
                collector.warn(
                    CERT_FILE,
                    format!(
                        "the certificate in {cert_file} has expired, so clients will reject it; renew it"
                    ),
                );
            }
            Some(config)
        }
        Err(error) => {
            collector.reject(error.setting(), format!("Invalid TLS file: {error}"), error.remedy());
            None
        }
    }
}
