//! Listing, retrying, cancelling and pausing the tasks of durable entities.

use greenroom::durable::StepError;
use greenroom::prelude::*;
use greenroom_harness::{DEADLINE, assert_contains};
use greenroom_support::wait::eventually;

use crate::in_process;

struct Hook;

#[entity(name = "hooks", state = ())]
impl Hook {
    #[message]
    fn fire(&self, ctx: &mut EntityContext<Self>) {
        ctx.run_named("first").post(200);
        ctx.run_named("second").post(503);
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
async fn tasks_are_shown_and_controlled_by_a_node_that_does_not_know_the_type() {
    let [first, second] = in_process::start_two(|builder| builder).await;
    let cli = in_process::cli(&first);
    let hooks = second.durable(|_| Hook).await.unwrap();
    hooks.get("ann").fire().timeout(DEADLINE).await.unwrap();

    let is_retried =
        async || cli.json("tasks list").await["items"][0]["attempts"].as_u64() > Some(1);
    eventually("the task is retried", is_retried).await;
    let failing = cli.ok("tasks list").await;
    assert_contains(&failing, &["hooks/ann", "second", "post", "status 503"]);
    assert!(!failing.contains("first"), "{failing}");

    let history = cli.ok("history hooks ann").await;
    assert_contains(&history, &["first", "completed", "second", "or running"]);

    cli.ok("tasks pause").await;
    let is_paused = async || !cli.json("tasks list").await["warnings"][0].is_null();
    assert!(is_paused().await);

    // The entity's node may learn of the pause later than the endpoint.
    second.pause_tasks().await.unwrap();

    // Only `--all` lists a task that has not been attempted.
    hooks.get("bob").fire().timeout(DEADLINE).await.unwrap();
    let pending = cli.json("tasks list --all").await;
    let pending = pending["items"].as_array().unwrap();
    assert_eq!(pending.len(), 3);

    for task in pending.iter().filter(|task| task["name"] == "second") {
        let id = task["id"].as_str().unwrap();
        cli.ok(&format!("tasks retry {id}")).await;
        cli.ok(&format!("tasks cancel {id}")).await;
        cli.fails(&format!("tasks cancel {id}"), &["not pending"])
            .await;
    }
    cli.fails("tasks retry 7", &["not the ID of a task"]).await;

    cli.ok("tasks resume").await;
    let is_done = async || cli.json("tasks list --all").await["items"][0].is_null();
    eventually("the last task has run", is_done).await;
    assert_contains(
        &cli.ok("history hooks bob").await,
        &["completed", "cancelled"],
    );
}
