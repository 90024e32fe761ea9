//! Journals that are damaged while their replicas run.

use std::time::Duration;

use greenroom::testkit::run_cluster;
use greenroom_protocols::journal::{Disk, Place};
use greenroom_protocols::log::ProposeError;
use tokio::time::sleep;

use super::members::{Command, Members, NODES, Registers};

const fn aside(place: Place) -> Place {
    Place { shelf: 9, ..place }
}

/// Takes the first part of each snapshot off a disk.
fn lose_snapshots(disk: &Disk) -> Vec<Place> {
    let parts = (1..1_000_u64).map(|entry| Place::new("1", 2, entry << 20));
    parts.filter(|it| disk.misplace(*it, aside(*it))).collect()
}

/// The others have it too, and can send it.
#[test]
fn a_leader_whose_snapshot_is_damaged_gives_way_to_another_one() {
    for is_gone in [false, true] {
        run_cluster(1, async |cluster| {
            let members: Members<Registers> = Members::start(cluster).await;
            let leader = members.leader().await;
            let away = NODES.into_iter().find(|name| *name != leader);
            let away = away.expect("there are three");
            cluster.kill(away);
            for sum in 1..=100 {
                let added = members.of(leader).propose(&Command::Add(1, 1)).await;
                assert_eq!(added, Ok(sum));
                // Entries are kept for a moment for who lacks them.
                sleep(Duration::from_millis(50)).await;
            }
            // What has come meanwhile, the one that was away can only get by a snapshot.
            let disk = members.disk(leader);
            let lost = lose_snapshots(&disk);
            assert!(!lost.is_empty());
            if !is_gone {
                for part in lost {
                    assert!(disk.misplace(aside(part), part) && disk.rot(part));
                }
            }
            cluster.restart(away).await;
            assert_eq!(members.of(away).read(|it| it.value(1)).await, Ok(100));
            sleep(Duration::from_secs(1)).await;
            let ended = members.of(leader).propose(&Command::Add(1, 1)).await;
            assert_eq!(ended, Err(ProposeError::Ended));
            // Its system has failed, and cannot shut down cleanly.
            cluster.kill(leader);
        });
    }
}
