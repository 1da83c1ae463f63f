//! Measures how a program chooses among the instances of a service: `cargo bench --bench picks`.

use std::hint::black_box;
use std::time::Instant;

use serfdom_bench::allocations;
use serfdom_discovery::balance::{balanced, in_rotation};
use serfdom_discovery::testing::catalog;

#[global_allocator]
static ALLOCATOR: serfdom_bench::Counting = serfdom_bench::Counting;

const CALLS: u32 = 20_000;
const RUNS: usize = 15;

/// The nanoseconds of one call in the fastest run.
fn measure<T>(call: impl Fn() -> T) -> f64 {
    let run = |_| {
        let began = Instant::now();
        for _ in 0..CALLS {
            black_box(call());
        }
        began.elapsed()
    };
    (0..RUNS).map(run).min().unwrap_or_default().as_nanos() as f64 / f64::from(CALLS)
}

fn main() {
    println!("| instances | pick, ns | ratio to 10 | owner, ns | allocations |\n|--:|--:|--:|--:|--:|");
    let mut first = None;
    for count in [10, 100, 1000] {
        let line =
            |n: u32| format!("n{n} 10.0.{}.{} alive | web 80 weight={}", n / 256, n % 256, 1 + n * 37 % 100);
        let catalog = catalog(&Vec::from_iter((0..count).map(line)));
        let instances = balanced(in_rotation(&catalog, "web").expect("the catalog is complete"), 0);

        let before = allocations();
        let pick = measure(|| instances.pick().map(|instance| instance.port));
        let owner = measure(|| instances.owner(black_box("user:42")));
        let allocated = allocations() - before;

        println!(
            "| {count} | {pick:.1} | {:.2} | {owner:.0} | {allocated} |",
            pick / *first.get_or_insert(pick)
        );
    }
}
