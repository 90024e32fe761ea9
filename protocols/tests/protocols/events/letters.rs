//! Money that accounts send each other: none is lost, and none comes twice.

use std::sync::Arc;
use std::time::Duration;

use greenroom::prelude::*;
use greenroom::{Entities, System, testkit};
use greenroom_protocols::events::{EventSourced, Journaled, Letter, LocalEvents, Mail, Post};
use greenroom_protocols::journal::{Disk, Journals, MemoryStorage};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Balance(pub(crate) i64);

impl EventSourced for Balance {
    type Event = i64;

    fn apply(&mut self, change: &i64) {
        self.0 += change;
    }
}

pub(crate) struct Account {
    pub(crate) balance: Journaled<Balance>,
}

#[actor(pub(crate), remote = "test/sender@1")]
impl Account {
    #[started]
    async fn load(&mut self) -> ActorResult {
        Ok(self.balance.load().await?)
    }

    #[message]
    fn balance(&mut self) -> i64 {
        self.balance.state().map_or(0, |it| it.0)
    }

    #[message]
    async fn send(&mut self, to: u32, amount: i64, reply: Reply<()>) -> ActorResult {
        let mail = Mail::default().tell("accounts", &to, &amount);
        self.balance.append_with(-amount, mail).await?;
        reply.send(());
        Ok(())
    }

    #[message]
    async fn receive(&mut self, letter: Letter) -> ActorResult {
        let amount = letter.read()?;
        self.balance
            .append_with(amount, Mail::taking(&letter))
            .await?;
        Ok(())
    }
}

#[test]
fn what_is_sent_and_received_is_told_to_a_test() {
    testkit::run(1, async |_| {
        let (balance, events) = Journaled::given([50]);
        let mut account = Account { balance };
        // As it is when its actor starts.
        account.load().await.expect("it is there");
        assert_eq!(account.balance.state(), Ok(&Balance(50)));
        let letter = events.letter(&20_i64);
        account.receive(letter).await.expect("it is a number");
        assert_eq!(events.happened(), [20]);
        let mail = Mail::default().tell("accounts", "bea", &70_i64);
        account
            .balance
            .append_with(-70, mail)
            .await
            .expect("it is noted");
        assert_eq!(
            events.told::<i64>(),
            [("accounts".to_owned(), "bea".to_owned(), 70)]
        );
        let illegible = events.letter(&"a text".to_owned());
        assert!(account.receive(illegible).await.is_err());
    });
}

async fn open(system: &System, disk: &Disk) -> Entities<u32, AccountMsg> {
    let journals = Journals::open(system, "journals", MemoryStorage::on(disk)).await;
    let store = Arc::new(LocalEvents::new(&journals.expect("it opens"), "accounts"));
    let own = Arc::clone(&store);
    let accounts = system.entities("accounts", move |number: &u32| Account {
        balance: Journaled::local(&own, number),
    });
    let accounts = accounts.await.expect("the name is free");
    let post = Post::of(&store, &accounts, AccountMsg::Receive);
    post.start(system, "post").await.expect("the name is free");
    accounts
}

#[test]
fn money_arrives_once_whoever_fails_and_also_after_a_restart() {
    testkit::run(1, async |system| {
        let disk = Disk::default();
        let first = System::new("first");
        let accounts = open(&first, &disk).await;
        let account = |number: u32| accounts.get(&number).expect("the system is there");
        for nth in 0..200 {
            account(nth % 7)
                .send(nth % 5, 1)
                .await
                .expect("it is there");
            if nth % 3 == 0 {
                // With letters that it was about to take.
                account(nth % 5).kill();
            }
            sleep(Duration::from_millis(10)).await;
        }
        // What is under way is brought by the next one.
        first.shutdown().await.expect("it ends");
        let accounts = open(&system, &disk).await;
        sleep(Duration::from_secs(30)).await;
        for number in 0..7 {
            let expected =
                (0..200).map(|nth| i64::from(nth % 5 == number) - i64::from(nth % 7 == number));
            let account = accounts.get(&number).expect("the system is there");
            let balance = account.balance().await.expect("it answers");
            assert_eq!(balance, expected.sum::<i64>(), "account {number}");
        }
    });
}

/// Hears numbers, and takes its time.
struct Clerk {
    heard: Journaled<Heard>,
}

#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
struct Heard(Vec<u32>);

impl EventSourced for Heard {
    type Event = u32;

    fn apply(&mut self, number: &u32) {
        self.0.push(*number);
    }
}

#[actor]
impl Clerk {
    #[started]
    async fn load(&mut self) -> ActorResult {
        Ok(self.heard.load().await?)
    }

    #[message]
    async fn hear(&mut self, letter: Letter) -> ActorResult {
        sleep(Duration::from_millis(1)).await;
        let mail = Mail::taking(&letter);
        self.heard.append_with(letter.read()?, mail).await?;
        Ok(())
    }
}

#[test]
fn letters_of_one_come_in_their_order_also_to_who_has_no_room() {
    testkit::run(1, async |system| {
        let journals = Journals::open(&system, "journals", MemoryStorage::default()).await;
        let store = Arc::new(LocalEvents::new(&journals.expect("it opens"), "clerks"));
        let mut writer = Journaled::<Heard>::local(&store, "writer");
        writer.load().await.expect("there is nothing yet");
        // More than a mailbox has room for.
        for number in 0..3_000 {
            let mail = Mail::default().tell("clerks", "reader", &number);
            writer.append_with(number, mail).await.expect("it is kept");
        }
        let own = Arc::clone(&store);
        let clerks = system.entities("clerks", move |name: &String| Clerk {
            heard: Journaled::local(&own, name),
        });
        let clerks = clerks.await.expect("the name is free");
        let post = Post::of(&store, &clerks, ClerkMsg::Hear);
        post.start(&system, "post").await.expect("the name is free");
        sleep(Duration::from_secs(60)).await;
        let mut reader = Journaled::<Heard>::local(&store, "reader");
        reader.load().await.expect("it can be read");
        assert_eq!(reader.state(), Ok(&Heard((0..3_000).collect())));
    });
}
