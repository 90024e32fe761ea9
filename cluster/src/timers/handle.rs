//! [`DurableTimers`]: sets, cancels and lists the timers of one entity type.

use std::fmt::{self, Display};
use std::marker::PhantomData;
use std::num::NonZeroU64;
use std::str::FromStr;
use std::time::{Duration, SystemTime};

use greenroom::System;
use greenroom::codec::{self, CodecError};
use greenroom_protocols::replicated_log::{ProposeError, ReplicatedLog};
use greenroom_resilience::deadline;
use serde::Serialize;
use serde::de::DeserializeOwned;
use thiserror::Error;

use super::clock::{MAX_MILLIS, millis, now, system_time, unix_millis};
use super::table::{Address, Command, Refusal, Timer, TimerTable};
use super::table::{MAX_TABLE_SIZE, MAX_TIMERS_PER_ENTITY};

/// The longest key that `Entities::get` accepts.
const MAX_KEY_LEN: usize = 1024;
/// The longest name, which has room for a UUID and a prefix.
const MAX_NAME_LEN: usize = 128;
/// The largest encoded payload. Larger data belongs in the entity's state.
const MAX_PAYLOAD_LEN: usize = 1024;
/// The shortest period, because each tick is a replicated write.
const MIN_PERIOD: Duration = Duration::from_secs(1);

/// A handle to the [durable timers](crate::timers) of one entity type, whose keys have the type
/// `K`. Created by [`Cluster::timers`](crate::Cluster::timers). Cheap to clone.
#[doc(alias = "reminder")]
pub struct DurableTimers<K> {
    pub(super) log: ReplicatedLog<TimerTable>,
    system: System,
    pub(crate) entity_type: String,
    key_type: PhantomData<fn(&K)>,
}

/// When a durable timer fires.
///
/// ```
/// # use std::time::Duration;
/// use greenroom::cluster::timers::Schedule;
///
/// let minute = Duration::from_secs(60);
/// let once = Schedule::after(minute);
/// let hourly = Schedule::after(minute).every(60 * minute);
/// # assert_ne!(once, hourly);
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[must_use = "a schedule has no effect unless it is passed to `DurableTimers::set`"]
pub struct Schedule {
    /// The time from which `delay` counts, or `None` for the time of the call to `set`.
    origin: Option<SystemTime>,
    delay: Duration,
    period: Option<Duration>,
}

/// A timer, as returned by [`DurableTimers::list`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct TimerInfo {
    /// The ID that [`set`](DurableTimers::set) returned.
    pub id: u64,
    /// The name of the timer.
    pub name: String,
    /// The earliest scheduled time whose tick has not been acknowledged.
    pub due: SystemTime,
    /// The time between ticks, or `None` for a one-shot timer.
    pub period: Option<Duration>,
    /// The number of failed deliveries of the tick for `due`.
    pub failures: u32,
}

/// An error from [`DurableTimers`]. Except after [`Log`](Self::Log), nothing was changed.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum TimerError {
    /// The key, name or payload is empty or too long.
    #[error("invalid timer {field}: it must have 1 to {limit} bytes, but has {len}")]
    Length {
        /// `key`, `name` or `payload`.
        field: &'static str,
        /// Its length in bytes.
        len: usize,
        /// The maximum length in bytes.
        limit: usize,
    },
    /// The period is shorter than 1 s, or the first tick is after the year 9999.
    #[error("invalid timer schedule: {0}")]
    Schedule(&'static str),
    /// The key or the payload cannot be encoded and decoded again.
    #[error("invalid timer key or payload: {0}")]
    Codec(#[from] CodecError),
    /// The entity already has 100 timers with other names.
    #[error("the entity already has {MAX_TIMERS_PER_ENTITY} timers; cancel one or reuse its name")]
    TooManyTimers,
    /// The timers of the cluster would exceed 16 MiB.
    #[error("the cluster's timers would exceed {MAX_TABLE_SIZE} bytes; cancel some of them")]
    Full,
    /// The replicated log failed, and the change may or may not take effect. Repeat the call.
    #[error("failed to access the timers: {0}")]
    Log(#[from] ProposeError),
}

impl Schedule {
    /// Fires once, `delay` after the timer is set.
    pub const fn after(delay: Duration) -> Self {
        Self {
            origin: None,
            delay,
            period: None,
        }
    }

    /// Fires once, at `time`. If that is in the past, the timer fires immediately.
    pub const fn at(time: SystemTime) -> Self {
        Self {
            origin: Some(time),
            delay: Duration::ZERO,
            period: None,
        }
    }

    /// Fires again every `period` after the first time. The period must be at least 1 s.
    pub const fn every(mut self, period: Duration) -> Self {
        self.period = Some(period);
        self
    }

    /// Returns the first time and the period, in milliseconds.
    fn resolve(self, now: u64) -> Result<(u64, Option<NonZeroU64>), TimerError> {
        let due = self
            .origin
            .map_or(now, unix_millis)
            .saturating_add(millis(self.delay));
        if due > MAX_MILLIS {
            return Err(TimerError::Schedule(
                "the first tick is after the year 9999",
            ));
        }
        if self.period.is_some_and(|period| period < MIN_PERIOD) {
            return Err(TimerError::Schedule(
                "the period must be at least 1 s; use `Context::set_interval` for a shorter one",
            ));
        }
        Ok((due, self.period.map(millis).and_then(NonZeroU64::new)))
    }
}

impl<K> DurableTimers<K> {
    pub(crate) fn new(log: ReplicatedLog<TimerTable>, system: &System, entity_type: &str) -> Self {
        Self {
            log,
            system: system.clone(),
            entity_type: entity_type.to_owned(),
            key_type: PhantomData,
        }
    }
}

/// The totals of all timers in the cluster.
#[cfg(any(feature = "axum", feature = "metrics"))]
#[derive(Serialize)]
pub(crate) struct TimerTotals {
    pub(crate) count: usize,
    pub(crate) size: usize,
    pub(crate) size_limit: usize,
    pub(crate) max_overdue_seconds: f64,
}

#[cfg(any(feature = "axum", feature = "metrics"))]
impl TimerTotals {
    pub(crate) async fn read(log: &ReplicatedLog<TimerTable>, system: &System) -> Option<Self> {
        let (count, size, earliest) = log.read(TimerTable::totals).await.ok()?;
        let overdue = earliest.map_or(0, |due| now(system).saturating_sub(due));
        Some(Self {
            count,
            size,
            size_limit: MAX_TABLE_SIZE,
            max_overdue_seconds: overdue as f64 / 1e3,
        })
    }
}

impl<K: Display + FromStr + PartialEq> DurableTimers<K> {
    /// Sets the timer `name` of the entity `key`, replacing any timer of that name. Returns its ID,
    /// which is higher than that of every earlier timer.
    ///
    /// # Errors
    ///
    /// Returns [`TimerError`] if a [limit](crate::timers#limits) is exceeded or the log is
    /// unavailable.
    ///
    /// # Cancel safety
    ///
    /// If cancelled, the timer may or may not be set.
    pub async fn set(&self, key: &K, name: &str, schedule: Schedule) -> Result<u64, TimerError> {
        self.set_with_payload(key, name, schedule, &()).await
    }

    /// Like [`set`](Self::set), but each tick carries `payload`, which the entity reads with
    /// [`Tick::decode`](super::Tick::decode).
    ///
    /// # Errors
    ///
    /// Same as [`set`](Self::set).
    ///
    /// # Cancel safety
    ///
    /// Same as [`set`](Self::set).
    pub async fn set_with_payload(
        &self,
        key: &K,
        name: &str,
        schedule: Schedule,
        payload: &(impl Serialize + DeserializeOwned),
    ) -> Result<u64, TimerError> {
        let payload = codec::encode(1, payload)?;
        check_len("payload", payload.len(), MAX_PAYLOAD_LEN)?;
        let (due, period) = schedule.resolve(now(&self.system))?;
        let address = self.address(key, name)?;
        let timer = Timer {
            address,
            due,
            period,
            payload,
            failures: 0,
            deliver_at: due,
        };
        self.propose(Command::Set(timer)).await
    }

    /// Cancels the timer `name` of the entity `key`, and returns whether it existed. A tick that is
    /// already being delivered can still arrive.
    ///
    /// # Errors
    ///
    /// Returns [`TimerError`] if `key` or `name` is invalid, or the log is unavailable.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the timer may or may not be cancelled.
    pub async fn cancel(&self, key: &K, name: &str) -> Result<bool, TimerError> {
        let address = self.address(key, name)?;
        Ok(self.propose(Command::Cancel(address)).await? != 0)
    }

    /// Returns the timers of the entity `key`, ordered by name. The read is linearizable.
    ///
    /// # Errors
    ///
    /// Returns [`TimerError`] if `key` is invalid or the log is unavailable.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: it has no side effects.
    pub async fn list(&self, key: &K) -> Result<Vec<TimerInfo>, TimerError> {
        let (entity_type, key) = (self.entity_type.clone(), encode_key(key)?);
        let list = self.log.read(move |table: &TimerTable| {
            let timers = table
                .of_entity(&entity_type, &key)
                .map(|(id, timer)| TimerInfo {
                    id,
                    name: timer.address.name.clone(),
                    due: system_time(timer.due),
                    period: timer
                        .period
                        .map(|period| Duration::from_millis(period.get())),
                    failures: timer.failures,
                });
            timers.collect()
        });
        Ok(list.await?)
    }

    fn address(&self, key: &K, name: &str) -> Result<Address, TimerError> {
        check_len("name", name.len(), MAX_NAME_LEN)?;
        Ok(Address {
            entity_type: self.entity_type.clone(),
            key: encode_key(key)?,
            name: name.to_owned(),
        })
    }

    async fn propose(&self, command: Command) -> Result<u64, TimerError> {
        // An entity sets timers along with its events, and would fail if one caller's deadline
        // stopped it in between.
        deadline::none(self.log.propose(&command))
            .await?
            .map_err(|refusal| match refusal {
                Refusal::EntityFull => TimerError::TooManyTimers,
                Refusal::TableFull => TimerError::Full,
            })
    }
}

fn encode_key<K: Display + FromStr + PartialEq>(key: &K) -> Result<String, TimerError> {
    let key = codec::encode_key(key)?;
    check_len("key", key.len(), MAX_KEY_LEN)?;
    Ok(key)
}

fn check_len(field: &'static str, len: usize, limit: usize) -> Result<(), TimerError> {
    match (1..=limit).contains(&len) {
        true => Ok(()),
        false => Err(TimerError::Length { field, len, limit }),
    }
}

impl<K> Clone for DurableTimers<K> {
    fn clone(&self) -> Self {
        Self {
            log: self.log.clone(),
            system: self.system.clone(),
            entity_type: self.entity_type.clone(),
            key_type: PhantomData,
        }
    }
}

impl<K> fmt::Debug for DurableTimers<K> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("DurableTimers")
            .field(&self.entity_type)
            .finish()
    }
}
