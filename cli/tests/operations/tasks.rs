//! Listing the tasks of durable entities.

use greenroom::durable::StepError;
use greenroom::prelude::*;
use greenroom_support::wait::eventually;

use crate::in_process;
use crate::rig::{DEADLINE, assert_contains};

struct Hook;

#[entity(name = "hooks", state = ())]
impl Hook {
    #[message]
    fn fire(&self, ctx: &mut EntityContext<Self>) {
        ctx.run("first").post(200);
        ctx.run("second").post(503);
    }

    #[task]
    async fn post(&self, status: u16) -> Result<(), StepError> {
        match status {
            200 => Ok(()),
            _ => Err(StepError::unknown(format!("status {status}"))),
        }
    }
}

#[tokio::test]
async fn tasks_are_shown_by_a_node_that_does_not_know_the_type() {
    let [first, second] = in_process::start_two(|builder| builder).await;
    let cli = in_process::cli(&first);
    let hooks = second.durable(|_| Hook).await.unwrap();
    hooks.get("ann").fire().timeout(DEADLINE).await.unwrap();

    let is_retried = async || cli.json("tasks").await["items"][0]["attempts"].as_u64() > Some(1);
    eventually("the task is retried", is_retried).await;
    let failing = cli.ok("tasks").await;
    assert_contains(&failing, &["hooks/ann", "second", "post", "status 503"]);
    assert!(!failing.contains("first"), "{failing}");

    let history = cli.ok("history hooks ann").await;
    assert_contains(&history, &["first", "completed", "second", "or running"]);
}
