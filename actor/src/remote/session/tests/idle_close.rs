//! Tests of closing idle connections and reopening them on demand.

use super::*;

/// Returns two connected nodes that can both dial and never consider each other lost.
fn idle_closing_pair(seed: u64) -> SessionPair {
    let config = SessionConfig::default().with_down_after(Duration::MAX);
    let identities = [identity("a"), identity("b-1")];
    let mut pair = SessionPair::with_config(&config, seed, Link::stream(ms(5)..ms(10)), identities);
    pair.run(ms(100));
    pair.input(pair.b, Input::EnableDialing);

    pair
}

fn delivered_count(pair: &SessionPair) -> u64 {
    pair.world.coverage()["delivered"]
}

#[test]
fn idle_connection_closes_and_reopens_on_send() {
    for seed in 0..20 {
        let mut pair = idle_closing_pair(seed);
        for from in [pair.a, pair.b, pair.a] {
            pair.run(ms(70_000));
            let before = delivered_count(&pair);
            pair.run(ms(600_000));
            assert_eq!(
                delivered_count(&pair),
                before,
                "an idle pair must not send heartbeats"
            );

            pair.world.take_events();
            let packet = pair.send(from, true);
            pair.run(ms(200));

            let events = pair.world.take_events();
            let received = events
                .iter()
                .filter(|(.., event)| *event == Observed::Received(packet));
            assert_eq!(received.count(), 1, "{events:?}");
        }
    }
}

#[test]
fn idle_connection_stays_open_without_dialing_or_with_down_timeout() {
    let link = Link::stream(ms(5)..ms(10));
    let identities = [identity("a"), identity("b-1")];
    let mut with_down_timeout = SessionPair::new(1, link.clone());
    with_down_timeout.run(ms(100));
    with_down_timeout.input(with_down_timeout.b, Input::EnableDialing);

    let config = SessionConfig::default().with_down_after(Duration::MAX);
    let cannot_dial = SessionPair::with_config(&config, 1, link, identities);
    for mut pair in [with_down_timeout, cannot_dial] {
        pair.run(ms(600_000));
        let before = delivered_count(&pair);
        pair.run(ms(60_000));
        assert!(delivered_count(&pair) > before + 10);
    }
}

#[test]
fn leaving_node_reconnects_to_idle_peer_to_send_goodbye() {
    let mut pair = idle_closing_pair(1);
    pair.run(ms(600_000));
    pair.world.take_events();
    pair.input(pair.b, Input::Leave { waited: ms(0) });
    pair.run(ms(1_000));
    assert_eq!(
        pair.take_observed(pair.a).last(),
        Some(&Observed::Event(Event::Closed))
    );
}

/// Sweeps the send time across the moment of the idle close.
#[test]
fn packet_sent_during_idle_close_is_delivered() {
    for delay_ms in (59_800..60_100).step_by(2) {
        let mut pair = idle_closing_pair(delay_ms);
        pair.world.take_events();
        pair.run(ms(delay_ms));

        let packet = pair.send(pair.b, false);
        pair.run(ms(1_000));
        let observed = pair.take_observed(pair.a);
        assert!(
            observed.contains(&Observed::Received(packet)),
            "after {delay_ms} ms"
        );
    }
}

#[test]
fn leaving_during_idle_close_delivers_pending_packets() {
    for delay_ms in (59_800..60_100).step_by(2) {
        let mut pair = idle_closing_pair(delay_ms);
        pair.run(ms(delay_ms));
        pair.world.take_events();

        let packet = pair.send(pair.b, false);
        pair.input(pair.b, Input::Leave { waited: ms(0) });
        pair.run(ms(1_000));

        let expected = [Observed::Received(packet), Observed::Event(Event::Closed)];
        let observed = pair.take_observed(pair.a);
        assert!(
            observed.ends_with(&expected),
            "after {delay_ms} ms: {observed:?}"
        );
    }
}
