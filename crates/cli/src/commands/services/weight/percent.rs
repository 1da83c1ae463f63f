//! Turns percentages of the traffic into the weights of instances.

/// HAProxy's configuration accepts weights up to 256, which is left free to mark [`DNS_UNIT`].
const UNITS_MAX: u16 = 255;
/// HAProxy divides the weight of an SRV record by this, so a service that uses its multiples keeps them.
const DNS_UNIT: u16 = 256;
/// How far a share may miss its percentage, as a fraction of that percentage.
const TOLERANCE: f64 = 0.05;
/// Smaller differences are rounding errors.
pub(super) const EPSILON: f64 = 1e-9;

/// Instances that get a part of the traffic together.
pub(super) struct Group {
    pub(super) percent: f64,
    pub(super) parts: Vec<Part>,
}

/// An instance in its group.
pub(super) struct Part {
    /// Relative to the others in the group.
    pub(super) size: u16,
    /// Whether it would take traffic. If not, it gets a weight for its return, but does not count.
    pub(super) serves: bool,
}

impl Group {
    pub(super) fn serving_size(&self) -> f64 {
        self.parts.iter().filter(|part| part.serves).map(|part| f64::from(part.size)).sum()
    }

    /// The exact percentage of one instance.
    fn percent_of(&self, part: &Part) -> f64 {
        self.percent * f64::from(part.size) / self.serving_size().max(1.0)
    }
}

/// Parses the number before a `%`.
pub(super) fn parse(number: &str) -> Option<f64> {
    let is_decimal = number.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.');
    number.parse().ok().filter(|percent| is_decimal && *percent <= 100.0)
}

/// The factor for new weights, given the current ones.
pub(super) fn unit(mut current: impl Iterator<Item = u16>) -> u16 {
    if current.any(|weight| weight > 0 && weight % DNS_UNIT == 0) { DNS_UNIT } else { 1 }
}

/// The smallest of the closest weights, by group and part. `None` if they miss a percentage. The percentages must add
/// up to 100, and each group with traffic needs a part that serves.
pub(super) fn weights(groups: &[Group]) -> Option<Vec<Vec<u16>>> {
    let exact: Vec<_> = groups
        .iter()
        .map(|group| group.parts.iter().map(|it| group.percent_of(it)).collect::<Vec<_>>())
        .collect();
    let largest =
        groups.iter().zip(&exact).flat_map(|(group, exact)| serving(group, exact)).fold(0.0, f64::max);

    let (mut best, mut least_error) = (None, f64::INFINITY);
    for top in 1..=UNITS_MAX {
        let rounded = |percent: &f64| match *percent > 0.0 {
            true => ((percent / largest * f64::from(top)).round() as u16).clamp(1, UNITS_MAX),
            false => 0,
        };
        let weights: Vec<Vec<u16>> = exact.iter().map(|group| group.iter().map(rounded).collect()).collect();

        if let Some(error) = error(groups, &exact, &weights).filter(|error| error + EPSILON < least_error) {
            (best, least_error) = (Some(weights), error);
        }
    }
    best
}

/// How far the instances are from their exact percentages. `None` if a whole group is beyond the tolerance.
fn error(groups: &[Group], exact: &[Vec<f64>], weights: &[Vec<u16>]) -> Option<f64> {
    let total: f64 = groups.iter().zip(weights).flat_map(|(group, weights)| serving(group, weights)).sum();

    let mut error = 0.0;
    for ((group, exact), weights) in groups.iter().zip(exact).zip(weights) {
        let shares = || serving(group, weights).map(|weight| 100.0 * weight / total);
        if (shares().sum::<f64>() - group.percent).abs() > group.percent * TOLERANCE {
            return None;
        }

        let misses = shares().zip(serving(group, exact)).map(|(share, exact)| (share - exact).abs());
        error += misses.sum::<f64>() / group.percent.max(EPSILON);
    }
    Some(error)
}

/// Of one number for each part, those of the parts that serve.
fn serving<T: Copy + Into<f64>>(group: &Group, numbers: &[T]) -> impl Iterator<Item = f64> {
    group.parts.iter().zip(numbers).filter(|(part, _)| part.serves).map(|(_, number)| (*number).into())
}
