//! Every test of dactor's conformance suite, unmodified.

use std::time::Duration;

use dactor::test_support::conformance;
use greenroom::System;

use crate::adapter::spawn;

/// The time after which a test counts as hung. The slowest needs less than a second.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Defines the tests in virtual time, because several assume that a sleep of 50 ms is enough.
macro_rules! suite {
    ($($test:ident,)*) => {$(
        #[tokio::test(start_paused = true)]
        async fn $test() {
            let system = System::new("dactor");
            let test = conformance::$test(|name, args| spawn(&system, name, args));
            tokio::time::timeout(TIMEOUT, test).await.unwrap();
            system.shutdown().await.unwrap();
        }
    )*};
}

suite! {
    test_tell_and_ask,
    test_message_ordering,
    test_ask_reply,
    test_stop,
    test_unique_ids,
    test_actor_name,
    test_stream_items,
    test_stream_empty,
    test_feed_sum,
    test_lifecycle_ordering,
    test_cancel_ask,
    test_on_error_resume,
    test_batched_stream,
    test_batched_feed,
    test_stream_with_none_batch,
    test_feed_with_none_batch,
    test_tell_after_stop,
    test_ask_after_stop,
    test_multiple_handlers,
    test_message_ordering_under_load,
    test_concurrent_asks,
    test_stream_slow_consumer,
    test_rapid_stop_and_send,
    test_transform_doubler,
    test_transform_empty,
    test_transform_batched,
    test_transform_with_none_batch,
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn concurrent_asks_on_several_threads() {
    let system = System::new("dactor");
    conformance::test_concurrent_asks(|name, args| spawn(&system, name, args)).await;
    system.shutdown().await.unwrap();
}
