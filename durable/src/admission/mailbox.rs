//! [`Mailbox`] and [`SlowKeys`]: what a caller's node can tell about the queue of one entity.

use std::collections::BTreeMap;
use std::time::Duration;

use smol_str::SmolStr;

use super::forecast::Forecast;

/// A call has queued if it took this many times as long as the fastest. Without a queue, it can
/// wait for a write that has just begun, and then for its own.
const QUEUED_FACTOR: f64 = 2.5;

/// The share of its timeout within which a call to a slow key must be expected to finish.
const SLOW_KEY_SHARE: f64 = 0.9;

/// For how long a key counts as slow after its last timeout or refusal.
const SLOW_KEY_RETENTION: Duration = Duration::from_secs(30);

/// The answers of an entity, for as long as it has unanswered calls. Each `now` is an uptime.
#[derive(Default)]
pub(super) struct Mailbox {
    answers: Option<Answers>,
    /// It exists while calls queue. Otherwise, the rate of the answers is just that of the callers.
    forecast: Option<Box<Forecast>>,
}

struct Answers {
    last_at: Duration,
    lowest_latency: Duration,
    /// The least time that the entity has needed for one more call.
    service_time: Duration,
}

impl Mailbox {
    /// Notes an answer that has taken `latency`, and after which the entity has `len` other calls.
    pub(super) fn on_answered(&mut self, now: Duration, latency: Duration, len: usize) {
        let answers = self.answers.get_or_insert_with(|| Answers {
            last_at: now.saturating_sub(latency),
            lowest_latency: latency,
            service_time: latency,
        });
        let gap = now.saturating_sub(answers.last_at);
        answers.service_time = answers.service_time.min(gap).min(latency);
        answers.lowest_latency = answers.lowest_latency.min(latency);
        answers.last_at = now;

        let has_queued = latency > answers.lowest_latency.mul_f64(QUEUED_FACTOR);
        match &mut self.forecast {
            forecast if len == 0 || !has_queued => *forecast = None,
            Some(forecast) => forecast.on_served(now, len),
            forecast @ None => *forecast = Some(Box::new(Forecast::new(now))),
        }
    }

    pub(super) fn service_time(&self) -> Option<Duration> {
        Some(self.answers.as_ref()?.service_time)
    }

    /// See [`Forecast::admit`].
    pub(super) fn admit(
        &mut self,
        now: Duration,
        position: usize,
        remaining: Duration,
    ) -> Result<(), Duration> {
        match &mut self.forecast {
            Some(forecast) => forecast.admit(now, position, remaining),
            None => Ok(()),
        }
    }
}

/// The entities whose callers have timed out behind each other.
///
/// If a handler takes a large part of the timeout, it soon starts too late for every caller. There
/// are then no more answers from which a [`Forecast`] could learn.
#[derive(Default)]
pub(super) struct SlowKeys {
    keys: BTreeMap<SmolStr, SlowKey>,
    swept_at: Duration,
}

struct SlowKey {
    service_time: Duration,
    expires_at: Duration,
}

impl SlowKeys {
    pub(super) fn add(&mut self, now: Duration, key: &str, service_time: Duration) {
        if now.saturating_sub(self.swept_at) >= SLOW_KEY_RETENTION {
            self.keys.retain(|_, key| key.expires_at > now);
            self.swept_at = now;
        }

        let slow = SlowKey {
            service_time,
            expires_at: now + SLOW_KEY_RETENTION,
        };
        self.keys.insert(key.into(), slow);
    }

    /// Notes that `key` has been as fast as `service_time`.
    pub(super) fn on_answered(&mut self, key: &str, service_time: Duration) {
        if let Some(slow) = self.keys.get_mut(key) {
            slow.service_time = slow.service_time.min(service_time);
        }
    }

    /// See [`Forecast::admit`].
    pub(super) fn admit(
        &mut self,
        now: Duration,
        key: &str,
        position: usize,
        remaining: Duration,
    ) -> Result<(), Duration> {
        let Some(slow) = self.keys.get_mut(key).filter(|slow| slow.expires_at > now) else {
            return Ok(());
        };

        let wait = slow.service_time.mul_f64(position as f64);
        if position == 1 || wait.as_secs_f64() <= remaining.as_secs_f64() * SLOW_KEY_SHARE {
            return Ok(());
        }

        slow.expires_at = now + SLOW_KEY_RETENTION;
        Err(wait)
    }
}
