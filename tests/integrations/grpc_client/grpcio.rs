//! Calls to a Python grpcio server. `GREENROOM_PYTHON` names the interpreter.

use std::process::{Command, Stdio};
use std::time::Duration;

use futures::{StreamExt, stream};
use greenroom::resilience::{HedgeConfig, Pipeline};
use greenroom_support::child::Process;
use tonic::{Code, Request};

use crate::fixture::*;

fn start(pipeline: &Pipeline) -> (Process, Client) {
    let python = std::env::var_os("GREENROOM_PYTHON").unwrap_or_else(|| "python3".into());
    let mut server = Process::spawn(
        Command::new(python)
            .args(["-c", include_str!("server.py")])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped()),
    );

    let port = server.wait_for_line("").parse();
    let port: u16 = port.expect("the server prints its port");
    (server, client(pipeline, ([127, 0, 0, 1], port).into()))
}

fn scripted<T>(script: &str, body: T) -> Request<T> {
    let mut request = Request::new(body);
    let script = script.parse().expect("the script is ASCII");
    request.metadata_mut().insert("script", script);
    request
}

#[tokio::test]
#[ignore = "requires grpcio"]
async fn all_four_kinds_of_method_are_retried() {
    const SCRIPT: &str = "fail,pushback 5,echo";

    let pipeline = retrying().idempotent().build().unwrap();
    let (_server, mut client) = start(&pipeline);
    let messages = || scripted(SCRIPT, stream::iter(["a", "b"].map(message)));

    let response = within(client.unary(scripted(SCRIPT, message("a")))).await;
    let response = response.unwrap();
    assert_eq!(response.metadata().get("attempt").unwrap(), "2");
    assert_eq!(response.into_inner().text, "a");

    let response = within(client.client_streaming(messages())).await;
    assert_eq!(response.unwrap().into_inner().text, "b");

    let repeated = within(client.server_streaming(scripted(SCRIPT, message("a")))).await;
    let echoed = within(client.bidirectional(messages())).await;
    for (response, expected) in [(repeated, "aa"), (echoed, "ab")] {
        let texts = response.unwrap().into_inner().map(|m| m.unwrap().text);
        assert_eq!(within(texts.collect::<String>()).await, expected);
    }

    assert_eq!(recorded(&pipeline), (12, 8));
}

#[tokio::test]
#[ignore = "requires grpcio"]
async fn headers_and_negative_pushback_stop_retries_and_preserve_the_status() {
    let pipeline = retrying().idempotent().build().unwrap();
    let (_server, client) = start(&pipeline);
    for script in ["headers,echo", "pushback -1,echo"] {
        let status = unary(&client, scripted(script, message("a"))).error().await;
        assert_eq!(status.code(), Code::Unavailable);
        assert_eq!(status.message(), "100% süß");
        assert_eq!(status.details(), [8, 14]);
        assert_eq!(status.metadata().get("attempt").unwrap(), "0");
    }

    assert_eq!(recorded(&pipeline), (2, 2));
}

#[tokio::test]
#[ignore = "requires grpcio"]
async fn deadline_reaches_the_handler_and_ends_the_call_smoke() {
    let pipeline = Pipeline::builder("echo").timeout(MINUTE).build().unwrap();
    let (_server, mut client) = start(&pipeline);
    let response = within(client.unary(scripted("echo", message("a")))).await;
    let (metadata, ..) = response.unwrap().into_parts();
    let remaining = metadata.get("remaining").unwrap().to_str().unwrap();
    let remaining: f64 = remaining.parse().unwrap();
    assert!((30.0..61.0).contains(&remaining), "{remaining}");

    for _ in 0..10 {
        let mut request = scripted("hang", message("a"));
        request.set_timeout(Duration::from_millis(20));
        let status = unary(&client, request).error().await;
        assert_eq!(status.code(), Code::DeadlineExceeded, "{status}");
    }
}

#[tokio::test]
#[ignore = "requires grpcio"]
async fn hedged_attempt_overtakes_a_hanging_one() {
    let hedge = HedgeConfig::delay(Duration::from_millis(20));
    let pipeline = Pipeline::builder("echo").hedge(hedge).idempotent();
    let (_server, client) = start(&pipeline.build().unwrap());
    let call = unary(&client, scripted("hang,echo", message("a")));
    assert_eq!(call.response().await.text, "a");
}

#[tokio::test]
#[ignore = "requires grpcio"]
async fn server_killed_during_a_stream_is_unavailable() {
    let pipeline = retrying().idempotent().build().unwrap();
    let (mut server, mut client) = start(&pipeline);
    let messages = stream::iter([message("a")]).chain(stream::pending());
    let response = within(client.bidirectional(scripted("echo", messages))).await;
    let mut stream = response.unwrap().into_inner();
    assert_eq!(read(&mut stream).await.unwrap().unwrap(), "a");

    server.kill();
    let status = read(&mut stream).await.unwrap_err();
    assert_eq!(status.code(), Code::Unavailable, "{status}");
    assert_eq!(recorded(&pipeline), (1, 1));
}
