//! Nodes that stop or crash, and handlers that fail.

use greenroom::durable::ProjectionAction;
use greenroom_support::wait::eventually;

use super::fixture::{ENTITY_SCHEMA, Shop, Store, connect, keys, server};
use super::read_model::{Mode, POISON};

async fn restart_and_check(shop: &mut Shop) {
    shop.handler.set_mode(Mode::Normal);
    shop.start_node().await;
    shop.write(1).await;
    shop.assert_exactly_once().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "requires PostgreSQL"]
async fn items_take_effect_once_across_a_stop_and_crashes_of_the_node() {
    let mut shop = Shop::start().await;
    shop.write_and_hold().await;
    shop.stop_node().await;
    restart_and_check(&mut shop).await;

    shop.write_and_hold().await;
    shop.kill_node();
    restart_and_check(&mut shop).await;

    // The transaction commits, but the lock keeps the shard from storing its cursor.
    shop.write_and_hold().await;
    let blocker = connect(&shop.server.connection_string()).await;
    let lock = format!("BEGIN; LOCK {ENTITY_SCHEMA}.greenroom_writes IN EXCLUSIVE MODE");
    blocker.batch_execute(&lock).await.unwrap();

    let before = shop.log().await.len();
    shop.handler.set_mode(Mode::Normal);
    eventually("it commits", async || shop.log().await.len() > before).await;
    shop.kill_node();
    blocker.batch_execute("ROLLBACK").await.unwrap();
    restart_and_check(&mut shop).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "requires PostgreSQL"]
async fn entities_can_be_in_the_embedded_store() {
    let mut shop = Shop::start_on(server(), Store::Embedded).await;
    shop.write_and_hold().await;
    shop.kill_node();
    restart_and_check(&mut shop).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "requires PostgreSQL"]
async fn failing_item_is_retried_and_holds_up_only_what_follows_in_its_shard() {
    let shop = Shop::start().await;
    let keys = keys();
    let poisoned = &keys[0];
    let other_shards = &keys[2..];
    for (mode, error) in [
        (Mode::Fail, "poisoned"),
        (Mode::IgnoreError, "transaction is aborted"),
    ] {
        // The pause lets the item share its first transaction with others.
        shop.control(ProjectionAction::Pause).await;
        for key in other_shards.iter().chain([poisoned, poisoned]) {
            shop.add(key, 1).await;
        }

        let expected = shop.expected_log();
        shop.add(poisoned, POISON).await;
        shop.add(poisoned, 1).await;
        shop.handler.set_mode(mode);
        shop.control(ProjectionAction::Resume).await;

        let is_reached = async || shop.log().await.len() >= expected.len();
        eventually("the other items are handled", is_reached).await;
        shop.handler.set_mode(mode);
        shop.handler.wait_for_hits(3).await;
        shop.wait_for_error(1, error).await;
        assert_eq!(shop.log().await, expected, "{mode:?}");

        shop.handler.set_mode(Mode::Normal);
        shop.assert_exactly_once().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "requires PostgreSQL"]
async fn items_count_as_handled_only_once_their_commit_is_replicated() {
    let shop = Shop::start_on(server(), Store::Embedded).await;
    shop.server.require_standby(true);
    shop.add("key0", 1).await;

    // After the first, each attempt finds the offset that it has stored.
    for _ in 0..3 {
        let cancel = "SELECT pg_cancel_backend(pid) FROM pg_stat_activity
            WHERE wait_event = 'SyncRep'";
        let has_cancelled = async || !shop.query(cancel).await.is_empty();
        eventually("a commit waits for the standby", has_cancelled).await;
        shop.wait_for_error(1, "synchronous standby was cancelled")
            .await;
    }

    shop.server.require_standby(false);
    shop.assert_exactly_once().await;
}
