//! A POST that was processed is not resent when its redirect fails.

use axum::extract::Request;
use axum::response::{IntoResponse, Redirect};
use greenroom::resilience::pipeline::RejectReason;
use greenroom::resilience::reqwest::ErrorExt;
use greenroom::resilience::{Classification, Outcome};
use http::{Method, StatusCode};
use reqwest::{Client, redirect};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};

use crate::fixtures::*;

#[tokio::test]
async fn post_redirected_to_a_dead_host_is_not_resent() {
    let client = client(retrying());
    for status in [301, 302, 303, 307, 308] {
        let status = StatusCode::from_u16(status).unwrap();
        let server = Server::start(move |_, _| async move { (status, [("location", DEAD_HOST)]) });
        let server = server.await;
        let error = client
            .post(&server.url)
            .body("pay")
            .send()
            .await
            .unwrap_err();
        assert!(error.is_connect(), "{error:?}");
        assert_eq!(server.take_requests(), 1, "{status}");

        client.get(&server.url).send().await.unwrap_err();
        assert_eq!(server.take_requests(), 3, "{status}");
    }
}

#[tokio::test]
async fn post_redirected_to_its_own_url_is_not_resent_after_the_server_stops() {
    let (listener, url) = listen().await;
    tokio::spawn(async move {
        let mut stream = BufReader::new(listener.accept().await.unwrap().0);
        drop(listener);

        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            assert_ne!(stream.read_line(&mut head).await.unwrap(), 0);
        }

        let response = "HTTP/1.1 303 See Other\r\nlocation: /\r\nconnection: close\r\n\r\n";
        stream.write_all(response.as_bytes()).await.unwrap();
    });

    // A retry would end in a rejection by the breaker.
    let client = client(with_breaker(retrying()));
    let error = client.post(&url).send().await.unwrap_err();
    assert!(error.is_connect(), "{error:?}");
    assert_eq!(error.url().unwrap().as_str(), format!("{url}/"));
}

#[tokio::test]
async fn post_is_not_resent_if_the_target_of_its_redirect_is_busy() {
    let client = client(retrying());
    for (status, location) in [(429, "/receipt"), (503, "/receipt"), (429, "/"), (503, "/")] {
        let server = Server::start(move |_, request: Request| async move {
            match *request.method() {
                Method::POST => Redirect::to(location).into_response(),
                _ => retry_after(status, "0"),
            }
        });

        let server = server.await;
        let response = client.post(&server.url).send().await.unwrap();
        assert_eq!(response.status(), status);
        assert_eq!(server.take_requests(), 2, "one POST and one GET");
    }
}

#[tokio::test]
async fn redirected_request_is_not_reported_as_refused() {
    let server = Server::start(async |_, _| Redirect::to(DEAD_HOST)).await;
    let request = client(with_breaker(retrying())).put(&server.url);
    let error = request.send().await.unwrap_err();
    assert_eq!(error.rejected().unwrap().outcome(), Outcome::Unknown);
}

#[tokio::test]
async fn client_without_redirects_can_opt_in_to_retrying_connection_errors() {
    let middleware = with_breaker(retrying()).build().unwrap().middleware();
    let middleware = middleware.override_classification(|result| {
        let is_refused = result.as_ref().err()?.is_connect();
        is_refused.then_some(Classification::Refused)
    });
    let client = stack(Client::builder().redirect(redirect::Policy::none()));
    let request = client.with(middleware).build().post(DEAD_HOST);
    let error = request.send().await.unwrap_err();
    let rejected = error
        .rejected()
        .expect("the breaker should reject the retry");
    assert!(matches!(rejected.reason, RejectReason::Breaker(_)));
    assert_eq!(rejected.outcome(), Outcome::Refused);
}
