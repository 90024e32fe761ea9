//! Accounts that pay each other while everything goes wrong.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use greenroom::prelude::*;
use greenroom::remote::NodeBuilder;
use greenroom::testkit::{Cluster, for_seeds, run_cluster};
use greenroom::{Entities, System};
use greenroom_protocols::entities::Shards;
use greenroom_protocols::events::{
    EventSourced, EventStore, Journaled, Letter, Mail, Post, ReplicatedEvents,
};
use greenroom_protocols::journal::{Disk, Journals, MemoryStorage};
use greenroom_protocols::log::{Duty, Log};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep, timeout};

use super::bank::NODES;

#[derive(Default, Serialize, Deserialize)]
struct Balance {
    cents: i64,
    /// How often it has paid.
    paid: u32,
}

impl EventSourced for Balance {
    type Event = i64;

    fn apply(&mut self, change: &i64) {
        self.cents += change;
        self.paid += u32::from(*change < 0);
    }
}

struct Account {
    balance: Journaled<Balance>,
}

#[actor(remote = "test/payer@1")]
impl Account {
    #[started]
    async fn load(&mut self) -> ActorResult {
        Ok(self.balance.load().await?)
    }

    #[message]
    fn balance(&mut self, reply: Reply<i64>) -> ActorResult {
        reply.send(self.balance.state()?.cents);
        Ok(())
    }

    /// Says how often it has paid by then.
    #[message]
    async fn pay(&mut self, to: u32, amount: i64, reply: Reply<u32>) -> ActorResult {
        let mail = Mail::default().tell("accounts", &to, &amount);
        reply.send(self.balance.append_with(-amount, mail).await?.paid);
        Ok(())
    }

    #[message]
    async fn receive(&mut self, letter: Letter) -> ActorResult {
        let mail = Mail::taking(&letter);
        self.balance.append_with(letter.read()?, mail).await?;
        Ok(())
    }
}

type Accounts = (Entities<u32, AccountMsg>, Arc<ReplicatedEvents>);
type Bank = Rc<RefCell<BTreeMap<&'static str, Accounts>>>;

async fn start(cluster: &Cluster, name: &'static str, bank: &Bank) {
    let (bank, disk) = (Rc::clone(bank), Disk::default());
    let start = async move |system: System, node: NodeBuilder| {
        let node = node.start(&system).await.expect("a node starts");
        let journals = Journals::open(&system, "journals", MemoryStorage::on(&disk)).await;
        let journals = journals.expect("it opens");
        let (mut table, mut events) = (Log::of(&node, "table"), Log::of(&node, "events"));
        for name in NODES {
            table = table.member(name.parse().expect("a name"), Duty::Voter, name);
            events = events.member(name.parse().expect("a name"), Duty::Voter, name);
        }
        let table = table.start(&system, journals.journal(1)).await;
        let events = events.start(&system, journals.journal(2)).await;
        let shards = Shards::of(&node, "shards").log(&table.expect("it begins"));
        let shards = shards.start(&system).await.expect("it begins");
        let store = Arc::new(ReplicatedEvents::new(
            &events.expect("it begins"),
            "accounts",
        ));
        let own = Arc::clone(&store);
        let accounts = shards.entities("accounts", move |number: &u32, seat| Account {
            balance: Journaled::new(&own, number, seat),
        });
        let accounts = accounts.await.expect("the name is free");
        let mut post = Post::of(&store, &accounts, AccountMsg::Receive);
        if name != "ann" {
            // She brings what others bring, too.
            post = post.shards(&shards);
        }
        post.start(&system, "post").await.expect("the name is free");
        bank.borrow_mut().insert(name, (accounts, store));
    };
    cluster.start(name, start).await;
}

#[test]
fn no_payment_is_lost_or_comes_twice_in_any_storm() {
    for_seeds(0..4, |seed| {
        run_cluster(seed, async |cluster| {
            let bank = Bank::default();
            futures::future::join_all(NODES.map(|name| start(cluster, name, &bank))).await;
            let of = |name: &'static str| bank.borrow()[name].clone();
            let (begun, paid) = (Instant::now(), RefCell::new(BTreeSet::new()));
            let client = async |name: &'static str| {
                for nth in 0.. {
                    if begun.elapsed() > Duration::from_secs(60) {
                        break;
                    }
                    // Not if its node was killed.
                    if let Ok(account) = of(name).0.get(&(nth % 11))
                        && let Ok(number) = account.pay(nth % 7, 1).await
                    {
                        let is_new = paid.borrow_mut().insert((nth % 11, number));
                        assert!(is_new, "a payment that was acknowledged is forgotten");
                    }
                    sleep(Duration::from_millis(50)).await;
                }
            };
            let clients = futures::future::join_all(NODES.map(client));
            let storm = cluster.storm(Duration::from_secs(60), &NODES[..2]);
            futures::future::join(storm, clients).await;
            let paid = paid.borrow().len();
            assert!(paid > 50, "only {paid} payments in a minute");

            let (accounts, store) = of("cal");
            let all_arrive = async {
                while store.letters(None).await.is_ok_and(|it| !it.is_empty()) {
                    sleep(Duration::from_millis(100)).await;
                }
            };
            let most = Duration::from_secs(60);
            timeout(most, all_arrive)
                .await
                .expect("each letter is taken");
            let mut sum = 0;
            for number in 0..11 {
                let account = accounts.get(&number).expect("the system is there");
                sum += account.balance().await.expect("it answers");
            }
            assert_eq!(sum, 0, "somebody has more than others have paid");
        });
    });
}
