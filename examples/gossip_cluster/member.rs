//! One of the nodes: prints what it knows, and tells the others what it reads.

use std::collections::BTreeMap;
use std::error::Error;
use std::time::Duration;

use greenroom::System;
use greenroom_protocols::membership::{Membership, Profile, Settings, State};
use greenroom_support::processes::Seat;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt, BufReader, stdin};
use tokio::time::{MissedTickBehavior, interval};

/// What a node knows of the others, by name.
pub type Members = BTreeMap<String, Known>;

/// What a node knows of another one.
#[derive(Serialize, Deserialize)]
pub struct Known {
    pub is_suspect: bool,
    /// Of its life.
    pub began: u64,
    pub incarnation: u32,
    pub phi: f64,
    pub word: String,
}

/// Quick, for somebody who watches: with the defaults, all takes five times as long.
fn settings() -> Settings {
    Settings {
        period: Duration::from_millis(200),
        timeout: Duration::from_millis(100),
        spread: Duration::from_millis(50),
        search: Duration::from_secs(2),
        ..Settings::default()
    }
}

pub async fn run(seat: &Seat) -> Result<(), Box<dyn Error>> {
    let system = System::new(seat.name());
    // Who is lost, the members find out together.
    let node = seat.bind().lost_after(Duration::MAX);
    let node = node.start(&system).await?;
    let membership = Membership::of(&node).address(seat.name());
    let membership = membership.seeds(seat.all().next());
    let membership = membership.settings(settings()).start(&system).await?;
    println!("{}", node.address());

    let mut lines = BufReader::new(stdin()).lines();
    let mut ticks = interval(Duration::from_millis(100));
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            biased;
            line = lines.next_line() => match line? {
                Some(word) => {
                    membership.describe(Profile::default().set("word", word)?).await?;
                }
                // Nobody is interested any more.
                None => return Ok(system.shutdown().await?),
            },
            _ = ticks.tick() => println!("{}", serde_json::to_string(&look(&membership).await?)?),
        }
    }
}

async fn look(membership: &Membership) -> Result<Members, Box<dyn Error>> {
    let look = membership.look(|gossip, now| {
        let known = gossip.members().map(|member| {
            let name = &member.life.name;
            let known = Known {
                is_suspect: gossip.state(name) == Some(State::Suspect),
                began: member.life.epoch.life(),
                incarnation: gossip.incarnation(name).unwrap_or_default(),
                phi: gossip.phi(now, name).unwrap_or_default(),
                word: member.profile.get("word").unwrap_or_default().to_owned(),
            };
            (name.to_string(), known)
        });
        known.collect()
    });
    Ok(look.await?)
}
