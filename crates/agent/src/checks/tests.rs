//! Attempts of each kind of check.

use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

use super::state::State;
use super::*;

fn check(mut settings: Value) -> Check {
    settings["name"] = "web".into();
    settings::node_check(&serde_json::from_value(settings).expect("known keys")).expect("valid")
}

#[tokio::test]
async fn http_check_passes_with_status_200_to_399() {
    for (response, wanted) in [
        ("HTTP/1.1 200 OK\r\nContent-Length: 999999999\r\n\r\n", "Ok"),
        ("HTTP/1.0 302 Found\r\n\r\n", "Ok"),
        ("HTTP/1.1 503 x\r\nContent-Length: 0\r\n\r\n", "HTTP status 503 Service Unavailable"),
        ("SSH-2.0\r\n", "no valid HTTP response"),
        ("", "no valid HTTP response"),
    ] {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let url = format!("http://{}?full", listener.local_addr().expect("bound"));
        let check = check(json!({"http": url, "timeout": "90s"}));
        let serve = async {
            let (mut stream, mut request) = (listener.accept().await.expect("a client").0, Vec::new());
            while !request.ends_with(b"\r\n\r\n") {
                request.push(stream.read_u8().await.expect("a request"));
            }
            assert!(request.starts_with(b"GET /?full HTTP/1.1\r\nHost: 127.0.0.1:"));
            stream.write_all(response.as_bytes()).await.expect("written");
        };
        let result = tokio::join!(check.attempt(), serve).0.into_result();
        assert!(format!("{result:?}").contains(wanted), "{response}: {result:?}");
    }
}

#[tokio::test]
async fn silent_server_passes_tcp_check_and_fails_http_check() {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("bound");
    assert_eq!(check(json!({"tcp": address})).attempt().await.into_result(), Ok(()));
    let short_form = address.to_string().replace("127.0.0.1", "127.1");
    assert_eq!(check(json!({"tcp": short_form})).attempt().await.into_result(), Ok(()));
    let http = check(json!({"http": format!("http://{address}"), "timeout": "50ms"}));
    assert_eq!(http.attempt().await.into_result(), Err("timed out after 50ms".into()));
}

#[tokio::test]
async fn failed_command_reports_its_output_on_one_line() {
    let result = check(json!({"run": "echo disk; echo full >&2; exit 3"})).attempt().await.into_result();
    assert_eq!(result, Err("exit status 3: disk full".into()));
}

#[test]
fn first_result_decides_and_later_ones_need_a_streak() {
    let check = check(json!({"run": "true"}));
    let mut state = State::without_result(true);
    let record = |result| {
        state.record(&check, (result == '-').then_some("refused"));
        if state.is_failing() { '-' } else { '+' }
    };
    assert_eq!("+--+---+-++".chars().map(record).collect::<String>(), "++++++----+");
}
