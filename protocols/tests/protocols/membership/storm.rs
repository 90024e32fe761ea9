//! Everything at once.

use std::time::Duration;

use greenroom::testkit::{for_seeds, run_cluster};

use super::nodes::{Members, NODES};

#[test]
fn after_all_that_can_happen_the_members_find_each_other() {
    let run = |seed| {
        run_cluster(seed, async |cluster| {
            let members = Members::start(cluster).await;
            cluster.storm(Duration::from_secs(120), &NODES).await;
            members.agree(&NODES, Duration::from_secs(240)).await;
            cluster.trace()
        })
    };
    for_seeds(0..10, |seed| {
        run(seed);
    });
    assert_eq!(run(3), run(3));
}
