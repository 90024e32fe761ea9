//! Under random connection faults, each packet is delivered once or reported as undelivered.

use std::collections::BTreeMap;

use greenroom_sim::{Fault, for_seeds};
use rand_core::Rng;

use super::*;

/// The outcomes of all packets in one run.
#[derive(Default)]
struct Outcomes {
    received: BTreeMap<u32, u32>,
    lost: BTreeMap<u32, DeliveryOutcome>,
    resumed: u32,
    fresh_sessions: u32,
}

impl Outcomes {
    fn collect(pair: &mut SessionPair) -> Self {
        let mut outcomes = Self::default();
        let mut last = BTreeMap::new();
        for (_, node, observed) in pair.world.take_events() {
            match observed {
                Observed::Received(packet) => {
                    *outcomes.received.entry(packet.seq).or_default() += 1;
                    let previous = last.insert(node, packet.seq);
                    assert!(
                        previous < Some(packet.seq),
                        "{packet:?} came after {previous:?}"
                    );
                }
                Observed::Undelivered(packet, outcome) => {
                    let previous = outcomes.lost.insert(packet.seq, outcome);
                    assert_eq!(previous, None, "{packet:?} was lost twice");
                }
                Observed::Event(Event::Established { resumed, .. }) => {
                    outcomes.resumed += u32::from(resumed);
                    outcomes.fresh_sessions += u32::from(!resumed);
                }
                Observed::Event(Event::Disconnected | Event::PeerLost) => {}
                Observed::Event(event) => panic!("{event:?}"),
            }
        }

        outcomes
    }

    fn check(&self, sent: u32) {
        for seq in 1..=sent {
            let received = self.received.get(&seq);
            let lost = self.lost.get(&seq);
            match (received, lost) {
                (Some(1), None | Some(DeliveryOutcome::Unknown))
                | (None, Some(DeliveryOutcome::Unknown | DeliveryOutcome::Unreachable)) => {}
                other => panic!("packet {seq}: {other:?}"),
            }
        }
    }
}

/// Sends packets in both directions while connections are randomly reset or blocked. Returns the
/// outcomes and the trace hash.
fn run(seed: u64) -> (Outcomes, u64) {
    let link = Link::stream(ms(1)..ms(20)).stalls(0.05, ms(50)..ms(500));
    let mut pair = SessionPair::new(seed, link);

    // Connect before injecting faults: an accepting side that is never dialed closes its session.
    pair.run(ms(2_000));
    let mut rng = ChaCha8Rng::seed_from_u64(!seed);

    let a = pair.a;
    let b = pair.b;
    let mut blocked_steps = 0;
    for _ in 0..300 {
        let random = rng.next_u32();
        match random % 40 {
            0 => pair.world.inject(Fault::ConnectionReset(a, b)),
            1 => {
                pair.world.inject(Fault::Clog(a, b));
                blocked_steps = 1 + random % 60;
            }
            _ => {
                let from = if random & 64 == 0 { a } else { b };
                pair.send(from, random & 128 == 0);
            }
        }

        pair.run(ms(u64::from(random >> 16) % 500));
        blocked_steps = u32::saturating_sub(blocked_steps, 1);

        if blocked_steps == 0 {
            pair.world.heal();
        }
    }

    pair.world.heal();
    pair.run(ms(60_000));
    let outcomes = Outcomes::collect(&mut pair);
    outcomes.check(pair.sent);

    let final_packets = [pair.send(a, false), pair.send(b, false)];
    pair.run(ms(1_000));

    let received = Outcomes::collect(&mut pair).received;
    for packet in final_packets {
        assert_eq!(
            received.get(&packet.seq),
            Some(&1),
            "the nodes must reconnect after the faults end"
        );
    }

    (outcomes, pair.world.trace_hash())
}

#[test]
fn each_packet_is_delivered_once_or_reported_undelivered() {
    let mut received = 0;
    let mut resumed = 0;
    let mut fresh_sessions = 0;
    let mut outcomes = BTreeMap::new();
    for_seeds(0..100, |seed| {
        let (run, _) = run(seed);
        received += run.received.len();
        resumed += run.resumed;
        fresh_sessions += run.fresh_sessions;

        for outcome in run.lost.values() {
            *outcomes.entry(format!("{outcome:?}")).or_insert(0) += 1;
        }
    });

    // Check that the faults exercised every outcome; otherwise the test proves nothing.
    let observed = format!(
        "{received} received, {resumed} resumed, {fresh_sessions} fresh, lost: {outcomes:?}"
    );
    assert!(
        received > 20_000 && resumed > 1_000 && fresh_sessions > 220,
        "{observed}"
    );
    assert!(
        outcomes.len() == 2 && outcomes.values().all(|count| *count > 200),
        "{observed}"
    );
}

#[test]
fn same_seed_gives_same_trace() {
    assert_eq!(run(7).1, run(7).1);
    assert_ne!(run(7).1, run(8).1);
}
