//! A loop in which a language model calls tools, and a person approves the dangerous ones.
//!
//! The entity is in `chat.rs`. This file runs it on one node. The model looks up an order, which is
//! safe, and then asks for a refund, which the program approves.
//!
//! ```sh
//! cargo run -p greenroom-examples --example tool_loop
//! ```
//!
//! A copy needs `greenroom` with the feature `cluster`, `tokio` with `macros` and
//! `rt-multi-thread`, `serde` with `derive`, and `tempfile`.

mod chat;

use std::error::Error;
use std::time::Duration;

use greenroom::durable::StepError;
use greenroom::prelude::*;
use tokio::time::sleep;

use chat::{Chat, ChatCalls as _, Turn};

/// A stand-in for the client of a model and its tools. A real client would pass the idempotency
/// key to the tool, so that a repeated call takes effect only once.
struct Agent;

impl Agent {
    async fn next_turn(
        &self,
        turns: Vec<Turn>,
        _idempotency_key: String,
    ) -> Result<Turn, StepError> {
        let next = match turns.last() {
            Some(Turn::Prompt(_)) => Turn::ToolCall {
                tool: "lookup".into(),
                is_safe: true,
            },
            Some(Turn::ToolCall { tool, .. } | Turn::Approved(tool)) => {
                Turn::ToolResult(format!("{tool} succeeded"))
            }
            Some(Turn::ToolResult(result)) if result == "lookup succeeded" => Turn::ToolCall {
                tool: "refund".into(),
                is_safe: false,
            },
            _ => Turn::Answer("Your request has been handled.".into()),
        };

        Ok(next)
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let data = tempfile::tempdir()?;
    let system = System::new("assistant");
    let cluster = Cluster::builder()
        .data_dir(data.path())
        .start(&system)
        .await?;
    let chats = cluster.durable(|_| Chat { agent: Agent }).await?;

    let chat = chats.get("ann");
    let prompt = Turn::Prompt("My order arrived broken.".into());
    chat.add(0, prompt).await?;

    // This loop plays the person who approves each dangerous call.
    let turns = loop {
        let turns = chat.turns().await?;
        match turns.last() {
            Some(Turn::Answer(_)) => break turns,
            Some(Turn::ToolCall { tool, is_safe }) if !is_safe => {
                let approval = Turn::Approved(tool.clone());
                chat.add(turns.len(), approval).await?;
            }
            _ => sleep(Duration::from_millis(10)).await,
        }
    };

    for turn in &turns {
        println!("{turn:?}");
    }
    assert!(turns.contains(&Turn::Approved("refund".into())));
    assert!(turns.contains(&Turn::ToolResult("refund succeeded".into())));

    Ok(system.shutdown().await?)
}
