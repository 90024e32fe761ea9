//! Tests of single flight: on a paused clock, over all interleavings, and with multiple threads.

mod cancellation;
mod exhaustive;
mod panics;
mod sharing;

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Poll, Waker};

use futures::poll;

use super::*;
use crate::test_support::ms;

fn single_flight<V: Clone>() -> SingleFlight<String, V> {
    SingleFlight::new(&SingleFlightConfig::new(10)).expect("valid config")
}

/// A mock service that completes one call for each `respond`.
#[derive(Default)]
struct Service {
    running: Cell<u32>,
    waker: RefCell<Option<Waker>>,
    pending_responses: Cell<u32>,
}

impl Service {
    /// Returns `number` once a response is available. Panics if two calls run concurrently.
    async fn call(&self, number: u32) -> u32 {
        struct Running<'a>(&'a Cell<u32>);
        impl Drop for Running<'_> {
            fn drop(&mut self) {
                self.0.set(self.0.get() - 1);
            }
        }

        self.running.set(self.running.get() + 1);
        let _running = Running(&self.running);
        assert_eq!(self.running.get(), 1, "one call at a time");

        poll_fn(|cx| {
            let responses = self.pending_responses.get();
            if responses > 0 {
                self.pending_responses.set(responses - 1);
                return Poll::Ready(number);
            }

            *self.waker.borrow_mut() = Some(cx.waker().clone());
            Poll::Pending
        })
        .await
    }

    fn respond(&self) {
        self.pending_responses.set(self.pending_responses.get() + 1);
        if let Some(waker) = self.waker.borrow_mut().take() {
            waker.wake();
        }
    }
}

type Caller<'a> = Pin<Box<dyn Future<Output = u32> + 'a>>;

/// Returns pending callers for one key, each polled once. The first is the leader.
async fn enqueue_callers<'a, const N: usize>(
    single_flight: &'a SingleFlight<String, u32>,
    service: &'a Service,
    numbers: [u32; N],
) -> [Caller<'a>; N] {
    let mut callers = numbers.map(|number| -> Caller<'a> {
        Box::pin(single_flight.call("a", move || service.call(number)))
    });
    for caller in &mut callers {
        assert!(poll!(caller).is_pending());
    }

    callers
}
