//! [`Schedule`]: when a durable timer fires.

use std::time::{Duration, SystemTime};

use greenroom_protocols_core::ConfigError;
use serde::{Deserialize, Serialize};

use crate::wall_time::{WallTime, millis};

/// The most missed ticks of a cron schedule that are counted, because each takes a search.
const MAX_MISSED: u64 = 1_000;

/// When a durable timer fires, by the wall clock of the entity's node. The resolution is 1 ms.
///
/// The node notices a step of its clock within 1 s. A step forward is like downtime. A step
/// backward delays the timers, and repeats no tick. A node whose clock is further than
/// `max_clock_offset` (5 s) from that of most nodes warns, and uses their time.
///
/// ```
/// # use std::time::Duration;
/// use greenroom::durable::Schedule;
///
/// let minute = Duration::from_secs(60);
/// let once = Schedule::after(minute);
/// let hourly = Schedule::after(minute).every(60 * minute);
/// # assert_ne!(once, hourly);
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
#[must_use = "a schedule has no effect unless it is passed to `EntityContext::set_timer`"]
#[doc(alias = "reminder")]
pub struct Schedule {
    start: Start,
    pub(crate) repeat: Option<Repeat>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Start {
    After(Duration),
    At(SystemTime),
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Repeat {
    /// The period in milliseconds.
    Every(u64),
    /// An expression and a time zone. The variant stands for the dialect, which must not change.
    Cron(String, String),
}

/// The firing of a timer, as returned by [`EntityContext::tick`](crate::EntityContext::tick).
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Tick {
    /// The name of the timer.
    pub name: String,
    /// The scheduled time. With the name, it identifies the tick.
    pub due: SystemTime,
    /// The number of later ticks that were also due, and are skipped. For a cron schedule, it is
    /// at most 1,000.
    pub missed: u64,
}

impl Schedule {
    /// Fires once, `delay` after the timer is set.
    pub const fn after(delay: Duration) -> Self {
        Self {
            start: Start::After(delay),
            repeat: None,
        }
    }

    /// Fires once, at `time`. If that is in the past, the timer fires immediately.
    ///
    /// The idempotency keys of its tasks depend on `time`. For a delay, use [`after`](Self::after),
    /// which keeps them if a restore makes the entity set the timer again.
    pub const fn at(time: SystemTime) -> Self {
        Self {
            start: Start::At(time),
            repeat: None,
        }
    }

    /// Fires again at the first time plus each multiple of `period`, which must be at least 1 ms.
    /// It replaces an earlier period or cron expression.
    pub fn every(mut self, period: Duration) -> Self {
        self.repeat = Some(Repeat::Every(millis(period)));
        self
    }

    /// Fires at the times that a cron `expression` matches in the IANA time `zone`. Requires the
    /// `cron` feature, also on each node that hosts the entity.
    ///
    /// The fields are those of crontab, with optional seconds in front and without a year, as
    /// [croner](https://docs.rs/croner/5.1) parses them. The zones are built into the program, so
    /// the nodes of one release agree. A timer stores the text, so later releases keep these
    /// meanings:
    ///
    /// | Expression | Fires |
    /// | --- | --- |
    /// | `0 1 * * 1` | On Mondays at 01:00. Both 0 and 7 are Sunday. |
    /// | `0 1 4 * 1` | On the 4th, and on Mondays |
    /// | `0 1 */2 * 1` | On odd days, and on Mondays. Vixie cron requires both. |
    /// | `0 1 */1 * MON` | Daily, for the same reason |
    /// | `0 1 */2 * +MON` | On Mondays that are odd days |
    /// | `0 1 L * *`, `0 1 15W * *` | On the last day; on the weekday nearest to the 15th |
    /// | `0 1 * * 5#2`, `0 1 * * 5L` | On the second Friday; on the last Friday |
    /// | `0 9 1 1 * *` | Monthly at 01:09, because the first of six fields is the second |
    /// | `@daily` | At midnight |
    ///
    /// Where the clocks skip the hour from 02:00 in spring, and repeat it in autumn:
    ///
    /// | Expression | In the skipped hour | In the repeated hour |
    /// | --- | --- | --- |
    /// | `30 2 * * *`, `30 2,14 * * *`, `30 2-3/1 * * *` | Fires at 03:00 | Fires once |
    /// | `30 0-23 * * *` | Fires at 03:00 | Fires once, and then pauses for two hours |
    /// | `30 * * * *`, `30 2-4/2 * * *` | Does not fire | Fires twice |
    ///
    /// ```
    /// # use greenroom::durable::Schedule;
    /// let on_weekdays = Schedule::cron("30 2 * * MON-FRI", "Europe/Berlin").unwrap();
    /// ```
    ///
    /// # Errors
    ///
    /// Fails if the expression is invalid or the zone is unknown.
    #[cfg(feature = "cron")]
    pub fn cron(expression: &str, zone: &str) -> Result<Self, ConfigError> {
        drop(cron::parse(expression, zone)?);

        Ok(Self {
            start: Start::After(Duration::ZERO),
            repeat: Some(Repeat::Cron(expression.to_owned(), zone.to_owned())),
        })
    }

    /// Returns the time that was given to [`at`](Self::at).
    pub(crate) fn fixed_time(&self) -> Option<WallTime> {
        match self.start {
            Start::After(_) => None,
            Start::At(time) => Some(WallTime::from(time)),
        }
    }

    /// Returns when a timer fires first if it is set at `now`.
    ///
    /// # Errors
    ///
    /// Fails if the period is below 1 ms, or the timer would not fire before the year 10000.
    pub fn first_tick(&self, now: SystemTime) -> Result<SystemTime, ConfigError> {
        let due = match (&self.repeat, self.start) {
            (Some(Repeat::Every(0)), _) => {
                return Err(invalid("period", "must be at least 1 ms"));
            }
            (Some(cron @ Repeat::Cron(..)), _) => {
                let now = WallTime::from(now);
                let (next, _) = cron.advance(now, now)?;
                next
            }
            (_, Start::After(delay)) => Some(WallTime::from(now) + delay),
            (_, Start::At(time)) => Some(WallTime::from(time)),
        };

        let due = due
            .filter(|due| *due <= WallTime::LATEST)
            .map(SystemTime::from);
        due.ok_or_else(|| invalid("schedule", "has no tick before the year 10000"))
    }
}

impl Repeat {
    /// Returns the first tick after both `scheduled` and `now`, and the number of ticks in between.
    pub(crate) fn advance(
        &self,
        scheduled: WallTime,
        now: WallTime,
    ) -> Result<(Option<WallTime>, u64), ConfigError> {
        let (next, missed) = match self {
            Self::Every(period) => {
                let missed = millis(now.since(scheduled)) / (*period).max(1);
                let next = (missed + 1).saturating_mul(*period);
                (Some(scheduled + Duration::from_millis(next)), missed)
            }
            Self::Cron(expression, zone) => {
                let next_after = cron::parse(expression, zone)?;

                let mut next = next_after(scheduled);
                let mut missed = 0;
                while let Some(tick) = next.filter(|tick| *tick <= now) {
                    missed += 1;
                    next = next_after(if missed < MAX_MISSED { tick } else { now });
                }
                (next, missed)
            }
        };

        Ok((next.filter(|next| *next <= WallTime::LATEST), missed))
    }
}

#[cfg(feature = "cron")]
mod cron {
    use croner::parser::{CronParser, FixedTimeRule};
    use jiff::Timestamp;
    use jiff::tz::TimeZoneDatabase;

    use crate::schedule::{ConfigError, invalid};
    use crate::wall_time::WallTime;

    /// Longer than any useful expression, and short enough to be stored with each timer.
    const MAX_EXPRESSION_LEN: usize = 1_024;

    /// Returns a function that finds the first tick after a time.
    pub(crate) fn parse(
        expression: &str,
        zone: &str,
    ) -> Result<impl Fn(WallTime) -> Option<WallTime> + use<>, ConfigError> {
        if expression.len() > MAX_EXPRESSION_LEN {
            let reason = format!("has over {MAX_EXPRESSION_LEN} bytes");
            return Err(invalid("expression", &reason));
        }

        // The meaning of a step in the year has changed between releases of croner.
        if expression.split_whitespace().count() > 6 {
            let reason = format!(
                "the cron expression {expression:?} has over six fields; instead of a year, use \
                 `Schedule::at` or cancel the timer"
            );
            return Err(invalid("expression", &reason));
        }

        // By default, `30 2,14 * * *` would be skipped in spring, unlike in crontab.
        let parser = CronParser::builder().fixed_time_rule(FixedTimeRule::NoWildcard);
        let cron = parser.build().parse(expression).map_err(|error| {
            let reason = format!("cannot parse the cron expression {expression:?}: {error}");
            invalid("expression", &reason)
        })?;

        let zone = TimeZoneDatabase::bundled().get(zone).map_err(|_| {
            let reason = format!("unknown time zone {zone:?}; use a name like Europe/Berlin");
            invalid("zone", &reason)
        })?;

        Ok(move |after: WallTime| {
            let second =
                Timestamp::from_second(i64::try_from(after.as_millis() / 1_000).ok()?).ok()?;
            let next = cron.find_next_occurrence(&second.to_zoned_datetime(zone.clone()), false);
            let next = u64::try_from(next.ok()?.timestamp().as_millisecond()).ok()?;
            Some(WallTime::from_millis(next)).filter(|next| *next > after)
        })
    }
}

#[cfg(not(feature = "cron"))]
mod cron {
    use crate::schedule::{ConfigError, invalid};
    use crate::wall_time::WallTime;

    pub(crate) fn parse(_: &str, _: &str) -> Result<fn(WallTime) -> Option<WallTime>, ConfigError> {
        let reason = "this node cannot run a cron timer; build it with the `cron` feature";
        Err(invalid("schedule", reason))
    }
}

fn invalid(key: &str, reason: &str) -> ConfigError {
    ConfigError::new("timer", key, reason)
}
