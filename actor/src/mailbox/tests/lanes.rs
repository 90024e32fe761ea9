//! Tests of priority lanes (weights and ordering) and of coalescing by key.

use super::*;

/// A test message with a lane, a sequence number and an optional coalescing key.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Item {
    lane: usize,
    number: u32,
    key: Option<u64>,
}

fn item(lane: usize, number: u32) -> Item {
    Item {
        lane,
        number,
        key: None,
    }
}

fn keyed(number: u32, key: u64) -> Item {
    Item {
        lane: 0,
        number,
        key: Some(key),
    }
}

fn numbers(items: &[Item]) -> Vec<u32> {
    items.iter().map(|item| item.number).collect()
}

#[test]
fn two_lanes_default_to_eight_to_one_without_starvation() {
    let mailbox = mailbox(|m| m.capacity(10_000).priority(2, |m: &Item| m.lane));
    for number in 0..900 {
        push_ok(&mailbox, item(1, number));
        push_ok(&mailbox, item(0, number));
    }

    let mut consumer = Consumer::new(&mailbox);
    let order: Vec<_> = (0..900).flat_map(|_| consumer.take()).collect();
    for round in order.chunks(9) {
        let low = round.iter().filter(|item| item.lane == 1).count();
        assert_eq!(low, 1, "expected one low-priority message in every nine");
    }
}

#[test]
fn lanes_are_served_by_configured_weights() {
    let mailbox = mailbox(|m| m.priority(3, |m: &Item| m.lane).weights(&[3, 2, 1]));
    for number in 0..60 {
        (0..3).for_each(|lane| push_ok(&mailbox, item(lane, number)));
    }

    let mut consumer = Consumer::new(&mailbox);
    let order: Vec<_> = (0..12).flat_map(|_| consumer.take()).collect();
    let lanes: Vec<_> = order.iter().map(|item| item.lane).collect();
    assert_eq!(lanes, [0, 0, 0, 1, 1, 2, 0, 0, 0, 1, 1, 2]);
}

#[test]
fn order_is_preserved_within_a_lane() {
    let mailbox = mailbox(|m| m.capacity(1_000).priority(4, |m: &Item| m.lane));
    for number in 0..200 {
        push_ok(&mailbox, item((number * 7 % 4) as usize, number));
    }

    let items = Consumer::new(&mailbox).take_all();
    assert_eq!(items.len(), 200);

    for lane in 0..4 {
        assert!(
            items
                .iter()
                .filter(|m| m.lane == lane)
                .is_sorted_by_key(|m| m.number)
        );
    }
}

#[test]
fn out_of_range_lane_is_clamped_to_the_last() {
    let mailbox = mailbox(|m| m.priority(2, |m: &Item| m.lane));
    push_ok(&mailbox, item(99, 1));
    push_ok(&mailbox, item(0, 2));
    assert_eq!(numbers(&Consumer::new(&mailbox).take_all()), [2, 1]);
}

#[test]
fn high_priority_message_overtakes_queued_messages() {
    let mailbox = mailbox(|m| m.priority(2, |m: &Item| m.lane));
    (0..50).for_each(|number| push_ok(&mailbox, item(1, number)));
    let mut consumer = Consumer::new(&mailbox);
    consumer.take();
    push_ok(&mailbox, item(0, 99));

    let next: Vec<_> = (0..2).flat_map(|_| consumer.take()).collect();
    assert!(
        numbers(&next).contains(&99),
        "expected the high-priority message within one round: {next:?}"
    );
}

#[test]
fn coalescing_replaces_the_queued_message_in_place() {
    let mailbox = mailbox(|m| m.coalesce(|m: &Item| m.key));
    push_ok(&mailbox, keyed(1, 7));
    push_ok(&mailbox, item(0, 2));
    push_ok(&mailbox, keyed(3, 8));

    let coalesced = push(&mailbox, keyed(4, 7));
    assert_eq!(
        coalesced,
        Ok(Some((keyed(1, 7), EvictionReason::Coalesced)))
    );
    assert_eq!(numbers(&Consumer::new(&mailbox).take_all()), [4, 2, 3]);
}

#[test]
fn coalescing_works_in_a_full_mailbox() {
    let mailbox = mailbox(|m| m.capacity(1).coalesce(|m: &Item| m.key));
    push_ok(&mailbox, keyed(1, 7));
    let coalesced = push(&mailbox, keyed(2, 7));
    assert_eq!(
        coalesced,
        Ok(Some((keyed(1, 7), EvictionReason::Coalesced)))
    );
    assert!(push(&mailbox, keyed(3, 8)).is_err());
    assert_eq!(mailbox.len_and_capacity(), (1, 1));
}

#[test]
fn coalesced_push_releases_its_reserved_slot() {
    let mailbox = mailbox(|m| m.capacity(2).coalesce(|m: &Item| m.key));
    push_ok(&mailbox, keyed(1, 7));
    let mut reservation = Reservation::Idle;
    assert!(reserve(&mailbox, &mut reservation, Waker::noop()).is_ready());

    let (wakeups, waker) = WakeCounter::new();
    let mut waiter = Reservation::Idle;
    assert!(reserve(&mailbox, &mut waiter, &waker).is_pending());

    let evicted = mailbox.push_reserved(&mut reservation, Envelope::new(keyed(2, 7)));
    let evicted = evicted.ok().flatten().map(into_parts);
    assert_eq!(evicted, Some((keyed(1, 7), EvictionReason::Coalesced)));
    assert_eq!(
        wakeups.count(),
        1,
        "the unused slot should go to the next waiter"
    );
    assert!(reserve(&mailbox, &mut waiter, &waker).is_ready());
}

#[test]
fn message_does_not_coalesce_with_a_dequeued_one() {
    let mailbox = mailbox(|m| m.coalesce(|m: &Item| m.key));
    push_ok(&mailbox, keyed(1, 7));
    push_ok(&mailbox, item(0, 2));

    let mut consumer = Consumer::new(&mailbox);
    assert_eq!(numbers(&consumer.take()), [1]);

    push_ok(&mailbox, keyed(3, 7));
    assert_eq!(numbers(&consumer.take_all()), [2, 3]);
}

#[test]
fn messages_in_different_lanes_do_not_coalesce() {
    let mailbox = mailbox(|m| m.priority(2, |m: &Item| m.lane).coalesce(|m: &Item| m.key));
    push_ok(&mailbox, keyed(1, 7));

    push_ok(
        &mailbox,
        Item {
            lane: 1,
            number: 2,
            key: Some(7),
        },
    );
    assert_eq!(numbers(&Consumer::new(&mailbox).take_all()), [1, 2]);
}

#[test]
fn huge_message_sizes_do_not_overflow_the_byte_limit() {
    let mailbox = mailbox(|m| m.max_bytes(100, |_: &u32| usize::MAX));
    push_ok(&mailbox, 1);
    assert!(push(&mailbox, 2).is_err(), "the mailbox should be full");

    let mailbox = super::mailbox(|m| m.max_bytes(usize::MAX, |_: &u32| usize::MAX - 1));
    push_ok(&mailbox, 1);
    push_ok(&mailbox, 2);
    assert!(push(&mailbox, 3).is_err(), "the mailbox should be full");

    let mut consumer = Consumer::new(&mailbox);
    assert_eq!(consumer.take_all(), [1, 2]);

    push_ok(&mailbox, 3);
}
