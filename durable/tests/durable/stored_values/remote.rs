//! The types and schema changes of `cases`, sent in messages between two releases.

use greenroom::prelude::*;
use greenroom::remote::Node;
use greenroom::testkit::{self, MemoryNetwork};
use serde::{Deserialize, Serialize};

use super::cases::{New, Old, cases, unstorable};

/// A message with references that serde buffers and deserializes out of order.
#[derive(Serialize, Deserialize)]
#[serde(tag = "type")]
enum Request {
    Route {
        #[serde(flatten)]
        first: Callback,
        target: ActorRef<OldBankMsg>,
    },
}

#[derive(Serialize, Deserialize)]
struct Callback {
    reply: Reply<String>,
}

struct OldBank;

#[actor(remote = "test/bank@1")]
impl OldBank {
    #[message]
    fn describe(&self, value: Old) -> String {
        format!("{value:?}")
    }

    #[message]
    fn pay(&self, from: char, to: char) -> String {
        format!("{from} pays {to}")
    }

    #[message]
    fn route(&self, _request: Request) {}
}

struct NewBank;

#[actor(remote = "test/bank@1")]
impl NewBank {
    #[message]
    fn pay(&self, to: char, from: char, fee: Option<u8>) -> String {
        format!("{from} pays {to}, fee {fee:?}")
    }

    #[message]
    fn describe(&self, value: New) -> String {
        format!("{value:?}")
    }

    #[message]
    async fn route(&mut self, request: Request) -> ActorResult {
        let Request::Route { first, target } = request;
        first.reply.send(target.pay('c', 'd').await?);
        Ok(())
    }
}

#[test]
fn every_type_and_schema_change_arrives_intact_or_is_refused() {
    testkit::run(1, async |old| {
        let network = MemoryNetwork::default();
        let new = System::new("new");
        let server = Node::builder("new", "new")
            .with_network(&network)
            .start(&new)
            .await?;
        server.publish("bank", &new.spawn("bank", || NewBank).await?);

        let client = Node::builder("old", "old")
            .with_network(&network)
            .start(&old)
            .await?;

        let bank = client
            .connect("new")
            .await?
            .lookup::<OldBankMsg>("bank")
            .await?;

        let refused = unstorable().map(|(value, cause)| (value, Err(cause)));
        for (value, expected) in cases().into_iter().chain(refused) {
            match (bank.describe(value).await, expected) {
                (Ok(received), Ok(expected)) => assert_eq!(received, format!("{expected:?}")),
                (Err(AskError::Unprocessable), Err(_)) => {}
                other => panic!("{other:?}"),
            }
        }

        assert_eq!(bank.pay('a', 'b').await?, "a pays b, fee None");

        let target = old.spawn("bank", || OldBank).await?;
        let route = |reply| {
            OldBankMsg::Route(Request::Route {
                first: Callback { reply },
                target,
            })
        };
        assert_eq!(bank.ask(route).await?, "c pays d");

        Ok::<_, Failure>(())
    })
    .unwrap();
}
