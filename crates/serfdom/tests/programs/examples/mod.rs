//! Runs the examples as programs. The tests poll for the expected output instead of sleeping. The time limit
//! is long enough that only a failure reaches it.

#[cfg(feature = "services")]
mod sharded_cache;
mod small;
#[cfg(feature = "services")]
mod toyconsul;

use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

/// Time limit for each expected result. It is generous, since the machine may be busy.
const PATIENCE: Duration = Duration::from_secs(120);

/// Returns the command of an example. `cargo test -p serfdom` builds the examples, but `cargo test --test
/// programs` does not.
fn example(name: &str) -> Command {
    let this = std::env::current_exe().expect("the path of this test");
    // Cargo doesn't promise how deep below the profile's folder it puts a test.
    let target = this.ancestors().find(|folder| folder.join("examples").is_dir()).expect("a target folder");
    let path: PathBuf = target.join("examples").join(format!("{name}{}", std::env::consts::EXE_SUFFIX));
    let built = path.metadata().and_then(|meta| meta.modified());
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("examples");
    let sources = [folder.join(name).join("main.rs"), folder.join(format!("{name}.rs"))];
    let written = sources.iter().find_map(|source| source.metadata().ok()?.modified().ok());
    let exists = built.is_ok_and(|built| written.is_none_or(|written| written < built));
    assert!(exists, "{} is missing or old: cargo build -p serfdom --all-features --examples", path.display());
    Command::new(path)
}

#[track_caller]
fn until<T>(what: impl Fn() -> String, mut probe: impl FnMut() -> Option<T>) -> T {
    let end = Instant::now() + PATIENCE;
    loop {
        if let Some(found) = probe() {
            return found;
        }
        assert!(Instant::now() < end, "not within {PATIENCE:?}: {}", what());
        std::thread::sleep(Duration::from_millis(50));
    }
}

/// A running example with its output so far. It is killed when dropped.
struct Running {
    child: Child,
    lines: Arc<Mutex<Vec<String>>>,
}

impl Running {
    fn start(mut command: Command) -> Self {
        let (out, writer) = std::io::pipe().expect("a pipe");
        command.stdin(Stdio::piped()).stderr(writer.try_clone().expect("a second end")).stdout(writer);
        let child = command.spawn().expect("it is started");
        let lines: Arc<Mutex<Vec<String>>> = Arc::default();
        let printed = lines.clone();
        std::thread::spawn(move || {
            BufReader::new(out)
                .lines()
                .map_while(Result::ok)
                .for_each(|line| printed.lock().unwrap().push(line));
        });
        Self { child, lines }
    }

    /// Waits for a line that contains `what`.
    #[track_caller]
    fn prints(&self, what: &str) -> String {
        until(
            || format!("{what:?} in {:?}", self.lines.lock().unwrap()),
            || self.lines.lock().unwrap().iter().find(|line| line.contains(what)).cloned(),
        )
    }

    /// Clears the output so far.
    #[cfg(feature = "services")]
    fn forget(&self) {
        self.lines.lock().unwrap().clear();
    }

    fn kill(&mut self) {
        self.child.kill().expect("it runs");
        self.child.wait().expect("it ends");
    }

    #[track_caller]
    #[cfg(feature = "services")]
    fn ends(&mut self) -> ExitStatus {
        until(|| "its end".to_owned(), || self.child.try_wait().expect("it can be waited for"))
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        drop(self.child.kill());
        drop(self.child.wait());
    }
}
