//! How a mailbox is to be: capacity, what to do when it is full, lanes, bytes, coalescing.

use std::fmt;

use greenroom_resilience::Criticality;
use greenroom_resilience::shed::CodelConfig;

use super::error::MailboxConfigError;
use super::lanes::Lanes;
use crate::failure::catch_panic;
use crate::key::Key;

/// What a full mailbox does with one more message.
///
/// | policy | `tell` | `try_tell` | `ask` | the message that goes |
/// | --- | --- | --- | --- | --- |
/// | [`Wait`](Self::Wait) | waits, then `Timeout(m)` | `Full(m)` | waits, then `Full` | none |
/// | [`Reject`](Self::Reject) | `Full(m)` at once | `Full(m)` | `Full` at once | none |
/// | [`DropNewest`](Self::DropNewest) | `Ok`, dropped | `Ok`, dropped | `Full` at once | the new one |
/// | [`DropOldest`](Self::DropOldest) | `Ok` | `Ok` | waits for its answer | the oldest one |
///
/// Whatever is dropped is counted and becomes a dead letter; the asker of a displaced message is
/// told `Displaced`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[non_exhaustive]
#[doc(alias = "OverflowStrategy")]
pub enum Overflow {
    /// Senders wait for room, in order, at most their time-out. The default: nothing is lost, and a
    /// slow actor slows its senders down.
    #[default]
    Wait,
    /// Senders are refused at once and keep their message.
    Reject,
    /// The new message is dropped: for samples of which the first ones count.
    DropNewest,
    /// The oldest message is dropped: for samples of which the latest ones count. With lanes it is
    /// the oldest of the lowest lane that holds one, and a newcomer below all of them goes itself.
    /// In a mailbox bounded in bytes as many go as stand in the newcomer's way.
    DropOldest,
}

type NewLanesFn<M> = fn(&[u32], usize, Option<CodelConfig>) -> Box<Lanes<M>>;
type LaneFn<M> = Box<dyn Fn(&M) -> usize + Send + Sync>;
type SizeFn<M> = Box<dyn Fn(&M) -> usize + Send + Sync>;
type KeyFn<M> = Box<dyn Fn(&M) -> Option<Key> + Send + Sync>;

/// The settings of one mailbox, given where its actor is spawned.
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
    /// `None` without a bound.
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
}

impl<M> MailboxConfig<M> {
    /// Room for 1,024 messages: enough to keep a consumer busy between two visits of a slow
    /// producer, little enough that a stuck actor is noticed before memory is.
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
        }
    }

    /// Lets the actor take one message at each visit, so that all others are seen to wait.
    pub(crate) fn disable_batching(mut self) -> Self {
        self.batching_disabled = true;
        self
    }

    /// Sets how many messages may wait: 1,024 unless set, at least 1. The actor takes up to 256 of
    /// them at a visit, so a sender can be that much further ahead of the handler. More than
    /// `u32::MAX` counts as `u32::MAX`.
    #[must_use]
    pub fn capacity(mut self, messages: usize) -> Self {
        self.capacity = Some(messages);
        self
    }

    /// Takes the bound away. Rarely right: a mailbox that grows while its actor is slow ends in an
    /// out-of-memory kill, far from the cause. Only for senders that are bounded otherwise.
    #[must_use]
    pub fn unbounded(mut self) -> Self {
        self.capacity = None;
        self
    }

    /// Sets what happens when it is full: senders wait unless set.
    #[must_use]
    pub fn overflow(mut self, overflow: Overflow) -> Self {
        self.overflow = overflow;
        self
    }

    /// Sorts messages into 2 to 8 lanes; `lane` gives each message's, 0 the most urgent, larger
    /// ones than the last count as the last.
    ///
    /// Lanes share the actor by weight, 8 to 1 between the first and the last unless
    /// [`weights`](Self::weights) are given, so the last is never starved. Order is kept within
    /// each sender and lane.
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

    /// Sets how many messages each lane may have handled in a round in which all have some: one
    /// number of at least 1 for each lane of [`priority`](Self::priority), the most urgent first.
    #[must_use]
    pub fn weights(mut self, weights: &[u32]) -> Self {
        self.weights = Some(weights.to_vec());
        self
    }

    /// Bounds the mailbox in bytes as well, as `size` counts them. The bound is soft: a message is
    /// taken while less than `max` is queued, so that one larger than the bound can pass at all. A
    /// place that a sender holds counts as the mean of what came lately.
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

    /// Keeps only the newest message of each key: it takes the queued one's place in the queue,
    /// which becomes a dead letter. Messages without a key, and of other lanes, stay as they are.
    #[must_use]
    pub fn coalesce<K: Into<Key>>(
        mut self,
        key: impl Fn(&M) -> Option<K> + Send + Sync + 'static,
    ) -> Self {
        self.key_fn = Some(Box::new(move |message| key(message).map(Into::into)));
        self
    }

    /// Sheds messages when they have to wait too long: while all of them waited longer than a
    /// target for the length of an interval (CoDel), those that waited too long for their
    /// [`Criticality`](greenroom_resilience::Criticality) are not handled. An asker is told
    /// [`AskError::Shed`](crate::AskError::Shed), a tell is a dead letter; nothing is shed unless
    /// set. Each lane is a queue of its own.
    ///
    /// For requests that come faster than they can be handled: without it each is handled just when
    /// its asker has given up. The [guide](crate::guide::guarded#shedding) says more.
    ///
    /// The actor then takes messages one by one, and each costs two looks at the clock.
    ///
    /// ```
    /// # use std::time::Duration;
    /// # use greenroom::prelude::*;
    /// # use greenroom_resilience::shed::CodelConfig;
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

    /// Checks the settings and splits them: numbers for the queue, closures for its senders.
    pub(crate) fn build(self) -> Result<MailboxPolicy<M>, MailboxConfigError> {
        if self.capacity == Some(0) {
            return Err(MailboxConfigError::ZeroCapacity);
        }
        if self.max_bytes == Some(0) {
            return Err(MailboxConfigError::ZeroBytes);
        }
        if self.lane_fn.is_some() && !(2..=8).contains(&self.lanes) {
            return Err(MailboxConfigError::InvalidLaneCount(self.lanes));
        }
        if let Some(shed) = &self.shed {
            shed.validate()?;
        }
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
        })
    }
}

/// From 8 down to 1 in even ratios.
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

/// Settings that were checked.
pub(crate) struct MailboxPolicy<M> {
    /// `None` without a bound.
    pub(crate) capacity: Option<usize>,
    pub(crate) overflow: Overflow,
    pub(crate) batching_disabled: bool,
    /// Absent for the plain first-in, first-out mailbox.
    pub(crate) classifier: Option<Box<Classifier<M>>>,
}

impl<M> Default for MailboxPolicy<M> {
    /// What the default settings come to.
    fn default() -> Self {
        Self {
            capacity: Some(MailboxConfig::<M>::DEFAULT_CAPACITY),
            overflow: Overflow::default(),
            batching_disabled: false,
            classifier: None,
        }
    }
}

/// The user's closures over messages, with the numbers that belong to them.
pub(crate) struct Classifier<M> {
    lane_fn: Option<LaneFn<M>>,
    size_fn: Option<SizeFn<M>>,
    key_fn: Option<KeyFn<M>>,
    pub(crate) max_bytes: usize,
    pub(crate) shed: Option<CodelConfig>,
    pub(crate) weights: Vec<u32>,
    /// A pointer, so that actors with the default mailbox do not instantiate the constructor.
    pub(super) new_lanes: NewLanesFn<M>,
}

/// What the closures said of one message.
#[derive(Debug, Clone, Default)]
pub(crate) struct MessageAttrs {
    pub(crate) lane: usize,
    pub(crate) bytes: usize,
    pub(crate) key: Option<Key>,
    /// Not the closures' word, but the sender's.
    pub(crate) criticality: Criticality,
}

impl<M> Classifier<M> {
    /// Asks the closures, before any lock; `None` when one of them panicked.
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

    /// Whether messages could be reordered, replaced or shed, so that none may be taken ahead of
    /// its turn.
    pub(crate) fn disables_batching(&self) -> bool {
        self.lane_fn.is_some() || self.key_fn.is_some() || self.shed.is_some()
    }
}

/// Fills in a stamp by running user code. Logs a panic and returns `None`.
fn try_classify(
    criticality: Criticality,
    fill: &dyn Fn(&mut MessageAttrs),
) -> Option<MessageAttrs> {
    let mut attrs = MessageAttrs {
        criticality,
        ..MessageAttrs::default()
    };
    catch_panic(|| fill(&mut attrs))
        .inspect_err(|failure| tracing::error!(%failure, "a mailbox policy's closure failed"))
        .ok()?;
    Some(attrs)
}

fn validate_weights(
    weights: Option<Vec<u32>>,
    lanes: usize,
) -> Result<Vec<u32>, MailboxConfigError> {
    let weights = weights.unwrap_or_else(|| default_weights(lanes));
    if weights.len() != lanes || weights.contains(&0) {
        let usable = weights.iter().filter(|weight| **weight > 0).count();
        return Err(MailboxConfigError::InvalidWeights {
            lanes,
            weights: usable,
        });
    }
    Ok(weights)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use greenroom_resilience::shed::LoadShedderConfigError;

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
        let (built, default) = (
            MailboxConfig::<u8>::new().build(),
            MailboxPolicy::<u8>::default(),
        );
        let built = built.expect("they work");
        assert_eq!(built.capacity, default.capacity);
        assert_eq!(built.overflow, default.overflow);
        assert_eq!(built.batching_disabled, default.batching_disabled);
        assert!(built.classifier.is_none() && default.classifier.is_none());
    }

    #[test]
    fn invalid_configs_return_specific_errors() {
        let config = MailboxConfig::<u8>::new;
        assert_eq!(
            config().capacity(0).build().err(),
            Some(MailboxConfigError::ZeroCapacity)
        );
        assert_eq!(
            config().max_bytes(0, |_| 1).build().err(),
            Some(MailboxConfigError::ZeroBytes)
        );
        assert_eq!(
            config().priority(9, |_| 0).build().err(),
            Some(MailboxConfigError::InvalidLaneCount(9))
        );
        let zero_target = CodelConfig::target(Duration::ZERO);
        assert_eq!(
            config().shed(zero_target).build().err(),
            Some(MailboxConfigError::Shed(LoadShedderConfigError::ZeroTarget))
        );
        let weights = config().priority(2, |_| 0).weights(&[1, 0]).build().err();
        assert_eq!(
            weights,
            Some(MailboxConfigError::InvalidWeights {
                lanes: 2,
                weights: 1
            })
        );
    }
}
