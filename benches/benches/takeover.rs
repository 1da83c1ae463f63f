//! Measures how a new node takes over the shared values of a cluster, over loopback sockets. Prints a table:
//!
//! ```text
//! cargo bench --bench takeover
//! ```
//!
//! The source and the newcomer each have a thread with a runtime of their own.

use std::error::Error;
use std::net::SocketAddr;
use std::thread;
use std::time::{Duration, Instant};

use serfdom::{Config, Serf};
use serfdom_bench::held;
use tokio::sync::oneshot;

#[global_allocator]
static ALLOCATOR: serfdom_bench::Counting = serfdom_bench::Counting;

const KEYS: [usize; 2] = [10_000, 100_000];
const VALUE_BYTES: usize = 100;
const RUNS: usize = 5;
/// The sleep of the task that observes a thread. A pause includes it, and the timer's rounding to milliseconds.
const TICK: Duration = Duration::from_micros(1);

type Result<T> = std::result::Result<T, Box<dyn Error + Send + Sync>>;

/// What one thread has done during a takeover.
#[derive(Default)]
struct Usage {
    time: Duration,
    cpu: Duration,
    /// The longest time between two ticks.
    pause: Duration,
    /// The most CPU time between two ticks. Other processes do not lengthen it.
    cpu_pause: Duration,
    /// The growth of the heap until the end, in bytes.
    heap: i64,
    /// The largest growth of the heap at any tick, in bytes.
    heap_peak: i64,
}

struct Run {
    source: Usage,
    newcomer: Usage,
}

fn main() -> Result<()> {
    let mut columns = Vec::new();
    for keys in KEYS {
        columns.push((0..RUNS).map(|_| run(keys)).collect::<Result<Vec<Run>>>()?);
    }

    let row = |title: &str, figure: fn(&Run) -> f64| {
        print!("| {title} |");
        for runs in &columns {
            let mut figures: Vec<f64> = runs.iter().map(figure).collect();
            figures.sort_by(f64::total_cmp);
            print!(" {:.1}, {:.1} |", figures[RUNS / 2], figures[RUNS - 1]);
        }
        println!();
    };
    println!("median and maximum of {RUNS} runs, values of {VALUE_BYTES} bytes\n");
    println!("| keys | {} | {} |\n|---|---:|---:|", KEYS[0], KEYS[1]);
    row("time until caught up, ms", |run| milliseconds(run.newcomer.time));
    row("newcomer's CPU time, ms", |run| milliseconds(run.newcomer.cpu));
    row("source's CPU time, ms", |run| milliseconds(run.source.cpu));
    row("newcomer's heap afterwards, MB", |run| run.newcomer.heap as f64 / 1e6);
    row("newcomer's peak heap, MB", |run| run.newcomer.heap_peak as f64 / 1e6);
    row("source's additional peak heap, MB", |run| run.source.heap_peak as f64 / 1e6);
    row("newcomer's longest pause, ms", |run| milliseconds(run.newcomer.pause));
    row("the same in CPU time, ms", |run| milliseconds(run.newcomer.cpu_pause));
    row("source's longest pause, ms", |run| milliseconds(run.source.pause));
    row("the same in CPU time, ms", |run| milliseconds(run.source.cpu_pause));
    Ok(())
}

fn milliseconds(time: Duration) -> f64 {
    time.as_secs_f64() * 1e3
}

fn run(keys: usize) -> Result<Run> {
    let (ready, address) = oneshot::channel();
    let (done, end) = oneshot::channel();
    let source = thread::spawn(move || source(keys, ready, end));

    let newcomer = newcomer(keys, address, done);
    let source = source.join().map_err(|_| "the source has panicked")??;
    Ok(Run { source, newcomer: newcomer? })
}

#[tokio::main(flavor = "current_thread")]
async fn source(
    keys: usize,
    ready: oneshot::Sender<SocketAddr>,
    end: oneshot::Receiver<()>,
) -> Result<Usage> {
    let serf = start("source").await?;
    for number in 0..keys {
        let mut value = format!("{number:x}").repeat(VALUE_BYTES);
        value.truncate(VALUE_BYTES);
        serf.values().put(format!("services/{number:06}/owner"), value).await?;
    }

    ready.send(serf.local_addr()).map_err(|_| "the newcomer has ended")?;
    let (_, usage) = observe(end).await;
    serf.shutdown().await;
    Ok(usage)
}

#[tokio::main(flavor = "current_thread")]
async fn newcomer(
    keys: usize,
    source: oneshot::Receiver<SocketAddr>,
    done: oneshot::Sender<()>,
) -> Result<Usage> {
    let source = source.await?;
    let serf = start("newcomer").await?;

    let take_over = async {
        serf.join([source.to_string()]).await?;
        serf.caught_up().await
    };
    let (result, usage) = observe(take_over).await;
    drop(done);
    result?;

    assert_eq!(serf.values().list("")?.len(), keys);
    serf.shutdown().await;
    Ok(usage)
}

async fn start(name: &str) -> Result<Serf> {
    let config = Config { bind: "127.0.0.1:0".parse()?, ..Config::lan(name) };
    Ok(Serf::start(config).await?.0)
}

/// Observes this thread until `work` is complete. The node shares the thread, so its pauses delay the ticks.
async fn observe<T>(work: impl Future<Output = T>) -> (T, Usage) {
    let mut work = std::pin::pin!(work);
    let mut usage = Usage::default();
    let (start, cpu_start, heap_start) = (Instant::now(), cpu_time(), held());

    loop {
        let result = tokio::time::timeout(TICK, &mut work).await;

        let (time, cpu) = (start.elapsed(), cpu_time() - cpu_start);
        usage.pause = usage.pause.max(time - usage.time);
        usage.cpu_pause = usage.cpu_pause.max(cpu - usage.cpu);
        (usage.time, usage.cpu) = (time, cpu);
        usage.heap = held() - heap_start;
        usage.heap_peak = usage.heap_peak.max(usage.heap);

        if let Ok(result) = result {
            return (result, usage);
        }
    }
}

/// The CPU time of this thread.
fn cpu_time() -> Duration {
    let mut time = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: the pointer is valid for the call.
    let status = unsafe { libc::clock_gettime(libc::CLOCK_THREAD_CPUTIME_ID, &raw mut time) };
    assert_eq!(status, 0, "the system has no clock for the CPU time of a thread");
    Duration::new(time.tv_sec as u64, time.tv_nsec as u32)
}
