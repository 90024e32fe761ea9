//! The `states` case: what a projection of states adds to the CPU time of a command.

use std::future::ready;
use std::num::{NonZeroU64, NonZeroUsize};
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use futures::stream::{self, StreamExt as _, TryStreamExt as _};
use greenroom::durable::Projection;
use greenroom::prelude::*;
use greenroom_benches::BoxError;

use crate::cost::{CALLERS, with_ratios};
use crate::ledger::{self, ACTIVE};
use crate::load::CALL_TIMEOUT;
use crate::node::Request;
use crate::report::{self, Row, row};
use crate::testbed::{Layout, Testbed};

const PROJECTION: &str = "nothing";

/// The items that the projection has handled in this process.
static ITEMS: AtomicU64 = AtomicU64::new(0);

/// The commands that this process has sent, so that each stores another state.
static COMMANDS: AtomicU64 = AtomicU64::new(0);

#[derive(clap::Args)]
pub struct Options {
    /// The number of commands in each measurement.
    #[arg(long, default_value = "50000")]
    requests: NonZeroU64,
    /// The number of rounds. The table shows the medians.
    #[arg(long, default_value = "5")]
    rounds: NonZeroUsize,
}

pub fn run(options: &Options) -> Result<Vec<Row>, BoxError> {
    let count = options.requests.get();
    let mut rows = Vec::new();
    for (store, databases) in [("embedded", 0), ("PostgreSQL", 1)] {
        let start = |is_projected| {
            let testbed = Testbed::start(Layout::new(1, databases))?;
            testbed.nodes[0].call::<()>(&Request::StartStates { is_projected })?;
            testbed.nodes[0].call::<u64>(&Request::SetStates(ACTIVE))?;
            Ok::<_, BoxError>(testbed)
        };
        let setups = [("none", &start(false)?), ("of states", &start(true)?)];

        let medians = report::rounds(options.rounds, &setups, |(projection, testbed)| {
            let node = &testbed.nodes[0];
            let before = node.usage()?;
            let items: u64 = node.call(&Request::SetStates(count))?;
            Ok(row! {
                "store": store,
                "projection": projection,
                "nodes_cpu_us": node.usage()?.per(count, before).cpu_seconds * 1e6,
                "items_per_command": items as f64 / count as f64,
            })
        })?;
        rows.extend(with_ratios(medians, "nodes_cpu_us"));
    }

    Ok(rows)
}

struct Profile;

#[entity(name = "profiles", key = u64, state = Bytes)]
impl Profile {
    #[message]
    fn set(&self, state: Bytes, ctx: &mut EntityContext<Self>) {
        *ctx.state_mut() = state;
    }
}

/// The part of the case that runs in the node.
pub struct States {
    profiles: DurableEntities<Profile>,
    is_projected: bool,
}

impl States {
    pub async fn start(cluster: &Cluster, is_projected: bool) -> Result<Self, BoxError> {
        let profiles = cluster.durable(|_| Profile).await?;
        if is_projected {
            let projection = Projection::<Profile>::at_least_once(PROJECTION, |_| {
                ITEMS.fetch_add(1, Ordering::Relaxed);
                ready(Ok(()))
            });
            cluster.project(projection).await?;
        }

        Ok(Self {
            profiles,
            is_projected,
        })
    }

    /// Sends `count` commands, waits until the projection has caught up, and returns its items.
    pub async fn set(&self, count: u64) -> Result<u64, BoxError> {
        let first = COMMANDS.fetch_add(count, Ordering::Relaxed);
        let profiles = self.profiles.clone();
        let set = move |number| {
            let profile = profiles.get(&ledger::key(number % ACTIVE));
            profile.set(ledger::event(number)).timeout(CALL_TIMEOUT)
        };
        let calls = stream::iter(first..first + count).map(set);
        let calls = calls.buffer_unordered(CALLERS as usize);
        calls.try_collect::<()>().await?;

        if !self.is_projected {
            return Ok(0);
        }

        let projection = self.profiles.projection(PROJECTION);
        for index in 0..ACTIVE {
            let key = ledger::key(index);
            projection.wait_for(&key, CALL_TIMEOUT).await?;
        }

        match ITEMS.swap(0, Ordering::Relaxed) {
            items if items >= count.min(ACTIVE) => Ok(items),
            items => Err(format!("the projection has got only {items} states").into()),
        }
    }
}
