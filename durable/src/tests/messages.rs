//! An entity receives what another one has sent to it, once and in order, unless it is discarded.

use greenroom_machine::SeededRng;
use greenroom_resilience::Backoff;
use greenroom_support::effort;

use super::node::{KEYS, Step, TestNode, for_nodes, ms, random_key};
use super::recorder::{Action, Entry, Letter};
use crate::config::DurableConfig;

fn random_letter(rng: &mut SeededRng, id: u64) -> Letter {
    Letter {
        id,
        to: random_key(rng),
        failures: if rng.random_bool(0.1) {
            1 + rng.random_below(3)
        } else {
            0
        },
        is_poison: rng.random_bool(0.04),
    }
}

/// Returns the letters in `log` that `to` must receive.
fn sent(log: &[Entry], to: u32) -> Vec<Letter> {
    let mut sent = Vec::<Letter>::new();
    for entry in log {
        if let Action::Send(letters) = &entry.action {
            let letters = letters.iter().filter(|letter| letter.to == to);
            sent.extend(letters.filter(|letter| !letter.is_poison));
        }
    }
    sent
}

/// Returns the letters in `log` that have come from `sender`.
pub(super) fn received(log: &[Entry], sender: u32) -> Vec<Letter> {
    let letters = log.iter().filter_map(|entry| match entry.action {
        Action::Receive { from, letter } if from == sender => Some(letter),
        _ => None,
    });
    letters.collect()
}

async fn scenario(node: &TestNode, rng: &mut SeededRng) {
    let mut script = Vec::new();
    for command in 0..80 {
        let ids = 4 * command..4 * command + 1 + rng.random_below(4);
        let letters = ids.map(|id| random_letter(rng, id)).collect();
        script.push(Step::random(rng, Action::Send(letters)));
    }

    node.play(script).await;
    node.settle().await;

    let logs = node.logs().await;
    for from in 0..KEYS {
        for to in 0..KEYS {
            let expected = sent(&logs[from as usize], to);
            let actual = received(&logs[to as usize], from);
            assert_eq!(actual, expected, "from {from} to {to}");
        }
    }
}

#[test]
fn messages_arrive_once_and_in_order_under_random_faults() {
    let config = DurableConfig::default()
        .max_in_flight(4)
        .max_concurrent_recipients(2)
        .max_attempts(2)
        .backoff(Backoff::exponential(ms(5)..=ms(20)));

    let coverage = for_nodes(effort::seeds(0..4), &config, &scenario);

    if effort::IS_FULL {
        let cases = ["lost response", "fenced write", "retried", "discarded"];
        coverage.require(cases.map(|case| (case, 1)));
    }
}
