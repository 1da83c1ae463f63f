//! Draws as SVG how an event and a failure spread: the share of the members over the time.

use serfdom_sim::measure::{Run, Spread};

const WIDTH: f64 = 760.0;
const HEIGHT: f64 = 440.0;
/// The edges of the area with the curves, in pixels.
const LEFT: f64 = 70.0;
const RIGHT: f64 = 590.0;
const TOP: f64 = 50.0;
const BOTTOM: f64 = 380.0;
/// Shorter times are drawn as this one, in seconds. A logarithmic axis has no zero.
const SECONDS_MIN: f64 = 1e-6;

struct Curve {
    label: &'static str,
    colour: &'static str,
    /// The mean time in seconds until 0 (the first member), 1, 2 … 100 % are reached. It ends where a run timed out.
    seconds: Vec<f64>,
}

/// The time axis. It is logarithmic, because an event is much faster than the detection of a failure.
struct TimeAxis {
    /// The powers of ten at its two ends.
    first: i32,
    last: i32,
}

pub(super) fn svg(title: &str, runs: &[Run]) -> String {
    let curves = [
        Curve {
            label: "event received",
            colour: "#0072b2",
            seconds: mean_times(runs, |run| &run.measured.event),
        },
        Curve {
            label: "out of rotation",
            colour: "#009e73",
            seconds: mean_times(runs, |run| &run.out_of_rotation),
        },
        Curve {
            label: "failure detected",
            colour: "#d55e00",
            seconds: mean_times(runs, |run| &run.measured.crash),
        },
    ];
    let axis = TimeAxis::around(&curves);

    let mut elements = vec![
        format!("<title>{}</title>", escape(title)),
        r#"<rect width="100%" height="100%" fill="white"/>"#.to_owned(),
        format!(r#"<text x="{LEFT}" y="28" font-size="16">{}</text>"#, escape(title)),
    ];
    elements.extend(grid(&axis));

    for (curve, legend) in curves.iter().zip([TOP + 10.0, TOP + 34.0, TOP + 58.0]) {
        let Curve { label, colour, seconds } = curve;
        let point = |(percent, &seconds)| format!("{:.1},{:.1}", axis.x(seconds), y(percent));
        let points = (0..).zip(seconds).map(point).collect::<Vec<_>>().join(" ");
        let stroke = format!(r#"fill="none" stroke="{colour}" stroke-width="2""#);

        elements.push(format!(r#"<polyline points="{points}" {stroke}/>"#));
        elements.push(format!(r#"<path d="M{} {legend}h22" {stroke}/>"#, RIGHT + 16.0));
        elements.push(text(RIGHT + 44.0, legend + 4.0, "start", label));
    }

    let attributes = format!(r#"viewBox="0 0 {WIDTH} {HEIGHT}" font-family="sans-serif" font-size="12""#);
    format!("<svg xmlns=\"http://www.w3.org/2000/svg\" {attributes}>\n{}\n</svg>\n", elements.join("\n"))
}

fn mean_times(runs: &[Run], spread: fn(&Run) -> &Spread) -> Vec<f64> {
    let mean = |percent: u8| {
        let sum: Option<f64> = runs.iter().map(|run| spread(run).until(f64::from(percent) / 100.0)).sum();
        Some((sum? / runs.len() as f64).max(SECONDS_MIN))
    };
    (0..=100).map_while(mean).collect()
}

impl TimeAxis {
    fn around(curves: &[Curve]) -> Self {
        let powers =
            curves.iter().flat_map(|curve| &curve.seconds).map(|seconds| seconds.log10().floor() as i32);
        Self { first: powers.clone().min().unwrap_or(0), last: powers.max().unwrap_or(0) + 1 }
    }

    fn x(&self, seconds: f64) -> f64 {
        let share = (seconds.log10() - f64::from(self.first)) / f64::from(self.last - self.first);
        LEFT + share * (RIGHT - LEFT)
    }
}

fn y(percent: u8) -> f64 {
    BOTTOM - f64::from(percent) / 100.0 * (BOTTOM - TOP)
}

/// The lines and labels of both axes.
fn grid(axis: &TimeAxis) -> Vec<String> {
    let mut elements = Vec::new();

    for power in axis.first..=axis.last {
        let seconds = 10_f64.powi(power);
        let decimals = usize::try_from(-power).unwrap_or(0);
        let x = axis.x(seconds);
        elements.push(format!(r#"<path d="M{x:.1} {TOP}V{BOTTOM}" stroke="lightgray"/>"#));
        elements.push(text(x, BOTTOM + 18.0, "middle", &format!("{seconds:.decimals$}")));
    }
    elements.push(text(LEFT.midpoint(RIGHT), BOTTOM + 42.0, "middle", "seconds"));

    for percent in (0..=100).step_by(25) {
        let y = y(percent);
        elements.push(format!(r#"<path d="M{LEFT} {y:.1}H{RIGHT}" stroke="lightgray"/>"#));
        elements.push(text(LEFT - 8.0, y + 4.0, "end", &percent.to_string()));
    }
    let label = text(-TOP.midpoint(BOTTOM), 22.0, "middle", "% of the nodes");
    elements.push(format!(r#"<g transform="rotate(-90)">{label}</g>"#));

    elements
}

fn text(x: f64, y: f64, anchor: &str, content: &str) -> String {
    format!(r#"<text x="{x:.1}" y="{y:.1}" text-anchor="{anchor}">{}</text>"#, escape(content))
}

fn escape(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;")
}
