//! What clients and operators do that a log has to stand up to.

use std::cell::{Cell, RefCell};
use std::time::Duration;

use futures::future::{join, join_all};
use greenroom::System;
use greenroom::remote::Node;
use greenroom::testkit::{self, Network, run_cluster};
use greenroom_machine::NodeName;
use greenroom_protocols::journal::{Disk, JournalError, Journals, MemoryStorage, Place};
use greenroom_protocols::log::{
    Access, Duty, KeyValue, Log, Neighbours, OpenError, ProposeError, Settings,
};
use tokio::time::{sleep, timeout};

use super::members::{Command, Members, NODES, Registers};

const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

#[test]
fn who_has_handed_over_leads_no_more() {
    run_cluster(1, async |cluster| {
        let members: Members<Registers> = Members::start(cluster).await;
        let leader = members.leader().await;
        let other = NODES.into_iter().find(|name| *name != leader);
        let other = other.expect("there are three");
        let log = members.of(leader);
        let done = log.propose(&Command::Add(1, 1)).await;
        done.expect("it leads");
        sleep(ms(100)).await; // All have it by then.
        let raft = log.embedded().expect("nothing else was asked for");
        let status = raft.status().await.expect("it leads");
        let next = status
            .members
            .members()
            .find(|(it, _)| it.node.as_str() == other);
        let next = next.expect("a member").0.clone();
        // It hears of nobody who leads after it.
        let others = NODES.into_iter().filter(|name| *name != leader);
        others.for_each(|name| cluster.block(name, leader));
        raft.transfer(next).await.expect("it leads");
        for _ in 0..200 {
            let leads = |name: &&str| members.of(name).leadership().is_some();
            let leaders: Vec<_> = NODES.iter().filter(|name| leads(name)).collect();
            assert!(leaders.len() <= 1, "{leaders:?} lead at the same time");
            sleep(ms(5)).await;
        }
        assert!(members.of(other).leadership().is_some());
    });
}

#[test]
fn a_leader_that_stood_still_for_a_moment_goes_on_with_its_work() {
    run_cluster(2, async |cluster| {
        let members: Members<Registers> = Members::start(cluster).await;
        let leader = members.leader().await;
        let (log, turns) = (members.of(leader), Cell::new(0));
        let work = log.while_leading(async |_| {
            loop {
                turns.set(turns.get() + 1);
                sleep(ms(10)).await;
            }
        });
        let trouble = async {
            sleep(ms(1_000)).await;
            // Longer than its lease, and not long enough for somebody else.
            cluster.pause(leader);
            sleep(ms(495)).await;
            cluster.resume(leader);
            sleep(ms(2_000)).await;
            let before = turns.get();
            sleep(ms(1_000)).await;
            let leads = log.leadership().is_some();
            assert_eq!(turns.get() > before, leads, "{before} turns, and no more");
        };
        let _ = timeout(ms(6_000), join(work, trouble)).await;
        assert!(turns.get() > 0);
    });
}

#[test]
fn no_reader_ends_a_replica() {
    run_cluster(3, async |cluster| {
        let members: Members<Registers> = Members::start(cluster).await;
        members.leader().await;
        for name in NODES {
            let log = members.of(name);
            let panics = log.read(|it| 1 / it.value(1)).await;
            assert_eq!(panics, Err(ProposeError::Unknown));
            let all = join_all((0..20_000).map(|_| log.read(|it| it.value(1)))).await;
            assert!(all.iter().any(Result::is_ok));
            assert_eq!(log.read(|it| it.value(1)).await, Ok(0), "{name}");
        }
    });
}

#[test]
fn a_witness_is_started_again_after_a_snapshot() {
    run_cluster(5, async |cluster| {
        let duties = [Duty::Voter, Duty::Voter, Duty::Witness];
        let members: Members<Registers> = Members::with(cluster, duties).await;
        for _ in 0..50 {
            let done = members.of("ann").propose(&Command::Add(1, 1)).await;
            done.expect("it is led");
        }
        cluster.restart("cal").await;
        let seen = members.of("cal").read(|it| it.value(1)).await;
        assert_eq!(seen, Err(ProposeError::Witness));
        // The two others need it.
        cluster.kill("bea");
        sleep(ms(3_000)).await;
        assert_eq!(members.of("ann").propose(&Command::Add(1, 1)).await, Ok(51));
    });
}

/// Begins a log of one node on this disk, and carries out some commands.
fn begin_on(disk: &Disk, commands: u64) -> Result<(), OpenError> {
    testkit::run(7, async |system| {
        let journals = Journals::open(&system, "journals", MemoryStorage::on(disk)).await;
        let journal = journals.expect("it opens").journal(1);
        let name: NodeName = "ann".parse().expect("a name");
        let log = Log::<Registers>::beside(&Neighbours::default(), name.clone(), "registers");
        let log = log.member(name, Duty::Voter, "");
        let log = log.snapshot_every(30).start(&system, journal).await?;
        for _ in 0..commands {
            let done = log.propose(&Command::Add(1, 1)).await;
            done.expect("it leads itself");
        }
        Ok(())
    })
}

#[test]
fn a_journal_that_is_damaged_or_lacks_an_entry_is_not_opened() {
    let entry = |index| Place::new("1", 1, index);
    let aside = |place| Place { shelf: 9, ..place };
    let disk = Disk::default();
    begin_on(&disk, 5).expect("it is empty");
    begin_on(&disk, 5).expect("all is well");
    assert!(disk.misplace(entry(3), aside(entry(3))));
    let error = begin_on(&disk, 5).expect_err("an entry is gone");
    let error = error.to_string();
    assert!(error.contains("nothing between 2 and 4"), "{error}");
    assert!(disk.misplace(aside(entry(3)), entry(3)));
    begin_on(&disk, 5).expect("it is whole again");
    // Its newest entry: nothing comes after it that would show a gap.
    let mut entries = (1..100).rev().map(entry);
    assert!(entries.any(|it| disk.misplace(it, aside(it))));
    let error = begin_on(&disk, 5).expect_err("an entry is gone");
    let error = error.to_string();
    assert!(error.contains("its newest records are gone"), "{error}");

    // What it knows besides the entries, an entry, and what the application had come to.
    for (shelf, index, name) in [
        (0, 0, "record 0 of shelf 0"),
        (1, 1, "shelf 1"),
        (2, 0, "shelf 2"),
    ] {
        let disk = Disk::default();
        begin_on(&disk, 40).expect("it is empty");
        assert!(disk.rot(Place::new("1", shelf, index)));
        let error = begin_on(&disk, 40)
            .expect_err("a record is damaged")
            .to_string();
        assert!(error.contains(name), "{error}");
    }
}

#[test]
fn a_snapshot_that_is_cut_short_is_found_out() {
    let disk = Disk::default();
    begin_on(&disk, 40).expect("it is empty");
    // Whichever entry the last one was written with: its only part is gone.
    let part = |entry: u64| Place::new("1", 2, entry << 20);
    let aside = |place| Place { shelf: 9, ..place };
    let gone = (1..100)
        .rev()
        .map(part)
        .find(|it| disk.misplace(*it, aside(*it)));
    let gone = gone.expect("there is one");
    let error = begin_on(&disk, 40)
        .expect_err("it lacks a part")
        .to_string();
    assert!(error.contains("of the snapshot with entry"), "{error}");
    assert!(disk.misplace(aside(gone), gone));
    begin_on(&disk, 40).expect("it is whole again");
}

#[test]
fn a_command_that_is_too_large_is_refused_wherever_it_comes_from() {
    run_cluster(5, async |cluster| {
        let members: Members<KeyValue> = Members::start(cluster).await;
        members.leader().await;
        for (name, size) in NODES
            .into_iter()
            .flat_map(|it| [(it, 2 << 20), (it, 5 << 20)])
        {
            let large = Access::Put("film".to_owned(), vec![0; size]);
            let refused = members.of(name).propose(&large).await;
            assert!(
                matches!(refused, Err(ProposeError::TooLarge { .. })),
                "{refused:?}"
            );
        }
    });
}

#[test]
fn a_journal_is_that_of_one_replica_of_one_log() {
    testkit::run(6, async |system| {
        let journals = Journals::open(&system, "journals", MemoryStorage::default()).await;
        let journals = journals.expect("it opens");
        let name = |name: &str| name.parse::<NodeName>().expect("a name");
        let start = |node: &str, log: &str| {
            let log = Log::<KeyValue>::beside(&Neighbours::default(), name(node), log);
            let log = log.member(name(node), Duty::Voter, "");
            log.start(&system, journals.journal(1))
        };
        start("ann", "prices").await.expect("the journal is empty");
        for (node, log) in [("ann", "stock"), ("bea", "prices")] {
            let error = start(node, log).await.expect_err("it is another one's");
            assert!(
                matches!(error, OpenError::Journal(JournalError::Claimed { .. })),
                "{error}"
            );
        }
    });
}

#[test]
fn a_journal_of_another_cluster_ends_its_replica_and_no_others() {
    let disks: RefCell<Vec<Disk>> = RefCell::default();
    for (seed, more) in [(7, &["dan", "eve"][..]), (8, &[])] {
        run_cluster(seed, async |cluster| {
            let members: Members<Registers> = Members::default();
            let names = NODES.iter().chain(more);
            let duties: Vec<_> = names.clone().map(|name| (*name, Duty::Voter)).collect();
            join_all(names.map(|name| members.add(cluster, name, duties.clone()))).await;
            assert_eq!(members.of("ann").propose(&Command::Add(2, 1)).await, Ok(1));
            disks.replace([disks.take(), NODES.map(|name| members.disk(name)).into()].concat());
        });
    }
    // Somebody has given ann the disk of the first cluster, and the others those of the second.
    let disks = disks.take();
    run_cluster(9, async |cluster| {
        let members: Members<Registers> = Members::default();
        let duties: Vec<_> = NODES.map(|name| (name, Duty::Voter)).into();
        for (name, disk) in NODES.into_iter().zip([0, 4, 5]) {
            let disk = disks[disk].clone();
            members
                .start_on(cluster, name, duties.clone(), disk, Settings::default())
                .await;
        }
        assert_ne!(members.leader().await, "ann");
        sleep(ms(1_000)).await;
        let add = async |name| members.of(name).propose(&Command::Add(1, 1)).await;
        assert_eq!(add("ann").await, Err(ProposeError::Ended));
        assert_eq!(add("bea").await, Ok(1));
        // Its system has failed, and cannot shut down cleanly.
        cluster.kill("ann");
    });
}

/// Else it would vote as one that has all that it has promised before.
#[test]
fn who_has_lost_its_journal_is_another_replica_also_with_the_same_seed() {
    testkit::run(7, async |_| {
        let network = Network::default();
        let begin = async || {
            let system = System::builder("ann").seed([7; 32]).build();
            let node = Node::bind("ann", "ann").over(&network).start(&system).await;
            let journals = Journals::open(&system, "journals", MemoryStorage::default()).await;
            let log = Log::<KeyValue>::of(&node.expect("it starts"), "prices");
            let log = log.member("ann".parse().expect("a name"), Duty::Voter, "");
            let log = log.start(&system, journals.expect("it opens").journal(1));
            let log = log.await.expect("it begins");
            let raft = log.embedded().expect("nothing else was asked for");
            raft.status().await.expect("it is there").members
        };
        assert_ne!(begin().await, begin().await);
    });
}

#[test]
fn a_member_that_is_named_twice_is_refused() {
    testkit::run(8, async |system| {
        let journals = Journals::open(&system, "journals", MemoryStorage::default()).await;
        let journals = journals.expect("it opens");
        let ann: NodeName = "ann".parse().expect("a name");
        let log = Log::<KeyValue>::beside(&Neighbours::default(), ann.clone(), "prices");
        let log = log.member(ann.clone(), Duty::Voter, "");
        let log = log.member(ann, Duty::Learner, "");
        let error = log.start(&system, journals.journal(1)).await;
        let error = error.expect_err("it would be heard twice");
        assert!(matches!(error, OpenError::Members(_)), "{error}");
    });
}

#[test]
fn a_log_does_not_begin_with_an_even_number_of_voters() {
    testkit::run(8, async |system| {
        let journals = Journals::open(&system, "journals", MemoryStorage::default()).await;
        let (journals, ways) = (journals.expect("it opens"), Neighbours::default());
        let names = ["ann", "bea"].map(|name| name.parse::<NodeName>().expect("a name"));
        let start = |at: usize| {
            let mut log = Log::<KeyValue>::beside(&ways, names[at].clone(), "prices");
            for name in &names {
                log = log.member(name.clone(), Duty::Voter, "");
            }
            timeout(ms(5_000), log.start(&system, journals.journal(at as u64)))
        };
        // The first one by name begins the log, and the others wait for it.
        let (first, _) = join(start(0), start(1)).await;
        let error = first.expect("both are there");
        let error = error.expect_err("one would do as well");
        assert!(matches!(error, OpenError::Even(2)), "{error}");
    });
}

#[test]
fn settings_that_can_not_work_are_refused_before_anybody_is_waited_for() {
    testkit::run(9, async |system| {
        let journals = Journals::open(&system, "journals", MemoryStorage::default()).await;
        let journals = journals.expect("it opens");
        let [ann, bea] = ["ann", "bea"].map(|name| name.parse::<NodeName>().expect("a name"));
        let log = Log::<KeyValue>::beside(&Neighbours::default(), ann.clone(), "prices");
        let log = log
            .member(ann, Duty::Voter, "")
            .member(bea, Duty::Voter, "");
        let log = log.settings(Settings {
            election_min: ms(500),
            election_max: ms(400),
            ..Settings::default()
        });
        let started = timeout(ms(100), log.start(&system, journals.journal(1))).await;
        let error = started.expect("at once").expect_err("it can't work");
        assert!(matches!(error, OpenError::Replica(_)), "{error}");
    });
}

#[test]
fn who_waits_for_other_times_is_left_out() {
    run_cluster(1, async |cluster| {
        let members: Members<Registers> = Members::default();
        let duties: Vec<_> = NODES.into_iter().map(|it| (it, Duty::Voter)).collect();
        let start = NODES.map(|name| {
            let settings = Settings {
                // Such a voter helps another one to lead while the first still has its lease.
                election_min: ms(if name == "cal" { 200 } else { 500 }),
                ..Settings::default()
            };
            members.start_on(cluster, name, duties.clone(), Disk::default(), settings)
        });
        join_all(start).await;
        let (ann, cal) = (members.of("ann"), members.of("cal"));
        assert_eq!(ann.propose(&Command::Add(1, 1)).await, Ok(1));
        let late = timeout(ms(20_000), cal.read(|it| it.value(1))).await;
        assert!(!matches!(late, Ok(Ok(_))), "{late:?}");
        assert!(cal.leadership().is_none());
        assert_eq!(ann.propose(&Command::Add(1, 1)).await, Ok(2));
    });
}
