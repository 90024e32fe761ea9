//! One of the nodes: counts, and prints how its log stands.

use std::cell::Cell;
use std::error::Error;
use std::future::pending;
use std::mem::take;
use std::time::Duration;

use greenroom_protocols::Fenced;
use greenroom_protocols::log::{Application, Log, LogId};
use greenroom_support::processes::{Seat, replica, stand_still};
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt, BufReader, stdin};
use tokio::time::{MissedTickBehavior, interval, sleep};

/// What the log is kept for.
#[derive(Default, Serialize, Deserialize)]
struct Count(u64);

impl Application for Count {
    type Command = ();
    type Answer = u64;

    fn apply(&mut self, (): ()) -> u64 {
        self.0 += 1;
        self.0
    }
}

/// How a node stands.
#[derive(Serialize, Deserialize)]
pub struct Known {
    pub leader: Option<String>,
    pub term: u64,
    pub last: u64,
    pub committed: u64,
    /// The last count that it was told.
    pub count: u64,
    /// How much of that it has counted itself.
    pub counted: u64,
    /// Whether it has stopped to count.
    pub is_done: bool,
    /// Something that only a leader may want done.
    pub order: Option<Fenced<(), LogId>>,
}

pub async fn run(seat: &Seat) -> Result<(), Box<dyn Error>> {
    let (_system, _node, log) = replica::<Count>(seat).await?;
    let (count, counted, is_done) = (Cell::new(0), Cell::new(0), Cell::new(false));
    let is_over = Cell::new(false);
    let counting = async {
        while !is_over.get() {
            if let Ok(sum) = log.propose(&()).await {
                count.set(sum);
                counted.set(counted.get() + 1);
            }
            sleep(Duration::from_millis(5)).await;
        }
        is_done.set(true);
        pending().await
    };
    let telling = async {
        let mut lines = BufReader::new(stdin()).lines();
        let mut ticks = interval(Duration::from_millis(20));
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut stands_still = false;
        loop {
            tokio::select! {
                biased;
                line = lines.next_line() => match line?.as_deref() {
                    Some("stop counting") => is_over.set(true),
                    // As the screen says it, with a number.
                    Some(_) => stands_still = true,
                    None => return Ok(()),
                },
                _ = ticks.tick() => {
                    let mut known = look(&log, count.get(), counted.get()).await?;
                    known.is_done = is_done.get();
                    // It has looked whether it leads, and does not know that time goes on.
                    if known.order.is_some() && take(&mut stands_still) {
                        stand_still()?;
                    }
                    println!("{}", serde_json::to_string(&known)?);
                }
            }
        }
    };
    tokio::select! {
        biased;
        ended = telling => ended,
        () = counting => Ok(()),
    }
}

async fn look(log: &Log<Count>, count: u64, counted: u64) -> Result<Known, Box<dyn Error>> {
    let status = log
        .embedded()
        .ok_or("it is another engine")?
        .status()
        .await?;
    Ok(Known {
        leader: status.leader.map(|it| it.node.to_string()),
        term: status.term,
        last: status.last,
        committed: status.committed,
        count,
        counted,
        is_done: false,
        order: log.leadership().and_then(|it| it.fence(())),
    })
}
