//! Requests to one member.

use std::time::Duration;

use serfdom::transport::Memory;
use serfdom::{Error, Failure, RequestError};

use crate::cluster::{addr, start};
use crate::virtual_time::cluster;
use crate::{LIMIT, on_both, until, within};

fn request_error<T: std::fmt::Debug>(result: Result<T, Error>) -> RequestError {
    match result {
        Err(Error::Failed(Failure::Request(error))) => error,
        other => panic!("no error of the request: {other:?}"),
    }
}

#[test]
fn bodies_of_one_mebibyte_travel_in_both_directions() {
    on_both(async || {
        let a = start("a", "127.0.0.1:0").await;
        let b = start("b", "127.0.0.2:0").await;
        let mut requests = a.incoming_requests();
        within(b.join([addr(&a)])).await.unwrap();

        let answer = async {
            let request = requests.recv().await.unwrap();
            assert!(request.from == "b" && *request.body == *vec![1; 1 << 20]);
            let error = request_error(request.respond(vec![2; (1 << 20) + 1]).await);
            assert_eq!(error, RequestError::TooLong((1 << 20) + 1));
            request.respond(vec![2; 1 << 20]).await.unwrap();
        };
        let (response, ()) = tokio::join!(b.request("a", vec![1; 1 << 20], LIMIT), within(answer));

        assert!(response.unwrap() == vec![2; 1 << 20]);
    });
}

#[tokio::test(start_paused = true)]
async fn sender_learns_why_it_gets_no_response() {
    let [a, b] = cluster(&Memory::new()).await;
    let ask = async |name: &str| request_error(a.request(name, "", Duration::from_secs(1)).await);
    let rejected = |reason: &str| RequestError::Rejected(reason.into());

    assert_eq!(ask("unknown").await, RequestError::NoMember("unknown".into()));
    assert_eq!(ask("n2").await, rejected("its program does not handle requests"));

    let mut requests = b.incoming_requests();
    let (error, ()) = tokio::join!(ask("n2"), async { drop(requests.recv().await) });
    assert_eq!(error, rejected("its program has not responded"));
    let (error, _) = tokio::join!(ask("n2"), async { requests.recv().await.unwrap().reject("busy").await });
    assert_eq!(error, rejected("busy"));

    drop(requests);
    assert_eq!(ask("n2").await, rejected("its program does not handle requests"));
}

#[tokio::test(start_paused = true)]
async fn expired_requests_do_not_pile_up_for_a_program_that_does_not_read() {
    let [a, b] = cluster(&Memory::new()).await;
    let mut requests = b.incoming_requests();

    // The clock is paused, so each request expires on both sides at the same moment.
    for body in ["first", "second", "third"] {
        assert_eq!(request_error(a.request("n2", body, Duration::from_secs(1)).await), RequestError::Timeout);
    }

    let last = requests.try_recv().unwrap();
    assert_eq!(&*last.body, b"third");
    until(|| tokio::time::Instant::now().into_std() > last.deadline).await;
    assert_eq!(request_error(last.respond("late").await), RequestError::Closed);
    assert!(requests.try_recv().is_none());
}
