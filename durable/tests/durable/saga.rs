//! Orchestrated sagas with real steps, under crashes and duplicate requests.

use std::collections::BTreeMap;
use std::future::ready;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use futures::future::{join, join_all};
use greenroom::testkit::{self, for_seeds};
use greenroom::{System, codec};
use greenroom_durable::saga::{
    Aborted, HistoryEventKind, IdempotencyTable, SagaConfig, SagaDefinition, SagaError,
    SagaOutcome, SagaSignal, Sagas, SagasExt, StepConfig, StepContext, StepError,
};
use greenroom_durable::store::ReplicatedEntityStore;
use greenroom_protocols::journal::MemoryDisk;
use greenroom_resilience::Backoff;
use greenroom_support::effort;
use parking_lot::Mutex;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

use crate::entities::{start_log, start_runtime};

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
            0 => Err(StepError::ConfirmedRefusal(format!(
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
fn transfer_definition(bank: &Bank) -> SagaDefinition<i64, i64> {
    let [
        debit_bank,
        refund_bank,
        credit_bank,
        resolve_bank,
        notify_bank,
    ] = [(); 5].map(|()| bank.clone());

    let debit = async move |ctx: StepContext<i64>| {
        debit_bank
            .adjust("ann", -ctx.input(), &ctx.idempotency_key().to_string())
            .await
    };

    let compensate = async move |ctx: StepContext<i64>| {
        refund_bank
            .compensate("ann", &ctx.idempotency_key().to_string())
            .await;
        Ok(())
    };

    let credit = async move |ctx: StepContext<i64>| {
        assert_eq!(ctx.output_of::<i64>("take")?, Some(-ctx.input()));

        match *ctx.input() {
            101.. => Err(StepError::Refused("amount exceeds the limit".to_owned())),
            amount => {
                credit_bank
                    .adjust("bob", amount, &ctx.idempotency_key().to_string())
                    .await
            }
        }
    };

    let resolve = async move |ctx: StepContext<i64>| {
        resolve_bank
            .adjust("bob", 0, &ctx.idempotency_key().to_string())
            .await
    };

    let notify = async move |ctx: StepContext<i64>| {
        notify_bank
            .adjust("told", 1, &ctx.idempotency_key().to_string())
            .await
    };
    let definition = SagaDefinition::builder("transfer")
        .compensatable("take", [], debit, compensate)
        .pivot("give", ["take"], credit, resolve)
        .retriable("tell", ["give"], notify);

    definition.build().expect("the definition is valid")
}

#[test]
fn transfers_complete_once_or_are_compensated_across_crashes() {
    for_seeds(effort::seeds(0..40), |seed| {
        let bank = Bank::default();
        let disk = MemoryDisk::default();
        bank.0.lock().balances.insert("ann", 1_000);

        // Crashes the first run after `seed` ms and the second soon after it starts. The third run
        // completes.
        for (run_index, millis) in [seed % 40, seed * 7 % 20, 600_000].into_iter().enumerate() {
            let crash_after = Duration::from_millis(millis);
            testkit::run(seed, async |system| {
                let sagas = open(&system, &disk, transfer_definition(&bank)).await;
                let sagas = sagas.expect("the definition is unchanged");
                if run_index == 2 {
                    // Recovered sagas finish without a new client request.
                    while !sagas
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
                let runs = amounts.map(|amount| sagas.run(format!("transfer of {amount}"), amount));
                let Ok(outcomes) = timeout(crash_after, join_all(runs)).await else {
                    return;
                };

                for (amount, outcome) in amounts.into_iter().zip(outcomes) {
                    let is_completed = matches!(outcome, Ok(Ok(1)));
                    assert_eq!(is_completed, amount <= 100, "{amount}: {outcome:?}");
                }

                let in_flight = sagas.in_flight().await.expect("the query succeeds");
                assert!(in_flight.is_empty(), "{in_flight:?}");
            });
        }

        let balances = ["ann", "bob", "told"].map(|account| bank.balance(account));
        assert_eq!(balances, [820, 180, 3]);
    });
}

/// Starts the sagas of `definition` on a node of their own, with a store on `disk`.
pub(crate) async fn open<I, O>(
    system: &System,
    disk: &MemoryDisk,
    definition: SagaDefinition<I, O>,
) -> Result<Sagas<I, O>, SagaError>
where
    I: Serialize + DeserializeOwned + Send + Sync + 'static,
{
    let (_, log) = start_log(system, "events", disk).await;
    let runtime = start_runtime(system, Arc::new(ReplicatedEntityStore::new(&log))).await;
    let sagas = Sagas::open(&runtime, "trips", definition).await?;
    // Waits for the buckets.
    sagas.in_flight().await?;
    Ok(sagas)
}

async fn succeed(_: StepContext<u8>) -> Result<(), StepError> {
    Ok(())
}

async fn hang(_: StepContext<u8>) -> Result<(), StepError> {
    std::future::pending().await
}

#[test]
fn cancelled_saga_is_compensated_and_recorded_in_history() {
    testkit::run(1, async |system| {
        let definition = SagaDefinition::builder("trip")
            .compensatable("hotel", [], succeed, succeed)
            .compensatable("flight", ["hotel"], hang, succeed);
        let definition = definition.build().expect("the definition is valid");
        let sagas = open(&system, &MemoryDisk::default(), definition)
            .await
            .expect("the sagas open");
        let run = timeout(Duration::from_secs(1), sagas.run("ann's", 1)).await;
        assert!(run.is_err(), "the saga should still be in flight");
        assert!(sagas.cancel("ann's").await.expect("cancel succeeds"));
        assert_eq!(
            sagas.run("ann's", 1).await.ok(),
            Some(Err(Aborted::Cancelled))
        );
        assert!(
            !sagas.cancel("ann's").await.expect("cancel succeeds"),
            "a finished saga cannot be cancelled"
        );

        let history = sagas.history("ann's").await.expect("history loads");
        let history = history
            .expect("the saga has a history")
            .into_iter()
            .map(|event| event.kind);

        let hotel = || "hotel".to_owned();
        let flight = || "flight".to_owned();
        let expected = [
            HistoryEventKind::StepStarted(hotel()),
            HistoryEventKind::StepCompleted(hotel()),
            HistoryEventKind::StepStarted(flight()),
            HistoryEventKind::AbortRequested(Aborted::Cancelled),
            HistoryEventKind::CompensationStarted,
            HistoryEventKind::StepCompensated(flight()),
            HistoryEventKind::StepCompensated(hotel()),
            HistoryEventKind::Finished(SagaOutcome::Compensated),
        ];
        assert_eq!(history.collect::<Vec<_>>(), expected);
        assert_eq!(sagas.history("bob's").await.expect("history loads"), None);
    });
}

#[test]
fn older_sagas_resume_with_the_previous_definition() {
    let disk = MemoryDisk::default();
    let old = || SagaDefinition::builder("trip").compensatable("hotel", [], hang, succeed);
    let old = || old().build().expect("the definition is valid");
    testkit::run(1, async |system| {
        let sagas = open(&system, &disk, old())
            .await
            .expect("the journal is empty");
        let run = timeout(Duration::from_secs(1), sagas.run("ann's", 1)).await;
        assert!(run.is_err(), "the saga should still be in flight");
    });

    testkit::run(2, async |system| {
        let new = SagaDefinition::builder("trip").retriable("payment", [], succeed);
        let new = new
            .build()
            .expect("valid definition")
            .with_previous_version(old());
        let sagas = open(&system, &disk, new)
            .await
            .expect("both versions are known");
        let in_flight = sagas.in_flight().await.expect("the query succeeds");
        assert_eq!(in_flight[0].id, "ann's");
        assert!(sagas.cancel("ann's").await.expect("cancel succeeds"));
        assert_eq!(
            sagas.run("ann's", 1).await.ok(),
            Some(Err(Aborted::Cancelled))
        );
        assert_eq!(sagas.run("bob's", 1).await.ok(), Some(Ok(())));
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
        let sagas = open(&system, &MemoryDisk::default(), trip)
            .await
            .expect("the sagas open");
        let outcome = sagas.run("one", "ann".to_owned()).await;
        let step = "payment".to_owned();

        let reason = "no".to_owned();
        assert_eq!(outcome.ok(), Some(Err(Aborted::Refused { step, reason })));

        let expected = [
            "book travel/flight 3",
            "cancel travel/seats 3",
            "cancel travel/flight 3",
        ];
        assert_eq!(*calls.lock(), expected);
    });
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn sagas_that_wait_or_retry_do_not_stop_the_pruning_of_idempotency_tables() {
    const PAID: SagaSignal<()> = SagaSignal::new("paid");

    testkit::run(1, async |system| {
        // The idempotency table, and the number of reservations.
        let stock = Arc::new(tokio::sync::Mutex::new((IdempotencyTable::default(), 0)));
        let step = |is_release: bool| {
            let stock = Arc::clone(&stock);
            move |step: StepContext<u32>| {
                let stock = Arc::clone(&stock);
                async move {
                    let (table, reserved) = &mut *stock.lock().await;
                    let key = step.idempotency_key();
                    let mut add = |count: i32| {
                        *reserved += count;
                        Ok(())
                    };

                    match (is_release, step.input()) {
                        (true, _) => table.compensate(key, |_| ready(add(-1))).await?,
                        (false, ..65) => return Err(StepError::unknown("not yet")),
                        (false, _) => table.execute_once(key, async { add(1) }).await?,
                    }

                    Ok(())
                }
            }
        };

        let order = SagaDefinition::builder("order")
            .compensatable("reserve", [], step(false), step(true))
            .wait_for(PAID, ["reserve"], Duration::from_secs(3_600));

        let orders = open(&system, &MemoryDisk::default(), order.build().unwrap()).await;
        let orders = orders.unwrap();
        let mut sizes = Vec::new();
        for order in 0..1_065 {
            orders.start(order.to_string(), order).await.unwrap();
            if order >= 65 && order % 2 == 0 {
                orders.signal(order.to_string(), PAID, ()).await.unwrap();
            }

            if order % 500 == 64 {
                sizes.push(codec::encode(1, &stock.lock().await.0).unwrap().len());
            }
        }

        assert_eq!(orders.in_flight().await.unwrap().len(), 65);
        assert!(sizes[2] < sizes[1] * 5 / 4, "{sizes:?}");

        // The table has forgotten these reservations, and still releases each once.
        let waiting = orders.waiting("", usize::MAX).await.unwrap();
        assert_eq!((waiting.len(), stock.lock().await.1), (500, 1_000));

        for saga in waiting {
            assert!(orders.cancel(&saga.id).await.unwrap());
            assert_eq!(
                orders.result(saga.id).await.unwrap(),
                Err(Aborted::Cancelled)
            );
        }

        assert_eq!(stock.lock().await.1, 500);
    });
}

#[test]
fn panicking_step_is_compensated_and_stuck_saga_waits_for_resume() {
    testkit::run(1, async |system| {
        testkit::expect_panic("deliberate panic in the flight step");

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

        let config = SagaConfig::default().steps(
            StepConfig::default()
                .max_attempts(2)
                .max_compensation_attempts(2),
        );
        let definition = SagaDefinition::builder("trip")
            .config(config)
            .compensatable("hotel", [], succeed, compensate)
            .compensatable("flight", ["hotel"], panicking_step, succeed);

        let definition = definition.build().expect("the definition is valid");
        let sagas = open(&system, &MemoryDisk::default(), definition)
            .await
            .expect("the sagas open");
        let run = timeout(Duration::from_secs(10), sagas.run("ann's", 1)).await;
        assert!(run.is_err(), "the saga should be stuck");

        let in_flight = sagas.in_flight().await.expect("the query succeeds");
        assert_eq!(in_flight[0].failed_compensations, ["hotel"]);

        *is_repaired.lock() = true;
        assert!(sagas.resume("ann's").await.expect("resume succeeds"));

        let aborted = sagas.run("ann's", 1).await.unwrap().unwrap_err();
        let expected = "step `flight` failed too often: ";
        assert!(aborted.to_string().starts_with(expected), "{aborted}");
        assert!(aborted.to_string().contains("deliberate panic"));

        let other = sagas.run("ann's", 2).await;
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
                    0 => orders.cancel("a").await.map(|is_cancelled| !is_cancelled),
                    _ => orders.resume("a").await,
                }
            })
        });

        for is_as_expected in join_all(requests).await {
            assert!(is_as_expected.unwrap().unwrap());
        }
    });
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn step_that_is_retried_without_a_delay_does_not_hold_up_requests() {
    // The step then succeeds, so that the test fails instead of hanging.
    const MAX_FAILURES: u32 = 20_000;

    testkit::run(1, async |system| {
        let attempts = Arc::new(AtomicU32::new(0));
        let attempted = Arc::new(Notify::new());
        let fail = {
            let attempts = Arc::clone(&attempts);
            let attempted = Arc::clone(&attempted);
            move |_| {
                attempted.notify_one();
                ready(match attempts.fetch_add(1, Ordering::Relaxed) {
                    ..MAX_FAILURES => Err(StepError::unknown("the breaker is open")),
                    _ => Ok(()),
                })
            }
        };

        let no_delay = StepConfig::default().backoff(Backoff::constant(Duration::ZERO));
        let definition = SagaDefinition::<u8>::builder("order")
            .retriable("ship", [], fail)
            .step_config("ship", no_delay);
        let orders = open(&system, &MemoryDisk::default(), definition.build().unwrap()).await;
        let orders = orders.unwrap();

        let request = async {
            attempted.notified().await;
            orders.resume("a").await.unwrap();
            attempts.load(Ordering::Relaxed)
        };
        let (result, attempts_before_answer) = join(orders.run("a", 1), request).await;
        assert!(result.unwrap().is_ok());
        assert!(attempts_before_answer < MAX_FAILURES);
    });
}
