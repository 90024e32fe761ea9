//! Compares a [`MessageDispatcher`] with a model that is only a list of channels.

use std::collections::VecDeque;
use std::time::Duration;

use greenroom_machine::SeededRng;
use greenroom_resilience::{Backoff, Jitter};
use greenroom_sim::{Coverage, for_seeds};
use greenroom_support::effort;

use super::dispatcher::{Continuation, DeliveryBatch, MessageDispatcher, Settlement};
use crate::config::DurableConfig;
use crate::partitions::Partitions;
use crate::shard::queue::{Pending, Route};
use crate::store::records::{Address, Destination, Position};
use crate::tests::faulty_store::{FaultyStore, SHARDS};
use crate::wall_time::WallTime;
use crate::wire::{Receipt, Refusal};

const MAX_IN_FLIGHT: usize = 4;
const MAX_RECIPIENTS: usize = 2;
const MAX_ATTEMPTS: u32 = 3;

const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

fn config(max_backlog: usize) -> DurableConfig {
    DurableConfig::default()
        .max_backlog(max_backlog)
        .max_in_flight(MAX_IN_FLIGHT)
        .max_concurrent_recipients(MAX_RECIPIENTS)
        .max_attempts(MAX_ATTEMPTS)
        .backoff(Backoff::exponential(ms(10)..=ms(100)).jitter(Jitter::Equal))
}

fn route(sender: u64, recipient: u64) -> Route {
    Route {
        shard: sender as u32 % SHARDS,
        sender: sender.to_string().into(),
        to: Address {
            destination: Destination::Entities("peers".into()),
            key: recipient.to_string().into(),
        },
        timer: None,
    }
}

const fn pending(position: Position) -> Pending {
    Pending {
        position,
        since: WallTime::EPOCH,
        size: 1,
        body: None,
    }
}

fn accept_all(batch: &DeliveryBatch) -> Vec<Receipt> {
    let receipts = batch.channels.iter().map(|(_, sent)| Receipt {
        handled: sent.len(),
        refusal: None,
    });
    receipts.collect()
}

/// The undelivered messages of one route. It is never empty.
struct Channel {
    /// Changes when the channel is loaded again, which makes the receipts for it obsolete.
    id: u64,
    route: Route,
    /// The partition of the recipient.
    partition: usize,
    queue: VecDeque<Position>,
    failures: u32,
    is_parked: bool,
    not_before: Duration,
}

/// A batch that has no receipts yet.
struct Flight {
    batch: DeliveryBatch,
    /// The IDs of its channels.
    ids: Vec<u64>,
    /// The partitions of its senders and of its recipient.
    path: [usize; 2],
}

/// The part of a [`Settlement`] that the model predicts.
#[derive(Debug, PartialEq, Eq)]
enum Outcome {
    Delivered(Position),
    Failed {
        position: Position,
        attempts: u32,
        is_parked: bool,
    },
}

impl From<Settlement> for Outcome {
    fn from(settlement: Settlement) -> Self {
        match settlement {
            Settlement::Delivered(_, position) => Self::Delivered(position),
            Settlement::Duplicate(..) => unreachable!("no receipt has a conflict"),
            Settlement::Failed {
                message,
                attempts,
                is_parked,
                ..
            } => Self::Failed {
                position: message.position,
                attempts,
                is_parked,
            },
        }
    }
}

impl Channel {
    fn settle(&mut self, now: Duration, receipt: &Receipt, outcomes: &mut Vec<Outcome>) {
        outcomes.extend(self.queue.drain(..receipt.handled).map(Outcome::Delivered));
        if receipt.handled > 0 {
            self.failures = 0;
        }

        // The jitter can halve each delay.
        match receipt.refusal {
            Some(Refusal::Failed(_)) => {
                self.failures += 1;
                self.is_parked = self.failures == MAX_ATTEMPTS;
                if !self.is_parked {
                    self.not_before = now + ms(2 << self.failures);
                }
                outcomes.push(Outcome::Failed {
                    position: self.queue[0],
                    attempts: self.failures,
                    is_parked: self.is_parked,
                });
            }
            Some(_) => self.not_before = now + ms(200),
            None => {}
        }
    }
}

struct Run {
    rng: SeededRng,
    max_backlog: usize,
    partitions: Partitions,
    dispatcher: MessageDispatcher,
    channels: Vec<Channel>,
    flights: Vec<Flight>,
    now: Duration,
    last_id: u64,
    coverage: Coverage,
}

impl Run {
    fn new(seed: u64) -> Self {
        let partitions = Partitions::new(&FaultyStore::with_seed(seed), SHARDS);
        let max_backlog = if seed % 2 == 1 { 10 } else { 100 };
        Self {
            rng: SeededRng::new(!seed),
            max_backlog,
            dispatcher: MessageDispatcher::new(config(max_backlog), &partitions, seed),
            partitions,
            channels: Vec::new(),
            flights: Vec::new(),
            now: Duration::ZERO,
            last_id: 0,
            coverage: Coverage::default(),
        }
    }

    const fn next_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }

    fn random_route(&mut self) -> Route {
        route(self.rng.random_below(8), self.rng.random_below(6))
    }

    /// Returns the index of a random channel among those that `is_wanted` selects.
    fn pick(&mut self, is_wanted: impl Fn(&Channel) -> bool) -> Option<usize> {
        let indexes = 0..self.channels.len();
        let indexes: Vec<_> = indexes
            .filter(|index| is_wanted(&self.channels[*index]))
            .collect();

        let choice = self.rng.random_below(indexes.len() as u64);
        indexes.get(choice as usize).copied()
    }

    fn insert(&mut self, route: &Route, position: Position, is_parked: bool) {
        let message = pending(position);
        self.dispatcher.insert(route.clone(), message, is_parked);

        let id = self.next_id();
        let mut channels = self.channels.iter();
        match channels.position(|channel| channel.route == *route) {
            Some(_) if position.is_timer() => {}
            Some(index) => self.channels[index].queue.push_back(position),
            None => self.channels.push(Channel {
                id,
                route: route.clone(),
                partition: self.partitions.of_recipient(&route.to),
                queue: VecDeque::from([position]),
                failures: 0,
                is_parked,
                not_before: Duration::ZERO,
            }),
        }
    }

    fn add_messages(&mut self) {
        let route = self.random_route();
        if self.dispatcher.blockage(&route, 2).is_none() {
            for _ in 0..=self.rng.random_below(5) {
                let position = Position::from([0, 1, self.next_id()]);
                self.insert(&route, position, false);
            }
        }
    }

    /// Adds a due timer, which can be read from the store more than once.
    fn add_timer(&mut self) {
        let position = Position::from([1, 1, self.next_id()]);
        let mut route = self.random_route();
        route.timer = Some(position);
        for _ in 0..=self.rng.random_below(2) {
            self.insert(&route, position, false);
        }
    }

    fn cancel_timer(&mut self) {
        if let Some(index) = self.pick(|channel| channel.route.timer.is_some()) {
            let route = self.channels.remove(index).route;
            assert_eq!(self.dispatcher.remove_first(&route), route.timer);
            self.coverage.add("cancelled timer", 1);
        }
    }

    fn unpark(&mut self) {
        let Some(index) = self.pick(|channel| channel.is_parked) else {
            return;
        };

        let choices = [
            Continuation::Retry,
            Continuation::Empty,
            Continuation::Remove,
        ];
        let continuation = choices[self.rng.random_below(3) as usize];

        let channel = &mut self.channels[index];
        self.dispatcher.unpark(channel.route.clone(), continuation);

        channel.is_parked = false;
        channel.failures = 0;
        if continuation == Continuation::Remove {
            channel.queue.pop_front();
        }
        self.channels.retain(|channel| !channel.queue.is_empty());

        self.coverage.add("unparked", 1);
    }

    /// Loses a shard, and loads it again while its batches are still on their way.
    fn reload(&mut self) {
        let shard = self.rng.random_below(u64::from(SHARDS)) as u32;
        self.dispatcher.remove_shards(|lost| lost == shard);

        let is_lost = |channel: &mut Channel| channel.route.shard == shard;
        let lost: Vec<_> = self.channels.extract_if(.., is_lost).collect();
        for channel in lost {
            for (index, position) in channel.queue.iter().enumerate() {
                self.insert(&channel.route, *position, channel.is_parked && index == 0);
            }
        }
    }

    /// Takes all batches that are ready, and checks that each may be sent.
    fn send(&mut self) {
        while let Some(batch) = self.dispatcher.poll(self.now) {
            let mut ids = Vec::new();
            for (turn, messages) in &batch.channels {
                let mut channels = self.channels.iter();
                let channel = channels.find(|channel| channel.route == *turn.route);
                let channel = channel.expect("only undelivered messages are sent");
                assert_eq!(channel.route.to, batch.link.to);
                assert!(!channel.is_parked, "a parked channel must wait");
                assert!(channel.not_before <= self.now, "a retry must wait");
                assert!(!ids.contains(&channel.id), "a channel has one turn");

                let sent: Vec<_> = messages.iter().map(|message| message.position).collect();
                let first = channel.queue.iter().copied().take(sent.len().max(1));
                assert_eq!(sent, first.collect::<Vec<_>>(), "the first messages");
                ids.push(channel.id);
            }

            let len: usize = batch.channels.iter().map(|(_, sent)| sent.len()).sum();
            assert!(len <= MAX_IN_FLIGHT, "a batch has {len} messages");

            let from = self.partitions.of_shard(batch.channels[0].0.route.shard);
            let path = [from, self.partitions.of_recipient(&batch.link.to)];
            let others: Vec<_> = self
                .flights
                .iter()
                .filter(|other| other.path == path)
                .collect();
            assert!(others.len() < MAX_RECIPIENTS, "too many recipients");
            let is_busy = others
                .iter()
                .any(|other| other.batch.link.to == batch.link.to);
            assert!(!is_busy, "a recipient gets one batch at a time");

            self.coverage.add("shared batch", u64::from(ids.len() > 1));
            self.flights.push(Flight { batch, ids, path });
        }
    }

    fn random_receipt(&mut self, sent: usize) -> Receipt {
        let some = self.rng.random_below(sent as u64) as usize;
        let (handled, refusal) = match self.rng.random_below(10) {
            0..4 => (some, Some(Refusal::failed("poison"))),
            4 => (some, Some(Refusal::Backlogged(1, "full".to_owned()))),
            5 => (some, None),
            _ => (sent, None),
        };
        Receipt { handled, refusal }
    }

    /// Answers a random batch. Its recipient can be unavailable, or have time for only a part.
    fn answer(&mut self) {
        if self.flights.is_empty() {
            return;
        }

        let index = self.rng.random_below(self.flights.len() as u64);
        let flight = self.flights.remove(index as usize);

        let channels = flight.batch.channels.iter();
        let receipts = channels.map(|(_, sent)| self.random_receipt(sent.len()));
        let mut receipts: Vec<_> = receipts.collect();
        if self.rng.random_bool(0.1) {
            receipts.pop();
        }

        let is_available = self.rng.random_bool(0.85);
        self.complete(flight, is_available.then_some(receipts));
    }

    fn complete(&mut self, flight: Flight, receipts: Option<Vec<Receipt>>) {
        let mut expected = Vec::new();
        for (index, id) in flight.ids.iter().enumerate() {
            let channel = self.channels.iter_mut().find(|channel| channel.id == *id);
            let Some(channel) = channel else {
                self.coverage.add("obsolete receipt", 1);
                continue;
            };
            match receipts.as_ref().map(|receipts| receipts.get(index)) {
                Some(Some(receipt)) => channel.settle(self.now, receipt, &mut expected),
                Some(None) => self.coverage.add("missing receipt", 1),
                None => channel.not_before = self.now + ms(4),
            }
        }
        self.channels.retain(|channel| !channel.queue.is_empty());

        let settlements = self.dispatcher.complete(self.now, flight.batch, receipts);
        let outcomes: Vec<_> = settlements.into_iter().map(Outcome::from).collect();
        assert_eq!(outcomes, expected);
    }

    /// Returns the number of messages and timers in the channels that `is_counted` selects.
    fn count(&self, is_counted: impl Fn(&Channel) -> bool) -> usize {
        let channels = self.channels.iter().filter(|channel| is_counted(channel));
        channels.map(|channel| channel.queue.len()).sum()
    }

    /// Checks the counters of the dispatcher, by the limits that apply to a random route.
    fn check_limits(&mut self) {
        assert_eq!(self.dispatcher.len(), self.count(|_| true));

        let route = self.random_route();
        let of_sender = self.count(|channel| channel.route.sender == route.sender);
        assert_eq!(self.dispatcher.has_sender(&route.sender), of_sender > 0);

        let partition = self.partitions.of_recipient(&route.to);
        let is_message =
            |channel: &Channel| channel.partition == partition && channel.route.timer.is_none();
        let is_parked = self.count(|channel| channel.route == route && channel.is_parked) > 0;
        let alike = self.count(|channel| is_message(channel) && channel.is_parked == is_parked);
        let parked = self.count(|channel| is_message(channel) && channel.is_parked);
        let of_sender =
            self.count(|channel| is_message(channel) && channel.route.sender == route.sender);
        let of_channel = self.count(|channel| channel.route == route);

        let limit = self.max_backlog;
        let has_share = of_sender < limit.div_ceil(10) && of_channel < limit.div_ceil(20);
        let has_room = has_share && alike < limit && parked < 4 * limit;
        assert_eq!(self.dispatcher.blockage(&route, 1).is_none(), has_room);

        self.coverage.add("full share", u64::from(!has_share));
        let is_full = has_share && !has_room;
        self.coverage.add("full backlog", u64::from(is_full));

        let is_timer = |channel: &Channel| channel.partition == partition && !is_message(channel);
        let timers = self.count(|channel| is_timer(channel) && !channel.is_parked);
        let room = limit.saturating_sub(timers).min(2 * MAX_RECIPIENTS);
        assert!(self.dispatcher.timers_wanted(partition) <= room);
    }

    fn step(&mut self) {
        match self.rng.random_below(100) {
            0..15 => self.add_messages(),
            15..22 => self.add_timer(),
            22..25 => self.cancel_timer(),
            25..28 => self.unpark(),
            28..30 => self.reload(),
            30..50 => self.now += ms(self.rng.random_below(40)),
            _ => self.answer(),
        }

        if self.rng.random_bool(0.7) {
            self.send();
        }
        self.check_limits();
    }

    /// Checks that everything is delivered once the recipients accept it.
    fn drain(&mut self) {
        for _ in 0..1_000 {
            self.unpark();
            self.now += ms(100);
            self.send();

            let is_waiting = self.dispatcher.poll_timeout().is_some();
            if self.channels.is_empty() && self.flights.is_empty() && !is_waiting {
                return;
            }

            while let Some(flight) = self.flights.pop() {
                let receipts = accept_all(&flight.batch);
                self.complete(flight, Some(receipts));
            }
        }

        panic!("{} channels are never delivered", self.channels.len());
    }
}

#[test]
fn dispatcher_matches_the_model() {
    let mut coverage = Coverage::default();
    for_seeds(effort::seeds(0..40), |seed| {
        let mut run = Run::new(seed);
        for _ in 0..500 {
            run.step();
        }

        run.drain();
        run.check_limits();
        for partition in 0..run.partitions.count() {
            assert_eq!(run.dispatcher.timers_wanted(partition), 2 * MAX_RECIPIENTS);
        }
        coverage += run.coverage;
    });

    if effort::IS_FULL {
        let batches = ["shared batch", "missing receipt", "obsolete receipt"];
        coverage.require(batches.map(|case| (case, 1)));
        coverage.require(["unparked", "cancelled timer"].map(|case| (case, 1)));
        coverage.require(["full share", "full backlog"].map(|case| (case, 1)));
    }
}

/// Delivers the next batch, and returns whether it has a message of `route`.
fn deliver_next(dispatcher: &mut MessageDispatcher, route: &Route) -> bool {
    let batch = dispatcher.poll(Duration::ZERO).expect("a backlog is left");
    let has_route = batch.channels.iter().any(|(turn, _)| *turn.route == *route);
    let receipts = accept_all(&batch);
    dispatcher.complete(Duration::ZERO, batch, Some(receipts));
    has_route
}

#[test]
fn quiet_sender_waits_for_at_most_one_batch_of_a_busy_one() {
    for_seeds(0..40, |seed| {
        let mut rng = SeededRng::new(seed);
        let mut dispatcher = MessageDispatcher::new(config(10_000), &Partitions::default(), seed);

        // The backlog is for one recipient, or fans out.
        let recipients = 1 + seed % 4 * 10;
        for id in 1..=200 {
            let message = pending(Position::from([0, 1, id]));
            dispatcher.insert(route(0, id % recipients), message, false);
        }

        let quiet = route(1, rng.random_below(recipients));
        for _ in 0..rng.random_below(20) {
            deliver_next(&mut dispatcher, &quiet);
        }

        dispatcher.insert(quiet.clone(), pending(Position::from([0, 1, 201])), false);
        let is_sent = (0..2).any(|_| deliver_next(&mut dispatcher, &quiet));
        assert!(is_sent, "it must be in one of the next two batches");
    });
}

#[test]
fn large_messages_to_many_recipients_are_not_all_in_flight_at_once() {
    let config = DurableConfig::default();
    let mut dispatcher = MessageDispatcher::new(config, &Partitions::default(), 0);
    for id in 1..=1_000 {
        let size = 300_000;
        let message = Pending {
            size,
            ..pending(Position::from([0, 1, id]))
        };
        dispatcher.insert(route(id, id), message, false);
    }

    while dispatcher.len() > 0 {
        let batches = Vec::from_iter(std::iter::from_fn(|| dispatcher.poll(Duration::ZERO)));
        let size: usize = batches.iter().map(DeliveryBatch::size).sum();
        assert!((1..5 << 20).contains(&size), "{size} bytes are in flight");

        for batch in batches {
            let receipts = accept_all(&batch);
            dispatcher.complete(Duration::ZERO, batch, Some(receipts));
        }
    }
}
