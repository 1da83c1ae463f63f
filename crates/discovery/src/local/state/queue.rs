//! The changes of clients that wait for a file.

use std::collections::VecDeque;

use tokio::sync::oneshot;

/// The length from which a queue drops the changes of clients that have disconnected. The limits of the servers bound
/// the number of the others. Only a disk that hangs makes a queue that long.
pub(super) const QUEUE_MAX: usize = 1024;

/// Changes in the order of their arrival, each with the receiver of its result.
pub(super) struct Queue<C, T, E>(VecDeque<(C, oneshot::Sender<Result<T, E>>)>);

impl<C, T, E> Default for Queue<C, T, E> {
    fn default() -> Self {
        Self(VecDeque::new())
    }
}

impl<C, T, E> Queue<C, T, E> {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn push(&mut self, change: C) -> oneshot::Receiver<Result<T, E>> {
        let length = self.0.len();
        if length >= QUEUE_MAX {
            self.0.retain(|(_, client)| !client.is_closed());
        }

        let dropped = length - self.0.len();
        if dropped > 0 {
            log::warn!(target: "agent", "dropped changes because their clients gave up waiting for the \
                disk: count={dropped}");
        }

        let (client, receiver) = oneshot::channel();
        self.0.push_back((change, client));
        receiver
    }

    pub(super) fn pop(&mut self) -> Option<(C, oneshot::Sender<Result<T, E>>)> {
        self.0.pop_front()
    }

    /// Undoes [`Self::pop`].
    pub(super) fn put_back(&mut self, change: C, client: oneshot::Sender<Result<T, E>>) {
        self.0.push_front((change, client));
    }

    pub(super) fn fail_all(&mut self, error: impl Fn() -> E) {
        for (_, client) in self.0.drain(..) {
            let _ = client.send(Err(error()));
        }
    }
}

/// A receiver that already holds this error.
pub(super) fn rejected<T, E>(error: E) -> oneshot::Receiver<Result<T, E>> {
    let (client, receiver) = oneshot::channel();
    let _ = client.send(Err(error));
    receiver
}
