//! Tests for request cloning and per-request call options.

use super::*;
use crate::retry::GiveUpReason;

/// A request that counts how often it is cloned.
#[derive(Debug)]
struct Request {
    clones: Rc<Cell<u32>>,
}

impl Clone for Request {
    fn clone(&self) -> Self {
        self.clones.set(self.clones.get() + 1);
        let clones = Rc::clone(&self.clones);
        Self { clones }
    }
}

/// Sends one request to a service that fails `failures` times and then returns the attempt number.
/// Returns the response, the number of attempts and the number of clones.
async fn send_request<K, Q>(layer: PipelineLayer<K, Q>, failures: u32) -> (Option<u32>, u32, u32)
where
    PipelineLayer<K, Q>: Clone,
    K: crate::pipeline::Classify<u32, &'static str> + Clone,
    Q: RequestPolicy<Request> + Clone,
{
    let calls = Cell::new(0);
    let clones = Rc::default();

    let inner = service_fn(|_: Request| {
        calls.set(calls.get() + 1);
        let result = if calls.get() > failures {
            Ok(calls.get())
        } else {
            Err("busy")
        };
        async move { result }
    });

    let service = ServiceBuilder::new().layer(layer).service(inner);
    let request = Request {
        clones: Rc::clone(&clones),
    };
    let result = service.oneshot(request).await.ok();
    (result, calls.get(), clones.get())
}

#[tokio::test(start_paused = true)]
async fn request_is_cloned_for_every_attempt_except_the_last() {
    let layer = build(retrying())
        .layer()
        .classify(classify_errors_as_refused);
    assert_eq!(send_request(layer.clone(), 0).await, (Some(1), 1, 1));
    assert_eq!(send_request(layer.clone(), 1).await, (Some(2), 2, 2));
    assert_eq!(
        send_request(layer, 9).await,
        (None, 3, 2),
        "the last attempt should not clone the request"
    );
}

#[tokio::test(start_paused = true)]
async fn pipeline_without_retries_never_clones_requests() {
    let limits = Pipeline::builder("shop")
        .timeout(ms(100))
        .bulkhead(BulkheadConfig::max_concurrent_calls(1));
    assert_eq!(
        send_request(build(limits).layer(), 0).await,
        (Some(1), 1, 0)
    );

    let once = RetryConfig::constant(ms(10))
        .max_attempts(1)
        .layer("once")
        .expect("the configuration is valid");
    assert_eq!(
        send_request(once.classify(classify_errors_as_refused), 9).await,
        (None, 1, 0)
    );
}

#[tokio::test(start_paused = true)]
async fn uncloneable_request_is_sent_once_without_backoff() {
    let layer = build(retrying())
        .layer()
        .classify(classify_errors_as_refused);
    assert_eq!(send_request(layer.clone().once(), 9).await, (None, 1, 0));

    let never_cloned = layer.clone().clone_request(|_: &Request| None);
    assert_eq!(send_request(never_cloned, 9).await, (None, 1, 0));

    let start = Instant::now();
    let custom_clone = layer.clone_request(|request: &Request| Some(request.clone()));
    assert_eq!(send_request(custom_clone, 9).await, (None, 3, 2));
    assert_eq!(
        start.elapsed(),
        ms(20),
        "only the two retries should add backoff"
    );
}

/// A request type that does not implement `Clone`.
struct NotClone;

#[tokio::test(start_paused = true)]
async fn non_clone_requests_work_with_non_default_request_policies() {
    let pipeline = build(retrying());
    let inner = service_fn(|_: NotClone| ready(ServiceResult::Ok(7)));
    let once = pipeline.layer().once();
    let service = ServiceBuilder::new().layer(once).service(inner);
    assert_eq!(service.oneshot(NotClone).await, Ok(7));

    let cloning = pipeline
        .layer()
        .clone_request(|_: &NotClone| Some(NotClone));
    let service = ServiceBuilder::new().layer(cloning).service(inner);
    assert_eq!(service.oneshot(NotClone).await, Ok(7));

    let bulkhead_layer = BulkheadConfig::max_concurrent_calls(1)
        .layer("bulkhead")
        .expect("the policies are valid");
    let service = ServiceBuilder::new().layer(bulkhead_layer).service(inner);
    assert_eq!(service.oneshot(NotClone).await, Ok(7));
}

#[tokio::test(start_paused = true)]
async fn call_options_are_derived_per_request() {
    let calls = Cell::new(0);
    let pipeline = build(retrying());
    let inner = service_fn(|_: &'static str| {
        calls.set(calls.get() + 1);
        ready(ServiceResult::Err("lost"))
    });
    let layer = pipeline.layer().options(|method: &&str| match *method {
        "GET" => CallOptions::new().idempotent(),
        _ => CallOptions::new(),
    });

    let service = ServiceBuilder::new().layer(layer).service(inner);
    let cases = [
        ("GET", 3, GiveUpReason::AttemptsExhausted),
        ("POST", 1, GiveUpReason::NotRetryable),
    ];
    for (method, expected, reason) in cases {
        calls.set(0);
        let result = service.clone().oneshot(method).await;
        let error = result.unwrap_err();
        assert_eq!(error.inner(), Some(&"lost"));
        assert_eq!(error.outcome(), Outcome::Unknown);
        assert_eq!(error.give_up_reason(), Some(reason));
        assert_eq!(calls.get(), expected, "{method}");
    }
}
