//! [`Admission`]: limits the sagas that one node submits at a time, and refuses the excess.
//!
//! # Design
//!
//! A saga that has started must finish, so load can be refused only before that. The limit applies
//! on the caller's node, so a refusal costs no message and certainly has no effect.
//!
//! It is a [`Window`], as for the [calls to entities](crate::admission): a call has a place until
//! it is answered, or until a probe shows that the store has caught up with it. So the store and
//! the CPU set the rate of sagas, however long their steps take.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{Either, select};
use greenroom_protocols::host::Retry;
use greenroom_protocols_core::ConfigError;
use greenroom_resilience::deadline::Deadline;
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::admission_config::{AdmissionConfig, AdmissionInfo};
use super::error::SagaError;
use super::hosted::{Action, SagaClient};
use crate::admission::{Forecast, PROBE_DELAY, Round, Window};
use crate::workers::waiting::RETRY_DELAYS;

/// The most calls that wait. It bounds a burst that arrives before any rate has been measured.
const MAX_QUEUED: usize = 4_096;

/// The time after which a saga no longer counts toward the upper bound, so that stuck sagas cannot
/// exclude all others.
const MAX_HOLD: Duration = Duration::from_secs(10);

/// The shortest retry hint, so that a caller that follows it does not spin.
const MIN_RETRY_AFTER: Duration = Duration::from_millis(10);

/// The time after which a probe has failed, and a few more calls may try.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// A FIFO queue in front of a window.
pub(super) struct Admission {
    client: SagaClient,
    started_at: Instant,
    queue: Mutex<Queue>,
}

/// The rules of an [`Admission`]. Each `now` is an uptime.
struct Queue {
    config: AdmissionConfig,
    window: Window,
    /// The number of slots, including those of callers that have been woken and have not run yet.
    slots: usize,
    waiting: BTreeMap<u64, Waiter>,
    next_ticket: u64,
    forecast: Forecast,
    is_probed: bool,
    refused: u64,
}

struct Waiter {
    bucket: u8,
    /// Gets the uptime at which the call has been given a slot.
    wake: oneshot::Sender<Duration>,
}

impl Queue {
    fn is_at_upper_bound(&self) -> bool {
        self.slots >= *self.config.concurrency.end()
    }

    fn has_room(&self) -> bool {
        let is_below_lower_bound = self.window.len() < *self.config.concurrency.start();
        !self.is_at_upper_bound() && (self.window.has_room() || is_below_lower_bound)
    }

    /// Decides on a call that must wait, and can for `patience`. The error is its expected wait.
    fn check_wait(&mut self, now: Duration, patience: Duration) -> Result<(), Duration> {
        match self.waiting.len() {
            0 => self.forecast = Forecast::new(now),
            MAX_QUEUED.. => return Err(Duration::ZERO),
            // The rate predicts nothing while the window is still doubling.
            len if self.window.is_steady() || self.is_at_upper_bound() => {
                self.forecast.admit(now, len + 1, patience)?;
            }
            _ => {}
        }
        Ok(())
    }

    /// Gives the free places to the calls that have waited longest.
    fn fill_window(&mut self, now: Duration) {
        while self.has_room()
            && let Some((_, waiter)) = self.waiting.pop_first()
        {
            self.slots += 1;
            self.window.reserve();
            self.forecast.on_served(now, self.waiting.len());

            // A caller that has just left returns the place with its ticket.
            _ = waiter.wake.send(now);
        }
    }

    /// Returns whether only a probe can make room for the calls that wait.
    fn needs_probe(&self) -> bool {
        !self.waiting.is_empty() && !self.is_at_upper_bound()
    }

    fn refuse(&mut self, expected_wait: Duration) -> SagaError {
        self.refused += 1;
        let retry_after = expected_wait.max(self.config.target_wait);
        SagaError::Overloaded {
            retry_after: retry_after.clamp(MIN_RETRY_AFTER, MAX_HOLD),
        }
    }
}

impl Admission {
    pub(super) fn new(client: &SagaClient) -> Arc<Self> {
        Arc::new(Self {
            client: client.clone(),
            started_at: Instant::now(),
            queue: Mutex::new(Queue {
                config: AdmissionConfig::default(),
                window: Window::new(),
                slots: 0,
                waiting: BTreeMap::new(),
                next_ticket: 0,
                forecast: Forecast::new(Duration::ZERO),
                is_probed: false,
                refused: 0,
            }),
        })
    }

    pub(super) fn configure(self: &Arc<Self>, config: &AdmissionConfig) -> Result<(), ConfigError> {
        config.validate()?;
        self.update(|queue, _| queue.config.clone_from(config));
        Ok(())
    }

    pub(super) fn info(&self) -> AdmissionInfo {
        let queue = self.queue.lock();
        let (lower, upper) = queue.config.concurrency.clone().into_inner();
        AdmissionInfo {
            limit: queue.window.size().clamp(lower, upper),
            queued: queue.waiting.len(),
            refused: queue.refused,
        }
    }

    /// Runs `change` with the uptime. Then wakes the calls that have room, and starts any probes.
    fn update<T>(self: &Arc<Self>, change: impl FnOnce(&mut Queue, Duration) -> T) -> T {
        let now = self.started_at.elapsed();
        let mut queue = self.queue.lock();
        let result = change(&mut queue, now);
        queue.fill_window(now);

        let starts_probes = queue.needs_probe() && !queue.is_probed;
        queue.is_probed |= starts_probes;
        drop(queue);

        if starts_probes {
            self.client.system().spawn_task(Arc::clone(self).probe());
        }
        result
    }

    /// Waits for a slot for a saga in `bucket`, or returns [`SagaError::Overloaded`].
    pub(super) async fn admit(self: &Arc<Self>, bucket: u8) -> Result<Slot, SagaError> {
        let remaining = Deadline::current().map_or(Duration::MAX, Deadline::remaining);
        let arrival = self.update(|queue, now| {
            if !queue.is_probed {
                queue.window.decay(now);
            }
            if queue.waiting.is_empty() && queue.has_room() {
                queue.slots += 1;
                return Ok::<_, SagaError>(Either::Left(queue.window.send()));
            }

            let checked = queue.check_wait(now, queue.config.target_wait.min(remaining));
            checked.map_err(|wait| queue.refuse(wait))?;

            let (wake, woken) = oneshot::channel();
            let number = queue.next_ticket;
            queue.next_ticket += 1;
            queue.waiting.insert(number, Waiter { bucket, wake });
            Ok(Either::Right((number, woken, queue.config.max_wait)))
        })?;

        let round = match arrival {
            Either::Left(round) => round,
            Either::Right((number, woken, max_wait)) => {
                let ticket = Ticket {
                    admission: self,
                    number: Some(number),
                };
                let Ok(Ok(woken_at)) = Box::pin(timeout(max_wait.min(remaining), woken)).await
                else {
                    return Err(self.queue.lock().refuse(Duration::ZERO));
                };
                ticket.redeem(woken_at)
            }
        };

        Ok(Slot {
            admission: Arc::clone(self),
            admitted_at: Instant::now(),
            round,
        })
    }

    /// Sends probes for as long as calls wait for them.
    async fn probe(self: Arc<Self>) {
        let mut retry = Retry::new(RETRY_DELAYS, self.client.system());
        loop {
            sleep(PROBE_DELAY).await;
            let bucket = self.update(|queue, _| {
                queue.is_probed = queue.needs_probe();
                let (_, first) = queue
                    .waiting
                    .first_key_value()
                    .filter(|_| queue.is_probed)?;
                queue.window.begin_probe();
                Some(first.bucket)
            });
            let Some(bucket) = bucket else {
                return;
            };

            let sent_at = self.started_at.elapsed();
            let probe = self.client.ask(bucket, "", Action::Probe, PROBE_TIMEOUT);
            if probe.await.is_ok() {
                self.update(|queue, now| queue.window.on_probe_answered(now, now - sent_at));
                retry.reset();
            } else {
                // An outage is no overload, so the calls wait for its end.
                self.update(|queue, now| {
                    queue.window.on_probe_failed();
                    queue.forecast = Forecast::new(now);
                });
                retry.wait().await;
            }
        }
    }
}

/// A call that waits, or has been woken. Dropping it gives up its place.
struct Ticket<'a> {
    admission: &'a Arc<Admission>,
    /// `None` once it has been redeemed.
    number: Option<u64>,
}

impl Ticket<'_> {
    fn redeem(mut self, woken_at: Duration) -> Round {
        self.number = None;
        self.admission.update(|queue, now| {
            queue.window.on_scheduled(now.saturating_sub(woken_at));
            queue.window.cancel_reservation();
            queue.window.send()
        })
    }
}

impl Drop for Ticket<'_> {
    fn drop(&mut self) {
        let Some(number) = self.number else {
            return;
        };

        self.admission.update(|queue, _| {
            if queue.waiting.remove(&number).is_none() {
                queue.slots -= 1;
                queue.window.cancel_reservation();
            }
        });
    }
}

/// The right to submit one saga. Dropping it admits the next call.
pub(super) struct Slot {
    admission: Arc<Admission>,
    admitted_at: Instant,
    round: Round,
}

impl Slot {
    /// Runs `call`, and releases `slot` when it returns or after [`MAX_HOLD`]. If this future is
    /// dropped or the caller's deadline passes before that, the slot stays with the caller.
    pub(super) async fn hold<T>(
        slot: &mut Option<Self>,
        call: impl Future<Output = Result<T, SagaError>>,
    ) -> Result<T, SagaError> {
        let mut call = pin!(call);
        if let Some(expires_at) = slot.as_ref().map(Self::expires_at)
            && let Either::Left((result, _)) =
                select(&mut call, pin!(sleep_until(expires_at))).await
        {
            // Only the caller's deadline makes a call give up this early. Its saga may be running.
            if !matches!(result, Err(SagaError::Unavailable(_))) {
                *slot = None;
            }
            return result;
        }

        *slot = None;
        call.await
    }

    pub(super) fn expires_at(&self) -> Instant {
        self.admitted_at + MAX_HOLD
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.admission.update(|queue, _| {
            queue.slots -= 1;
            queue.window.release(self.round);
        });
    }
}
