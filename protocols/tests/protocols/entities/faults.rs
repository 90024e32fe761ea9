//! Entities that can't be what they should.

use std::fmt;
use std::num::ParseIntError;
use std::str::FromStr;

use greenroom::prelude::*;
use greenroom::testkit::run_cluster;

use super::bank::{NODES, Nodes};

struct Cursed(u32);

#[actor(remote = "test/cursed@1")]
impl Cursed {
    #[started]
    fn begin(&mut self) -> ActorResult {
        match self.0 % 2 {
            0 => Ok(()),
            _ => Err(Failure::message("it never starts")),
        }
    }

    #[message]
    fn greet(&mut self) -> u32 {
        self.0
    }
}

#[test]
fn one_that_fails_at_each_start_says_so_and_holds_up_nobody() {
    run_cluster(1, async |cluster| {
        let nodes = Nodes::start(cluster).await;
        let all = nodes.spread("cursed", |number| Cursed(*number)).await;
        let lost = || {
            let lost = NODES.map(|name| nodes.of(name).system.dead_letter_counts().total());
            lost.iter().sum::<u64>()
        };
        let before = lost();
        for number in 0..20 {
            for cursed in &all {
                let greeted = cursed.get(&number).expect("a short key").greet().await;
                match number % 2 {
                    0 => assert_eq!(greeted.expect("it starts"), number),
                    _ => assert!(matches!(greeted, Err(AskError::NoReply)), "{greeted:?}"),
                }
            }
        }
        assert_eq!(lost() - before, 30, "each greeting is counted");
    });
}

struct Scale;

#[actor(remote = "test/scale@1")]
impl Scale {
    #[message]
    fn put(&mut self, _load: Vec<u8>) {}

    #[message]
    fn weigh(&mut self, load: Vec<u8>) -> u64 {
        load.len() as u64
    }
}

#[test]
fn a_message_that_no_node_takes_holds_up_nobody() {
    run_cluster(1, async |cluster| {
        let nodes = Nodes::start(cluster).await;
        let all = nodes.spread("scales", |_| Scale).await;
        // Some of them are at other nodes.
        for number in 0..10 {
            let scale = all[0].get(&number).expect("a short key");
            scale
                .put(vec![0; (4 << 20) + 1])
                .await
                .expect("there is room");
            assert_eq!(scale.weigh(vec![0; 7]).await.expect("it answers"), 7);
        }
        let lost = nodes.of(NODES[0]).system.dead_letter_counts();
        assert!((1..10).contains(&lost.failed), "{lost:?}");
    });
}

/// Writes itself as it can't be read.
#[derive(Clone)]
struct Odd(u32);

impl fmt::Display for Odd {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "number {}", self.0)
    }
}

impl FromStr for Odd {
    type Err = ParseIntError;

    fn from_str(text: &str) -> Result<Self, ParseIntError> {
        text.parse().map(Self)
    }
}

#[test]
fn a_key_that_its_node_can_not_read_is_a_failure_and_no_silence() {
    run_cluster(1, async |cluster| {
        let nodes = Nodes::start(cluster).await;
        let shards = nodes.of("ann").shards;
        let cursed = shards.entities("cursed", |number: &Odd, _| Cursed(number.0));
        let cursed = cursed.await.expect("the name is free");
        let greeted = cursed.get(&Odd(2)).expect("a short key").greet().await;
        let error = greeted.expect_err("nobody can be greeted").to_string();
        assert!(error.contains(r#""number 2" is for nobody"#), "{error}");
    });
}
