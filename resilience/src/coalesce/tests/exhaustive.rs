//! An exhaustive test of three callers of one key, over all interleavings of polls, drops and
//! responses.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Wake};

use futures::future::LocalBoxFuture;

use super::*;

const CALLERS: usize = 3;

/// Number of enumerated steps, after which the remaining callers run to completion.
const STEPS: usize = 6;

#[derive(Debug, Clone, Copy)]
enum Step {
    Poll(usize),
    Drop(usize),
    Respond,
}

fn steps() -> impl Iterator<Item = Step> {
    let callers = 0..CALLERS;
    let drops = callers.clone().map(Step::Drop);
    callers.map(Step::Poll).chain(drops).chain([Step::Respond])
}

struct FlagWaker(AtomicBool);

impl Wake for FlagWaker {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// A caller's future, `None` once completed or dropped, and whether it was woken since its last
/// poll.
struct TestCaller<'a> {
    call: Option<LocalBoxFuture<'a, Result<u32, u32>>>,
    woken: Arc<FlagWaker>,
}

impl TestCaller<'_> {
    fn poll(&mut self) -> Option<Result<u32, u32>> {
        let call = self.call.as_mut()?;
        self.woken.0.store(false, Ordering::Relaxed);

        let waker = Waker::from(Arc::clone(&self.woken));
        let Poll::Ready(result) = call.as_mut().poll(&mut Context::from_waker(&waker)) else {
            return None;
        };

        self.call = None;
        Some(result)
    }

    fn is_woken(&self) -> bool {
        self.call.is_some() && self.woken.0.load(Ordering::Relaxed)
    }
}

/// Executes the steps in `order`, then polls only woken callers until all have completed.
fn run(order: &[Step]) {
    let single_flight =
        SingleFlight::<u8, Result<u32, u32>>::new(&SingleFlightConfig::new(1)).expect("valid");
    let single_flight = single_flight.share_if(Result::is_ok);
    let service = Service::default();
    let mut callers: Vec<TestCaller<'_>> = (0..CALLERS as u32)
        .map(|number| {
            let service = &service;
            // Caller 0's call fails, so its result is not shared.
            let make_call = move || async move {
                let number = service.call(number).await;
                if number == 0 { Err(0) } else { Ok(number) }
            };
            TestCaller {
                call: Some(Box::pin(single_flight.call(&7, make_call))),
                woken: Arc::new(FlagWaker(AtomicBool::new(true))),
            }
        })
        .collect();

    let mut results = Vec::new();
    for step in order {
        match *step {
            Step::Poll(caller) => {
                results.extend(callers[caller].poll().map(|result| (caller, result)))
            }
            Step::Drop(caller) => callers[caller].call = None,
            Step::Respond => service.respond(),
        }

        let remaining = callers.iter().filter(|caller| caller.call.is_some());
        assert!(
            remaining.count() > 0 || single_flight.is_empty(),
            "{order:?}"
        );
    }

    for _ in 0..100 {
        service.respond();
        for (number, caller) in callers.iter_mut().enumerate() {
            if caller.is_woken() {
                results.extend(caller.poll().map(|result| (number, result)));
            }
        }
    }

    let any_pending = callers.iter().any(|caller| caller.call.is_some());
    assert!(!any_pending, "lost wakeup: {order:?}");
    assert!(single_flight.is_empty(), "{order:?}");
    assert_eq!(service.running.get(), 0);

    for (caller, result) in results {
        // Only the caller that made the failed call receives the error.
        assert!(result != Err(0) || caller == 0, "{order:?}");
    }
}

#[test]
fn all_interleavings_complete_and_leave_no_flights() {
    let mut orders = vec![Vec::new()];
    for _ in 0..STEPS {
        let longer = orders.iter().flat_map(|order: &Vec<Step>| {
            steps().map(move |step| {
                let mut longer = order.clone();
                longer.push(step);
                longer
            })
        });
        orders = longer.collect();
    }

    assert_eq!(orders.len(), 7_usize.pow(STEPS as u32));
    orders.iter().for_each(|order| run(order));
}
