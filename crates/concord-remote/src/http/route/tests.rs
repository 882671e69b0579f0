//! Tests the connections of a route against scripted servers.

use std::time::Duration;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};

use super::*;
use crate::http::ClientTls;

const WHOLE: &str = "HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\nok";
const BEGUN: &str = "HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n2\r\nok\r\n";

/// Returns a server, and the route to it. `endpoint` has `*` in the place of the address.
async fn served(endpoint: &str) -> (TcpListener, Route) {
    let server = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let endpoint = endpoint.replace('*', &server.local_addr().unwrap().to_string());
    let client = Client::secured(
        [&endpoint],
        Duration::from_secs(60),
        &ClientTls::default(),
        Some("own"),
    );
    let client = client.unwrap();
    (server, Route::new(&client, &client.endpoints()[0]))
}

async fn begin(route: &Route, token: Option<&str>) -> Result<Response, ClientError> {
    route
        .post(token, Bytes::from_static(b"the batch"), Effect::Writes)
        .await
}

async fn succeeds(route: &Route, token: Option<&str>) {
    assert_eq!(begin(route, token).await.unwrap().bytes().await.unwrap(), "ok");
}

/// Answers the next request, and returns it.
async fn answer(stream: &mut TcpStream, response: &str) -> String {
    let mut request = Vec::new();
    while !request.ends_with(b"the batch") {
        assert_ne!(stream.read_buf(&mut request).await.unwrap(), 0);
    }
    stream.write_all(response.as_bytes()).await.unwrap();
    String::from_utf8(request).unwrap()
}

async fn accept(server: &TcpListener, response: &str) -> (TcpStream, String) {
    let (mut stream, _) = server.accept().await.unwrap();
    let request = answer(&mut stream, response).await;
    (stream, request)
}

#[tokio::test]
async fn one_connection_serves_all_tokens_until_it_is_idle_for_long() {
    let (server, route) = served("http://*/behind").await;
    let ((), (mut stream, request)) = tokio::join!(succeeds(&route, None), accept(&server, WHOLE));
    assert!(
        request.starts_with("POST /behind/api/v1/calls HTTP/1.1\r\n"),
        "{request}"
    );
    assert!(request.contains(&format!("host: {}\r\n", server.local_addr().unwrap())));
    for (token, response) in [(Some("other"), &*format!("{BEGUN}0\r\n\r\n")), (None, WHOLE)] {
        let ((), request) = tokio::join!(succeeds(&route, token), answer(&mut stream, response));
        let shown: Vec<_> = request
            .lines()
            .filter_map(|line| line.strip_prefix("authorization: Bearer "))
            .collect();
        assert_eq!(shown, [token.unwrap_or("own")]);
    }
    tokio::time::pause();
    assert_eq!(stream.read(&mut [0]).await.unwrap(), 0);
}

#[tokio::test]
async fn a_connection_that_was_closed_or_not_read_to_its_end_is_replaced() {
    let (server, route) = served("http://*").await;
    drop(tokio::join!(succeeds(&route, None), accept(&server, WHOLE)));
    while route.idle.lock()[0].1.is_ready() {
        tokio::task::yield_now().await;
    }
    let (response, (mut stream, _)) = tokio::join!(begin(&route, None), accept(&server, BEGUN));
    assert_eq!(response.unwrap().chunk().await.unwrap().unwrap(), "ok");
    assert_eq!(stream.read(&mut [0]).await.unwrap(), 0);
    tokio::join!(succeeds(&route, None), accept(&server, WHOLE));
}

#[tokio::test]
async fn a_write_that_has_arrived_is_unknown_and_not_sent_again() {
    let (server, route) = served("http://*").await;
    let ((), (mut stream, _)) = tokio::join!(succeeds(&route, None), accept(&server, WHOLE));
    let (lost, _) = tokio::join!(begin(&route, None), async move { answer(&mut stream, "").await });
    assert_eq!(lost.unwrap_err().code(), "outcome_unknown");
    let (cut, ()) = tokio::join!(begin(&route, None), async { drop(accept(&server, BEGUN).await) });
    assert!(cut.unwrap().bytes().await.is_err());
}

#[tokio::test(start_paused = true)]
async fn a_handshake_without_an_answer_ends_and_has_written_nothing() {
    let (_silent, route) = served("https://*").await;
    let error = begin(&route, None).await.unwrap_err();
    assert_eq!(error.code(), "unreachable");
    assert!(error.to_string().contains("timed out"), "{error}");
}

#[tokio::test]
async fn a_gateway_can_redirect_or_ask_for_a_password() {
    let (server, route) = served("http://*").await;
    let gateway = async {
        let moved =
            "HTTP/1.1 307 Moved\r\nlocation: /other\r\nconnection: close\r\ncontent-length: 0\r\n\r\n";
        accept(&server, moved).await;
        accept(&server, moved).await;
        assert!(accept(&server, WHOLE).await.1.starts_with("POST /other "));
    };
    tokio::join!(succeeds(&route, None), gateway);
    let (server, route) = served("http://a:b@*").await;
    let ((), (_, request)) = tokio::join!(succeeds(&route, None), accept(&server, WHOLE));
    assert!(request.contains("authorization: Basic YTpi\r\n"), "{request}");
    assert!(request.contains("x-api-key: own\r\n"), "{request}");
}
