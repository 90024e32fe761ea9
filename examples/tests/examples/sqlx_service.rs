//! Runs `sqlx_service` as a child process, against a real PostgreSQL server.
#![cfg(unix)]

use std::process::Stdio;
use std::time::Duration;

use axum::http::StatusCode;
use greenroom_support::child::Process;
use greenroom_support::http::{BoxError, Client};
use greenroom_support::postgres::Server;
use greenroom_support::programs;
use greenroom_support::wait::eventually;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::json;

/// Returns a URL, because sqlx does not read the `key=value` form.
fn url_of(server: &Server) -> String {
    let socket = server.socket();
    let directory = socket.parent().expect("the socket is in a directory");
    let directory = directory.to_string_lossy();

    let host = utf8_percent_encode(&directory, NON_ALPHANUMERIC);
    format!("postgres://greenroom@{host}/postgres")
}

#[tokio::test]
#[ignore = "requires PostgreSQL"]
async fn sign_ups_are_credited_and_listed_until_they_are_closed() -> Result<(), BoxError> {
    let server = Server::start().expect("PostgreSQL is installed");
    let mut service = Process::spawn(
        programs::example("sqlx_service")
            .args(["--listen", "127.0.0.1:0", "--postgres", &url_of(&server)])
            .stdout(Stdio::piped()),
    );
    let client = Client::new(service.wait_for_line("listening on ").parse()?);

    for (email, expected) in [
        ("ann@example.com", StatusCode::OK),
        ("bob@example.com", StatusCode::OK),
        ("ann@example.com", StatusCode::CONFLICT),
    ] {
        let form = json!({ "email": email }).to_string();
        let response = client.request("/users", Some(form)).await?;
        assert_eq!(response.status, expected, "{response:?}");
    }

    let both = json!([
        { "email": "bob@example.com", "credit_cents": 500 },
        { "email": "ann@example.com", "credit_cents": 500 },
    ]);
    eventually("both users are listed with their credit", async || {
        let page = client.request("/onboardings/complete", None).await;
        page.is_ok_and(|page| page.body == both)
    })
    .await;
    assert_eq!(
        server.query("SELECT count(*) FROM finished_tasks").trim(),
        "2"
    );

    let response = client
        .request("/users/1/close", Some(String::new()))
        .await?;
    assert_eq!(response.status, StatusCode::OK, "{response:?}");

    let tombstones = "SELECT user_id FROM onboardings WHERE status IS NULL";
    eventually("the first user has a tombstone", async || {
        server.query(tombstones).trim() == "1"
    })
    .await;

    service.signal("TERM");
    let status = service.wait_for_exit(Duration::from_secs(120)).await;
    assert!(status.success(), "{}", service.remaining_output());
    Ok(())
}
