//! What holds between nodes whatever happens to them and to the ways between them.

use std::collections::BTreeSet;
use std::time::Duration;

use greenroom::testkit::{for_seeds, run_cluster};
use tokio::time::sleep;

use super::service::{Flow, Log, NODES, start};

/// Longer than a node may be away before it is lost, and than anybody waits for anything.
const SETTLED: Duration = Duration::from_secs(30);

#[test]
fn what_is_promised_between_nodes_holds_in_a_storm() {
    let (mut lost, mut ended) = (0, 0);
    for_seeds(0..20, |seed| {
        run_cluster(seed, async |cluster| {
            let log = start(cluster).await;
            cluster.storm(Duration::from_secs(30), &NODES).await;
            sleep(SETTLED).await;
            let before = log.lock().flows.clone();
            sleep(Duration::from_secs(2)).await;
            let log = log.lock();
            for flow in &log.flows {
                check(flow, log.are_there(flow));
                lost += flow
                    .told
                    .last()
                    .map_or(0, |last| last - flow.told.len() as u64);
                ended += flow.ends;
            }
            let working = working(&log, &before);
            assert_eq!(
                working.len(),
                NODES.len() * (NODES.len() - 1),
                "{working:?}"
            );
        });
    });
    assert!(lost > 0, "messages are lost that were not sent reliably");
    assert!(ended > 0, "nodes are lost");
}

fn check(flow: &Flow, (writer, ledger): (bool, bool)) {
    for handled in [&flow.told, &flow.asked] {
        let is_in_order = handled.is_sorted_by(|one, next| one < next);
        assert!(is_in_order, "at most once, and in order: {flow:?}");
    }
    if flow.is_reliable {
        let all = 1..=flow.told.len() as u64;
        assert!(
            flow.told.iter().copied().eq(all),
            "none is missing: {flow:?}"
        );
    }
    // One that is there may have been lost for a while.
    let ends = u32::from(!ledger)..=1;
    assert!(!writer || ends.contains(&flow.ends), "one end: {flow:?}");
}

/// The ways on which more was handled than before.
fn working(log: &Log, before: &[Flow]) -> BTreeSet<(&'static str, &'static str)> {
    let handled = |flow: &Flow| flow.told.len() + flow.asked.len();
    let flows = log.flows.iter().enumerate();
    let working = flows.filter(|(at, flow)| handled(flow) > before.get(*at).map_or(0, handled));
    working.map(|(_, flow)| flow.way).collect()
}
