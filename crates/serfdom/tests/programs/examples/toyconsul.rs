//! Runs the service registry as several processes, with late joins, crashes and restarts.

use std::path::PathBuf;
use std::process::{Command, Output};
use std::sync::atomic::{AtomicU32, Ordering};

use crate::examples::{Running, example, until};

/// A node process with its own loopback address and directory.
struct Node {
    name: &'static str,
    gossip: String,
    control: String,
    dir: PathBuf,
    process: Running,
}

impl Node {
    fn start(name: &'static str, join: &[&Self]) -> Self {
        static NEXT: AtomicU32 = AtomicU32::new(0);
        let (n, pid) = (NEXT.fetch_add(1, Ordering::Relaxed) + 1, std::process::id());
        let host = format!("127.{}.{}.{}", 64 + pid % 128, pid / 128 % 250 + 1, n % 250 + 1);
        let dir = std::env::temp_dir().join(format!("toyconsul-test-{pid}-{n}"));
        let (process, gossip, control) = launch(name, &format!("{host}:0"), &dir, join);
        Self { name, gossip, control, dir, process }
    }

    /// Restarts the node with the same address and directory.
    fn restart(&mut self) {
        let (process, gossip, control) = launch(self.name, &self.gossip, &self.dir, &[]);
        assert_eq!(gossip, self.gossip);
        (self.process, self.control) = (process, control);
    }

    fn command(&self, words: &[&str]) -> Command {
        let mut command = example("toyconsul");
        command.arg(words[0]).args(["-control", &self.control]).args(&words[1..]);
        command
    }

    fn ask(&self, words: &[&str]) -> Output {
        self.command(words).output().expect("it is run")
    }

    #[track_caller]
    fn does(&self, words: &[&str]) {
        let output = self.ask(words);
        assert!(output.status.success(), "{words:?}: {}", String::from_utf8_lossy(&output.stderr));
    }

    #[track_caller]
    fn refuses(&self, words: &[&str], reason: &str) {
        let output = self.ask(words);
        let text = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.code() == Some(1) && text.contains(reason), "{words:?}: {text}");
    }

    /// Waits until the node lists exactly these instances of `db` and `web`.
    #[track_caller]
    fn lists(&self, want: &[&str]) {
        let instances = |service: &str| {
            let output = self.ask(&["list", service]);
            assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
            let text = String::from_utf8(output.stdout).expect("text");
            text.lines().filter_map(|line| Some(line.rsplit_once(' ')?.0.to_owned())).collect::<Vec<_>>()
        };
        let list = || ["db", "web"].map(instances).concat();
        until(|| format!("{want:?} at {}, but {:?}", self.name, list()), || (list() == want).then_some(()));
    }

    fn host(&self) -> &str {
        self.gossip.split(':').next().expect("an address")
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        drop(std::fs::remove_dir_all(&self.dir));
    }
}

fn launch(name: &str, bind: &str, dir: &PathBuf, join: &[&Node]) -> (Running, String, String) {
    let mut command = example("toyconsul");
    command.args([
        "start",
        "-profile",
        "local",
        "-name",
        name,
        "-bind",
        bind,
        "-control",
        "127.0.0.1:0",
        "-data",
    ]);
    command.arg(dir);
    for node in join {
        command.args(["-join", &node.gossip]);
    }
    let process = Running::start(command);
    let line = process.prints("control at ");
    let (gossip, control) = line.split_once(", control at ").expect("two addresses");
    let gossip = gossip.rsplit(' ').next().expect("an address").to_owned();
    let control = control.to_owned();
    (process, gossip, control)
}

#[test]
fn registry_is_correct_after_late_join_crash_and_restart() {
    let mut a = Node::start("a", &[]);
    let b = Node::start("b", &[&a]);
    let c = Node::start("c", &[]);
    c.does(&["join", &b.gossip]);
    a.does(&["register", "web", "8080"]);
    b.does(&["register", "db", "5432"]);
    b.does(&["register", "web", "8081"]);
    for node in [&a, &b, &c] {
        node.lists(&["db b", "web a", "web b"]);
    }
    let output = c.ask(&["list", "web"]);
    let want = format!("web a {}:8080\nweb b {}:8081\n", a.host(), b.host());
    assert_eq!(String::from_utf8_lossy(&output.stdout), want);

    // This node joins after the services were registered.
    let late = Node::start("late", &[&c]);
    late.lists(&["db b", "web a", "web b"]);
    let watcher = Running::start(late.command(&["watch", "web"]));
    watcher.prints(&format!("+ web a {}:8080", a.host()));
    watcher.prints("+ web b ");

    watcher.forget();
    a.process.kill();
    watcher.prints("- web a ");
    for node in [&b, &c, &late] {
        node.lists(&["db b", "web b"]);
    }

    // The restarted node finds its peers without arguments. Its services have ended with its process.
    watcher.forget();
    a.restart();
    a.lists(&["db b", "web b"]);
    a.does(&["register", "web", "8080"]);
    watcher.prints("+ web a ");
    for node in [&a, &b, &c, &late] {
        node.lists(&["db b", "web a", "web b"]);
    }

    watcher.forget();
    b.does(&["deregister", "db"]);
    b.does(&["deregister", "web"]);
    b.does(&["register", "web", "9090"]);
    watcher.prints(&format!("- web b {}:8081", b.host()));
    watcher.prints(&format!("+ web b {}:9090", b.host()));
    a.lists(&["web a", "web b"]);
}

#[test]
fn services_disappear_on_leave_and_can_be_registered_again() {
    let a = Node::start("a", &[]);
    let mut b = Node::start("b", &[&a]);
    b.does(&["register", "web", "80"]);
    a.lists(&["web b"]);
    b.does(&["leave"]);
    assert!(b.process.ends().success());
    a.lists(&[]);
    // A node that has left does not rejoin automatically.
    b.restart();
    b.does(&["register", "web", "80"]);
    b.lists(&["web b"]);
    b.does(&["join", &a.gossip]);
    a.lists(&["web b"]);
}

#[test]
fn invalid_requests_are_rejected_without_effect() {
    let a = Node::start("a", &[]);
    a.does(&["register", "web", "80"]);
    a.refuses(&["register", "web", "eighty"], "no port: \"eighty\"");
    a.refuses(&["register", "web", "0"], "'port' is 0");
    a.refuses(&["register", "web", "81"], "already announces a service with the ID 'web'");
    a.refuses(&["register", "a/b", "80"], "not valid in DNS");
    a.refuses(&["register", "web"], "no such request: \"register web\"");
    a.refuses(&["deregister", "db"], "not registered here: \"db\"");
    a.refuses(&["join", "127.0.0.1:1"], "failed to join 127.0.0.1:1");
    a.refuses(&["register", &"x".repeat(2000), "80"], "the request is too long");
    a.refuses(&["bake"], "no such command: bake");
    assert_eq!(String::from_utf8_lossy(&a.ask(&["list", "web"]).stdout), format!("web a {}:80\n", a.host()));

    let nobody = example("toyconsul").args(["list", "-control", "127.0.0.1:1"]).output().expect("it is run");
    assert!(String::from_utf8_lossy(&nobody.stderr).contains("no node at 127.0.0.1:1"));
    let open = example("toyconsul")
        .args(["start", "-name", "x", "-control", "0.0.0.0:0"])
        .output()
        .expect("it is run");
    assert!(String::from_utf8_lossy(&open.stderr).contains("-control must be a loopback address"));
}
