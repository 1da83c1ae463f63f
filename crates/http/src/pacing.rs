//! Makes the streams of watchers take turns. They share one thread with the node, and thousands may have a long list to send.

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

use axum::body::Body;
use axum::response::Response;
use futures_util::TryStreamExt;
use tokio::sync::Mutex;
use tokio::task::yield_now;

/// How many bytes all streams together send before the node runs again.
const TURN_SIZE: usize = 16 << 10;

#[derive(Default)]
pub(crate) struct Pacer {
    /// The bytes of the current turn.
    sent: AtomicUsize,
    /// The streams that wait for a turn, in the order of their arrival.
    queue: Mutex<()>,
}

impl Pacer {
    pub(crate) fn pace(self: &Arc<Self>, response: Response) -> Response {
        let pacer = self.clone();
        response.map(|body| {
            Body::from_stream(body.into_data_stream().and_then(move |event| {
                let pacer = pacer.clone();
                async move {
                    pacer.admit(event.len()).await;
                    Ok(event)
                }
            }))
        })
    }

    async fn admit(self: Arc<Self>, size: usize) {
        if self.sent.fetch_add(size, Relaxed) < TURN_SIZE {
            return;
        }

        // A task waits for the turn, because the body can't: hyper polls it again at once, which would skip the yield.
        // And a slow client must never hold the lock.
        let turn = tokio::spawn(async move {
            let _first = self.queue.lock().await;
            yield_now().await;
            self.sent.store(size, Relaxed);
        });
        // It only fails when the runtime shuts down.
        let _ = turn.await;
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use axum::body::to_bytes;
    use futures_util::{StreamExt, stream};

    use super::*;

    #[tokio::test]
    async fn other_tasks_run_between_the_turns_of_many_long_streams() {
        const STREAMS: usize = 100;
        const EVENTS: usize = 1000;
        const EVENT: &[u8] = &[b'x'; 128];

        let pacer = Arc::new(Pacer::default());
        let built = Arc::new(AtomicUsize::new(0));
        let streams = [(); STREAMS].map(|()| {
            let built = built.clone();
            let events = stream::repeat(Ok::<_, Infallible>(EVENT)).take(EVENTS).inspect(move |_| {
                built.fetch_add(1, Relaxed);
            });
            let response = pacer.pace(Response::new(Body::from_stream(events)));
            tokio::spawn(to_bytes(response.into_body(), usize::MAX))
        });

        while !streams.iter().all(|stream| stream.is_finished()) {
            yield_now().await;
            let events = built.swap(0, Relaxed);
            assert!(events <= STREAMS + 2 * TURN_SIZE / EVENT.len(), "{events} events without a pause");
        }
        for stream in streams {
            assert_eq!(stream.await.unwrap().unwrap().len(), EVENTS * EVENT.len());
        }
    }
}
