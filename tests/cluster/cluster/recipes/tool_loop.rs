//! Tests of the entity of the `tool_loop` example.

#[path = "../../../../examples/recipes/tool_loop/chat.rs"]
mod chat;

use std::collections::BTreeMap;
use std::time::Duration;

use greenroom::durable::StepError;
use greenroom::prelude::*;
use greenroom::testkit::{ExternalService, Simulation};

use chat::{Chat, ChatCalls as _, Turn};

const DAY: Duration = Duration::from_hours(24);

/// An agent that counts the calls to the model, and records the tools that have run, by
/// idempotency key.
#[derive(Clone)]
struct Agent(ExternalService<(u32, BTreeMap<String, String>)>);

impl Agent {
    /// Like a real model, it gives another answer each time.
    async fn next_turn(&self, turns: Vec<Turn>, key: String) -> Result<Turn, StepError> {
        let call = self.0.call(move |(calls, tools)| {
            if let Some(Turn::ToolCall { tool, .. } | Turn::Approved(tool)) = turns.last() {
                return Turn::ToolResult(tools.entry(key).or_insert_with(|| tool.clone()).clone());
            }

            *calls += 1;
            match turns.len() {
                len @ ..=5 => Turn::ToolCall {
                    tool: format!("tool {calls}"),
                    is_safe: len < 5,
                },
                _ => Turn::Answer("done".into()),
            }
        });

        call.await.map_err(StepError::unknown)
    }
}

#[test]
fn tool_loop_runs_each_approved_tool_once_under_random_faults() {
    let agent = ExternalService::new("agent");
    let client = Agent(agent.clone());
    let setup = move |cluster: Cluster| {
        let client = client.clone();
        async move {
            cluster
                .durable(move |_| Chat {
                    agent: client.clone(),
                })
                .await
        }
    };

    Simulation::new(3, setup)
        .service(&agent)
        .run(0..1, async |sim| {
            let turns =
                async |chat: &str| sim.retry(async |chats| chats.get(chat).turns().await).await;
            let add = async |chat: &str, number, turn: Turn| {
                let call = async {
                    tokio::time::sleep(Duration::from_secs(1)).await;
                    sim.retry(async |chats| chats.get(chat).add(number, turn.clone()).await)
                        .await;
                };
                tokio::join!(biased; sim.inject_random_faults(Duration::from_secs(2)), call);
                sim.settle().await;
            };

            for chat in ["ann", "bob"] {
                add(chat, 0, Turn::Prompt("help".into())).await;
            }

            add("ann", 6, Turn::Approved("refund".into())).await;
            sim.fast_forward(DAY).await;
            sim.settle().await;

            for (chat, result) in [("ann", "refund"), ("bob", "denied")] {
                let end = [Turn::ToolResult(result.into()), Turn::Answer("done".into())];
                assert!(turns(chat).await.ends_with(&end));
            }

            assert_eq!(agent.inspect(|(_, tools)| tools.len()), 2 + 2 + 1);
        });
}
