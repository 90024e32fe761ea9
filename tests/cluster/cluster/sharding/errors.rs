//! Sharded actors that fail to start, receive messages that they cannot take, or have invalid
//! keys.

use std::fmt;
use std::num::ParseIntError;
use std::str::FromStr;
use std::time::Duration;

use greenroom::prelude::*;
use greenroom::testkit::SimulatedCluster;
use greenroom::{KeyedActorError, KeyedActors};
use tokio::time::sleep;

use crate::shop::{assert_contains, simulation};

const SECOND: Duration = Duration::from_secs(1);

/// Returns the number of dead letters on all three nodes, once the shards have stopped moving.
async fn dead_letters<T: 'static>(sim: &SimulatedCluster<T>) -> u64 {
    sleep(2 * SECOND).await;
    let mut total = 0;
    for node in 0..3 {
        let cluster = sim.cluster(node).await;
        total += cluster.system().dead_letter_counts().total();
    }

    total
}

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
fn actor_that_fails_to_start_does_not_block_others() {
    let setup = async |cluster: Cluster| {
        let actors = cluster.sharded_actors("cursed", |id: &u32, _| FailsIfOdd(*id));
        actors.await.expect("the name is free")
    };

    let nodes = simulation(3, setup);
    nodes.run(0..1, async |sim| {
        let before = dead_letters(sim).await;
        for id in 0..20_u32 {
            for node in 0..3 {
                let actor = sim.node(node).await.get(&id).expect("the key is valid");
                let result = actor.greet().await;
                match id % 2 {
                    0 => assert_eq!(result.expect("an even ID starts"), id),
                    _ => assert!(matches!(result, Err(AskError::Stopped)), "{result:?}"),
                }
            }
        }

        let added = dead_letters(sim).await - before;
        assert_eq!(added, 30, "expected one dead letter per failed ask");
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
    let setup = async |cluster: Cluster| {
        let actors = match cluster.node().name() {
            "n0" => cluster.sharded_client("scales").await,
            _ => {
                cluster
                    .sharded_actors("scales", |_: &u32, _| ByteCounter)
                    .await
            }
        };

        let actors: KeyedActors<u32, ByteCounterMsg> = actors.expect("the name is free");
        actors
    };

    let nodes = simulation(3, setup);
    nodes.run(0..1, async |sim| {
        let before = dead_letters(sim).await;
        let actor = sim.node(0).await.get(&0).expect("the key is valid");
        let mut refused = 0;
        for _ in 0..2 {
            // A message that was buffered becomes a dead letter instead.
            let result = actor.put(vec![0; (4 << 20) + 1]).await;
            refused += u64::from(matches!(result, Err(SendError::Unprocessable(_))));
            assert_eq!(actor.measure(vec![0; 7]).await.unwrap(), 7);
        }

        let reported = refused + dead_letters(sim).await - before;
        assert!(reported >= 2, "expected both losses to be reported");
    });
}

#[test]
fn message_type_mismatch_between_nodes_is_reported() {
    let setup = async |cluster: Cluster| {
        if cluster.node().name() != "n0" {
            let others = cluster
                .sharded_actors("staff", |_: &u32, _| ByteCounter)
                .await;
            others.expect("the name is free");
            return None;
        }

        let greeters = cluster
            .sharded_actors("staff", |_: &u32, _| FailsIfOdd(0))
            .await;
        Some(greeters.expect("the name is free"))
    };

    let nodes = simulation(3, setup);
    nodes.run(0..1, async |sim| {
        sleep(2 * SECOND).await;
        let greeters = (*sim.node(0).await).clone().unwrap();
        let mut errors = Vec::new();
        for id in 0..20_u32 {
            let result = greeters.get(&id).unwrap().greet().await;
            errors.extend(result.err().map(|error| error.to_string()));
        }

        assert!((1..20).contains(&errors.len()), "some should be local");
        for error in &errors {
            assert_contains(error, &["test/scale@1"]);
        }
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
fn unparsable_actor_key_is_reported_as_an_error() {
    let setup = async |cluster: Cluster| {
        let actors = cluster.sharded_actors("cursed", |id: &UnparsableKey, _| FailsIfOdd(id.0));
        actors.await.expect("the name is free")
    };
    let nodes = simulation(1, setup);
    nodes.run(0..1, async |sim| {
        let error = sim.node(0).await.get(&UnparsableKey(2)).unwrap_err();
        assert_contains(&error.to_string(), &[r#""number 2" does not parse"#]);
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
    let setup = async |cluster: Cluster| {
        let actors = cluster.sharded_actors("pairs", |_: &PairKey, _| ByteCounter);
        actors.await.expect("the name is free")
    };

    let nodes = simulation(1, setup);
    nodes.run(0..1, async |sim| {
        let actors = sim.node(0).await;
        // Refused both before and after an actor with this text is known.
        for _ in 0..2 {
            let result = actors.get(&PairKey("a-b".into(), "c".into()));
            let Err(KeyedActorError::KeyRejected(error)) = result else {
                panic!("the key was not refused: {result:?}");
            };

            let parts = ["PairKey", r#""a-b-c""#, "make `FromStr` the inverse"];
            assert_contains(&error, &parts);

            let actor = actors.get(&PairKey("a".into(), "b-c".into())).unwrap();
            assert_eq!(actor.measure(vec![0; 7]).await.unwrap(), 7);
        }
    });
}
