//! Orchestrated sagas with real steps, under crashes and duplicate requests.

use std::collections::BTreeMap;
use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::join_all;
use greenroom::System;
use greenroom::testkit::{self, for_seeds};
use greenroom_protocols::journal::{JournalStore, MemoryDisk, MemoryStorage, RecordKey};
use greenroom_protocols::saga::{
    HistoryEventKind, IdempotencyTable, Orchestrator, SagaConfig, SagaDefinition, SagaError,
    SagaOutcome, StepContext, StepError,
};
use parking_lot::Mutex;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::time::{sleep, timeout};

/// A set of accounts that records the idempotency key of each change.
#[derive(Clone, Default)]
struct Bank(Arc<Mutex<BankState>>);

#[derive(Default)]
struct BankState {
    balances: BTreeMap<&'static str, i64>,
    /// The amount applied under each idempotency key, or zero if the change was refused.
    applied: BTreeMap<String, i64>,
}

impl Bank {
    /// Adds `delta` to `account` at most once per `key`. Refuses if the funds are insufficient.
    async fn adjust(&self, account: &'static str, delta: i64, key: &str) -> Result<i64, StepError> {
        sleep(Duration::from_millis(10)).await;
        let mut state = self.0.lock();
        let BankState { balances, applied } = &mut *state;
        let balance = balances.entry(account).or_default();
        let applied_delta = *applied.entry(key.to_owned()).or_insert_with(|| {
            let delta = if *balance + delta < 0 { 0 } else { delta };
            *balance += delta;
            delta
        });
        match applied_delta {
            0 => Err(StepError::Refused(format!(
                "{account} has too little money"
            ))),
            applied_delta => Ok(applied_delta),
        }
    }

    /// Reverts the change made under `key`, and refuses any later change under that key.
    async fn compensate(&self, account: &'static str, key: &str) {
        sleep(Duration::from_millis(10)).await;
        let mut state = self.0.lock();
        let applied_delta = state.applied.insert(key.to_owned(), 0).unwrap_or_default();
        *state.balances.entry(account).or_default() -= applied_delta;
    }

    fn balance(&self, account: &'static str) -> i64 {
        let state = self.0.lock();
        state.balances.get(account).copied().unwrap_or_default()
    }
}

/// Defines a saga that debits ann, credits bob (at most 100 per transfer) and sends a notification.
fn transfer_definition(bank: &Bank) -> SagaDefinition<i64> {
    let [
        debit_bank,
        refund_bank,
        credit_bank,
        resolve_bank,
        notify_bank,
    ] = [(); 5].map(|()| bank.clone());
    let debit = move |ctx: StepContext<i64>| {
        let bank = debit_bank.clone();
        async move {
            bank.adjust("ann", -ctx.input(), &ctx.idempotency_key().to_string())
                .await
        }
    };
    let compensate = move |ctx: StepContext<i64>| {
        let bank = refund_bank.clone();
        async move {
            bank.compensate("ann", &ctx.idempotency_key().to_string())
                .await;
            Ok(())
        }
    };
    let credit = move |ctx: StepContext<i64>| {
        let bank = credit_bank.clone();
        async move {
            assert_eq!(ctx.output_of::<i64>("take")?, Some(-ctx.input()));
            match *ctx.input() {
                101.. => Err(StepError::Refused("amount exceeds the limit".to_owned())),
                amount => {
                    bank.adjust("bob", amount, &ctx.idempotency_key().to_string())
                        .await
                }
            }
        }
    };
    let resolve = move |ctx: StepContext<i64>| {
        let bank = resolve_bank.clone();
        async move {
            bank.adjust("bob", 0, &ctx.idempotency_key().to_string())
                .await
        }
    };
    let notify = move |ctx: StepContext<i64>| {
        let bank = notify_bank.clone();
        async move {
            bank.adjust("told", 1, &ctx.idempotency_key().to_string())
                .await
        }
    };
    let definition = SagaDefinition::builder("transfer")
        .compensatable("take", [], debit, compensate)
        .pivot("give", ["take"], credit, resolve)
        .retriable("tell", ["give"], notify);
    definition.build().expect("the definition is valid")
}

#[test]
fn transfers_complete_once_or_are_compensated_across_crashes() {
    for_seeds(0..40, |seed| {
        let (bank, disk) = (Bank::default(), MemoryDisk::default());
        bank.0.lock().balances.insert("ann", 1_000);
        // Crashes the first run after `seed` ms and the second soon after it starts. The third run
        // completes.
        for (run_index, millis) in [seed, seed * 7 % 20, 600_000].into_iter().enumerate() {
            let crash_after = Duration::from_millis(millis);
            testkit::run(seed, async |system| {
                let storage = MemoryStorage::with_disk(&disk);
                let store = JournalStore::open(&system, "journals", storage).await;
                let journal = store.expect("the store opens").journal(1);
                let orchestrator =
                    Orchestrator::open(&system, transfer_definition(&bank), journal).await;
                let orchestrator = orchestrator.expect("the definition is unchanged");
                if run_index == 2 {
                    // Recovered sagas finish without a new client request.
                    while !orchestrator
                        .in_flight()
                        .await
                        .expect("the query succeeds")
                        .is_empty()
                    {
                        sleep(Duration::from_millis(10)).await;
                    }
                    assert_eq!(bank.balance("ann") + bank.balance("bob"), 1_000);
                }
                let amounts = [50, 200, 70, 60, 5_000];
                let runs =
                    amounts.map(|amount| orchestrator.run(format!("transfer of {amount}"), amount));
                let Ok(outcomes) = timeout(crash_after, join_all(runs)).await else {
                    return;
                };
                for (amount, outcome) in amounts.into_iter().zip(outcomes) {
                    let is_completed = matches!(outcome, Ok(SagaOutcome::Completed));
                    assert_eq!(is_completed, amount <= 100, "{amount}: {outcome:?}");
                }
                let in_flight = orchestrator.in_flight().await.expect("the query succeeds");
                assert!(in_flight.is_empty(), "{in_flight:?}");
            });
        }
        let balances = ["ann", "bob", "told"].map(|account| bank.balance(account));
        assert_eq!(balances, [820, 180, 3]);
    });
}

#[test]
fn in_flight_saga_resumes_only_with_its_original_definition() {
    let disk = MemoryDisk::default();
    let open = |step: &'static str| {
        testkit::run(1, async |system| {
            let store =
                JournalStore::open(&system, "journals", MemoryStorage::with_disk(&disk)).await;
            let journal = store.expect("the store opens").journal(1);
            let hang = async |_| std::future::pending::<Result<(), StepError>>().await;
            let definition = SagaDefinition::builder("waits")
                .retriable(step, [], hang)
                .build();
            let orchestrator =
                Orchestrator::open(&system, definition.expect("valid definition"), journal).await?;
            let run = timeout(Duration::from_secs(1), orchestrator.run("one", ())).await;
            assert!(run.is_err(), "the saga should still be in flight");
            let in_flight = orchestrator
                .in_flight()
                .await
                .expect("the query succeeds")
                .into_iter();
            Ok::<_, SagaError>(in_flight.map(|saga| saga.id).collect::<Vec<_>>())
        })
    };
    assert_eq!(open("a").expect("the first open succeeds"), ["one"]);
    assert_eq!(open("a").expect("the definition is unchanged"), ["one"]);
    let error = open("b").expect_err("the definition changed").to_string();
    let expected = "cannot resume unfinished saga \"one\": the steps of `waits` have changed \
                    since it started";
    assert_eq!(error, expected);
}

#[test]
fn orchestrator_stops_on_journal_failure_and_works_after_reopen() {
    crate::fatal::run(1, async |system| {
        let (bank, disk) = (Bank::default(), MemoryDisk::default());
        bank.0.lock().balances.insert("ann", 100);
        let open = async |name: &str| {
            let store = JournalStore::open(&system, name, MemoryStorage::with_disk(&disk)).await;
            let journal = store.expect("the store opens").journal(1);
            Orchestrator::open(&system, transfer_definition(&bank), journal).await
        };
        let orchestrator = open("first").await.expect("the orchestrator opens");
        disk.fail_next_write(false);
        let result = orchestrator.run("one", 30).await;
        assert!(matches!(result, Err(SagaError::Stopped)), "{result:?}");
        let reopened = open("second").await.expect("the orchestrator reopens");
        assert_eq!(
            reopened.run("one", 30).await.ok(),
            Some(SagaOutcome::Completed)
        );
        assert_eq!(bank.balance("ann"), 70);
    });
}

async fn open<I>(
    system: &System,
    disk: &MemoryDisk,
    definition: SagaDefinition<I>,
) -> Result<Orchestrator<I>, SagaError>
where
    I: Serialize + DeserializeOwned + Send + Sync + 'static,
{
    let name = format!("journals-{:x}", system.random());
    let store = JournalStore::open(system, name, MemoryStorage::with_disk(disk)).await;
    Orchestrator::open(
        system,
        definition,
        store.expect("the store opens").journal(1),
    )
    .await
}

async fn succeed(_: StepContext<u8>) -> Result<(), StepError> {
    Ok(())
}

async fn hang(_: StepContext<u8>) -> Result<(), StepError> {
    std::future::pending().await
}

#[test]
fn history_reports_a_corrupt_record() {
    testkit::run(1, async |system| {
        let book = async |step: StepContext<u8>| match step.input() {
            0 => hang(step).await,
            _ => Ok(()),
        };
        let definition = SagaDefinition::builder("trip").compensatable("hotel", [], book, succeed);
        let disk = MemoryDisk::default();
        let orchestrator = open(&system, &disk, definition.build().unwrap())
            .await
            .unwrap();
        orchestrator.run("finished", 1).await.unwrap();
        let run = timeout(Duration::from_secs(5), orchestrator.run("running", 0));
        run.await.unwrap_err();
        for (id, keyspace) in [("running", 1), ("finished", 5)] {
            assert!(disk.flip_bit(RecordKey::new("1", keyspace, 0)));
            let history = orchestrator.history(id).await;
            assert!(matches!(history, Err(SagaError::Journal(_))), "{history:?}");
        }
    });
}

#[test]
fn cancelled_saga_is_compensated_and_recorded_in_history() {
    testkit::run(1, async |system| {
        let definition = SagaDefinition::builder("trip")
            .compensatable("hotel", [], succeed, succeed)
            .compensatable("flight", ["hotel"], hang, succeed);
        let definition = definition.build().expect("the definition is valid");
        let orchestrator = open(&system, &MemoryDisk::default(), definition)
            .await
            .expect("the orchestrator opens");
        let run = timeout(Duration::from_secs(1), orchestrator.run("ann's", 1)).await;
        assert!(run.is_err(), "the saga should still be in flight");
        assert!(orchestrator.cancel("ann's").await.expect("cancel succeeds"));
        assert_eq!(
            orchestrator.run("ann's", 1).await.ok(),
            Some(SagaOutcome::Compensated)
        );
        assert!(
            !orchestrator.cancel("ann's").await.expect("cancel succeeds"),
            "a finished saga cannot be cancelled"
        );
        let history = orchestrator.history("ann's").await.expect("history loads");
        let history = history
            .expect("the saga has a history")
            .into_iter()
            .map(|event| event.kind);
        let (hotel, flight) = (|| "hotel".to_owned(), || "flight".to_owned());
        let expected = [
            HistoryEventKind::StepStarted(hotel()),
            HistoryEventKind::StepCompleted(hotel()),
            HistoryEventKind::StepStarted(flight()),
            HistoryEventKind::Cancelled,
            HistoryEventKind::CompensationStarted,
            HistoryEventKind::StepCompensated(flight()),
            HistoryEventKind::StepCompensated(hotel()),
            HistoryEventKind::Finished(SagaOutcome::Compensated),
        ];
        assert_eq!(history.collect::<Vec<_>>(), expected);
        assert_eq!(
            orchestrator.history("bob's").await.expect("history loads"),
            None
        );
    });
}

#[test]
fn older_sagas_resume_with_the_previous_definition() {
    let disk = MemoryDisk::default();
    let old = || SagaDefinition::builder("trip").compensatable("hotel", [], hang, succeed);
    let old = || old().build().expect("the definition is valid");
    testkit::run(1, async |system| {
        let orchestrator = open(&system, &disk, old())
            .await
            .expect("the journal is empty");
        let run = timeout(Duration::from_secs(1), orchestrator.run("ann's", 1)).await;
        assert!(run.is_err(), "the saga should still be in flight");
    });
    testkit::run(2, async |system| {
        let new = SagaDefinition::builder("trip").retriable("payment", [], succeed);
        let new = new
            .build()
            .expect("valid definition")
            .with_previous_version(old());
        let orchestrator = open(&system, &disk, new)
            .await
            .expect("both versions are known");
        let in_flight = orchestrator.in_flight().await.expect("the query succeeds");
        assert_eq!(in_flight[0].id, "ann's");
        assert!(orchestrator.cancel("ann's").await.expect("cancel succeeds"));
        assert_eq!(
            orchestrator.run("ann's", 1).await.ok(),
            Some(SagaOutcome::Compensated)
        );
        assert_eq!(
            orchestrator.run("bob's", 1).await.ok(),
            Some(SagaOutcome::Completed)
        );
    });
}

#[test]
fn subsaga_is_executed_and_compensated_with_its_parent() {
    testkit::run(1, async |system| {
        let calls: Arc<Mutex<Vec<String>>> = Arc::default();
        let recording_step = |action: &'static str| {
            let calls = Arc::clone(&calls);
            move |ctx: StepContext<usize>| {
                calls.lock().push(format!(
                    "{action} {} {}",
                    ctx.idempotency_key().step,
                    ctx.input()
                ));
                ready(Ok::<_, StepError>(()))
            }
        };
        let seats = async |ctx: StepContext<usize>| {
            assert_eq!(
                ctx.output_of::<()>("flight"),
                Ok(Some(())),
                "a step sees the outputs of its own subsaga"
            );
            Ok(())
        };
        let travel = SagaDefinition::<usize>::builder("travel")
            .compensatable(
                "flight",
                [],
                recording_step("book"),
                recording_step("cancel"),
            )
            .compensatable("seats", ["flight"], seats, recording_step("cancel"));
        let travel = travel.build().expect("the definition is valid");
        let refuse = async |_| Err::<(), _>(StepError::Refused("no".to_owned()));
        let trip = SagaDefinition::<String>::builder("trip")
            .subsaga("travel", [], travel, String::len)
            .pivot("payment", ["travel"], refuse, refuse);
        let trip = trip.build().expect("the definition is valid");
        let orchestrator = open(&system, &MemoryDisk::default(), trip)
            .await
            .expect("the orchestrator opens");
        let outcome = orchestrator.run("one", "ann".to_owned()).await;
        assert_eq!(outcome.ok(), Some(SagaOutcome::Compensated));
        let expected = [
            "book travel/flight 3",
            "cancel travel/seats 3",
            "cancel travel/flight 3",
        ];
        assert_eq!(*calls.lock(), expected);
    });
}

/// A step receiver that deduplicates bookings with an idempotency table.
#[derive(Default)]
struct Hotel {
    booked: u32,
    idempotency: IdempotencyTable<u32>,
}

#[test]
fn replaced_orchestrator_is_fenced_by_idempotency_table() {
    testkit::run(1, async |system| {
        let (disk, hotel) = (
            MemoryDisk::default(),
            Arc::new(tokio::sync::Mutex::new(Hotel::default())),
        );
        let definition = |crash_after| {
            let hotel = Arc::clone(&hotel);
            let wait = move |_: StepContext<u8>| sleep(crash_after).map(Ok::<_, StepError>);
            let book = move |ctx: StepContext<u8>| {
                let hotel = Arc::clone(&hotel);
                async move {
                    let Hotel {
                        booked,
                        idempotency,
                    } = &mut *hotel.lock().await;
                    let book = async {
                        *booked += 1;
                        Ok(*booked)
                    };
                    Ok::<_, StepError>(
                        idempotency
                            .execute_once(ctx.idempotency_key(), book)
                            .await?,
                    )
                }
            };
            let definition =
                SagaDefinition::builder("trip").compensatable("wait", [], wait, succeed);
            definition
                .retriable("book", ["wait"], book)
                .build()
                .expect("the definition is valid")
        };
        let first = open(&system, &disk, definition(Duration::from_secs(5)))
            .await
            .expect("the orchestrator opens");
        let unfinished = timeout(Duration::from_secs(1), first.run("ann's", 1)).await;
        assert!(unfinished.is_err(), "the saga should still be in flight");
        // The first orchestrator does not know that it has been replaced, and keeps running.
        let other = System::new("other");
        let second = open(&other, &disk, definition(Duration::ZERO))
            .await
            .expect("the definition is unchanged");
        assert_eq!(
            second.run("ann's", 1).await.ok(),
            Some(SagaOutcome::Completed)
        );
        let stale = timeout(Duration::from_secs(60), first.run("ann's", 1)).await;
        assert!(stale.is_err(), "expected to be fenced: {stale:?}");
        assert_eq!(hotel.lock().await.booked, 1);
    });
}

#[test]
fn panicking_step_is_compensated_and_stuck_saga_waits_for_resume() {
    testkit::run(1, async |system| {
        let is_repaired = Arc::new(Mutex::new(false));
        let repaired = Arc::clone(&is_repaired);
        let compensate = move |_: StepContext<u8>| {
            ready(match *repaired.lock() {
                true => Ok(()),
                false => Err(StepError::Unknown("the hotel is closed".to_owned())),
            })
        };
        let panicking_step = |_: StepContext<u8>| -> std::future::Ready<Result<(), StepError>> {
            panic!("deliberate panic in the flight step")
        };
        let config = SagaConfig {
            max_attempts: 2,
            max_compensation_attempts: 2,
            ..SagaConfig::default()
        };
        let definition = SagaDefinition::builder("trip")
            .config(config)
            .compensatable("hotel", [], succeed, compensate)
            .compensatable("flight", ["hotel"], panicking_step, succeed);
        let definition = definition.build().expect("the definition is valid");
        let orchestrator = open(&system, &MemoryDisk::default(), definition)
            .await
            .expect("the orchestrator opens");
        let run = timeout(Duration::from_secs(10), orchestrator.run("ann's", 1)).await;
        assert!(run.is_err(), "the saga should be stuck");
        let in_flight = orchestrator.in_flight().await.expect("the query succeeds");
        assert_eq!(in_flight[0].failed_compensations, ["hotel"]);
        *is_repaired.lock() = true;
        assert!(orchestrator.resume("ann's").await.expect("resume succeeds"));
        assert_eq!(
            orchestrator.run("ann's", 1).await.ok(),
            Some(SagaOutcome::Compensated)
        );
        let other = orchestrator.run("ann's", 2).await;
        assert!(matches!(other, Err(SagaError::DuplicateId)), "{other:?}");
    });
}

#[test]
fn cancel_and_resume_wait_for_a_full_mailbox() {
    testkit::run(1, async |system| {
        let hang = async |_| std::future::pending::<Result<(), StepError>>().await;
        let definition = SagaDefinition::<u8>::builder("order").retriable("ship", [], hang);
        let orders = open(&system, &MemoryDisk::default(), definition.build().unwrap()).await;
        let orders = orders.unwrap();
        let run = timeout(Duration::from_secs(1), orders.run("a", 1));
        run.await.unwrap_err();
        let requests = (0..5_000).map(|index| {
            let orders = orders.clone();
            tokio::spawn(async move {
                match index % 2 {
                    0 => orders.cancel("a").await,
                    _ => orders.resume("a").await,
                }
            })
        });
        for is_running in join_all(requests).await {
            assert!(is_running.unwrap().unwrap());
        }
    });
}
