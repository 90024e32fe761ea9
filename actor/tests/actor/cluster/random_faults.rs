//! Delivery guarantees between nodes under random node and link faults.

use std::collections::BTreeSet;
use std::time::Duration;

use greenroom::testkit::{for_seeds, run_cluster};
use greenroom_support::effort;
use tokio::time::sleep;

use super::workload::{Flow, Log, NODES, start};

/// Longer than the time after which an unreachable node is declared lost, and than any timeout.
const SETTLE_TIME: Duration = Duration::from_secs(30);

#[test]
fn delivery_guarantees_hold_under_random_faults() {
    let mut lost = 0;
    let mut terminations = 0;
    for_seeds(effort::seeds(0..20), |seed| {
        run_cluster(seed, async |cluster| {
            let log = start(cluster).await;
            cluster
                .inject_random_faults(Duration::from_secs(30), &NODES)
                .await;
            sleep(SETTLE_TIME).await;

            let before = log.lock().flows.clone();
            sleep(Duration::from_secs(2)).await;

            let log = log.lock();
            for flow in &log.flows {
                check_flow(flow, log.liveness(flow));
                lost += flow
                    .tells
                    .last()
                    .map_or(0, |last| last - flow.tells.len() as u64);
                terminations += flow.terminations;
            }

            let active = active_links(&log, &before);
            assert_eq!(active.len(), NODES.len() * (NODES.len() - 1), "{active:?}");
        });
    });

    if effort::IS_FULL {
        assert!(lost > 0, "the faults should lose some unreliable messages");
        assert!(terminations > 0, "the faults should cause some node losses");
    }
}

fn check_flow(flow: &Flow, (writer_alive, ledger_alive): (bool, bool)) {
    for handled in [&flow.tells, &flow.asks] {
        let is_in_order = handled.is_sorted_by(|previous, next| previous < next);
        assert!(
            is_in_order,
            "expected in-order, at-most-once delivery: {flow:?}"
        );
    }

    if flow.is_reliable {
        let expected = 1..=flow.tells.len() as u64;
        assert!(
            flow.tells.iter().copied().eq(expected),
            "a reliable flow should have no gaps: {flow:?}"
        );
    }

    // A ledger that is still alive may have been reported as terminated while its node was
    // unreachable.
    let expected_terminations = u32::from(!ledger_alive)..=1;
    assert!(
        !writer_alive || expected_terminations.contains(&flow.terminations),
        "expected one termination for a dead ledger, at most one otherwise: {flow:?}"
    );
}

/// Returns the `(from, to)` node pairs that handled messages since the snapshot `before`.
fn active_links(log: &Log, before: &[Flow]) -> BTreeSet<(&'static str, &'static str)> {
    let handled = |flow: &Flow| flow.tells.len() + flow.asks.len();
    let flows = log.flows.iter().enumerate();
    let active =
        flows.filter(|(index, flow)| handled(flow) > before.get(*index).map_or(0, handled));
    active.map(|(_, flow)| flow.endpoints).collect()
}
