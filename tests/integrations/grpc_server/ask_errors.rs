//! Conversion of ask errors to HTTP responses and gRPC statuses.

use std::error::Error;

use axum::response::IntoResponse;
use greenroom::prelude::*;
use tonic::{Code, Status};

#[test]
fn ask_errors_map_to_status_codes_that_do_not_promise_a_safe_retry() {
    for (error, http, grpc) in [
        (AskError::Full, 503, Code::ResourceExhausted),
        (AskError::Displaced, 503, Code::ResourceExhausted),
        (AskError::Shed, 503, Code::ResourceExhausted),
        (AskError::Stopped, 503, Code::Unavailable),
        (AskError::Unreachable, 503, Code::Unavailable),
        (AskError::Expired, 504, Code::DeadlineExceeded),
        (AskError::Timeout, 504, Code::DeadlineExceeded),
        (AskError::SelfFull, 500, Code::Internal),
        (AskError::Cycle(Vec::new().into()), 500, Code::Internal),
        (AskError::Unprocessable, 500, Code::Internal),
        (AskError::ZeroTimeout, 500, Code::Internal),
        (AskError::NoReply, 500, Code::Internal),
        (AskError::Killed, 500, Code::Internal),
        (AskError::NodeLost, 500, Code::Internal),
    ] {
        let response = error.clone().into_response();
        let status = Status::from(error.clone());
        assert_eq!(response.status(), http, "{error:?}");
        assert_eq!(status.code(), grpc, "{error:?}");
        assert!(!response.headers().contains_key("retry-after"), "{error:?}");
        assert!(status.metadata().is_empty(), "{error:?}");
    }
}

#[tokio::test]
async fn cause_of_a_handler_failure_is_not_sent_to_the_client() {
    let error = AskError::Failed(Failure::message("the password is hunter2"));

    let response = error.clone().into_response();
    assert_eq!(response.status(), 500);

    let body = axum::body::to_bytes(response.into_body(), 1_024).await;
    assert_eq!(body.unwrap(), "internal error");

    let status = Status::from(error);
    assert_eq!(status.code(), Code::Internal);
    assert_eq!(status.message(), "internal error");

    let source = status.source().unwrap().to_string();
    assert!(source.contains("the handler failed"), "{source}");
}
