//! The branch actor, which supervises 1,000 leaves and counts their restarts and terminations.

use std::sync::Arc;
use std::time::Duration;

use greenroom::prelude::*;
use greenroom::supervision::{OnFailure, Strategy};
use greenroom_resilience::backoff::{Backoff, Jitter};

use crate::soak::leaf::{ASK_TIMEOUT, FatalError, Leaf, LeafStats, Message, Scenario};

/// The number of leaves per branch.
pub(crate) const LEAVES: u64 = 1_000;

pub(crate) type Leaves = Arc<[ActorRef<Message>]>;

pub(crate) enum BranchMsg {
    GetLeaves(Reply<Leaves>),
    /// Replies once the branch has seen exactly the given numbers of restarts and terminations.
    AwaitSignals(u64, u64, Reply<()>),
}

pub(crate) struct Branch {
    stats: LeafStats,
    leaves: Leaves,
    restarts: u64,
    terminations: u64,
    waiter: Option<(u64, u64, Reply<()>)>,
}

impl Branch {
    pub(crate) fn new(stats: &LeafStats) -> Self {
        Self {
            stats: stats.clone(),
            leaves: Arc::from([]),
            restarts: 0,
            terminations: 0,
            waiter: None,
        }
    }

    fn reply_if_complete(&mut self) {
        let is_complete = |(restarts, terminations, _): &mut (u64, u64, Reply<()>)| {
            (*restarts, *terminations) == (self.restarts, self.terminations)
        };
        if let Some((.., reply)) = self.waiter.take_if(is_complete) {
            reply.send(());
        }
    }
}

pub(crate) fn get_leaves(reply: Reply<Leaves>) -> BranchMsg {
    BranchMsg::GetLeaves(reply)
}

/// Waits until `branch` has received a signal for every restart and termination of its leaves.
pub(crate) async fn wait_for_all_signals(branch: &ActorRef<BranchMsg>) {
    let restarts = Scenario::FailsOnce.count();
    let terminations = [Scenario::Finishes, Scenario::FailsFatally, Scenario::Killed];
    let terminations = terminations.into_iter().map(Scenario::count).sum();
    let response = branch.ask(|reply| BranchMsg::AwaitSignals(restarts, terminations, reply));
    response
        .timeout(ASK_TIMEOUT)
        .await
        .expect("the signal counts match exactly");
}

impl Actor for Branch {
    type Msg = BranchMsg;

    fn supervision() -> Strategy {
        let delay = Duration::from_millis(1);
        Strategy::one_for_one()
            .backoff(Backoff::exponential(delay..=delay).jitter(Jitter::None))
            .on_failure(|failure| match failure.downcast_ref::<FatalError>() {
                Some(_) => OnFailure::Stop,
                None => OnFailure::Restart,
            })
    }

    async fn started(&mut self, ctx: &mut Context<Self>) -> ActorResult {
        let mut leaves = Vec::with_capacity(LEAVES as usize);
        for number in 0..LEAVES {
            let stats = self.stats.clone();
            leaves.push(
                ctx.spawn(number.to_string(), move || Leaf::new(&stats))
                    .await?,
            );
        }

        self.leaves = leaves.into();
        Ok(())
    }

    async fn handle(&mut self, message: BranchMsg, _ctx: &mut Context<Self>) -> ActorResult {
        match message {
            BranchMsg::GetLeaves(reply) => reply.send(Arc::clone(&self.leaves)),
            BranchMsg::AwaitSignals(restarts, terminations, reply) => {
                self.waiter = Some((restarts, terminations, reply));
                self.reply_if_complete();
            }
        }
        Ok(())
    }

    async fn signal(&mut self, signal: Signal, _ctx: &mut Context<Self>) -> ActorResult {
        match signal {
            Signal::ChildRestarted { count: times, .. } => self.restarts += u64::from(times),
            Signal::ChildStopped { .. } => self.terminations += 1,
            other => return Err(Failure::message(format!("{other:?}"))),
        }

        self.reply_if_complete();
        Ok(())
    }
}
