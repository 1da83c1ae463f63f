//! The RPC socket in the file system.

use std::fs;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::sync::{Arc, Barrier};

use serfdom_testing::{Directory, passed_in_own_process};

use super::*;

fn bind(path: &Path) -> Result<BoundListener, ListenError> {
    BoundListener::bind(&RpcAddress::Unix(path.to_owned()), &mut KeptSockets::default())
}

fn bind_error(path: &Path) -> String {
    let text = bind(path).expect_err("it cannot be bound").to_string();
    let start = format!("Error starting RPC listener: listen unix {}: bind: ", path.display());
    let text = text.strip_prefix(&start).expect("it names the path").to_owned();
    assert!(text.contains("\n    (") && text.ends_with(')'), "{text}: a remedy");
    text
}

#[tokio::test]
async fn socket_file_is_private_and_removed_on_drop() {
    let directory = Directory::new();
    let path = directory.path().join("rpc.sock");
    let (_, file) = bind(&path).expect("a free path").open().expect("it opens");
    let mode = fs::metadata(&path).expect("it is there").permissions().mode();
    assert_eq!(mode & 0o777, 0o600);
    drop(file);
    assert!(!path.exists());
}

#[tokio::test]
async fn dead_socket_is_replaced_and_live_socket_is_not() {
    if passed_in_own_process() {
        return;
    }

    let directory = Directory::new();
    let path = directory.path().join("rpc.sock");
    let live = bind(&path).expect("a free path");
    assert!(bind_error(&path).starts_with("address already in use\n    (another agent listens there"));
    // A killed agent does not remove its socket file.
    let BoundListener::Unix(listener, file) = live else { panic!("a path") };
    std::mem::forget(file);
    drop(listener);
    assert!(path.exists());
    let next = bind(&path).expect("a dead socket");
    assert!(bind_error(&path).starts_with("address already in use"));
    drop(next);
    assert!(!path.exists());
}

#[tokio::test]
async fn file_that_is_no_socket_is_not_replaced() {
    let directory = Directory::new();
    let file = directory.write("file", "precious");
    let link = directory.path().join("link");
    symlink(directory.path().join("nowhere"), &link).expect("a link");
    for path in [&file, &link, &directory.path().to_owned()] {
        assert!(bind_error(path).starts_with("file exists\n    (the file is not a socket"));
    }
    assert_eq!(fs::read(&file).expect("it is there"), b"precious");
    assert!(fs::symlink_metadata(&link).expect("it is there").is_symlink());
}

#[tokio::test]
async fn socket_of_another_agent_is_not_removed_on_drop() {
    let directory = Directory::new();
    let path = directory.path().join("rpc.sock");
    let ours = bind(&path).expect("a free path");
    fs::remove_file(&path).expect("it is there");
    let theirs = bind(&path).expect("a free path");
    drop(ours);
    assert!(path.exists());
    drop(theirs);
    assert!(!path.exists());
}

#[tokio::test]
async fn missing_directory_is_reported() {
    let directory = Directory::new();
    let text = bind_error(&directory.path().join("none/rpc.sock"));
    assert_eq!(
        text,
        "no such file or directory\n    \
             (create its directory, or set another path with -rpc-addr or 'rpc_addr')"
    );
}

#[test]
fn dead_socket_is_replaced_by_only_one_of_many_agents() {
    const AGENTS: usize = 8;
    let directory = Directory::new();
    for round in 0..20 {
        let path = directory.path().join(format!("{round}.sock"));
        drop(std::os::unix::net::UnixListener::bind(&path).expect("a dead socket"));
        let start = Arc::new(Barrier::new(AGENTS));
        let agents: Vec<_> = (0..AGENTS)
            .map(|_| {
                let (path, start) = (path.clone(), start.clone());
                std::thread::spawn(move || {
                    let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build();
                    let runtime = runtime.expect("a runtime");
                    let _inside = runtime.enter();
                    start.wait();
                    let bound = bind(&path);
                    start.wait();
                    bound.is_ok()
                })
            })
            .collect();
        let bound = agents.into_iter().filter_map(|agent| agent.join().ok()).filter(|&bound| bound);
        assert_eq!(bound.count(), 1);
    }
}
