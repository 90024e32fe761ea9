//! Generates and executes random operations.

use std::sync::Arc;
use std::time::Duration;

use greenroom::prelude::*;
use greenroom::supervision::Strategy;
use greenroom::{DeadLetter, DeadLetterReason, DeadLetters};
use greenroom_resilience::backoff::Backoff;
use tokio::task::JoinSet;

use crate::random_ops::rng::SplitMix64;
use crate::random_ops::tree_actor::{Action, ActorConfig, Op, Tree, factory, spawn_with_config};

/// Above this number of live actors, spawn operations are replaced by stops and kills.
const MAX_LIVE_ACTORS: usize = 150;

pub(crate) struct Driver {
    rng: SplitMix64,
    system: System,
    tree: Tree,
    dead_letters: DeadLetters,
    in_flight: JoinSet<()>,
    spawned: u64,
}

impl Driver {
    pub(crate) async fn new(seed: u64) -> Self {
        let strategy = Strategy::one_for_one()
            .intensity(u32::MAX, Duration::from_secs(1))
            .backoff(Backoff::constant(Duration::from_millis(20)));
        let system = System::builder("random")
            .seed([seed as u8; 32])
            .supervision(strategy)
            .stop_grace(Duration::from_millis(500))
            .kill_grace(Duration::from_millis(500))
            .build();

        let dead_letters = system.dead_letters(1 << 16);
        let mut driver = Self {
            rng: SplitMix64::new(seed),
            system,
            tree: Tree {
                tracker: Arc::default(),
                actors: Arc::default(),
            },
            dead_letters,
            in_flight: JoinSet::new(),
            spawned: 0,
        };

        for _ in 0..4 {
            driver.spawn().await;
        }

        driver
    }

    /// Executes one random operation.
    pub(crate) async fn step(&mut self) {
        let at_limit = self.tree.tracker.live_count() > MAX_LIVE_ACTORS;
        match self.rng.below(100) {
            0..3 if !at_limit => self.spawn().await,
            0..3 => self.random_actor().kill(),
            3..5 => self.random_actor().stop(),
            5 => self.random_actor().kill(),
            6..9 if !at_limit => {
                let seed = self.rng.next_u64();
                self.try_tell(Action::Spawn(seed));
            }
            6..9 => self.try_tell(Action::Finish),
            9..11 => self.fail_siblings(),
            11..14 => self.try_tell(Action::Fail),
            14..17 => self.try_tell(Action::Panic),
            17 => self.try_tell(Action::Finish),
            18..24 => {
                let millis = self.rng.choose(&[1, 10, 100, 3_000]);
                self.try_tell(Action::Work(millis));
            }
            24..30 => self.try_tell(Action::Stash),
            30..33 => self.try_tell(Action::Unstash),
            33..36 => self.pipe(),
            36..46 => self.tell_with_timeout(),
            46..66 => self.ask(),
            66..72 => self.advance_time().await,
            _ => self.try_tell(Action::Noop),
        }

        self.drain_dead_letters();
    }

    /// Shuts the system down, waits for in-flight sends and verifies the outcome of every message.
    pub(crate) async fn finish(mut self, timeout: Duration) {
        self.assert_all_respond().await;
        self.shutdown(timeout).await;

        let drain = async { while self.in_flight.join_next().await.is_some() {} };
        tokio::time::timeout(timeout, drain)
            .await
            .expect("no ask or tell hangs");

        for actor in self.tree.actors.lock().iter() {
            assert!(actor.is_stopped(), "{actor:?} outlived its system");
        }

        self.drain_dead_letters();
        assert_eq!(self.dead_letters.missed(), 0);

        let outcomes = self.tree.tracker.verify(self.system.dead_letter_counts());
        for kind in ["handled", "interrupted", "returned", "dead", "refused"] {
            assert!(
                outcomes.contains_key(kind),
                "the run should cover {kind:?}: {outcomes:?}"
            );
        }
    }

    /// Shuts down the idle actors. They lose only their stashes, and their hooks may fail.
    async fn shutdown(&mut self, timeout: Duration) {
        let dropped_before = self.system.dead_letter_counts().stopped;
        let shutdown = tokio::time::timeout(timeout, self.system.shutdown()).await;
        let Err(error) = shutdown.expect("shutdown does not hang") else {
            return;
        };

        assert!(error.failure.is_none() && !error.timed_out, "{error}");
        assert!(error.abandoned.is_empty(), "{error}");
        for lost in &error.lost_work {
            assert_eq!(
                (lost.failed_messages, lost.cancelled_tasks),
                (0, 0),
                "{lost}"
            );
        }

        // A stashed ask whose caller has left is a dead letter, but no lost work.
        let dropped = self.system.dead_letter_counts().stopped - dropped_before;
        let reported = error.lost_work.iter().map(|lost| lost.dropped_messages);
        assert!(reported.sum::<u64>() <= dropped, "{error}");
    }

    /// Asserts that every running actor replies once failures have ceased.
    async fn assert_all_respond(&mut self) {
        tokio::time::sleep(Duration::from_secs(60)).await;
        let actors: Vec<_> = self.tree.actors.lock().clone();
        for actor in actors.into_iter().filter(|actor| !actor.is_stopped()) {
            let token = self.tree.tracker.new_token(true);
            let id = token.id();
            let ask = actor.ask(|reply| Op {
                action: Action::Reply(reply),
                token,
            });
            let result = ask.timeout(Duration::from_secs(60)).await;
            assert!(
                matches!(result, Ok(_) | Err(AskError::Stopped)),
                "{actor:?} did not reply: {result:?}"
            );

            self.tree.tracker.ask_completed(id, result);
        }
    }

    /// Picks a random actor, preferring those that are still running.
    fn random_actor(&mut self) -> ActorRef<Op> {
        let actors = self.tree.actors.lock();
        let allow_stopped = self.rng.below(8) == 0;
        for _ in 0..20 {
            let actor = &actors[self.rng.below(actors.len() as u64) as usize];
            if allow_stopped || !actor.is_stopped() {
                return actor.clone();
            }
        }

        actors[0].clone()
    }

    async fn spawn(&mut self) {
        self.spawned += 1;
        let config = ActorConfig::sample(self.rng.next_u64(), 1);

        let factory = factory(&self.tree, config);
        let spawn = self.system.spawn(format!("top{}", self.spawned), factory);
        let started =
            tokio::time::timeout(Duration::from_secs(600), spawn_with_config(spawn, config));
        if let Ok(actor) = started.await.expect("spawn does not hang") {
            self.tree.actors.lock().push(actor);
        }
    }

    /// Fails several siblings at the same instant.
    fn fail_siblings(&mut self) {
        let parent = |actor: &ActorRef<Op>| {
            let path = actor.path().to_string();
            path.rsplit_once('/').map(|(parent, _)| parent.to_owned())
        };
        let first = self.random_actor();
        let actors: Vec<_> = self.tree.actors.lock().clone();
        let siblings: Vec<_> = actors
            .iter()
            .filter(|actor| !actor.is_stopped() && parent(actor) == parent(&first))
            .collect();

        for _ in 0..self.rng.below(6) {
            let index = self.rng.below(siblings.len().max(1) as u64) as usize;
            let action = if self.rng.below(3) == 0 {
                Action::Panic
            } else {
                Action::Fail
            };
            Self::try_tell_to(&self.tree, siblings.get(index).unwrap_or(&&first), action);
        }
    }

    fn try_tell(&mut self, action: Action) {
        let actor = self.random_actor();
        Self::try_tell_to(&self.tree, &actor, action);
    }

    fn try_tell_to(tree: &Tree, actor: &ActorRef<Op>, action: Action) {
        let token = tree.tracker.new_token(false);
        match actor.try_tell(Op { action, token }) {
            Ok(()) => {}
            Err(error) => error
                .into_message()
                .expect("the error returns the message")
                .token
                .mark_returned(),
        }
    }

    /// Sends an `Action::Pipe`. Its inner token is a second message, which is lost if the task is
    /// aborted.
    fn pipe(&mut self) {
        let inner = self.tree.tracker.new_token(false);
        let id = inner.id();

        let actor = self.random_actor();
        let token = self.tree.tracker.new_token(false);
        let action = Action::Pipe(inner);
        if let Err(error) = actor.try_tell(Op { action, token }) {
            error
                .into_message()
                .expect("the error returns the message")
                .token
                .mark_returned();
        }

        self.tree.tracker.allow_loss(id);
    }

    fn tell_with_timeout(&mut self) {
        let actor = self.random_actor();
        let token = self.tree.tracker.new_token(false);
        let timeout = Duration::from_millis(1 + self.rng.below(200));

        let cancels = self.rng.below(5) == 0;
        let id = token.id();
        let tracker = Arc::clone(&self.tree.tracker);
        self.in_flight.spawn(async move {
            let action = Action::Noop;
            let tell = actor.tell(Op { action, token }).timeout(timeout);
            let cancel_after = if cancels { timeout / 2 } else { timeout * 2 };
            match tokio::time::timeout(cancel_after, tell).await {
                Err(_) => tracker.allow_loss(id),
                Ok(Err(error)) => error
                    .into_message()
                    .expect("the error returns the message")
                    .token
                    .mark_returned(),
                Ok(Ok(())) => {}
            }
        });
    }

    fn ask(&mut self) {
        let actor = self.random_actor();
        let token = self.tree.tracker.new_token(true);
        let tracker = Arc::clone(&self.tree.tracker);
        let id = token.id();

        let reply_delay = self.rng.choose(&[1, 20, 400]);
        let choice = self.rng.below(6);
        let timeout = Duration::from_millis(self.rng.choose(&[10, 300, 5_000]));
        self.in_flight.spawn(async move {
            let make_op = |reply| {
                let action = match choice {
                    0 => Action::RetainReply(reply),
                    1 => Action::FailWithoutReply(reply),
                    2 => Action::ReplyAfter(reply, reply_delay),
                    _ => Action::Reply(reply),
                };
                Op { action, token }
            };

            let result = actor.ask(make_op).timeout(timeout).await;
            tracker.ask_completed(id, result);
        });
    }

    async fn advance_time(&mut self) {
        let millis = self.rng.choose(&[0, 1, 1, 7, 60]);
        tokio::time::sleep(Duration::from_millis(millis)).await;
    }

    fn drain_dead_letters(&mut self) {
        while let Some(dead_letter) = self.dead_letters.try_recv() {
            self.record_dead_letter(&dead_letter);
        }
    }

    fn record_dead_letter(&self, dead_letter: &DeadLetter) {
        let is_interrupted = matches!(
            dead_letter.reason,
            DeadLetterReason::Failed(_) | DeadLetterReason::Killed
        );

        match dead_letter.take_message::<Op>() {
            Some(op) if !is_interrupted => op.token.mark_dead_lettered(),
            None if is_interrupted => {}
            _ => self
                .tree
                .tracker
                .report_violation(format!("unexpected dead letter: {dead_letter:?}")),
        }
    }
}
