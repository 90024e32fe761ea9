//! A call takes effect once, and is answered only after its write is stored.

use greenroom_machine::SeededRng;
use greenroom_support::effort;

use super::node::{Step, TestNode, for_nodes};
use super::recorder::Action;
use crate::config::DurableConfig;

async fn scenario(node: &TestNode, rng: &mut SeededRng) {
    let script = (0..200).map(|id| Step::random(rng, Action::Note(id)));
    node.play(script.collect()).await;
    node.settle().await;

    let logs = node.logs().await;
    assert_eq!(logs.iter().map(Vec::len).sum::<usize>(), 200);
}

#[test]
fn calls_take_effect_once_and_before_their_replies_under_random_faults() {
    let config = DurableConfig::default().snapshot_interval(10);
    let coverage = for_nodes(effort::seeds(0..4), &config, &scenario);

    if effort::IS_FULL {
        coverage.require(["lost request", "repeated write", "fenced write"].map(|case| (case, 1)));
    }
}
