//! [`Chat`]: an entity whose events are the turns of a conversation.

use std::time::Duration;

use greenroom::durable::{Schedule, StepError, Task, TaskOutcome};
use greenroom::prelude::*;
use serde::{Deserialize, Serialize};

use super::Agent;

/// The time after which a tool call that nobody has approved is denied.
const APPROVAL_TIMEOUT: Duration = Duration::from_hours(24);

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Turn {
    Prompt(String),
    /// The model asks for a tool. Unless the call is safe, a person must approve it.
    ToolCall {
        tool: String,
        is_safe: bool,
    },
    /// A person allows this tool to run.
    Approved(String),
    ToolResult(String),
    Answer(String),
}

pub struct Chat {
    pub agent: Agent,
}

#[entity(pub, name = "chats", state = Vec<Turn>, event = Turn)]
impl Chat {
    fn apply(turns: &mut Vec<Turn>, turn: &Turn) {
        turns.push(turn.clone());
    }

    /// Appends `turn` at the index `number`, and starts the next turn.
    #[message]
    fn add(&self, number: usize, turn: Turn, ctx: &mut EntityContext<Self>) {
        // An approval and its timeout have the same number, so the later one is ignored.
        if number != ctx.state().len() {
            return;
        }

        let turns = ctx.persist(turn.clone()).clone();

        let next = number + 1;
        match turn {
            Turn::Answer(_) => {}
            Turn::ToolCall { is_safe: false, .. } => {
                let denial = Turn::ToolResult("denied".into());
                ctx.set_timer("approval", Schedule::after(APPROVAL_TIMEOUT))
                    .add(next, denial);
            }
            _ => ctx.run().advance(turns).then().advanced(next),
        }
    }

    /// A task without a result ends the conversation.
    #[message]
    fn advanced(&self, number: usize, outcome: TaskOutcome<Turn>, ctx: &mut EntityContext<Self>) {
        let turn = match outcome {
            TaskOutcome::Done(turn) => turn,
            TaskOutcome::Refused(error) => Turn::Answer(format!("nothing was done: {error}")),
            TaskOutcome::Unknown(error) => Turn::Answer(format!("it may have been done: {error}")),
        };
        self.add(number, turn, ctx);
    }

    /// Runs the tool that the last turn names, or else calls the model.
    #[task(attempt_timeout = Duration::from_secs(300))]
    async fn advance(&self, turns: Vec<Turn>, task: Task) -> Result<Turn, StepError> {
        self.agent.next_turn(turns, task.idempotency_key).await
    }

    #[message]
    fn turns(&self, ctx: &mut EntityContext<Self>) -> Vec<Turn> {
        ctx.state().clone()
    }
}
