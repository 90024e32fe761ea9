//! The transactional outbox: transfers between accounts are neither lost nor duplicated.

use std::sync::Arc;
use std::time::Duration;

use greenroom::prelude::*;
use greenroom::{Entities, System, testkit};
use greenroom_protocols::event_sourcing::{
    EventSourced, Journaled, LocalEventStore, OutboxBatch, OutboxMessage, OutboxRelay,
};
use greenroom_protocols::journal::{JournalStore, MemoryDisk, MemoryStorage};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Balance(pub(crate) i64);

impl EventSourced for Balance {
    type Event = i64;

    fn apply(&mut self, delta: &i64) {
        self.0 += delta;
    }
}

pub(crate) struct Account {
    pub(crate) balance: Journaled<Balance>,
}

#[actor(pub(crate), remote = "test/sender@1")]
impl Account {
    #[started]
    async fn load(&mut self) -> ActorResult {
        Ok(self.balance.recover().await?)
    }

    #[message]
    fn balance(&mut self) -> i64 {
        self.balance.state().map_or(0, |state| state.0)
    }

    #[message]
    async fn send(&mut self, to: u32, amount: i64, reply: Reply<()>) -> ActorResult {
        let outbox = OutboxBatch::default().send("accounts", &to, &amount);
        self.balance.append_with_outbox(-amount, outbox).await?;
        reply.send(());
        Ok(())
    }

    #[message]
    async fn receive(&mut self, message: OutboxMessage) -> ActorResult {
        let amount = message.decode()?;
        self.balance
            .append_with_outbox(amount, OutboxBatch::consuming(&message))
            .await?;
        Ok(())
    }
}

#[test]
fn test_kit_records_events_and_sent_messages() {
    testkit::run(1, async |_| {
        let (balance, kit) = Journaled::given([50]);
        let mut account = Account { balance };
        // Calls the start hook by hand, since no actor is spawned.
        account.load().await.expect("recovery succeeds");
        assert_eq!(account.balance.state(), Ok(&Balance(50)));
        let message = kit.message(&20_i64);
        account.receive(message).await.expect("the message decodes");
        assert_eq!(kit.take_events(), [20]);
        let outbox = OutboxBatch::default().send("accounts", "bea", &70_i64);
        account
            .balance
            .append_with_outbox(-70, outbox)
            .await
            .expect("the event is persisted");
        assert_eq!(
            kit.take_sent::<i64>(),
            [("accounts".to_owned(), "bea".to_owned(), 70)]
        );
        let undecodable = kit.message(&"a text".to_owned());
        assert!(account.receive(undecodable).await.is_err());
    });
}

async fn open_accounts(system: &System, disk: &MemoryDisk) -> Entities<u32, AccountMsg> {
    let journal_store =
        JournalStore::open(system, "journals", MemoryStorage::with_disk(disk)).await;
    let store = Arc::new(LocalEventStore::new(
        &journal_store.expect("the store opens"),
        "accounts",
    ));
    let entity_store = Arc::clone(&store);
    let accounts = system.entities("accounts", move |id: &u32| Account {
        balance: Journaled::local(&entity_store, id),
    });
    let accounts = accounts.await.expect("the name is free");
    let relay = OutboxRelay::new(&store, &accounts, AccountMsg::Receive);
    relay.start(system, "post").await.expect("the name is free");
    accounts
}

#[test]
fn transfers_arrive_exactly_once_despite_kills_and_restart() {
    testkit::run(1, async |system| {
        let disk = MemoryDisk::default();
        let first = System::new("first");
        let accounts = open_accounts(&first, &disk).await;
        let account = |id: u32| accounts.get(&id).expect("the system is running");
        for i in 0..200 {
            account(i % 7)
                .send(i % 5, 1)
                .await
                .expect("the transfer is accepted");
            if i % 3 == 0 {
                // Kills the receiver while it still has outbox messages to consume.
                account(i % 5).kill();
            }
            sleep(Duration::from_millis(10)).await;
        }
        // The next system must deliver the messages that are still pending.
        first.shutdown().await.expect("shutdown succeeds");
        let accounts = open_accounts(&system, &disk).await;
        sleep(Duration::from_secs(30)).await;
        for id in 0..7 {
            let expected = (0..200).map(|i| i64::from(i % 5 == id) - i64::from(i % 7 == id));
            let account = accounts.get(&id).expect("the system is running");
            let balance = account.balance().await.expect("the actor replies");
            assert_eq!(balance, expected.sum::<i64>(), "account {id}");
        }
    });
}

/// An entity that records the numbers it receives, taking 1 ms for each.
struct SlowReceiver {
    received: Journaled<Received>,
}

#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
struct Received(Vec<u32>);

impl EventSourced for Received {
    type Event = u32;

    fn apply(&mut self, number: &u32) {
        self.0.push(*number);
    }
}

#[actor]
impl SlowReceiver {
    #[started]
    async fn load(&mut self) -> ActorResult {
        Ok(self.received.recover().await?)
    }

    #[message]
    async fn receive(&mut self, message: OutboxMessage) -> ActorResult {
        sleep(Duration::from_millis(1)).await;
        let outbox = OutboxBatch::consuming(&message);
        self.received
            .append_with_outbox(message.decode()?, outbox)
            .await?;
        Ok(())
    }
}

#[test]
fn messages_of_one_sender_stay_ordered_when_the_mailbox_is_full() {
    testkit::run(1, async |system| {
        let journal_store = JournalStore::open(&system, "journals", MemoryStorage::default()).await;
        let store = Arc::new(LocalEventStore::new(
            &journal_store.expect("the store opens"),
            "receivers",
        ));
        let mut sender = Journaled::<Received>::local(&store, "writer");
        sender.recover().await.expect("an empty stream recovers");
        // Sends more messages than a mailbox can hold.
        for number in 0..3_000 {
            let outbox = OutboxBatch::default().send("receivers", "reader", &number);
            sender
                .append_with_outbox(number, outbox)
                .await
                .expect("the event is persisted");
        }
        let entity_store = Arc::clone(&store);
        let receivers = system.entities("receivers", move |name: &String| SlowReceiver {
            received: Journaled::local(&entity_store, name),
        });
        let receivers = receivers.await.expect("the name is free");
        let relay = OutboxRelay::new(&store, &receivers, SlowReceiverMsg::Receive);
        relay
            .start(&system, "post")
            .await
            .expect("the name is free");
        sleep(Duration::from_secs(60)).await;
        let mut receiver = Journaled::<Received>::local(&store, "reader");
        receiver.recover().await.expect("recovery succeeds");
        assert_eq!(receiver.state(), Ok(&Received((0..3_000).collect())));
    });
}
