//! The page for Prometheus, in its text format 0.0.4.

use std::fmt::{Display, Write};

use serfdom::proto::swim::Histogram;

use super::Reading;
use super::table::{Labels, SERIES, Value};

pub(crate) const CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

pub(super) fn page(reading: &Reading) -> String {
    let mut page = Page(String::new());
    let mut family = "";
    for series in SERIES.iter().filter(|series| !series.name.is_empty()) {
        let name = series.name;
        if name != family {
            let (help, kind) = (series.help, series.value.kind());
            let _ = writeln!(page.0, "# HELP {name} {help}\n# TYPE {name} {kind}");
            family = name;
        }
        let labels: Labels =
            series.labels.into_iter().flatten().map(|(name, value)| (name, value.into())).collect();
        match series.value {
            Value::Counter(value) | Value::Gauge(value) => page.sample(name, &labels, value(reading)),
            Value::Seconds(value) => page.sample(name, &labels, value(reading).as_secs_f64()),
            Value::Histogram(value) => page.histogram(name, &labels, value(reading)),
            Value::Counters(values) | Value::Gauges(values) => {
                values(reading).iter().for_each(|(labels, value)| page.sample(name, labels, value));
            }
            Value::Histograms(values) => {
                values(reading).iter().for_each(|(labels, value)| page.histogram(name, labels, value));
            }
        }
    }
    page.0
}

impl Value {
    fn kind(&self) -> &'static str {
        match self {
            Self::Counter(_) | Self::Seconds(_) | Self::Counters(_) => "counter",
            Self::Gauge(_) | Self::Gauges(_) => "gauge",
            Self::Histogram(_) | Self::Histograms(_) => "histogram",
        }
    }
}

/// The text of the page. Writing to it does not fail.
struct Page(String);

impl Page {
    fn sample(&mut self, name: &str, labels: &Labels, value: impl Display) {
        self.0 += name;
        for (n, (label, value)) in labels.iter().enumerate() {
            let value = value.replace('\\', r"\\").replace('"', "\\\"").replace('\n', r"\n");
            let _ = write!(self.0, "{}{label}=\"{value}\"", if n == 0 { '{' } else { ',' });
        }
        let _ = writeln!(self.0, "{} {value}", if labels.is_empty() { "" } else { "}" });
    }

    fn histogram(&mut self, name: &str, labels: &Labels, histogram: &Histogram) {
        let bounds = Histogram::BOUNDS.iter().map(|micros| (*micros as f64 / 1e6).to_string());
        let mut count = 0;
        for (bound, n) in bounds.chain(["+Inf".to_owned()]).zip(histogram.buckets()) {
            count += n;
            let labels = [&labels[..], &[("le", bound)]].concat();
            self.sample(&format!("{name}_bucket"), &labels, count);
        }
        self.sample(&format!("{name}_sum"), labels, histogram.sum().as_secs_f64());
        self.sample(&format!("{name}_count"), labels, count);
    }
}
