//! [`ExternalService`]: a stand-in for a service outside the cluster.

use std::any::Any;
use std::collections::BTreeMap;
use std::fmt::{self, Debug};
use std::panic::resume_unwind;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use thiserror::Error;
use tokio::time::{Instant, sleep, sleep_until};

use super::fault::ClusterFault;
use super::late::{Held, LateRequests};
use super::trace::Trace;

/// How long a request and a reply each take without a fault.
const LATENCY: Duration = Duration::from_millis(5);

/// How long a caller waits for a lost reply.
const TIMEOUT: Duration = Duration::from_secs(1);

/// A stand-in for a service outside the cluster, such as a payment provider, with the state `S`.
/// Clones share the state, which outlasts the nodes.
///
/// Once it is [added](super::Simulation::service) to a simulation, its state is reset before each
/// run, and faults can make it slow, fail, succeed and lose its reply, or execute a request long
/// after its caller has given up.
///
/// ```
/// use greenroom::testkit::ExternalService;
///
/// # greenroom::testkit::run(0, async |_| {
/// let bank = ExternalService::<u64>::new("bank");
/// bank.call(|balance| *balance += 5).await.expect("no fault is active");
/// assert_eq!(bank.inspect(|balance| *balance), 5);
/// # });
/// ```
pub struct ExternalService<S>(pub(super) Arc<Service<S>>);

pub(super) struct Service<S> {
    name: &'static str,
    state: Mutex<S>,
    /// The request that each idempotency key stands for.
    keys: Mutex<BTreeMap<String, KeyedRequest>>,
    faults: Mutex<Faults>,
    trace: Mutex<Option<Trace>>,
    /// When the last request that a fault has delayed arrives.
    delayed_until: Mutex<Option<Instant>>,
    late: Mutex<LateRequests>,
}

struct KeyedRequest {
    done_at: Instant,
    reply: Box<dyn Any + Send>,
}

#[derive(Clone, Copy, Default)]
struct Faults {
    delay: Duration,
    is_down: bool,
    is_unauthorized: bool,
    loses_replies: bool,
}

/// The error of [`ExternalService::call`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum ServiceError {
    /// The service is down. The call had no effect.
    #[error("the service refused the connection")]
    Refused,
    /// No reply arrived within 1 s. The call may have had its effect, or may have it later.
    #[error("the service did not reply")]
    TimedOut,
    /// Like HTTP's 401. This call had no effect, but the service has not looked up its idempotency
    /// key, so an earlier one may have had one.
    #[error("the service rejected the credentials (401)")]
    Unauthorized,
    /// Like HTTP's 409. The service is still working on an earlier call with the same idempotency
    /// key.
    #[error("the service is still working on this idempotency key (409)")]
    InProgress,
}

impl<S: Default> ExternalService<S> {
    /// Creates the service `name` with the default state.
    #[must_use]
    pub fn new(name: &'static str) -> Self {
        Self(Arc::new(Service {
            name,
            state: Mutex::default(),
            keys: Mutex::default(),
            faults: Mutex::default(),
            trace: Mutex::default(),
            delayed_until: Mutex::default(),
            late: Mutex::default(),
        }))
    }
}

impl<S> ExternalService<S> {
    /// Sends a request, which the service executes by calling `request` on its state. The request
    /// and the reply take 5 ms each. `request` must not use this service.
    ///
    /// # Errors
    ///
    /// Returns [`ServiceError`] while a fault is active.
    ///
    /// # Cancel safety
    ///
    /// Once it is sent, the request arrives even if the call is cancelled or its node crashes. A
    /// slow or late request can therefore take effect after its retry.
    pub async fn call<R: Send + 'static>(
        &self,
        request: impl FnOnce(&mut S) -> R + Send + 'static,
    ) -> Result<R, ServiceError>
    where
        S: Send + 'static,
    {
        let service = Arc::clone(&self.0);
        let held = service.late.lock().hold();
        if let Some(held) = held {
            service.record("a call is held back");
            tokio::spawn(service.execute_late(held, request));
            sleep(TIMEOUT).await;
            return Err(ServiceError::TimedOut);
        }

        let delay = LATENCY.saturating_add(service.faults.lock().delay / 2);
        let arrival = sleep(delay).deadline();
        if delay > LATENCY {
            let mut until = service.delayed_until.lock();
            *until = until.max(Some(arrival));
        }

        // Unlike a task of the node, this one outlives a crash.
        let reply = tokio::spawn(async move {
            sleep_until(arrival).await;
            let faults = *service.faults.lock();
            if faults.is_down {
                service.record("refuses a call");
                return Err(ServiceError::Refused);
            }
            if faults.is_unauthorized {
                service.record("rejects the credentials of a call");
                return Err(ServiceError::Unauthorized);
            }

            let reply = request(&mut service.state.lock());
            if faults.loses_replies {
                service.record("executes a call, and loses the reply");
                sleep(TIMEOUT).await;
                return Err(ServiceError::TimedOut);
            }

            service.record("executes a call");
            sleep(delay).await;
            Ok(reply)
        });

        match reply.await.map_err(|error| error.try_into_panic()) {
            Ok(result) => result,
            Err(Ok(panic)) => resume_unwind(panic),
            Err(Err(_)) => Err(ServiceError::TimedOut),
        }
    }

    /// Like [`call`](Self::call), for a service that honors an idempotency key, as a payment
    /// provider does (IETF draft *The Idempotency-Key HTTP Header Field*).
    ///
    /// The first call with `key` executes `request`, and is answered after `duration`. Until then,
    /// a repeat fails with [`InProgress`](ServiceError::InProgress). Later ones get the same reply.
    ///
    /// ```
    /// use std::time::Duration;
    ///
    /// use greenroom::testkit::ExternalService;
    ///
    /// # greenroom::testkit::run(0, async |_| {
    /// let bank = ExternalService::<u64>::new("bank");
    /// for _ in 0..2 {
    ///     let charge = bank.call_with_key("invoice 7", Duration::from_secs(3), |sum| *sum += 5);
    ///     charge.await.expect("no fault is active");
    /// }
    /// assert_eq!(bank.inspect(|sum| *sum), 5);
    /// # });
    /// ```
    ///
    /// # Errors
    ///
    /// Returns [`ServiceError`] while a fault is active, or the service works on `key`.
    ///
    /// # Panics
    ///
    /// Panics if `key` was used for a request with another type of reply.
    ///
    /// # Cancel safety
    ///
    /// Same as [`call`](Self::call).
    pub async fn call_with_key<R: Clone + Send + 'static>(
        &self,
        key: &str,
        duration: Duration,
        request: impl FnOnce(&mut S) -> R + Send + 'static,
    ) -> Result<R, ServiceError>
    where
        S: Send + 'static,
    {
        let service = Arc::clone(&self.0);
        let key = key.to_owned();
        let execute_once = move |state: &mut S| {
            let now = Instant::now();
            let mut keys = service.keys.lock();
            if keys.get(&key).is_some_and(|first| now < first.done_at) {
                return Err(ServiceError::InProgress);
            }

            let first = keys.entry(key).or_insert_with(|| KeyedRequest {
                done_at: now + duration,
                reply: Box::new(request(state)),
            });
            let reply = first.reply.downcast_ref::<R>();
            let reply = reply.expect("an idempotency key must stand for one request");
            Ok((first.done_at, reply.clone()))
        };

        let (done_at, reply) = self.call(execute_once).await??;
        sleep_until(done_at).await;
        Ok(reply)
    }

    /// Reads the state at once and without faults, for the assertions of a test. `read` must not
    /// use this service.
    pub fn inspect<R>(&self, read: impl FnOnce(&S) -> R) -> R {
        read(&self.0.state.lock())
    }
}

impl<S> Service<S> {
    async fn execute_late<R>(self: Arc<Self>, mut held: Held, request: impl FnOnce(&mut S) -> R) {
        held.wait().await;
        let faults = *self.faults.lock();
        if faults.is_down || faults.is_unauthorized {
            self.record("refuses a late call");
            return;
        }

        request(&mut self.state.lock());
        self.record("executes a late call");
    }

    fn record(&self, event: &str) {
        if let Some(trace) = &*self.trace.lock() {
            trace.record(self.name, event.to_owned());
        }
    }
}

/// What a simulation does with a service, whatever its state is.
pub(super) trait AnyService {
    fn name(&self) -> &'static str;

    /// Prepares the service for the run that `trace` records.
    fn reset(&self, trace: &Trace);

    /// Replaces the service's faults with those of `active` that name it.
    fn set_faults(&self, active: &[ClusterFault]);

    fn has_delayed_request(&self) -> bool;

    fn late(&self) -> LateRequests;

    fn format_state(&self) -> String;
}

impl<S: Default + Debug> AnyService for Service<S> {
    fn name(&self) -> &'static str {
        self.name
    }

    fn reset(&self, trace: &Trace) {
        *self.state.lock() = S::default();
        self.keys.lock().clear();
        *self.trace.lock() = Some(trace.clone());
        *self.delayed_until.lock() = None;
        *self.late.lock() = LateRequests::default();
        self.set_faults(&[]);
    }

    fn has_delayed_request(&self) -> bool {
        *self.delayed_until.lock() >= Some(Instant::now())
    }

    fn late(&self) -> LateRequests {
        self.late.lock().clone()
    }

    fn format_state(&self) -> String {
        format!("{:?}", *self.state.lock())
    }

    fn set_faults(&self, active: &[ClusterFault]) {
        let mut faults = Faults::default();
        let mut lateness = None;
        for fault in active
            .iter()
            .filter(|fault| fault.service() == Some(self.name))
        {
            match fault {
                ClusterFault::ServiceSlow(_, by) => faults.delay = faults.delay.saturating_add(*by),
                ClusterFault::ServiceDown(_) => faults.is_down = true,
                ClusterFault::ServiceUnauthorized(_) => faults.is_unauthorized = true,
                ClusterFault::ServiceLateRequests(_, by) => {
                    lateness = lateness.max(Some(TIMEOUT.saturating_add(*by)));
                }
                _ => faults.loses_replies = true,
            }
        }

        *self.faults.lock() = faults;
        self.late.lock().set_delay(lateness);
    }
}

impl<S> Clone for ExternalService<S> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<S> Debug for ExternalService<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ExternalService")
            .field("name", &self.0.name)
            .finish_non_exhaustive()
    }
}
