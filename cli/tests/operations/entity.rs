//! Showing, rebuilding and deleting one entity.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use greenroom::durable::{DurableConfig, Schedule, StepError};
use greenroom::prelude::*;
use greenroom_harness::{DEADLINE, assert_contains};
use greenroom_support::wait::eventually;
use serde_json::json;

use crate::in_process;

/// Stands for a deployment. The next release drops a wrong fee, but fails on an amount of 0.
static IS_NEXT_RELEASE: AtomicBool = AtomicBool::new(false);

struct Account;

#[entity(name = "accounts", state = u64, event = u64)]
impl Account {
    fn apply(balance: &mut u64, cents: &u64) {
        let is_next = IS_NEXT_RELEASE.load(Ordering::Relaxed);
        assert!(!is_next || *cents > 0, "an empty deposit");
        *balance += cents.saturating_sub(u64::from(!is_next));
    }

    #[message]
    fn deposit(&self, cents: u64, times: u64, ctx: &mut EntityContext<Self>) -> u64 {
        (0..times).for_each(|_| _ = ctx.persist(cents));
        let hour = Duration::from_hours(1);
        ctx.set_timer("interest", Schedule::after(hour).every(hour))
            .deposit(2, 1);
        ctx.replace_task("statement").print();

        *ctx.state()
    }

    #[task]
    async fn print(&self) -> Result<(), StepError> {
        std::future::pending().await
    }
}

#[tokio::test]
async fn entities_are_repaired_through_a_node_that_does_not_know_the_type() {
    let [first, second] = in_process::start_two(|builder| builder).await;
    let cli = in_process::cli(&first);

    let config = DurableConfig::default().passivate_after(Duration::from_millis(20));
    let accounts = second.durable_with(config, |_| Account).await.unwrap();
    let deposit =
        |key: &str, cents, times| accounts.get(key).deposit(cents, times).timeout(DEADLINE);
    for (key, cents, times) in [("a/n&n", 5, 100), ("bob", 5, 100), ("bob", 0, 1)] {
        assert_eq!(deposit(key, cents, times).await, Ok(400));
    }

    IS_NEXT_RELEASE.store(true, Ordering::Relaxed);

    let mut ann = cli.json("entity show accounts a/n&n").await;
    assert_eq!(ann["state"], json!({ "version": 1, "value": 400 }));

    let parts = ["interest", "every 3600s", "\"cents\": 2", "statement"];
    assert_contains(&cli.ok("entity show accounts a/n&n").await, &parts);

    cli.ok("entity rebuild accounts a/n&n").await;
    ann["state"]["value"] = json!(500);
    assert_eq!(cli.json("entity show accounts a/n&n").await, ann);

    let is_broken = async || cli.json("entity show accounts bob").await["error"].is_string();
    eventually("the entity is loaded again", is_broken).await;

    let refusals = [
        ("entity rebuild accounts bob", "an empty deposit"),
        ("entity delete accounts a/n&n", "--force"),
        ("entity show accounts eve", "accounts/eve has no state"),
        ("entity rebuild acounts bob", "no entity type"),
    ];

    for (line, reason) in refusals {
        cli.fails(line, &[reason]).await;
    }

    let bob = cli.ok("entity show accounts bob").await;
    assert_contains(
        &bob,
        &["an empty deposit", "\"value\": 400", "\"revision\": 100"],
    );
    assert_contains(&bob, &parts);

    // A deletion leaves the tasks, which would still be shown.
    for task in cli.json("tasks list --all").await["items"]
        .as_array()
        .unwrap()
    {
        let id = task["id"].as_str().unwrap();
        cli.ok(&format!("tasks cancel {id}")).await;
    }

    for (key, option, next_event) in [("bob", "", 103), ("a/n&n", " --force", 102)] {
        cli.ok(&format!("entity delete accounts {key}{option}"))
            .await;
        cli.fails(&format!("entity show accounts {key}"), &["has no state"])
            .await;
        assert_eq!(deposit(key, 7, 1).await, Ok(7));
        assert_eq!(
            cli.json(&format!("history accounts {key}")).await["last"],
            next_event
        );
    }
}
