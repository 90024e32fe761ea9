//! What a node finds on its disk, whatever happened to it.

use greenroom_sim::Slot;

use super::*;

const fn whole(number: u32) -> Slot<u32> {
    Slot {
        number: number as u64,
        record: Some(number),
    }
}

const fn damaged(number: u64) -> Slot<u32> {
    Slot {
        number,
        record: None,
    }
}

/// What the first has heard of its writes.
fn heard(pair: &mut Pair) -> Vec<Received<u32>> {
    pair.told().into_iter().map(|(_, heard)| heard).collect()
}

#[test]
fn what_is_persisted_is_there_after_a_crash() {
    let mut pair = Pair::quick(1);
    pair.persist([3, 1, 2]);
    pair.world.run(ms(5));
    let order = [3, 1, 2].map(Received::Persisted);
    assert_eq!(heard(&mut pair), order);
    assert_eq!(pair.reread(), [whole(1), whole(2), whole(3)]);
    pair.world.input(pair.a, Do::Want(Effect::Discard(3)));
    assert_eq!(pair.reread(), [whole(3)]);
    let wipe = Fault::Wipe(pair.a);
    pair.world.inject(wipe.clone());
    pair.world.lift(&wipe);
    assert_eq!(pair.reread(), []);
}

#[test]
fn crash_loses_the_end_of_what_is_not_yet_durable() {
    let mut found = [0; 4];
    for seed in 0..100 {
        let mut pair = Pair::quick(seed);
        pair.persist([1, 2, 3]);
        let disk = pair.reread();
        assert!(disk == [1, 2, 3].map(whole)[..disk.len()], "{disk:?}");
        found[disk.len()] += 1;
        // Nobody tells the next life of the writes of this one.
        pair.world.run(ms(100));
        assert_eq!(heard(&mut pair), []);
    }
    assert!(found.iter().all(|count| *count > 10), "{found:?}");
}

#[test]
fn write_of_the_next_life_takes_its_own_time() {
    let mut pair = Pair::quick(7);
    pair.persist([1]);
    pair.reread();
    pair.world.inject(Fault::SlowDisk(pair.a, ms(500)));
    pair.persist([2]);
    pair.world.run(ms(499));
    assert_eq!(heard(&mut pair), []);
}

#[test]
fn torn_write_is_found_damaged_by_the_next_life() {
    let mut pair = Pair::quick(2);
    pair.persist([1]);
    pair.world.run(ms(10));
    pair.world.inject(Fault::TornWrite(pair.a));
    pair.world.run(ms(10));
    assert_eq!(pair.world.counts()["torn write"], 0);
    pair.persist([2]);
    pair.world.run(ms(10));
    let boot = &pair.world.node(pair.a).boot;
    assert_eq!(
        (boot.life, &boot.disk[..]),
        (2, &[whole(1), damaged(2)][..])
    );
    assert_eq!(pair.world.counts()["torn write"], 1);
    // It strikes once.
    pair.persist([2]);
    pair.world.run(ms(10));
    assert_eq!(pair.reread(), [whole(1), whole(2)]);
}

#[test]
fn bit_rot_damages_one_record() {
    let mut pair = Pair::quick(3);
    pair.world.inject(Fault::BitRot(pair.a));
    assert_eq!(pair.world.counts()["bit rot"], 0, "there was nothing");
    pair.persist(1..=5);
    pair.world.run(ms(10));
    pair.world.inject(Fault::BitRot(pair.a));
    let disk = pair.reread();
    assert_eq!(disk.iter().filter(|slot| slot.record.is_none()).count(), 1);
    assert_eq!((disk.len(), pair.world.counts()["bit rot"]), (5, 1));
}

#[test]
fn misdirected_write_is_missing_and_has_damaged_another() {
    let mut pair = Pair::quick(4);
    pair.persist([1]);
    pair.world.run(ms(10));
    pair.world.inject(Fault::MisdirectedWrite(pair.a));
    pair.persist([2]);
    pair.persist([3]);
    pair.world.run(ms(10));
    assert_eq!(heard(&mut pair), [1, 2, 3].map(Received::Persisted));
    assert_eq!(pair.reread(), [damaged(1), whole(3)]);
}

#[test]
fn slow_disk_keeps_the_order() {
    let mut pair = Pair::quick(5);
    let slow = Fault::SlowDisk(pair.a, ms(500));
    pair.world.inject(slow.clone());
    pair.persist([1]);
    pair.world.lift(&slow);
    pair.persist([2]);
    pair.world.run(ms(499));
    assert_eq!(heard(&mut pair), []);
    pair.world.run(ms(10));
    assert_eq!(heard(&mut pair), [1, 2].map(Received::Persisted));
}

#[test]
fn failed_write_is_there_or_not_and_a_full_disk_takes_nothing() {
    for (fault, kept) in [
        (Fault::FailingDisk as fn(_) -> _, 20..80),
        (Fault::FullDisk, 0..1),
    ] {
        let mut pair = Pair::quick(6);
        let fault = fault(pair.a);
        pair.world.inject(fault.clone());
        pair.persist(0..100);
        pair.world.run(ms(10));
        let failed: Vec<_> = (0..100).map(Received::PersistFailed).collect();
        assert_eq!(heard(&mut pair), failed);
        let found = pair.reread().len();
        assert!(kept.contains(&found), "{fault}: {found}");
        assert_eq!(pair.world.counts()[fault.name()], 100);
        pair.world.heal();
        pair.persist([100]);
        pair.world.run(ms(10));
        assert_eq!(heard(&mut pair), [Received::Persisted(100)]);
    }
}
