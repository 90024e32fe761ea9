//! Which nodes have to stop when their cluster falls apart.

use std::time::Duration;

use futures::future::{join, join_all};
use greenroom::testkit::{Cluster, for_seeds, run_cluster};
use greenroom_protocols::membership::Choice;
use tokio::time::{sleep, timeout};

use super::nodes::{Members, NODES};

const fn secs(secs: u64) -> Duration {
    Duration::from_secs(secs)
}

/// Who of these has to stop, once all was still for so long, if something happens after a minute.
async fn outvoted(
    members: &Members,
    names: &[&'static str],
    still: Duration,
    happens: impl Future<Output = ()>,
) -> Vec<&'static str> {
    let choice = Choice::majority();
    let each = join_all(names.iter().map(|name| {
        let membership = members.of(name).membership;
        let choice = &choice;
        async move {
            let outvoted = timeout(secs(240), membership.outvoted(choice, still)).await;
            matches!(outvoted, Ok(Ok(()))).then_some(*name)
        }
    }));
    let happens = async {
        sleep(secs(60)).await;
        happens.await;
    };
    let (outvoted, ()) = join(each, happens).await;
    outvoted.into_iter().flatten().collect()
}

fn part(cluster: &Cluster, few: &[&str], many: &[&str]) {
    for one in few {
        many.iter().for_each(|other| cluster.partition(one, other));
    }
}

#[test]
fn smaller_part_has_to_stop_and_the_larger_one_goes_on() {
    for_seeds(0..3, |seed| {
        run_cluster(seed, async |cluster| {
            let members = Members::start(cluster).await;
            let (few, many) = NODES.split_at(2);
            // Whoever is suspected may still be there, which takes longer to find out.
            let parted = async { part(cluster, few, many) };
            assert_eq!(outvoted(&members, &NODES, secs(3), parted).await, few);
        });
    });
}

#[test]
fn those_who_are_lost_one_after_the_other_are_lost_together() {
    run_cluster(1, async |cluster| {
        let members = Members::start(cluster).await;
        let (few, many) = NODES.split_at(2);
        let killed = async {
            // One by one, those who are left are always a majority of those before.
            for name in many {
                cluster.kill(name);
                sleep(secs(15)).await;
            }
        };
        assert_eq!(outvoted(&members, few, secs(30), killed).await, few);
    });
}

#[test]
fn who_has_taken_its_leave_is_not_missed() {
    run_cluster(2, async |cluster| {
        let members = Members::start(cluster).await;
        let (few, many) = NODES.split_at(2);
        let leave = async {
            for name in many {
                let gone = members.of(name);
                gone.membership.leave().await.expect("it is a member");
                sleep(secs(5)).await;
                gone.node.leave().await;
            }
        };
        assert_eq!(outvoted(&members, few, secs(30), leave).await, [""; 0]);
        // Of two, the first stays.
        let parted = async { part(cluster, &["ann"], &["bea"]) };
        assert_eq!(outvoted(&members, few, secs(30), parted).await, ["bea"]);
    });
}
