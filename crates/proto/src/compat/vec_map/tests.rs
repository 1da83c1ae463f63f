use alloc::collections::BTreeMap;

use super::*;
use crate::swim::Rng;

#[test]
fn behaves_like_a_b_tree() {
    let rng = &mut Rng::from_seed([1; 32]);
    let (mut map, mut tree) = (VecMap::new(), BTreeMap::new());

    for step in 0..12_000 {
        // The map grows, and becomes empty again, three times.
        let insertions = [70, 10][step / 2000 % 2];
        let key = rng.below(600);
        match rng.below(100) {
            0 => {
                map.retain(|other, _| !(key..key + 100).contains(other));
                tree.retain(|other, _| !(key..key + 100).contains(other));
            }
            n if n < insertions / 2 => assert_eq!(map.insert(key, step), tree.insert(key, step)),
            n if n < insertions => {
                assert_eq!(map.entry(key).or_insert(step), tree.entry(key).or_insert(step))
            }
            n if n % 2 == 0 => assert_eq!(map.remove(&key), tree.remove(&key)),
            n if n % 4 == 1 => assert_eq!(map.pop_last(), tree.pop_last()),
            _ => assert_eq!(map.pop_first(), tree.pop_first()),
        }

        assert_eq!((map.len(), map.get(&key)), (tree.len(), tree.get(&key)), "step {step}");
        let start = [Bound::Included(&key), Bound::Excluded(&key), Bound::Unbounded][step % 3];
        let (mut ours, mut theirs) = (map.iter_from(start), tree.range((start, Bound::Unbounded)));
        assert!(ours.by_ref().rev().take(key % 90).eq(theirs.by_ref().rev().take(key % 90)), "step {step}");
        assert!(ours.eq(theirs), "step {step}");

        if step % 1000 == 0 {
            assert!(map.clone().into_iter().eq(tree.clone()), "step {step}");
        }
    }
}
