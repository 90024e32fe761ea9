//! Mailbox configuration: capacity, overflow policy, priority lanes, byte limit, coalescing and
//! load shedding.

use std::fmt;

use greenroom_resilience::shed::CodelConfig;
use greenroom_resilience::{Criticality, logging};

use super::lanes::Lanes;
use super::pool_role::PoolRole;
use crate::config_error::ConfigError;
use crate::erased_key::Key;
use crate::failure::catch_panic;

/// The policy for a message that is sent to a full mailbox.
///
/// | policy | `tell` | `try_tell` | `ask` | dropped message |
/// | --- | --- | --- | --- | --- |
/// | [`Wait`](Self::Wait) | waits, then `Timeout(m)` | `Full(m)` | waits, then `Full` | none |
/// | [`Reject`](Self::Reject) | `Full(m)` at once | `Full(m)` | `Full` at once | none |
/// | [`DropNewest`](Self::DropNewest) | `Ok`, dropped | `Ok`, dropped | `Full` at once | newest |
/// | [`DropOldest`](Self::DropOldest) | `Ok` | `Ok` | waits for the reply | oldest |
///
/// Every dropped message is counted and becomes a dead letter. An `ask` whose message is displaced
/// returns `Displaced`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[non_exhaustive]
#[doc(alias = "OverflowStrategy")]
pub enum Overflow {
    /// Senders wait for capacity in FIFO order, up to their timeout. This is the default: no
    /// message is lost, and a slow actor applies backpressure to its senders.
    #[default]
    Wait,
    /// The send fails immediately, and the sender gets its message back.
    Reject,
    /// The new message is dropped. Use this when the earliest samples matter most.
    DropNewest,
    /// The oldest message is dropped. Use this when the latest samples matter most.
    ///
    /// With priority lanes, the oldest message of the lowest-priority non-empty lane is dropped. If
    /// the new message has a lower priority than every queued message, it is dropped instead. With
    /// a byte limit, as many messages are dropped as are needed to admit the new one.
    DropOldest,
}

type NewLanesFn<M> = fn(&[u32], usize, Option<CodelConfig>) -> Box<Lanes<M>>;
type LaneFn<M> = Box<dyn Fn(&M) -> usize + Send + Sync>;
type SizeFn<M> = Box<dyn Fn(&M) -> usize + Send + Sync>;
type KeyFn<M> = Box<dyn Fn(&M) -> Option<Key> + Send + Sync>;

/// The configuration of a mailbox, set with [`Spawn::mailbox`](crate::Spawn::mailbox).
///
/// ```no_run
/// # use greenroom::prelude::*;
/// # struct Meter; struct Sample { urgent: bool }
/// # impl Actor for Meter { type Msg = Sample;
/// #   async fn handle(&mut self, _: Sample, _: &mut Context<Self>) -> ActorResult { Ok(()) } }
/// # async fn demo(system: System) -> Result<(), SpawnError> {
/// let meter = system
///     .spawn("meter", || Meter)
///     .mailbox(|m| m.capacity(256).priority(2, |s| if s.urgent { 0 } else { 1 }))
///     .await?;
/// # Ok(()) }
/// ```
#[doc(alias = "MailboxSelector", alias = "BoundedMailbox")]
pub struct MailboxConfig<M> {
    /// The maximum number of queued messages, or `None` if the mailbox is unbounded.
    capacity: Option<usize>,
    overflow: Overflow,
    lanes: usize,
    lane_fn: Option<LaneFn<M>>,
    weights: Option<Vec<u32>>,
    max_bytes: Option<usize>,
    size_fn: Option<SizeFn<M>>,
    key_fn: Option<KeyFn<M>>,
    shed: Option<CodelConfig>,
    batching_disabled: bool,
    pool_role: Option<PoolRole<M>>,
}

impl<M> MailboxConfig<M> {
    /// The default capacity: 1,024 messages. This is large enough to keep the actor busy between
    /// bursts from a producer, and small enough that a stuck actor is noticed before it exhausts
    /// memory.
    pub const DEFAULT_CAPACITY: usize = 1_024;

    pub(crate) fn new() -> Self {
        Self {
            capacity: Some(Self::DEFAULT_CAPACITY),
            overflow: Overflow::Wait,
            lanes: 1,
            lane_fn: None,
            weights: None,
            max_bytes: None,
            size_fn: None,
            key_fn: None,
            shed: None,
            batching_disabled: false,
            pool_role: None,
        }
    }

    /// Makes the actor dequeue one message at a time, so that all others still count as queued.
    pub(crate) fn disable_batching(mut self) -> Self {
        self.batching_disabled = true;
        self
    }

    pub(crate) fn pool_role(mut self, role: PoolRole<M>) -> Self {
        self.pool_role = Some(role);
        self
    }

    /// Sets the maximum number of queued messages. It must be at least 1, and is capped at
    /// `u32::MAX`. Default: 1,024.
    ///
    /// The actor dequeues up to 256 messages at a time, so a sender can be that many messages
    /// further ahead of the handler.
    #[must_use]
    pub fn capacity(mut self, messages: usize) -> Self {
        self.capacity = Some(messages);
        self
    }

    /// Removes the capacity limit.
    ///
    /// Use this only if the senders are bounded in some other way. An unbounded mailbox grows while
    /// its actor is slow, which can end in an out-of-memory kill that is hard to trace to its
    /// cause.
    #[must_use]
    pub fn unbounded(mut self) -> Self {
        self.capacity = None;
        self
    }

    /// Sets the policy for messages sent to a full mailbox. Default: [`Overflow::Wait`].
    #[must_use]
    pub fn overflow(mut self, overflow: Overflow) -> Self {
        self.overflow = overflow;
        self
    }

    /// Splits the mailbox into `lanes` priority lanes, from 2 to 8. `lane` returns the lane of a
    /// message. Lane 0 has the highest priority, and out-of-range values select the last lane.
    ///
    /// Lanes are served by weighted round robin, so the last lane is never starved. The default
    /// ratio between the first and the last lane is 8 to 1; see [`weights`](Self::weights).
    /// Messages from one sender to one lane stay in order.
    #[must_use]
    pub fn priority(
        mut self,
        lanes: usize,
        lane: impl Fn(&M) -> usize + Send + Sync + 'static,
    ) -> Self {
        self.lanes = lanes;
        self.lane_fn = Some(Box::new(lane));
        self
    }

    /// Sets the number of messages that are taken from each lane per round while all lanes are
    /// non-empty. Give one weight of at least 1 for each lane of [`priority`](Self::priority),
    /// highest priority first.
    #[must_use]
    pub fn weights(mut self, weights: &[u32]) -> Self {
        self.weights = Some(weights.to_vec());
        self
    }

    /// Additionally limits the mailbox to `max` bytes. `size` returns the size of a message in
    /// bytes.
    ///
    /// The limit is soft: a message is accepted whenever fewer than `max` bytes are queued, so that
    /// a message larger than the limit can still be delivered. A slot that a sender has reserved
    /// counts as the average size of recent messages.
    #[must_use]
    pub fn max_bytes(
        mut self,
        max: usize,
        size: impl Fn(&M) -> usize + Send + Sync + 'static,
    ) -> Self {
        self.max_bytes = Some(max);
        self.size_fn = Some(Box::new(size));
        self
    }

    /// Keeps only the newest queued message for each key returned by `key`.
    ///
    /// A new message takes over the queue position of the message with the same key, which becomes
    /// a dead letter. Messages without a key, and messages in different lanes, are not coalesced.
    #[must_use]
    pub fn coalesce<K: Into<Key>>(
        mut self,
        key: impl Fn(&M) -> Option<K> + Send + Sync + 'static,
    ) -> Self {
        self.key_fn = Some(Box::new(move |message| key(message).map(Into::into)));
        self
    }

    /// Enables load shedding based on queueing delay (CoDel). Default: disabled.
    ///
    /// Once every message has waited longer than the target delay for a whole interval, the mailbox
    /// drops the messages that have waited too long for their
    /// [`Criticality`](greenroom_resilience::Criticality). A shed `ask` returns
    /// [`AskError::Shed`](crate::AskError::Shed), and a shed `tell` becomes a dead letter. Each
    /// lane is monitored separately.
    ///
    /// Use this when requests can arrive faster than the actor handles them. Without shedding, an
    /// overloaded actor handles each request just as its caller times out. See
    /// `docs/actors/guarded.md` in the repository for details.
    ///
    /// With shedding enabled, the actor dequeues messages one at a time, and each message costs two
    /// clock reads.
    ///
    /// ```
    /// # use std::time::Duration;
    /// # use greenroom::prelude::*;
    /// # use greenroom::resilience::shed::CodelConfig;
    /// # struct Shop; #[actor] impl Shop { #[message] fn buy(&mut self) {} }
    /// # async fn demo(system: System) -> Result<(), SpawnError> {
    /// let target = CodelConfig::target(Duration::from_millis(20));
    /// let shop = system.spawn("shop", || Shop).mailbox(move |m| m.shed(target)).await?;
    /// # let _ = shop; Ok(()) }
    /// ```
    #[must_use]
    pub fn shed(mut self, config: CodelConfig) -> Self {
        self.shed = Some(config);
        self
    }

    /// Validates the configuration and splits it into the queue's limits and the closures that
    /// senders run.
    pub(crate) fn build(self) -> Result<MailboxPolicy<M>, ConfigError> {
        let lanes = self.lane_fn.is_some().then_some(self.lanes);
        validate_limits(self.capacity, self.max_bytes, lanes, self.shed)?;
        let weights = validate_weights(self.weights, self.lanes)?;

        let reorders = self.lane_fn.is_some() || self.key_fn.is_some();
        let needs_classifier = reorders || self.size_fn.is_some() || self.shed.is_some();
        let classifier = needs_classifier.then(|| {
            Box::new(Classifier {
                lane_fn: self.lane_fn,
                size_fn: self.size_fn,
                key_fn: self.key_fn,
                max_bytes: self.max_bytes.unwrap_or(usize::MAX),
                shed: self.shed,
                weights,
                new_lanes: Lanes::new,
            })
        });

        Ok(MailboxPolicy {
            capacity: self.capacity,
            overflow: self.overflow,
            batching_disabled: self.batching_disabled,
            classifier,
            pool_role: self.pool_role,
        })
    }
}

/// Returns the default priority lane weights, which decrease geometrically from 8 to 1.
fn default_weights(lanes: usize) -> Vec<u32> {
    let steps = lanes.saturating_sub(1).max(1) as f64;
    (0..lanes)
        .map(|lane| 8f64.powf(1.0 - lane as f64 / steps).round().max(1.0) as u32)
        .collect()
}

impl<M> fmt::Debug for MailboxConfig<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MailboxConfig")
            .field("capacity", &self.capacity)
            .field("overflow", &self.overflow)
            .field("lanes", &self.lanes)
            .finish_non_exhaustive()
    }
}

/// A validated mailbox configuration.
pub(crate) struct MailboxPolicy<M> {
    /// The maximum number of queued messages, or `None` if the mailbox is unbounded.
    pub(crate) capacity: Option<usize>,
    pub(crate) overflow: Overflow,
    pub(crate) batching_disabled: bool,
    /// The lane, size, coalescing and shedding settings, or `None` for a plain FIFO mailbox.
    pub(crate) classifier: Option<Box<Classifier<M>>>,
    pub(crate) pool_role: Option<PoolRole<M>>,
}

impl<M> Default for MailboxPolicy<M> {
    /// Returns the policy that the default `MailboxConfig` builds.
    fn default() -> Self {
        Self {
            capacity: Some(MailboxConfig::<M>::DEFAULT_CAPACITY),
            overflow: Overflow::default(),
            batching_disabled: false,
            classifier: None,
            pool_role: None,
        }
    }
}

/// The user closures that compute a message's lane, size and key, with their related settings.
pub(crate) struct Classifier<M> {
    lane_fn: Option<LaneFn<M>>,
    size_fn: Option<SizeFn<M>>,
    key_fn: Option<KeyFn<M>>,
    pub(crate) max_bytes: usize,
    pub(crate) shed: Option<CodelConfig>,
    pub(crate) weights: Vec<u32>,
    /// The constructor of the lane queue. A function pointer, so that actors with the default
    /// mailbox do not instantiate it.
    pub(super) new_lanes: NewLanesFn<M>,
}

/// The attributes that the [`Classifier`] computed for one message.
#[derive(Debug, Clone, Default)]
pub(crate) struct MessageAttrs {
    pub(crate) lane: usize,
    pub(crate) bytes: usize,
    pub(crate) key: Option<Key>,
    /// The message's priority for load shedding. Set by the sender, not by a closure.
    pub(crate) criticality: Criticality,
}

impl<M> Classifier<M> {
    /// Runs the closures on `message`. Returns `None` if one of them panics. Must be called without
    /// holding the mailbox's lock.
    pub(crate) fn classify(&self, message: &M, criticality: Criticality) -> Option<MessageAttrs> {
        try_classify(criticality, &|attrs| {
            if let Some(lane) = &self.lane_fn {
                attrs.lane = lane(message).min(self.weights.len() - 1);
            }

            if let Some(size) = &self.size_fn {
                attrs.bytes = size(message);
            }

            if let Some(key) = &self.key_fn {
                attrs.key = key(message);
            }
        })
    }

    /// Returns whether queued messages can be reordered, replaced or shed, in which case they must
    /// be dequeued one at a time.
    pub(crate) fn disables_batching(&self) -> bool {
        self.lane_fn.is_some() || self.key_fn.is_some() || self.shed.is_some()
    }
}

/// Fills in a message's attributes by running user code. On a panic, logs it and returns `None`.
fn try_classify(
    criticality: Criticality,
    fill: &dyn Fn(&mut MessageAttrs),
) -> Option<MessageAttrs> {
    let mut attrs = MessageAttrs {
        criticality,
        ..MessageAttrs::default()
    };

    if let Err(failure) = catch_panic(|| fill(&mut attrs)) {
        logging::error!(%failure, "mailbox lane, size or key function panicked");
        return None;
    }

    Some(attrs)
}

/// Not a method, so that it is compiled once for all message types.
fn validate_limits(
    capacity: Option<usize>,
    max_bytes: Option<usize>,
    lanes: Option<usize>,
    shed: Option<CodelConfig>,
) -> Result<(), ConfigError> {
    if capacity == Some(0) {
        return Err(ConfigError::new("mailbox.capacity", "must be at least 1"));
    }

    if max_bytes == Some(0) {
        return Err(ConfigError::new("mailbox.max_bytes", "must be at least 1"));
    }

    if let Some(lanes) = lanes
        && !(2..=8).contains(&lanes)
    {
        return Err(ConfigError::new(
            "mailbox.priority",
            &format!("requires 2 to 8 lanes, but has {lanes}"),
        ));
    }

    if let Some(shed) = shed
        && let Err(error) = shed.validate()
    {
        return Err(ConfigError::new("mailbox.shed", error.reason()));
    }

    Ok(())
}

fn validate_weights(weights: Option<Vec<u32>>, lanes: usize) -> Result<Vec<u32>, ConfigError> {
    let weights = weights.unwrap_or_else(|| default_weights(lanes));
    if weights.len() != lanes || weights.contains(&0) {
        let usable = weights.iter().filter(|weight| **weight > 0).count();
        return Err(ConfigError::new(
            "mailbox.weights",
            &format!("needs one nonzero weight per lane, but has {usable} for {lanes} lanes"),
        ));
    }

    Ok(weights)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn default_weights_fall_from_eight_to_one() {
        assert_eq!(default_weights(2), [8, 1]);
        assert_eq!(default_weights(4), [8, 4, 2, 1]);
        let eight = default_weights(8);
        assert_eq!((eight[0], eight[7]), (8, 1));
        assert!(eight.is_sorted_by(|a, b| a >= b));
    }

    #[test]
    fn default_policy_matches_default_config() {
        let built = MailboxConfig::<u8>::new()
            .build()
            .expect("the default configuration is valid");
        let default = MailboxPolicy::<u8>::default();

        assert_eq!(built.capacity, default.capacity);
        assert_eq!(built.overflow, default.overflow);
        assert_eq!(built.batching_disabled, default.batching_disabled);
        assert!(built.classifier.is_none() && default.classifier.is_none());
    }

    #[test]
    fn invalid_configs_return_specific_errors() {
        let config = MailboxConfig::<u8>::new;
        let zero_target = CodelConfig::target(Duration::ZERO);
        for (config, key) in [
            (config().capacity(0), "capacity"),
            (config().max_bytes(0, |_| 1), "max_bytes"),
            (config().priority(9, |_| 0), "priority"),
            (config().shed(zero_target), "shed"),
            (config().priority(2, |_| 0).weights(&[1, 0]), "weights"),
        ] {
            let error = config.build().map(drop).unwrap_err();
            assert_eq!(error.key(), format!("mailbox.{key}"));
        }
    }
}
