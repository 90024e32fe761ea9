//! [`BucketWorker`]: feeds a [`SagaBucket`] its events, and performs its effects.

use std::collections::VecDeque;
use std::mem::take;
use std::pin::pin;
use std::sync::Arc;

use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use slab::Slab;
use tokio::sync::{mpsc, watch};
use tokio::task::coop::consume_budget;
use tokio::time::{Instant, sleep};

use super::bucket::{MAX_SLEEP, SagaBucket};
use super::events::{Caller, CallerId, Effect, Event, Gate};
use super::reports::Reporter;
use super::store::BucketStore;
use super::wire::{Action, Answer, Order, SagaRequest};
use crate::engine::BacklogLimit;
use crate::handle::InvariantChecks;
use crate::shard::state::AwaitedWrite;
use crate::wire::{Refusal, Response, not_owned};

/// How a job of the worker has ended.
#[expect(clippy::large_enum_variant, reason = "most jobs end in an event")]
enum Ended {
    Event(Event),
    /// The write with this sequence number is durable, or has failed and is repeated.
    Write(u64, Result<(), Refusal>),
    GateChanged(watch::Receiver<Gate>),
    /// An attempt has found that the lease is no longer valid.
    LeaseLost,
    /// A query has been answered, or an attempt was interrupted.
    Quietly,
}

pub(super) struct BucketWorker {
    bucket: SagaBucket,
    store: Arc<BucketStore>,
    reporter: Reporter,
    jobs: FuturesUnordered<BoxFuture<'static, Ended>>,
    replies: Slab<Response<Answer>>,
    /// The sequence number of the write of each commit that is not durable yet, oldest first.
    writes: VecDeque<u64>,
    /// An empty list, for the next effects.
    spare: Vec<Effect>,
    checks: InvariantChecks,
}

impl BucketWorker {
    pub(super) fn new(bucket: SagaBucket, store: BucketStore, reporter: Reporter) -> Self {
        Self {
            bucket,
            store: Arc::new(store),
            reporter,
            jobs: FuturesUnordered::new(),
            replies: Slab::new(),
            writes: VecDeque::new(),
            spare: Vec::new(),
            checks: InvariantChecks::default(),
        }
    }

    /// Serves `orders` until this node loses the shard or its lease.
    pub(super) async fn run(
        mut self,
        orders: &mut mpsc::Receiver<Order>,
        gate: watch::Receiver<Gate>,
    ) -> Result<!, Refusal> {
        let shard = self.store.shard.clone();
        let mut lost = pin!(shard.lost());
        self.follow_gate(gate)?;

        // A tick that comes too early does nothing. So this timer is only ever brought forward,
        // which saves registering one in each round.
        let mut timer = pin!(sleep(MAX_SLEEP));

        loop {
            let wake_at = self.bucket.wake_at();
            let wake_at = wake_at.and_then(|uptime| shard.engine.instant_of(uptime));
            if let Some(wake_at) = wake_at.filter(|at| *at < timer.deadline()) {
                timer.as_mut().reset(wake_at);
            }

            let (ended, order) = tokio::select! {
                biased;
                () = &mut lost => return Err(not_owned()),
                // A step that fails and is retried at once has a job ready in every round. So each
                // round also takes an order, and counts against the budget of the task.
                Some(ended) = self.jobs.next() => {
                    consume_budget().await;
                    (Some(ended), orders.try_recv().ok())
                }
                order = orders.recv() => (None, Some(order.ok_or_else(not_owned)?)),
                () = &mut timer => {
                    timer.as_mut().reset(Instant::now() + MAX_SLEEP);
                    (Some(Ended::Event(Event::Tick)), None)
                }
            };

            // A paused process can get here before it has noticed anything else.
            shard.check_lease()?;
            if let Some(ended) = ended {
                self.on_ended(ended)?;
            }
            if let Some(order) = order {
                self.on_order(order)?;
            }
        }
    }

    fn on_ended(&mut self, ended: Ended) -> Result<(), Refusal> {
        match ended {
            Ended::Event(event) => self.handle(event),
            Ended::Write(sequence, Ok(())) => {
                let count = self.writes.partition_point(|write| *write <= sequence);
                self.writes.drain(..count);
                self.await_first_write();
                self.handle(Event::Written(count))
            }
            Ended::Write(_, Err(_)) => {
                self.await_first_write();
                self.store.shard.check_owned()
            }
            Ended::GateChanged(gate) => self.follow_gate(gate),
            Ended::LeaseLost => Err(not_owned()),
            Ended::Quietly => Ok(()),
        }
    }

    fn follow_gate(&mut self, mut gate: watch::Receiver<Gate>) -> Result<(), Refusal> {
        let current = *gate.borrow_and_update();
        self.jobs.push(Box::pin(async move {
            gate.changed().await.expect("the host outlives its workers");
            Ended::GateChanged(gate)
        }));
        self.handle(Event::Gate(current))
    }

    fn on_order(&mut self, Order { request, reply }: Order) -> Result<(), Refusal> {
        let SagaRequest {
            id,
            action,
            timeout,
            cause,
        } = *request;

        let (action, starter) = match action {
            Action::History | Action::Waiting(_) | Action::Records(..) => {
                let store = Arc::clone(&self.store);
                self.jobs.push(Box::pin(async move {
                    reply.send(store.query(&id, action).await);
                    Ended::Quietly
                }));
                return Ok(());
            }
            Action::Probe => {
                let answer = self.store.shard.clone().answer_probe(reply, Answer::Done);
                self.jobs.push(answer.map(|()| Ended::Quietly).boxed());
                return Ok(());
            }
            Action::StartFor(input, starter) => (Action::Start(input), Some(starter)),
            action => (action, None),
        };

        let is_start = matches!(action, Action::Start(_) | Action::Run(_));
        let caller = Caller {
            id: CallerId(self.replies.insert(reply)),
            deadline: self.store.shard.engine.uptime() + timeout.min(MAX_SLEEP),
            cause,
            lacks_space: is_start && !self.store.has_space_for(starter.as_deref()),
            starter,
        };
        self.handle(Event::Request(id, action, caller))
    }

    fn handle(&mut self, event: Event) -> Result<(), Refusal> {
        let bucket = &mut self.bucket;
        bucket.handle(self.store.moment(), event);
        self.reporter.set_census(bucket.census());

        let engine = &self.store.shard.engine;
        let violation =
            self.checks
                .run(&engine.node, || bucket.size(), || bucket.check_invariants());
        engine.report_violation(violation);

        let mut effects = bucket.take_effects(take(&mut self.spare));
        for effect in effects.drain(..) {
            self.perform(effect)?;
        }
        self.spare = effects;
        Ok(())
    }

    fn perform(&mut self, effect: Effect) -> Result<(), Refusal> {
        let shard = &self.store.shard;
        match effect {
            Effect::Commit(commit) => {
                let committed = shard.commit(commit, BacklogLimit::Normal)?;
                self.writes.push_back(committed.sequence);

                // The later ones are awaited in turn, as each write becomes durable.
                if self.writes.len() == 1 {
                    self.await_first_write();
                }
            }
            Effect::Store(commit) => _ = shard.add_to_write(commit)?,
            Effect::Load(load) => {
                let store = Arc::clone(&self.store);
                self.jobs.push(Box::pin(async move {
                    let loaded = store.load(&load).await;
                    Ended::Event(Event::Loaded(load.id, loaded))
                }));
            }
            Effect::Attempt(attempt) => {
                let store = Arc::clone(&self.store);
                self.jobs.push(Box::pin(async move {
                    store.shard.engine.node.sharding.resumed().await;

                    // Checked right before the handler, which a paused process reaches much later.
                    if store.shard.check_lease().is_err() {
                        return Ended::LeaseLost;
                    }

                    let system = &store.shard.engine.node.system;
                    let attempted = attempt.run(system, &store.catalog.name).await;
                    attempted.map_or(Ended::Quietly, |ended| {
                        Ended::Event(Event::Attempted(ended))
                    })
                }));
            }
            Effect::Interrupt(attempt) => attempt.abort(),
            Effect::Reply(CallerId(key), answer) => self.replies.remove(key).send(answer),
            Effect::Forget(CallerId(key)) => drop(self.replies.remove(key)),
            Effect::Report(report) => self.reporter.report(report),
        }
        Ok(())
    }

    fn await_first_write(&self) {
        let Some(&sequence) = self.writes.front() else {
            return;
        };

        let shard = self.store.shard.clone();
        let write = async move { shard.flush(AwaitedWrite::Sequence(sequence)).await };
        self.jobs.push(
            write
                .map(move |result| Ended::Write(sequence, result))
                .boxed(),
        );
    }
}
