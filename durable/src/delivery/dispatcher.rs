//! [`MessageDispatcher`]: decides which messages and due timers to send next. It does no I/O.
//!
//! # Design
//!
//! A *channel* holds the messages from one sender to one recipient, or a single timer. Only its
//! first messages are sent, which keeps their order. A channel takes *turns*: each has one at any
//! time, unless it is parked. A turn waits in the *lane* of the destination type, so one type that
//! is down delays no other. Lanes are ordered by start-time fair queuing (Goyal et al., 1996) over
//! the senders. The turn then waits at the *link* to its recipient, which has at most one batch in
//! flight, so a slow recipient is never sent what it already has.
//!
//! A partition of the store can fail on either side: the recipient cannot commit, or the sender
//! cannot read its messages. Lanes and links are therefore separate for each [`Path`], and the
//! recipients in each partition have a [`Backlog`] of their own.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use greenroom_machine::SeededRng;
use greenroom_protocols::internal::retry_delay;
use greenroom_resilience::{Backoff, Jitter};

use crate::config::DurableConfig;
use crate::invariant::{Violation, ensure};
use crate::memory::MAX_BUFFER_SIZE;
use crate::partitions::Partitions;
use crate::shard::queue::{Pending, Route};
use crate::store::records::{Address, Destination, ParkCause, Position};
use crate::wire::{Receipt, Refusal};

/// The size at which a batch ends, which is well below the limit of a remote message.
const BATCH_SIZE: usize = 256 << 10;

/// The size of the batches in flight at which a lane waits. Their messages are in memory meanwhile,
/// however many recipients refuse them.
const LANE_SIZE: usize = 4 << 20;

/// The delays before a recipient that was unavailable is tried again. A recovery is noticed within
/// 2 s.
const UNAVAILABLE_BACKOFF: Backoff =
    Backoff::exponential(Duration::from_millis(15)..=Duration::from_millis(1_900))
        .jitter(Jitter::Equal);

/// The delay of a channel whose recipient is at its own backlog limit. Its mean is 500 ms.
const OVERLOAD_BACKOFF: Backoff =
    Backoff::constant(Duration::from_millis(667)).jitter(Jitter::Equal);

/// The number of full backlogs that wait for each other from which they must form a cycle.
///
/// Each refusal has one hop more than the backlog that has caused it. So the count stays small in a
/// chain that ends at a slow or unavailable recipient, and rises without end in a deadlock, like a
/// distance in RIP (RFC 2453). A message in a deadlock can never fit, so it fails.
const DEADLOCK_HOPS: u32 = 40;

/// How many times `max_backlog` can be parked. It only bounds the memory.
const PARKED_FACTOR: usize = 4;

/// The partitions of the store that have a sender and its recipient.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct Path {
    from: usize,
    to: usize,
}

/// The identity of a link.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct LinkId {
    pub(crate) to: Address,
    path: Path,
}

struct Channel {
    path: Path,
    queue: VecDeque<Pending>,
    /// Distinguishes this channel's turn from that of an earlier one with the same route.
    ticket: u64,
    /// The failures of the first message.
    failures: u32,
    /// The [hops](DEADLOCK_HOPS) of the last refusal, or 0 if it had another cause.
    hops: u32,
    is_parked: bool,
}

#[derive(Debug)]
pub(crate) struct Turn {
    pub(crate) route: Arc<Route>,
    path: Path,
    ticket: u64,
}

enum Ready {
    Channel(Turn),
    Link(LinkId),
}

#[derive(Default)]
struct Lane {
    /// By virtual time, and then by arrival.
    ready: BTreeMap<(u64, u64), Ready>,
    in_flight: usize,
    /// The size of those batches.
    size: usize,
}

#[derive(Default)]
struct Link {
    waiting: VecDeque<Turn>,
    /// Whether a batch is in flight, or the link is delayed or ready.
    is_busy: bool,
    outages: u32,
}

#[derive(Default)]
struct SenderShare {
    messages: usize,
    channels: usize,
    virtual_time: u64,
    /// The [hops](DEADLOCK_HOPS) of the last receipt for any of its channels.
    hops: u32,
}

/// What waits for the recipients in one partition.
#[derive(Default)]
struct Backlog {
    senders: HashMap<Arc<str>, SenderShare>,
    messages: usize,
    timers: usize,
    /// Of `messages`, those in parked channels.
    parked_messages: usize,
    parked_timers: usize,
    /// The turns of timers in the lanes.
    ready_timers: usize,
    /// The [hops](DEADLOCK_HOPS) of the last receipt.
    hops: u32,
}

/// The messages that are sent to one recipient in one request.
#[derive(Debug)]
pub(crate) struct DeliveryBatch {
    pub(crate) link: LinkId,
    pub(crate) channels: Vec<(Turn, Vec<Pending>)>,
}

impl DeliveryBatch {
    pub(crate) fn size(&self) -> usize {
        let messages = self.channels.iter().flat_map(|(_, messages)| messages);
        messages.map(|message| message.size).sum()
    }

    /// Returns the shard of the timers in this batch, which is that of its recipient.
    pub(crate) fn timer_shard(&self) -> Option<u32> {
        let mut routes = self.channels.iter().map(|(turn, _)| &turn.route);
        routes
            .find(|route| route.timer.is_some())
            .map(|route| route.shard)
    }
}

/// What the completion of a batch means for the store.
#[derive(Debug)]
pub(crate) enum Settlement {
    Delivered(Arc<Route>, Position),
    /// The saga that the message starts exists already, which its sender wants to learn.
    Duplicate(Arc<Route>, Pending),
    Failed {
        route: Arc<Route>,
        message: Pending,
        attempts: u32,
        error: String,
        cause: ParkCause,
        is_parked: bool,
        /// The time until the next attempt, unless it is parked.
        delay: Duration,
    },
}

/// What becomes of the first message of a channel that is no longer parked.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Continuation {
    Retry,
    /// Its stored body has lost its command, and is read again.
    Empty,
    Remove,
}

/// Whether the backlog can take a message.
#[cfg(any(feature = "postgres", feature = "testkit"))]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Room {
    /// The recipient has used less than half of its share.
    Ample,
    Little,
    /// Messages to other recipients may still fit.
    NoneForRecipient,
    NoneAtAll,
}

/// The messages that a sender is about to commit.
#[cfg(any(feature = "postgres", feature = "testkit"))]
#[derive(Clone, Copy)]
pub(crate) struct Uncommitted {
    pub(crate) on_route: usize,
    pub(crate) total: usize,
}

pub(crate) struct MessageDispatcher {
    config: DurableConfig,
    partitions: Partitions,
    // Nothing depends on the order of the hash maps.
    channels: HashMap<Arc<Route>, Channel>,
    backlogs: Vec<Backlog>,
    links: HashMap<LinkId, Link>,
    lanes: BTreeMap<(Destination, Path), Lane>,
    delayed: BTreeMap<(Duration, u64), Ready>,
    virtual_time: u64,
    counter: u64,
    cached_size: usize,
    /// The most bytes of bodies that are kept in memory. Others are read again when they are sent.
    max_cached_size: usize,
    jitter: SeededRng,
    /// Whether a channel has got a turn of which the sender does not know yet.
    needs_sender: bool,
}

impl MessageDispatcher {
    pub(crate) fn new(config: DurableConfig, partitions: &Partitions, seed: u64) -> Self {
        Self {
            config,
            partitions: partitions.clone(),
            channels: HashMap::new(),
            backlogs: partitions.defaults(),
            links: HashMap::new(),
            lanes: BTreeMap::new(),
            delayed: BTreeMap::new(),
            virtual_time: 0,
            counter: 0,
            cached_size: 0,
            max_cached_size: MAX_BUFFER_SIZE,
            jitter: SeededRng::new(seed),
            needs_sender: false,
        }
    }

    pub(crate) const fn cached_size(&self) -> usize {
        self.cached_size
    }

    pub(crate) const fn limit_cached_size(&mut self, size: usize) {
        self.max_cached_size = size;
    }

    /// Adds a durable message or a due timer. A timer that is already here is ignored.
    pub(crate) fn insert(&mut self, route: Route, mut pending: Pending, is_parked: bool) {
        let channel = self.channels.get_mut(&route);
        let path = Path {
            from: self.partitions.of_shard(route.shard),
            to: self.partitions.of_recipient(&route.to),
        };
        let backlog = &mut self.backlogs[path.to];
        let sender = backlog
            .senders
            .entry(Arc::clone(&route.sender))
            .or_default();

        match route.timer {
            Some(_) if channel.is_some() => return,
            Some(_) => backlog.timers += 1,
            None => {
                backlog.messages += 1;
                sender.messages += 1;
            }
        }

        // A message shares the state of the channel that it joins.
        let is_parked = channel
            .as_ref()
            .map_or(is_parked, |channel| channel.is_parked);
        match route.timer {
            Some(_) => backlog.parked_timers += usize::from(is_parked),
            None => backlog.parked_messages += usize::from(is_parked),
        }

        if is_parked || self.cached_size + pending.size > self.max_cached_size {
            pending.body = None;
        }
        self.cached_size += cached_size(&pending);

        if let Some(channel) = channel {
            channel.queue.push_back(pending);
            return;
        }

        sender.channels += 1;
        let route = Arc::new(route);
        let ticket = self.next_number();
        let channel = Channel {
            path,
            queue: VecDeque::from([pending]),
            ticket,
            failures: 0,
            hops: 0,
            is_parked,
        };
        self.channels.insert(Arc::clone(&route), channel);

        if !is_parked {
            let turn = Turn {
                route,
                path,
                ticket,
            };
            self.needs_sender = true;
            self.make_ready(Ready::Channel(turn));
        }
    }

    /// Gives a channel that was just inserted the `failures` of an earlier owner, and delays it.
    pub(crate) fn restore_failures(&mut self, route: Route, failures: u32, until: Duration) {
        let ticket = self.next_number();
        let channel = self.channels.get_mut(&route);
        let Some(channel) = channel.filter(|channel| channel.failures == 0) else {
            return;
        };

        // The new ticket invalidates the turn that the channel got when it was inserted.
        channel.failures = failures;
        channel.ticket = ticket;

        let turn = Turn {
            route: Arc::new(route),
            path: channel.path,
            ticket,
        };
        self.needs_sender = true;
        self.delay(until, Ready::Channel(turn));
    }

    /// Removes the first message of a channel, and the channel if that was its last one.
    pub(crate) fn remove_first(&mut self, route: &Route) -> Option<Position> {
        let channel = self.channels.get_mut(route)?;
        let pending = channel.queue.pop_front()?;
        let backlog = &mut self.backlogs[channel.path.to];
        let sender = backlog.senders.get_mut(&route.sender)?;

        channel.failures = 0;
        self.cached_size -= cached_size(&pending);

        match route.timer {
            Some(_) => {
                backlog.timers -= 1;
                backlog.parked_timers -= usize::from(channel.is_parked);
            }
            None => {
                backlog.messages -= 1;
                sender.messages -= 1;
                backlog.parked_messages -= usize::from(channel.is_parked);
            }
        }

        if channel.queue.is_empty() {
            self.channels.remove(route);
            sender.channels -= 1;
            if sender.channels == 0 {
                backlog.senders.remove(&route.sender);
            }
        }

        Some(pending.position)
    }

    /// Removes the channels of the shards that this node has lost.
    pub(crate) fn remove_shards(&mut self, is_lost: impl Fn(u32) -> bool) {
        let lost = self.channels.keys().filter(|route| is_lost(route.shard));
        for route in lost.cloned().collect::<Vec<_>>() {
            while self.remove_first(&route).is_some() {}
        }
    }

    /// Continues a parked channel.
    pub(crate) fn unpark(&mut self, route: Route, continuation: Continuation) {
        match continuation {
            Continuation::Retry => {}
            Continuation::Empty => {
                let channel = self.channels.get_mut(&route);
                if let Some(first) = channel.and_then(|channel| channel.queue.front_mut()) {
                    self.cached_size -= cached_size(first);
                    first.body = None;
                }
            }
            Continuation::Remove => {
                self.remove_first(&route);
            }
        }

        let channel = self.channels.get_mut(&route);
        let Some(channel) = channel.filter(|channel| channel.is_parked) else {
            return;
        };
        channel.is_parked = false;
        channel.failures = 0;

        let backlog = &mut self.backlogs[channel.path.to];
        match route.timer {
            Some(_) => backlog.parked_timers -= 1,
            None => backlog.parked_messages -= channel.queue.len(),
        }

        let turn = Turn {
            route: Arc::new(route),
            path: channel.path,
            ticket: channel.ticket,
        };
        self.needs_sender = true;
        self.make_ready(Ready::Channel(turn));
    }

    /// Returns `None` if a message may be added to `route`, with the limits multiplied by `factor`.
    /// Otherwise returns the [hops](DEADLOCK_HOPS) of the messages that take the room.
    ///
    /// A channel has half of its sender's share, so one that is parked leaves room for the others.
    /// Parked channels have a backlog of their own, so they hold up no other sender.
    pub(crate) fn blockage(&self, route: &Route, factor: usize) -> Option<u32> {
        let limit = self.config.max_backlog.saturating_mul(factor);
        let channel = self.channels.get(route);
        let backlog = &self.backlogs[self.partitions.of_recipient(&route.to)];

        let total = if channel.is_some_and(|channel| channel.is_parked) {
            backlog.parked_messages
        } else {
            backlog.messages - backlog.parked_messages
        };
        let share = backlog.senders.get(&route.sender);

        if let Some(channel) = channel.filter(|channel| channel.queue.len() >= limit.div_ceil(20)) {
            Some(channel.hops)
        } else if let Some(share) = share.filter(|share| share.messages >= limit.div_ceil(10)) {
            Some(share.hops)
        } else if backlog.parked_messages >= limit.saturating_mul(PARKED_FACTOR) {
            Some(0)
        } else {
            (total >= limit).then_some(backlog.hops)
        }
    }

    /// Like [`blockage`](Self::blockage), for a sender that has the whole backlog to itself.
    ///
    /// A channel can have a share of the room that is still free, so even many full ones leave
    /// some for the others. This is the dynamic threshold of Choudhury and Hahne (1998).
    ///
    /// A channel that is stuck never gives its messages back, so with a fixed share, the room would
    /// fall exponentially. The share is therefore a twentieth at first, and shrinks with the room.
    #[cfg(any(feature = "postgres", feature = "testkit"))]
    pub(crate) fn room_of_sole_sender(&self, route: &Route, uncommitted: Uncommitted) -> Room {
        let limit = self.config.max_backlog;
        let backlog = &self.backlogs[self.partitions.of_recipient(&route.to)];
        let free_unparked = limit.saturating_sub(backlog.messages - backlog.parked_messages);
        let parked_limit = limit.saturating_mul(PARKED_FACTOR);
        let free_parked = parked_limit.saturating_sub(backlog.parked_messages);
        let free = free_unparked
            .min(free_parked)
            .saturating_sub(uncommitted.total);
        if free == 0 {
            return Room::NoneAtAll;
        }

        let share = (free as u128).pow(2).div_ceil(20 * limit as u128) as usize;
        let channel = self.channels.get(route);
        let queued = channel.map_or(0, |channel| channel.queue.len()) + uncommitted.on_route;
        if queued >= share {
            Room::NoneForRecipient
        } else if queued >= share.div_ceil(2) {
            Room::Little
        } else {
            Room::Ample
        }
    }

    /// Returns whether any message or due timer of `sender` is undelivered.
    pub(crate) fn has_sender(&self, sender: &str) -> bool {
        let mut backlogs = self.backlogs.iter();
        backlogs.any(|backlog| backlog.senders.contains_key(sender))
    }

    /// Returns the routes that have messages or timers, in no particular order.
    pub(crate) fn routes(&self) -> impl Iterator<Item = &Arc<Route>> {
        self.channels.keys()
    }

    /// Returns whether a message of `sender` is parked. It takes linear time.
    pub(crate) fn has_parked(&self, sender: &str) -> bool {
        let mut channels = self.channels.iter();
        channels.any(|(route, channel)| channel.is_parked && *route.sender == *sender)
    }

    /// Returns how many due timers to read from `partition`. Those that wait for a slow entity or
    /// for a retry do not count as ready, so they hold up no others.
    pub(crate) fn timers_wanted(&self, partition: usize) -> usize {
        let backlog = &self.backlogs[partition];
        let window = self.config.max_concurrent_recipients.saturating_mul(2);
        let limit = self.config.max_backlog;

        let is_full = backlog.parked_timers >= limit.saturating_mul(PARKED_FACTOR);
        let has_enough_ready = backlog.ready_timers > window / 2;
        if is_full || has_enough_ready {
            return 0;
        }

        let room = limit.saturating_sub(backlog.timers - backlog.parked_timers);
        room.min(window - backlog.ready_timers)
    }

    /// Returns the number of messages and due timers.
    pub(crate) fn len(&self) -> usize {
        let backlogs = self.backlogs.iter();
        backlogs
            .map(|backlog| backlog.messages + backlog.timers)
            .sum()
    }

    /// Returns the first message of each channel and whether it is parked, in no particular order.
    pub(crate) fn heads(&self) -> impl Iterator<Item = (&Route, &Pending, bool)> {
        self.channels.iter().filter_map(|(route, channel)| {
            let first = channel.queue.front()?;
            Some((&**route, first, channel.is_parked))
        })
    }

    /// Returns whether the sender must be woken, once for each time that work has arrived.
    pub(crate) fn take_needs_sender(&mut self) -> bool {
        std::mem::take(&mut self.needs_sender)
    }

    /// Returns when a delay ends.
    pub(crate) fn poll_timeout(&self) -> Option<Duration> {
        self.delayed.first_key_value().map(|((at, _), _)| *at)
    }

    /// Returns the next batch to send. Each must be passed to [`complete`](Self::complete).
    pub(crate) fn poll(&mut self, now: Duration) -> Option<DeliveryBatch> {
        while let Some(due) = self.delayed.first_entry().filter(|due| due.key().0 <= now) {
            let ready = due.remove();
            self.make_ready(ready);
        }

        loop {
            let limit = self.config.max_concurrent_recipients;
            let lanes = self.lanes.values_mut();
            let mut open = lanes.filter(|lane| lane.in_flight < limit && lane.size < LANE_SIZE);
            let ((time, _), ready) = open.find_map(|lane| lane.ready.pop_first())?;
            self.virtual_time = self.virtual_time.max(time);

            let id = match ready {
                Ready::Link(id) => id,
                Ready::Channel(turn) => {
                    let to = turn.route.to.clone();
                    let path = turn.path;
                    self.backlogs[path.to].ready_timers -= usize::from(turn.route.timer.is_some());

                    let id = LinkId { to, path };
                    let link = self.links.entry(id.clone()).or_default();
                    link.waiting.push_back(turn);
                    if link.is_busy {
                        continue;
                    }
                    link.is_busy = true;
                    id
                }
            };

            let channels = self.take_waiting(&id);
            if channels.is_empty() {
                self.links.remove(&id);
            } else {
                let batch = DeliveryBatch { link: id, channels };
                let lane = self.lane(&batch.link.to, batch.link.path);
                lane.in_flight += 1;
                lane.size += batch.size();
                return Some(batch);
            }
        }
    }

    /// Divides a batch evenly among the channels that wait for the link `id`.
    fn take_waiting(&mut self, id: &LinkId) -> Vec<(Turn, Vec<Pending>)> {
        let mut batch = Vec::new();
        let mut room = self.config.max_in_flight;
        let mut size = 0;
        let Some(link) = self.links.get_mut(id) else {
            return batch;
        };

        let share = (room / link.waiting.len().max(1)).max(1);
        while room > 0
            && size < BATCH_SIZE
            && let Some(turn) = link.waiting.pop_front()
        {
            // A turn stays behind when its channel is removed or gets a new ticket.
            let channel = self.channels.get(&turn.route);
            let Some(channel) = channel.filter(|channel| channel.ticket == turn.ticket) else {
                continue;
            };

            let mut messages = Vec::new();
            for message in channel.queue.iter().take(share) {
                if size >= BATCH_SIZE {
                    break;
                }
                size += message.size;
                messages.push(message.clone());
            }

            room -= messages.len();
            batch.push((turn, messages));
        }

        batch
    }

    /// Handles the receipts for `batch`, or `None` if its recipient was unavailable.
    pub(crate) fn complete(
        &mut self,
        now: Duration,
        batch: DeliveryBatch,
        receipts: Option<Vec<Receipt>>,
    ) -> Vec<Settlement> {
        let lane = self.lane(&batch.link.to, batch.link.path);
        lane.in_flight -= 1;
        lane.size -= batch.size();

        let mut settlements = Vec::new();
        let mut channels = batch.channels.into_iter();
        let is_unavailable = receipts.is_none();
        for (receipt, (turn, sent)) in receipts.into_iter().flatten().zip(&mut channels) {
            self.settle(now, turn, sent, receipt, &mut settlements);
        }

        // The channels without a receipt return to the front of the link, in the same order.
        let unanswered: Vec<_> = channels.map(|(turn, _)| turn).collect();
        for turn in unanswered.iter().filter(|_| is_unavailable) {
            self.set_hops(turn, 0);
        }
        let link = self.links.entry(batch.link.clone()).or_default();
        for turn in unanswered.into_iter().rev() {
            link.waiting.push_front(turn);
        }

        if is_unavailable {
            link.outages = link.outages.saturating_add(1);
            let random = self.jitter.next_u64();
            let delay = retry_delay(&UNAVAILABLE_BACKOFF, link.outages, Duration::ZERO, random);
            self.delay(now.saturating_add(delay), Ready::Link(batch.link));
        } else if link.waiting.is_empty() {
            self.links.remove(&batch.link);
        } else {
            link.outages = 0;
            self.make_ready(Ready::Link(batch.link));
        }

        settlements
    }

    /// Returns for how many attempts in a row the recipient of a link has been unavailable.
    pub(crate) fn outages(&self, id: &LinkId) -> u32 {
        self.links.get(id).map_or(0, |link| link.outages)
    }

    fn set_hops(&mut self, turn: &Turn, hops: u32) {
        if turn.route.timer.is_some() {
            return;
        }

        let backlog = &mut self.backlogs[turn.path.to];
        backlog.hops = hops;
        if let Some(share) = backlog.senders.get_mut(&turn.route.sender) {
            share.hops = hops;
        }
        if let Some(channel) = self.channels.get_mut(&turn.route) {
            channel.hops = hops;
        }
    }

    fn settle(
        &mut self,
        now: Duration,
        turn: Turn,
        sent: Vec<Pending>,
        Receipt { handled, refusal }: Receipt,
        settlements: &mut Vec<Settlement>,
    ) {
        // The channel may have been removed or replaced while its batch was in flight.
        let channel = self.channels.get(&turn.route);
        if channel.is_none_or(|channel| channel.ticket != turn.ticket) {
            return;
        }

        for _ in 0..handled.min(sent.len()) {
            if let Some(position) = self.remove_first(&turn.route) {
                settlements.push(Settlement::Delivered(Arc::clone(&turn.route), position));
            }
        }

        let (hops, refusal) = match refusal {
            // A timer takes no room in a backlog, so it is never part of a deadlock.
            Some(Refusal::Backlogged(DEADLOCK_HOPS.., error)) if turn.route.timer.is_none() => {
                let error = format!("entities wait for room in each other's backlogs: {error}");
                (0, Some(Refusal::Failed(error)))
            }
            Some(Refusal::Backlogged(hops, _)) if handled == 0 => (hops, refusal),
            refusal => (0, refusal),
        };
        self.set_hops(&turn, hops);

        let Some(channel) = self.channels.get_mut(&turn.route) else {
            return;
        };

        let cause = match refusal {
            Some(Refusal::Final(cause, _)) => cause,
            _ => ParkCause::Failures,
        };
        match (refusal, sent.into_iter().nth(handled)) {
            (Some(Refusal::Failed(error) | Refusal::Final(_, error)), Some(message)) => {
                channel.failures += 1;
                channel.is_parked =
                    cause != ParkCause::Failures || channel.failures >= self.config.max_attempts;

                let random = self.jitter.next_u64();
                let backoff = &self.config.backoff;
                let delay = retry_delay(backoff, channel.failures, Duration::ZERO, random);
                settlements.push(Settlement::Failed {
                    route: Arc::clone(&turn.route),
                    message,
                    attempts: channel.failures,
                    error,
                    cause,
                    is_parked: channel.is_parked,
                    delay,
                });

                if channel.is_parked {
                    let backlog = &mut self.backlogs[turn.path.to];
                    match turn.route.timer {
                        Some(_) => backlog.parked_timers += 1,
                        None => backlog.parked_messages += channel.queue.len(),
                    }
                } else {
                    self.delay(now.saturating_add(delay), Ready::Channel(turn));
                }
            }
            (Some(Refusal::Conflict), Some(message)) => {
                self.remove_first(&turn.route);
                settlements.push(Settlement::Duplicate(Arc::clone(&turn.route), message));
                self.make_ready(Ready::Channel(turn));
            }
            (Some(_), _) => {
                let random = self.jitter.next_u64();
                let delay = retry_delay(&OVERLOAD_BACKOFF, 1, Duration::ZERO, random);
                self.delay(now.saturating_add(delay), Ready::Channel(turn));
            }
            (None, _) => self.make_ready(Ready::Channel(turn)),
        }
    }

    fn delay(&mut self, until: Duration, ready: Ready) {
        let number = self.next_number();
        self.delayed.insert((until, number), ready);
    }

    fn make_ready(&mut self, ready: Ready) {
        let mut time = self.virtual_time + 1;
        let number = self.next_number();

        let (to, path) = match &ready {
            Ready::Link(id) => (&id.to, id.path),
            Ready::Channel(Turn { route, path, .. }) => {
                let backlog = &mut self.backlogs[path.to];
                backlog.ready_timers += usize::from(route.timer.is_some());

                // Each turn of a sender comes after its last one, so a busy sender falls behind.
                if let Some(sender) = backlog.senders.get_mut(&route.sender) {
                    time = time.max(sender.virtual_time + 1);
                    sender.virtual_time = time;
                }
                (&route.to, *path)
            }
        };

        self.lane(to, path).ready.insert((time, number), ready);
    }

    fn lane(&mut self, to: &Address, path: Path) -> &mut Lane {
        self.lanes
            .entry((to.destination.clone(), path))
            .or_default()
    }

    const fn next_number(&mut self) -> u64 {
        self.counter += 1;
        self.counter
    }
}

impl MessageDispatcher {
    pub(crate) fn check_invariants(&self) -> Result<(), Violation> {
        let mut cached = 0;
        for (route, channel) in &self.channels {
            let len = channel.queue.len();
            ensure(
                len == 1 || (len > 1 && route.timer.is_none()),
                "a channel has one timer, or at least one message",
            )?;

            let ids = channel.queue.iter().map(|message| message.position.id);
            ensure(
                ids.is_sorted_by(|earlier, later| earlier < later),
                "the IDs in a channel rise",
            )?;
            cached += channel.queue.iter().map(cached_size).sum::<usize>();
        }
        ensure(
            cached == self.cached_size,
            "the size of the cache is that of its bodies",
        )?;

        (0..self.backlogs.len()).try_for_each(|partition| self.check_backlog(partition))
    }

    /// Compares the counters for the recipients in `partition` with the channels and the lanes.
    fn check_backlog(&self, partition: usize) -> Result<(), Violation> {
        let mut expected = Backlog::default();
        let mut channels = 0;
        for (route, channel) in &self.channels {
            if channel.path.to != partition {
                continue;
            }

            let len = channel.queue.len();
            let parked = if channel.is_parked { len } else { 0 };
            if route.timer.is_some() {
                expected.timers += len;
                expected.parked_timers += parked;
            } else {
                expected.messages += len;
                expected.parked_messages += parked;
            }
            channels += 1;
        }

        let backlog = &self.backlogs[partition];
        ensure(
            backlog.messages == expected.messages
                && backlog.timers == expected.timers
                && backlog.parked_messages == expected.parked_messages
                && backlog.parked_timers == expected.parked_timers,
            "a backlog counts what its channels have",
        )?;

        let shares = backlog.senders.values();
        ensure(
            shares.clone().map(|share| share.messages).sum::<usize>() == backlog.messages
                && shares.map(|share| share.channels).sum::<usize>() == channels,
            "the shares of the senders add up to their backlog",
        )?;

        let ready = self.lanes.values().flat_map(|lane| lane.ready.values());
        let ready_timers = ready.filter(|ready| match ready {
            Ready::Channel(turn) => turn.path.to == partition && turn.route.timer.is_some(),
            Ready::Link(_) => false,
        });
        ensure(
            ready_timers.count() == backlog.ready_timers,
            "a backlog counts the timers in its lanes",
        )
    }
}

fn cached_size(pending: &Pending) -> usize {
    pending.body.as_ref().map_or(0, |_| pending.size)
}
