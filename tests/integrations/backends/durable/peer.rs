//! [`Peer`]: an entity whose state shows each lost, repeated or reordered message.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use greenroom::durable::Schedule;
use greenroom::prelude::*;
use serde::{Deserialize, Serialize};

/// The key of the entity that receives all messages.
pub(super) const HUB: u32 = 0;

/// Its size is constant unless a message goes wrong, so commands do not get slower over time.
#[derive(Debug, Default, Clone, Serialize, Deserialize)]
pub(super) struct Ledger {
    sent: u64,
    /// For each sender, the first and the last number of each run of consecutive messages.
    pub(super) received: BTreeMap<u32, Vec<(u64, u64)>>,
    pub(super) pending_timers: BTreeSet<u64>,
    pub(super) repeated_ticks: u64,
}

impl Ledger {
    /// Returns the number of messages that have arrived, or that a later one has overtaken.
    pub(super) fn progress(&self) -> u64 {
        let highest = |runs: &Vec<(u64, u64)>| runs.iter().map(|run| run.1).max();
        self.received.values().filter_map(highest).sum()
    }
}

pub(super) struct Peer {
    pub(super) node: String,
}

#[entity(pub(super), name = "peers", key = u32, state = Ledger)]
impl Peer {
    /// Sends a message and sets a timer. Returns the number of the message.
    #[message]
    fn publish(&self, ctx: &mut EntityContext<Self>) -> u64 {
        let number = send_next(ctx);
        let soon = Schedule::after(Duration::from_millis(50));
        ctx.state_mut().pending_timers.insert(number);
        ctx.set_timer(number, soon).tick(number);
        number
    }

    /// Sends `count` messages, then one that always fails, and one more behind it.
    #[message]
    fn flood(&self, count: u64, ctx: &mut EntityContext<Self>) {
        for _ in 0..count {
            send_next(ctx);
        }
        ctx.send::<Self>(&HUB).refuse();
        send_next(ctx);
    }

    #[message]
    fn receive(&self, from: u32, number: u64, ctx: &mut EntityContext<Self>) {
        let runs = ctx.state_mut().received.entry(from).or_default();
        match runs.last_mut() {
            Some((_, last)) if *last + 1 == number => *last = number,
            _ => runs.push((number, number)),
        }
    }

    #[message]
    fn refuse(&self) -> Result<(), String> {
        Err("always".to_owned())
    }

    #[message]
    fn tick(&self, number: u64, ctx: &mut EntityContext<Self>) {
        if !ctx.state_mut().pending_timers.remove(&number) {
            ctx.state_mut().repeated_ticks += 1;
        }
    }

    #[message]
    fn ledger(&self, ctx: &mut EntityContext<Self>) -> Ledger {
        ctx.state().clone()
    }

    #[message]
    fn host(&self) -> String {
        self.node.clone()
    }
}

fn send_next(ctx: &mut EntityContext<Peer>) -> u64 {
    ctx.state_mut().sent += 1;
    let number = ctx.state().sent;
    ctx.send::<Peer>(&HUB).receive(*ctx.key(), number);
    number
}
