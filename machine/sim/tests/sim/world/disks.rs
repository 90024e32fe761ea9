//! Tests of disk contents after crashes and disk faults.

use greenroom_sim::DiskRecord;

use super::*;

const fn intact(index: u32) -> DiskRecord<u32> {
    DiskRecord {
        index: index as u64,
        record: Some(index),
    }
}

const fn corrupt(index: u64) -> DiskRecord<u32> {
    DiskRecord {
        index,
        record: None,
    }
}

/// Returns the write completions that node `a` has received.
fn write_results(pair: &mut Pair) -> Vec<Received<u32>> {
    pair.take_received()
        .into_iter()
        .map(|(_, received)| received)
        .collect()
}

#[test]
fn persisted_records_survive_a_crash() {
    let mut pair = Pair::with_fixed_delay(1);
    pair.persist([3, 1, 2]);
    pair.world.run(ms(5));

    let order = [3, 1, 2].map(Received::Persisted);
    assert_eq!(write_results(&mut pair), order);
    assert_eq!(
        pair.restart_and_read_disk(),
        [intact(1), intact(2), intact(3)]
    );

    pair.world
        .input(pair.a, ScriptedInput::Perform(Effect::Discard(3)));
    assert_eq!(pair.restart_and_read_disk(), [intact(3)]);

    let wipe = Fault::Wipe(pair.a);
    pair.world.inject(wipe.clone());
    pair.world.clear(&wipe);
    assert_eq!(pair.restart_and_read_disk(), []);
}

#[test]
fn crash_loses_a_suffix_of_unsynced_writes() {
    let mut found = [0; 4];
    for seed in 0..100 {
        let mut pair = Pair::with_fixed_delay(seed);
        pair.persist([1, 2, 3]);
        let disk = pair.restart_and_read_disk();
        assert!(disk == [1, 2, 3].map(intact)[..disk.len()], "{disk:?}");

        found[disk.len()] += 1;

        // The restarted node receives no completions for writes from before the crash.
        pair.world.run(ms(100));
        assert_eq!(write_results(&mut pair), []);
    }

    assert!(found.iter().all(|count| *count > 10), "{found:?}");
}

#[test]
fn pre_crash_sync_does_not_complete_a_write_after_restart() {
    let mut pair = Pair::with_fixed_delay(7);
    pair.persist([1]);
    pair.restart_and_read_disk();
    pair.world.inject(Fault::SlowDisk(pair.a, ms(500)));
    pair.persist([2]);
    pair.world.run(ms(499));
    assert_eq!(write_results(&mut pair), []);
}

#[test]
fn torn_write_is_corrupt_after_restart() {
    let mut pair = Pair::with_fixed_delay(2);
    pair.persist([1]);
    pair.world.run(ms(10));
    pair.world.inject(Fault::TornWrite(pair.a));
    pair.world.run(ms(10));
    assert_eq!(pair.world.coverage()["torn write"], 0);

    pair.persist([2]);
    pair.world.run(ms(10));
    let boot = &pair.world.node(pair.a).boot;
    assert_eq!(
        (boot.boot_count, &boot.disk[..]),
        (2, &[intact(1), corrupt(2)][..])
    );
    assert_eq!(pair.world.coverage()["torn write"], 1);

    // The fault affects only one write.
    pair.persist([2]);
    pair.world.run(ms(10));
    assert_eq!(pair.restart_and_read_disk(), [intact(1), intact(2)]);
}

#[test]
fn bit_rot_corrupts_one_record() {
    let mut pair = Pair::with_fixed_delay(3);
    pair.world.inject(Fault::BitRot(pair.a));
    assert_eq!(pair.world.coverage()["bit rot"], 0, "the disk is empty");

    pair.persist(1..=5);
    pair.world.run(ms(10));
    pair.world.inject(Fault::BitRot(pair.a));

    let disk = pair.restart_and_read_disk();
    assert_eq!(
        disk.iter().filter(|stored| stored.record.is_none()).count(),
        1
    );
    assert_eq!((disk.len(), pair.world.coverage()["bit rot"]), (5, 1));
}

#[test]
fn misdirected_write_is_lost_and_corrupts_another_record() {
    let mut pair = Pair::with_fixed_delay(4);
    pair.persist([1]);
    pair.world.run(ms(10));
    pair.world.inject(Fault::MisdirectedWrite(pair.a));
    pair.persist([2]);
    pair.persist([3]);
    pair.world.run(ms(10));
    assert_eq!(write_results(&mut pair), [1, 2, 3].map(Received::Persisted));
    assert_eq!(pair.restart_and_read_disk(), [corrupt(1), intact(3)]);
}

#[test]
fn slow_disk_preserves_write_order() {
    let mut pair = Pair::with_fixed_delay(5);
    let slow = Fault::SlowDisk(pair.a, ms(500));
    pair.world.inject(slow.clone());
    pair.persist([1]);
    pair.world.clear(&slow);
    pair.persist([2]);
    pair.world.run(ms(499));
    assert_eq!(write_results(&mut pair), []);

    pair.world.run(ms(10));
    assert_eq!(write_results(&mut pair), [1, 2].map(Received::Persisted));
}

#[test]
fn failed_write_may_persist_but_full_disk_stores_nothing() {
    for (fault, expected_range) in [
        (Fault::FailingDisk as fn(_) -> _, 20..80),
        (Fault::FullDisk, 0..1),
    ] {
        let mut pair = Pair::with_fixed_delay(6);
        let fault = fault(pair.a);
        pair.world.inject(fault.clone());
        pair.persist(0..100);
        pair.world.run(ms(10));

        let failed: Vec<_> = (0..100).map(Received::PersistFailed).collect();
        assert_eq!(write_results(&mut pair), failed);

        let found = pair.restart_and_read_disk().len();
        assert!(expected_range.contains(&found), "{fault}: {found}");
        assert_eq!(pair.world.coverage()[fault.name()], 100);

        pair.world.heal();
        pair.persist([100]);
        pair.world.run(ms(10));
        assert_eq!(write_results(&mut pair), [Received::Persisted(100)]);
    }
}
