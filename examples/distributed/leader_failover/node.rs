//! A node process: increments the replicated counter and reports its Raft status.

use std::cell::Cell;
use std::error::Error;
use std::future::pending;
use std::time::Duration;

use greenroom::Fenced;
use greenroom::replicated_log::{GroupId, StateMachine};
use greenroom_launcher::{NodeSpec, pause_self};
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt, BufReader, stdin};
use tokio::time::{MissedTickBehavior, interval, sleep};

/// The replicated state machine.
#[derive(Default, Serialize, Deserialize)]
struct Counter(u64);

impl StateMachine for Counter {
    type Command = ();
    type Response = u64;

    fn apply(&mut self, (): ()) -> u64 {
        self.0 += 1;
        self.0
    }
}

/// The status that a node reports to the parent process.
#[derive(Serialize, Deserialize)]
pub struct NodeStatus {
    /// The counter value returned by this node's latest increment.
    pub count: u64,
    /// The number of this node's increments that were acknowledged.
    pub acknowledged: u64,
    /// Whether the node has stopped proposing increments.
    pub is_done: bool,
    /// A fencing token, present only if the node considers itself the leader.
    pub fencing_token: Option<Fenced<(), GroupId>>,
}

pub async fn run(spec: &NodeSpec) -> Result<(), Box<dyn Error>> {
    let cluster = greenroom_launcher::start_node(spec).await?;
    let log = cluster.log::<Counter>("counter").await?;

    let count = Cell::new(0);
    let acknowledged = Cell::new(0);
    let is_done = Cell::new(false);
    let should_stop = Cell::new(false);

    let proposer = async {
        while !should_stop.get() {
            if let Ok(value) = log.propose(&()).await {
                count.set(value);
                acknowledged.set(acknowledged.get() + 1);
            }
            sleep(Duration::from_millis(5)).await;
        }

        is_done.set(true);
        // If this future completed, the `select!` below would drop the reporter.
        pending().await
    };

    let reporter = async {
        let mut lines = BufReader::new(stdin()).lines();
        let mut ticks = interval(Duration::from_millis(20));
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);

        let mut should_pause = false;
        loop {
            tokio::select! {
                biased;
                line = lines.next_line() => match line?.as_deref() {
                    Some("stop counting") => should_stop.set(true),
                    // Any other line requests a pause.
                    Some(_) => should_pause = true,
                    None => return Ok(()),
                },
                _ = ticks.tick() => {
                    let status = NodeStatus {
                        count: count.get(),
                        acknowledged: acknowledged.get(),
                        is_done: is_done.get(),
                        fencing_token: log.leadership().and_then(|leadership| leadership.fence(())),
                    };

                    // Pause between obtaining the token and using it, so that it becomes stale.
                    if should_pause && status.fencing_token.is_some() {
                        should_pause = false;
                        pause_self()?;
                    }

                    println!("{}", serde_json::to_string(&status)?);
                }
            }
        }
    };

    tokio::select! {
        biased;
        result = reporter => result,
        () = proposer => Ok(()),
    }
}
