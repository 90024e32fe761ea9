//! A loop in which a language model calls tools, and a person approves the dangerous ones.

use std::collections::BTreeMap;
use std::time::Duration;

use greenroom::durable::{Schedule, StepError, Task, TaskError};
use greenroom::prelude::*;
use greenroom::testkit::{ExternalService, Simulation};
use serde::{Deserialize, Serialize};

const DAY: Duration = Duration::from_secs(24 * 60 * 60);

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
enum Turn {
    Prompt(String),
    ToolCall { tool: String, is_safe: bool },
    Approved(String),
    ToolResult(String),
    Answer(String),
}

struct Chat(Agent);

#[entity(name = "chats", state = Vec<Turn>, event = Turn)]
impl Chat {
    fn apply(turns: &mut Vec<Turn>, turn: &Turn) {
        turns.push(turn.clone());
    }

    /// Appends `turn` if it is the next one, so that a late approval is ignored.
    #[message]
    fn add(&self, number: usize, turn: Result<Turn, TaskError>, ctx: &mut EntityContext<Self>) {
        if number == ctx.state().len() {
            let turn = turn.unwrap_or_else(|error| Turn::Answer(error.to_string()));
            let turns = ctx.persist(turn.clone()).clone();
            match turn {
                Turn::Answer(_) => {}
                Turn::ToolCall { is_safe: false, .. } => ctx
                    .set_timer("approval", Schedule::after(DAY))
                    .add(number + 1, Ok(Turn::ToolResult("denied".into()))),
                _ => ctx.run("turn").advance(turns).then().add(number + 1),
            }
        }
    }

    #[task(timeout = Duration::from_secs(300))]
    async fn advance(&self, turns: Vec<Turn>, task: Task) -> Result<Turn, StepError> {
        self.0.next_turn(turns, task.idempotency_key).await
    }

    #[message]
    fn turns(&self, ctx: &mut EntityContext<Self>) -> Vec<Turn> {
        ctx.state().clone()
    }
}

// The rest is the test.

/// Has the number of calls to the model, and the tools that have run, by idempotency key.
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
        async move { cluster.durable(move |_| Chat(client.clone())).await }
    };

    Simulation::new(3, setup)
        .service(&agent)
        .run(0..1, async |sim| {
            let turns = async |chat: &str| sim.retry(async |it| it.get(chat).turns().await).await;
            let add = async |chat: &str, number, turn: Turn| {
                let call = async {
                    tokio::time::sleep(Duration::from_secs(1)).await;
                    sim.retry(async |it| it.get(chat).add(number, Ok(turn.clone())).await)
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
