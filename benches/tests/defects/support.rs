//! Test helpers: a service with scripted results, and functions for polling calls.

use std::fmt;
use std::future::Future;

use futures::FutureExt as _;
use greenroom_benches::clock::now;
use tower::{Service, ServiceExt as _};

/// The error of a failing call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ServiceDown;

impl fmt::Display for ServiceDown {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("down")
    }
}

impl std::error::Error for ServiceDown {}

/// Returns `request` as the response, so that the test chooses each call's outcome.
pub(crate) async fn echo(request: Result<u32, ServiceDown>) -> Result<u32, ServiceDown> {
    request
}

/// Waits until `service` is ready and calls it with `request`.
pub(crate) async fn call_when_ready<S, Req>(
    service: &mut S,
    request: Req,
) -> Result<S::Response, S::Error>
where
    S: Service<Req>,
{
    service.ready().await?.call(request).await
}

/// Polls `call` once and returns whether it is still pending.
pub(crate) fn is_pending<F: Future + Unpin>(call: &mut F) -> bool {
    call.now_or_never().is_none()
}

/// Spins until the real monotonic clock advances, which takes nanoseconds. For libraries whose
/// clock cannot be replaced.
pub(crate) fn wait_for_clock_tick() {
    let started = now();
    while now() == started {
        std::hint::spin_loop();
    }
}

/// Evaluates to whether a concrete (non-generic) type implements a trait.
macro_rules! implements {
    ($type:ty: $($bound:tt)+) => {{
        #[allow(dead_code, reason = "only one of the two constants is selected")]
        trait Fallback {
            const IMPLEMENTS: bool = false;
        }
        impl<T> Fallback for T {}
        struct Probe<T>(std::marker::PhantomData<T>);
        #[allow(dead_code, reason = "only one of the two constants is selected")]
        impl<T: $($bound)+> Probe<T> {
            const IMPLEMENTS: bool = true;
        }
        <Probe<$type>>::IMPLEMENTS
    }};
}
pub(crate) use implements;
