//! Witnesses, which have no state to back up.

use futures::future::join_all;
use greenroom::System;
use greenroom::testkit::{self, MemoryNetwork};
use greenroom_protocols::backup::{self, Restore};
use greenroom_protocols::journal::{JournalStore, MemoryDisk, MemoryStorage};
use greenroom_protocols::replicated_log::{KeyValue, KvCommand, MemberKind, ReplicatedLog};
use tokio::time::sleep;

use super::online::open;
use super::service::{SECOND, name};
use crate::replicated_log::support::start_node;

type Members = [(&'static str, MemberKind); 3];

const fn members([first, second, witness]: [&'static str; 3]) -> Members {
    [
        (first, MemberKind::Voter),
        (second, MemberKind::Voter),
        (witness, MemberKind::Witness),
    ]
}

async fn start(
    system: &System,
    network: &MemoryNetwork,
    (node, disk): (&str, MemoryDisk),
    members: Members,
) -> (JournalStore, ReplicatedLog<KeyValue>) {
    let journals = open(system, &disk).await;
    let node = start_node(system, network, node).await;
    let mut log = ReplicatedLog::builder(&node, "kv").snapshot_every(4);
    for (member, kind) in members {
        log = log.initial_member(name(member), kind, member);
    }
    let log = log.start(system, journals.journal("kv")).await;
    (journals, log.expect("the log starts"))
}

#[test]
fn witness_can_be_restored_but_is_no_source_for_a_restore() {
    testkit::run(1, async |system| {
        let (old, new) = (
            members(["ann", "bea", "cal"]),
            members(["dan", "eve", "fay"]),
        );
        let network = MemoryNetwork::default();
        let nodes =
            old.map(|(node, _)| start(&system, &network, (node, MemoryDisk::default()), old));
        let nodes = join_all(nodes).await;
        let put = KvCommand::Put("key".to_owned(), vec![1]);
        for _ in 0..10 {
            nodes[0].1.propose(&put).await.unwrap().unwrap();
        }
        sleep(SECOND).await;
        let (mut of_voter, mut of_witness) = (Vec::new(), Vec::new());
        backup::write(&nodes[0].0, &mut of_voter).await.unwrap();
        let info = backup::write(&nodes[2].0, &mut of_witness).await.unwrap();
        assert!(info.current_logs.is_empty());
        let error =
            Restore::new(1, name("dan")).run(&of_witness[..], &mut MemoryStorage::default());
        assert!(error.unwrap_err().to_string().contains("witness"));

        // One voter needs the witness for a quorum.
        let nodes = join_all(["dan", "fay"].map(|node| {
            let add = |restore: Restore, (node, kind)| restore.member(name(node), kind);
            let restore = new.into_iter().fold(Restore::new(1, name(node)), add);
            let disk = MemoryDisk::default();
            restore
                .run(&of_voter[..], &mut MemoryStorage::with_disk(&disk))
                .unwrap();
            start(&system, &network, (node, disk), new)
        }));
        let (_, log) = &nodes.await[0];
        assert_eq!(
            log.read(|kv| kv.get("key").map(|it| it.version)).await,
            Ok(Some(10))
        );
        assert_eq!(log.propose(&put).await, Ok(Ok((1 << 36) + 1)));
    });
}
