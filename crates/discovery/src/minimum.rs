//! Counts what a drain or the weight 0 would leave of a service. Agents and commands both count this way.

use std::collections::BTreeMap;

use crate::instance::Fitness;

/// By the name of the service, in lower case.
pub type Minimums = BTreeMap<String, usize>;

/// An instance, as far as the count needs it.
#[derive(Clone, Copy, Debug)]
pub struct Counted<'a> {
    /// The name of its service, in any case.
    pub service: &'a str,
    pub fitness: Fitness,
    /// Whether the change applies to it.
    pub is_taken: bool,
}

impl Counted<'_> {
    /// Taking an instance that is out already costs its service nothing.
    pub fn leaves_rotation(&self) -> bool {
        self.is_taken && self.fitness >= Fitness::Serving
    }
}

/// A service that would keep too few spares. Each interface ends the text with its own way to allow that.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the service '{service}' would have {spares} available instance(s), and its minimum is {minimum}. Make another one \
     available first"
)]
pub struct Shortfall {
    pub service: String,
    pub spares: usize,
    pub minimum: usize,
}

/// The services that would lose an instance in rotation, and keep too few spares. One without a minimum needs one spare.
pub fn shortfalls(instances: &[Counted<'_>], minimums: &Minimums) -> Vec<Shortfall> {
    let mut affected = BTreeMap::new();
    for Counted { service, .. } in instances.iter().copied().filter(Counted::leaves_rotation) {
        let name = service.to_ascii_lowercase();
        let minimum = minimums.get(&name).map_or(1, |minimum| 1.max(*minimum));
        affected.entry(name).or_insert_with(|| Shortfall { service: service.to_owned(), spares: 0, minimum });
    }

    for spare in instances.iter().filter(|it| !it.is_taken && it.fitness == Fitness::Spare) {
        affected.entry(spare.service.to_ascii_lowercase()).and_modify(|it| it.spares += 1);
    }
    affected.into_values().filter(|it| it.spares < it.minimum).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::instance::Fitness::{Down, Drained, MayServe, Serving, Spare};

    /// The spares of `web`, if they are too few. The change doesn't concern `db`, which is below its minimum.
    fn too_few(taken: Fitness, other: Fitness, minimum: Option<usize>) -> Vec<usize> {
        let instances = [
            Counted { service: "web", fitness: taken, is_taken: true },
            Counted { service: "WEB", fitness: other, is_taken: false },
            Counted { service: "db", fitness: Spare, is_taken: false },
        ];
        let mut minimums = Minimums::from([("db".to_owned(), 2)]);
        minimums.extend(minimum.map(|minimum| ("web".to_owned(), minimum)));

        shortfalls(&instances, &minimums).iter().map(|it| it.spares).collect()
    }

    #[test]
    fn only_spares_count_towards_the_minimum() {
        assert!(too_few(Spare, Spare, None).is_empty());
        assert!(too_few(Spare, Spare, Some(1)).is_empty());
        assert_eq!(too_few(Spare, Spare, Some(2)), [1]);

        for other in [Down, Drained, MayServe, Serving] {
            assert_eq!(too_few(Spare, other, None), [0], "{other:?}");
        }
    }

    #[test]
    fn only_an_instance_in_rotation_is_a_loss() {
        assert_eq!(too_few(Serving, Spare, Some(2)), [1]);

        for taken in [Down, Drained, MayServe] {
            assert!(too_few(taken, Spare, Some(2)).is_empty(), "{taken:?}");
        }
    }
}
