//! A node process: prints its view of the members and gossips each line of stdin as metadata.

use std::collections::BTreeMap;
use std::error::Error;
use std::time::Duration;

use greenroom::System;
use greenroom::membership::{GossipConfig, Membership, Metadata};
use greenroom_launcher::NodeSpec;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt, BufReader, stdin};
use tokio::time::{MissedTickBehavior, interval};

/// A node's view of the members, by name.
pub type Members = BTreeMap<String, MemberView>;

/// A node's view of one member.
#[derive(Serialize, Deserialize)]
pub struct MemberView {
    /// The member's generation, which changes when it restarts or rejoins.
    pub generation: u64,
    pub message: String,
}

/// Returns timings for a live demo. With the defaults, everything takes five times as long.
fn gossip_config() -> GossipConfig {
    GossipConfig::default()
        .probe_interval(Duration::from_millis(200))
        .probe_timeout(Duration::from_millis(100))
        .gossip_interval(Duration::from_millis(50))
        .reconnect_interval(Duration::from_secs(2))
}

pub async fn run(spec: &NodeSpec) -> Result<(), Box<dyn Error>> {
    let system = System::new(spec.name());

    // Disable the transport's own timeout, so that only gossip declares nodes down.
    let node = spec.node_builder().start(&system).await?;
    let membership = Membership::builder(&node)
        .advertise_address(spec.name())
        .seeds(spec.node_names().next())
        .config(gossip_config())
        .start(&system)
        .await?;

    // The parent process reads the address from the first line.
    println!("{}", node.address());

    let mut lines = BufReader::new(stdin()).lines();
    let mut ticks = interval(Duration::from_millis(100));
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);

    loop {
        tokio::select! {
            biased;
            line = lines.next_line() => match line? {
                Some(message) => {
                    let metadata = Metadata::default().set("message", message)?;
                    membership.set_metadata(metadata).await?;
                }
                // EOF: the parent process has closed stdin.
                None => return Ok(system.shutdown().await?),
            },
            _ = ticks.tick() => {
                let views = member_views(&membership).await?;
                println!("{}", serde_json::to_string(&views)?);
            }
        }
    }
}

async fn member_views(membership: &Membership) -> Result<Members, Box<dyn Error>> {
    let mut views = Members::new();
    for member in membership.members().await? {
        let message = member.metadata.get("message").unwrap_or_default();
        let view = MemberView {
            generation: member.id.generation.number(),
            message: message.to_owned(),
        };
        views.insert(member.id.name.to_string(), view);
    }

    Ok(views)
}
