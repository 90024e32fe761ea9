//! Sagas with real steps, whose node dies, and whose clients ask twice.

use std::collections::BTreeMap;
use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::join_all;
use greenroom::System;
use greenroom::testkit::{self, for_seeds};
use greenroom_protocols::journal::{Disk, Journals, MemoryStorage};
use greenroom_protocols::saga::{
    Call, End, Plan, Receipts, SagaError, Sagas, Settings, StepError, What,
};
use parking_lot::Mutex;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::time::{sleep, timeout};

/// Accounts that remember, with each change, under which key it was made.
#[derive(Clone, Default)]
struct Bank(Arc<Mutex<Books>>);

#[derive(Default)]
struct Books {
    balances: BTreeMap<&'static str, i64>,
    /// What was done under each key; nothing, if it was refused.
    keys: BTreeMap<String, i64>,
}

impl Bank {
    /// Changes an account by this amount, once for each key, if there is enough on it.
    async fn change(&self, account: &'static str, by: i64, key: &str) -> Result<i64, StepError> {
        sleep(Duration::from_millis(10)).await;
        let mut books = self.0.lock();
        let Books { balances, keys } = &mut *books;
        let balance = balances.entry(account).or_default();
        let done = *keys.entry(key.to_owned()).or_insert_with(|| {
            let by = if *balance + by < 0 { 0 } else { by };
            *balance += by;
            by
        });
        match done {
            0 => Err(StepError::Refused(format!("{account} has not so much"))),
            done => Ok(done),
        }
    }

    /// Takes back what was done under a key, or refuses it for ever.
    async fn undo(&self, account: &'static str, key: &str) {
        sleep(Duration::from_millis(10)).await;
        let mut books = self.0.lock();
        let done = books.keys.insert(key.to_owned(), 0).unwrap_or_default();
        *books.balances.entry(account).or_default() -= done;
    }

    fn balance(&self, account: &'static str) -> i64 {
        let books = self.0.lock();
        books.balances.get(account).copied().unwrap_or_default()
    }
}

/// Takes from ann, gives to bob, who takes no more than 100 at a time, and tells both.
fn transfer(bank: &Bank) -> Plan<i64> {
    let [take, back, give, settle, tell] = [(); 5].map(|()| bank.clone());
    let from = move |call: Call<i64>| {
        let bank = take.clone();
        async move {
            bank.change("ann", -call.input(), &call.key().to_string())
                .await
        }
    };
    let undo = move |call: Call<i64>| {
        let bank = back.clone();
        async move {
            bank.undo("ann", &call.key().to_string()).await;
            Ok(())
        }
    };
    let to = move |call: Call<i64>| {
        let bank = give.clone();
        async move {
            assert_eq!(call.result::<i64>("take")?, Some(-call.input()));
            match *call.input() {
                101.. => Err(StepError::Refused("that is too much".to_owned())),
                amount => bank.change("bob", amount, &call.key().to_string()).await,
            }
        }
    };
    let settle = move |call: Call<i64>| {
        let bank = settle.clone();
        async move { bank.change("bob", 0, &call.key().to_string()).await }
    };
    let told = move |call: Call<i64>| {
        let bank = tell.clone();
        async move { bank.change("told", 1, &call.key().to_string()).await }
    };
    let plan = Plan::named("transfer")
        .compensatable("take", [], from, undo)
        .pivot("give", ["take"], to, settle)
        .retriable("tell", ["give"], told);
    plan.build().expect("it can be")
}

#[test]
fn transfers_are_done_once_or_undone_whenever_their_node_dies() {
    for_seeds(0..40, |seed| {
        let (bank, disk) = (Bank::default(), Disk::default());
        bank.0.lock().balances.insert("ann", 1_000);
        // At each moment of the first life, and soon after in the next one.
        for (life, millis) in [seed, seed * 7 % 20, 600_000].into_iter().enumerate() {
            let time = Duration::from_millis(millis);
            testkit::run(seed, async |system| {
                let storage = MemoryStorage::on(&disk);
                let journals = Journals::open(&system, "journals", storage).await;
                let journal = journals.expect("it opens").journal(1);
                let sagas = Sagas::open(&system, transfer(&bank), journal).await;
                let sagas = sagas.expect("it is the same plan");
                if life == 2 {
                    // What was begun comes to its end, though nobody asks for it.
                    while !sagas.in_flight().await.expect("it goes on").is_empty() {
                        sleep(Duration::from_millis(10)).await;
                    }
                    assert_eq!(bank.balance("ann") + bank.balance("bob"), 1_000);
                }
                let amounts = [50, 200, 70, 60, 5_000];
                let runs = amounts.map(|it| sagas.run(format!("transfer of {it}"), it));
                let Ok(ends) = timeout(time, join_all(runs)).await else {
                    return;
                };
                for (amount, end) in amounts.into_iter().zip(ends) {
                    let is_done = matches!(end, Ok(End::Completed));
                    assert_eq!(is_done, amount <= 100, "{amount}: {end:?}");
                }
                let left = sagas.in_flight().await.expect("it goes on");
                assert!(left.is_empty(), "{left:?}");
            });
        }
        let balances = ["ann", "bob", "told"].map(|it| bank.balance(it));
        assert_eq!(balances, [820, 180, 3]);
    });
}

#[test]
fn a_saga_goes_on_with_the_plan_with_which_it_has_begun_and_no_other() {
    let disk = Disk::default();
    let open = |step: &'static str| {
        testkit::run(1, async |system| {
            let journals = Journals::open(&system, "journals", MemoryStorage::on(&disk)).await;
            let journal = journals.expect("it opens").journal(1);
            let never = async |_| std::future::pending::<Result<(), StepError>>().await;
            let plan = Plan::named("waits").retriable(step, [], never).build();
            let sagas = Sagas::open(&system, plan.expect("it can be"), journal).await?;
            let run = timeout(Duration::from_secs(1), sagas.run("one", ())).await;
            assert!(run.is_err(), "it has no end");
            let open = sagas.in_flight().await.expect("it goes on").into_iter();
            Ok::<_, SagaError>(open.map(|it| it.id).collect::<Vec<_>>())
        })
    };
    assert_eq!(open("a").expect("it is new"), ["one"]);
    assert_eq!(open("a").expect("it is the same"), ["one"]);
    let error = open("b").expect_err("it is another plan").to_string();
    let said = "the saga \"one\" was begun when `waits` had other steps, and has not ended";
    assert_eq!(error, said);
}

#[test]
fn sagas_end_with_their_journal_and_go_on_with_the_next() {
    crate::fatal::run(1, async |system| {
        let (bank, disk) = (Bank::default(), Disk::default());
        bank.0.lock().balances.insert("ann", 100);
        let open = async |name: &str| {
            let journals = Journals::open(&system, name, MemoryStorage::on(&disk)).await;
            let journal = journals.expect("it opens").journal(1);
            Sagas::open(&system, transfer(&bank), journal).await
        };
        let sagas = open("first").await.expect("it is empty");
        disk.fail(false);
        let ended = sagas.run("one", 30).await;
        assert!(matches!(ended, Err(SagaError::Ended)), "{ended:?}");
        let again = open("second").await.expect("it works again");
        assert_eq!(again.run("one", 30).await.ok(), Some(End::Completed));
        assert_eq!(bank.balance("ann"), 70);
    });
}

async fn open<I>(system: &System, disk: &Disk, plan: Plan<I>) -> Result<Sagas<I>, SagaError>
where
    I: Serialize + DeserializeOwned + Send + Sync + 'static,
{
    let name = format!("journals-{:x}", system.random());
    let journals = Journals::open(system, name, MemoryStorage::on(disk)).await;
    Sagas::open(system, plan, journals.expect("it opens").journal(1)).await
}

async fn done(_: Call<u8>) -> Result<(), StepError> {
    Ok(())
}

async fn never(_: Call<u8>) -> Result<(), StepError> {
    std::future::pending().await
}

#[test]
fn a_saga_that_is_cancelled_is_undone_and_its_history_says_so() {
    testkit::run(1, async |system| {
        let plan = Plan::named("trip")
            .compensatable("hotel", [], done, done)
            .compensatable("flight", ["hotel"], never, done);
        let plan = plan.build().expect("it can be");
        let sagas = open(&system, &Disk::default(), plan)
            .await
            .expect("it is new");
        let run = timeout(Duration::from_secs(1), sagas.run("ann's", 1)).await;
        assert!(run.is_err(), "it has no end");
        assert!(sagas.cancel("ann's").await.expect("it is there"));
        assert_eq!(sagas.run("ann's", 1).await.ok(), Some(End::Compensated));
        assert!(
            !sagas.cancel("ann's").await.expect("it is there"),
            "it has ended"
        );
        let history = sagas.history("ann's").await.expect("it is there");
        let history = history.expect("it is known").into_iter().map(|it| it.what);
        let (hotel, flight) = (|| "hotel".to_owned(), || "flight".to_owned());
        let all = [
            What::Begun(hotel()),
            What::Done(hotel()),
            What::Begun(flight()),
            What::Cancelled,
            What::Back,
            What::Undone(flight()),
            What::Undone(hotel()),
            What::Ended(End::Compensated),
        ];
        assert_eq!(history.collect::<Vec<_>>(), all);
        assert_eq!(sagas.history("bob's").await.expect("it is there"), None);
    });
}

#[test]
fn older_sagas_go_on_with_the_plan_that_they_were_begun_with() {
    let disk = Disk::default();
    let old = || Plan::named("trip").compensatable("hotel", [], never, done);
    let old = || old().build().expect("it can be");
    testkit::run(1, async |system| {
        let sagas = open(&system, &disk, old()).await.expect("it is new");
        let run = timeout(Duration::from_secs(1), sagas.run("ann's", 1)).await;
        assert!(run.is_err(), "it has no end");
    });
    testkit::run(2, async |system| {
        let new = Plan::named("trip").retriable("payment", [], done);
        let new = new.build().expect("it can be").after(old());
        let sagas = open(&system, &disk, new).await.expect("it knows both");
        let open = sagas.in_flight().await.expect("it goes on");
        assert_eq!(open[0].id, "ann's");
        assert!(sagas.cancel("ann's").await.expect("it is there"));
        assert_eq!(sagas.run("ann's", 1).await.ok(), Some(End::Compensated));
        assert_eq!(sagas.run("bob's", 1).await.ok(), Some(End::Completed));
    });
}

#[test]
fn a_part_is_done_and_undone_with_the_rest() {
    testkit::run(1, async |system| {
        let done: Arc<Mutex<Vec<String>>> = Arc::default();
        let did = |what: &'static str| {
            let done = Arc::clone(&done);
            move |call: Call<usize>| {
                done.lock()
                    .push(format!("{what} {} {}", call.key().step, call.input()));
                ready(Ok::<_, StepError>(()))
            }
        };
        let seats = async |call: Call<usize>| {
            assert_eq!(
                call.result::<()>("flight"),
                Ok(Some(())),
                "it is of the same part"
            );
            Ok(())
        };
        let travel = Plan::<usize>::named("travel")
            .compensatable("flight", [], did("book"), did("cancel"))
            .compensatable("seats", ["flight"], seats, did("cancel"));
        let travel = travel.build().expect("it can be");
        let refuse = async |_| Err::<(), _>(StepError::Refused("no".to_owned()));
        let trip = Plan::<String>::named("trip")
            .part("travel", [], travel, String::len)
            .pivot("payment", ["travel"], refuse, refuse);
        let trip = trip.build().expect("it can be");
        let sagas = open(&system, &Disk::default(), trip)
            .await
            .expect("it is new");
        let end = sagas.run("one", "ann".to_owned()).await;
        assert_eq!(end.ok(), Some(End::Compensated));
        let all = [
            "book travel/flight 3",
            "cancel travel/seats 3",
            "cancel travel/flight 3",
        ];
        assert_eq!(*done.lock(), all);
    });
}

/// Has rooms, and remembers what it has done.
#[derive(Default)]
struct Hotel {
    booked: u32,
    receipts: Receipts<u32>,
}

#[test]
fn an_executor_that_another_one_has_replaced_does_nothing_more() {
    testkit::run(1, async |system| {
        let (disk, hotel) = (
            Disk::default(),
            Arc::new(tokio::sync::Mutex::new(Hotel::default())),
        );
        let plan = |time| {
            let hotel = Arc::clone(&hotel);
            let wait = move |_: Call<u8>| sleep(time).map(Ok::<_, StepError>);
            let book = move |call: Call<u8>| {
                let hotel = Arc::clone(&hotel);
                async move {
                    let Hotel { booked, receipts } = &mut *hotel.lock().await;
                    let book = async {
                        *booked += 1;
                        Ok(*booked)
                    };
                    Ok::<_, StepError>(receipts.perform(call.key(), book).await?)
                }
            };
            let plan = Plan::named("trip").compensatable("wait", [], wait, done);
            plan.retriable("book", ["wait"], book)
                .build()
                .expect("it can be")
        };
        let first = open(&system, &disk, plan(Duration::from_secs(5)))
            .await
            .expect("it is new");
        let begun = timeout(Duration::from_secs(1), first.run("ann's", 1)).await;
        assert!(begun.is_err(), "it takes longer");
        // The first one has not noticed, and goes on.
        let other = System::new("other");
        let second = open(&other, &disk, plan(Duration::ZERO))
            .await
            .expect("it is the same plan");
        assert_eq!(second.run("ann's", 1).await.ok(), Some(End::Completed));
        let late = timeout(Duration::from_secs(60), first.run("ann's", 1)).await;
        assert!(late.is_err(), "it was served: {late:?}");
        assert_eq!(hotel.lock().await.booked, 1);
    });
}

#[test]
fn a_step_that_can_not_be_undone_waits_for_somebody_and_one_that_panics_is_undone() {
    testkit::run(1, async |system| {
        let is_repaired = Arc::new(Mutex::new(false));
        let repaired = Arc::clone(&is_repaired);
        let undo = move |_: Call<u8>| {
            ready(match *repaired.lock() {
                true => Ok(()),
                false => Err(StepError::Unknown("the hotel is closed".to_owned())),
            })
        };
        let panics = |_: Call<u8>| -> std::future::Ready<Result<(), StepError>> {
            panic!("there is no flight")
        };
        let settings = Settings {
            attempts: 2,
            undo: 2,
            ..Settings::default()
        };
        let plan = Plan::named("trip")
            .settings(settings)
            .compensatable("hotel", [], done, undo)
            .compensatable("flight", ["hotel"], panics, done);
        let plan = plan.build().expect("it can be");
        let sagas = open(&system, &Disk::default(), plan)
            .await
            .expect("it is new");
        let run = timeout(Duration::from_secs(10), sagas.run("ann's", 1)).await;
        assert!(run.is_err(), "it has no end");
        let open = sagas.in_flight().await.expect("it is there");
        assert_eq!(open[0].stuck, ["hotel"]);
        *is_repaired.lock() = true;
        assert!(sagas.resume("ann's").await.expect("it is there"));
        assert_eq!(sagas.run("ann's", 1).await.ok(), Some(End::Compensated));
        let other = sagas.run("ann's", 2).await;
        assert!(matches!(other, Err(SagaError::Taken)), "{other:?}");
    });
}
