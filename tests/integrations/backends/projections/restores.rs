//! Rebuilds, and restores of only the read model or only the entities.

use greenroom::durable::ProjectionAction;
use greenroom_support::wait::eventually;

use super::fixture::{ENTITY_SCHEMA, SHARDS, Shop};
use super::read_model::{CLEAR, SCHEMA};

async fn rebuild_and_check(shop: &Shop) {
    shop.control(ProjectionAction::Pause).await;
    shop.execute(CLEAR).await;
    shop.write(1).await;
    assert!(shop.log().await.is_empty(), "the projection is paused");

    shop.control(ProjectionAction::Rebuild).await;
    shop.assert_exactly_once().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "requires PostgreSQL"]
async fn rebuild_handles_each_item_once_more() {
    let shop = Shop::start().await;
    for _ in 0..2 {
        shop.write(3).await;
        rebuild_and_check(&shop).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "requires PostgreSQL"]
async fn restored_read_model_is_caught_up() {
    let mut shop = Shop::start().await;
    let dump = shop.server.dump(SCHEMA);
    shop.write(3).await;
    shop.assert_exactly_once().await;

    // A running node notices it at the next event of each shard.
    shop.control(ProjectionAction::Pause).await;
    shop.server.restore(&dump);
    shop.control(ProjectionAction::Resume).await;
    shop.write(1).await;
    shop.assert_exactly_once().await;

    // A node that starts needs no event.
    shop.stop_node().await;
    shop.server.restore(&dump);
    shop.start_node().await;

    let is_complete = async || shop.log().await.len() >= shop.expected_log().len();
    eventually("the lost items are handled again", is_complete).await;
    shop.assert_exactly_once().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "requires PostgreSQL"]
async fn read_model_that_is_ahead_of_restored_entities_is_refused_until_rebuilt() {
    const LOST: u64 = 2;

    let mut shop = Shop::start().await;
    // The feed ends before the offset of the read model, at it, and after it.
    for written in [0, LOST, LOST + 1] {
        // The pause is restored too, so the feed can grow before the projection sees it.
        shop.control(ProjectionAction::Pause).await;
        let dump = shop.server.dump(ENTITY_SCHEMA);
        let replies = shop.replies.lock().clone();
        shop.control(ProjectionAction::Resume).await;
        shop.write(LOST).await;
        shop.assert_exactly_once().await;

        let log = shop.log().await;

        // Only sagas and coordinators would need a higher cluster ID.
        shop.stop_node().await;
        shop.server.restore(&dump);
        *shop.replies.lock() = replies;
        shop.start_node().await;
        shop.write(written).await;
        shop.control(ProjectionAction::Resume).await;
        shop.wait_for_error(SHARDS, "restored from a backup").await;
        assert_eq!(shop.log().await, log, "after {written} further events");

        rebuild_and_check(&shop).await;
    }
}
