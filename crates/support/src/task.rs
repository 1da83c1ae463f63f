//! Starts tasks that share their code. Tokio's functions add about 3 KB to the program for each type of task.

use std::any::Any;
use std::pin::Pin;

use tokio::task::{JoinError, JoinHandle};

/// Like [`tokio::spawn`].
pub fn spawn(task: impl Future<Output = ()> + Send + 'static) -> JoinHandle<()> {
    spawn_boxed(Box::pin(task))
}

#[inline(never)]
fn spawn_boxed(task: Pin<Box<dyn Future<Output = ()> + Send>>) -> JoinHandle<()> {
    tokio::spawn(task)
}

/// Like [`tokio::task::spawn_blocking`]. The work begins at once, and goes on if the future is dropped.
pub fn unblock<T: Send + 'static, F: FnOnce() -> T + Send + 'static>(
    work: F,
) -> impl Future<Output = Result<T, JoinError>> + Send + use<T, F> {
    let task = unblock_boxed(Box::new(move || Box::new(work())));
    async { Ok(*task.await?.downcast().expect("the work has returned this type")) }
}

type AnyResult = Box<dyn Any + Send>;

#[inline(never)]
fn unblock_boxed(work: Box<dyn FnOnce() -> AnyResult + Send>) -> JoinHandle<AnyResult> {
    tokio::task::spawn_blocking(work)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn blocking_work_returns_its_result_or_its_panic() {
        assert_eq!(unblock(|| "done".to_owned()).await.unwrap(), "done");
        assert!(unblock(|| panic!("a bug")).await.is_err_and(|error| error.is_panic()));
    }
}
