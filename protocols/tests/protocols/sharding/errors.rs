//! Sharded entities that fail to start, receive oversized messages or have invalid keys.

use std::fmt;
use std::num::ParseIntError;
use std::str::FromStr;

use greenroom::EntityError;
use greenroom::prelude::*;
use greenroom::testkit::run_cluster;

use super::bank::{NODES, Nodes};

struct FailsIfOdd(u32);

#[actor(remote = "test/cursed@1")]
impl FailsIfOdd {
    #[started]
    fn on_start(&mut self) -> ActorResult {
        match self.0 % 2 {
            0 => Ok(()),
            _ => Err(Failure::message("deliberate startup failure")),
        }
    }

    #[message]
    fn greet(&mut self) -> u32 {
        self.0
    }
}

#[test]
fn entity_that_fails_to_start_does_not_block_others() {
    run_cluster(1, async |cluster| {
        let nodes = Nodes::start(cluster).await;
        let per_node = nodes.shard_entities("cursed", |id| FailsIfOdd(*id)).await;
        let dead_letters = || {
            let counts = NODES.map(|name| nodes.node(name).system.dead_letter_counts().total());
            counts.iter().sum::<u64>()
        };
        let before = dead_letters();
        for id in 0..20 {
            for entities in &per_node {
                let result = entities.get(&id).expect("the key is valid").greet().await;
                match id % 2 {
                    0 => assert_eq!(result.expect("an even ID starts"), id),
                    _ => assert!(matches!(result, Err(AskError::Stopped)), "{result:?}"),
                }
            }
        }
        assert_eq!(
            dead_letters() - before,
            30,
            "expected one dead letter per failed ask"
        );
    });
}

struct ByteCounter;

#[actor(remote = "test/scale@1")]
impl ByteCounter {
    #[message]
    fn put(&mut self, _payload: Vec<u8>) {}

    #[message]
    fn measure(&mut self, payload: Vec<u8>) -> u64 {
        payload.len() as u64
    }
}

#[test]
fn oversized_message_does_not_block_later_messages() {
    run_cluster(1, async |cluster| {
        let nodes = Nodes::start(cluster).await;
        let per_node = nodes.shard_entities("scales", |_| ByteCounter).await;
        // Some of these entities are on remote nodes.
        let mut refused = 0;
        for id in 0..20 {
            let entity = per_node[0].get(&id).expect("the key is valid");
            // A message that was buffered becomes a dead letter instead.
            let result = entity.put(vec![0; (4 << 20) + 1]).await;
            refused += u64::from(matches!(result, Err(SendError::Unprocessable(_))));
            assert_eq!(
                entity.measure(vec![0; 7]).await.expect("the actor replies"),
                7
            );
        }
        let dead_letters = nodes.node(NODES[0]).system.dead_letter_counts();
        assert!(
            (1..20).contains(&(refused + dead_letters.total())),
            "{dead_letters:?}"
        );
    });
}

/// A key whose `Display` output is not accepted by its `FromStr`.
#[derive(Clone, PartialEq)]
struct UnparsableKey(u32);

impl fmt::Display for UnparsableKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "number {}", self.0)
    }
}

impl FromStr for UnparsableKey {
    type Err = ParseIntError;

    fn from_str(text: &str) -> Result<Self, ParseIntError> {
        text.parse().map(Self)
    }
}

#[test]
fn unparsable_entity_key_is_reported_as_an_error() {
    run_cluster(1, async |cluster| {
        let nodes = Nodes::start(cluster).await;
        let sharding = nodes.node("ann").sharding;
        let entities = sharding.entities("cursed", |id: &UnparsableKey, _| FailsIfOdd(id.0));
        let entities = entities.await.expect("the name is free");
        let error = entities
            .get(&UnparsableKey(2))
            .expect_err("the key is refused")
            .to_string();
        assert!(error.contains(r#""number 2" does not parse"#), "{error}");
    });
}

/// A key whose text is ambiguous if a part contains the separator.
#[derive(Clone, PartialEq)]
struct PairKey(String, String);

impl fmt::Display for PairKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.0, self.1)
    }
}

impl FromStr for PairKey {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let (first, second) = text.split_once('-').ok_or(())?;
        Ok(Self(first.into(), second.into()))
    }
}

#[test]
fn key_with_the_text_of_another_key_is_refused() {
    run_cluster(1, async |cluster| {
        let nodes = Nodes::start(cluster).await;
        let mut per_node = Vec::new();
        for name in NODES {
            let sharding = nodes.node(name).sharding;
            let entities = sharding.entities("pairs", |_: &PairKey, _| ByteCounter);
            per_node.push(entities.await.expect("the name is free"));
        }
        let entity = per_node[0].get(&PairKey("a".into(), "b-c".into()));
        let entity = entity.expect("the key round-trips");
        assert_eq!(
            entity.measure(vec![0; 7]).await.expect("the actor replies"),
            7
        );
        // Refused both where an entity with this text is already known, and where it is not.
        for entities in &per_node {
            let result = entities.get(&PairKey("a-b".into(), "c".into()));
            let Err(EntityError::KeyRejected(error)) = result else {
                panic!("the key was not refused: {result:?}");
            };
            for part in ["PairKey", r#""a-b-c""#, "make `FromStr` the inverse"] {
                assert!(error.contains(part), "{error}");
            }
        }
    });
}
