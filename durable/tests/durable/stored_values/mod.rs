//! User-defined types in every store and in remote messages, across restarts and releases.

mod cases;
mod golden;
mod remote;
mod stores;

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use greenroom::codec::{CodecError, Stored};
use greenroom_durable::saga::{
    Choreography, ChoreographyExt, SagaDefinition, SagaError, SagaOutcome, Sagas, SagasExt,
};
use greenroom_durable::store::EntityStoreState;
use greenroom_durable::{DurableConfig, EntityContext, entity};
use greenroom_protocols::journal::MemoryDisk;
use greenroom_protocols::replicated_log::StateMachine;
use serde::{Deserialize, Serialize};

use cases::{New, Old, Plain, Untagged, cases, unstorable};
use stores::{Payload, STORES, Store, on_disk, open_log, open_runtime};

impl Payload for Old {}
impl Payload for New {}

/// Version 2 of [`Old`].
impl Payload for String {
    const VERSION: u32 = 2;

    fn load(stored: Stored<'_>) -> Result<Option<Self>, CodecError> {
        match stored.version() {
            1 => Ok(Old::load(stored)?.map(|old| format!("{old:?}"))),
            _ => stored.decode(),
        }
    }
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn every_type_and_schema_change_decodes_or_fails_clearly() {
    for (store, record) in STORES {
        for (old, expected) in cases() {
            let disk = MemoryDisk::default();
            let case = format!("{old:?} as {store:?}");
            store.run(&disk, Some(old)).expect(&case);

            let read = store.run::<New>(&disk, None);
            match expected {
                Ok(new) => assert_eq!(format!("{read:?}"), format!("Ok(Some({new:?}))"), "{case}"),
                Err(field) => {
                    let error = read.expect_err(&case).to_string();
                    for part in [record, "cases::New", field] {
                        assert!(error.contains(part), "{case}: {error}");
                    }

                    assert!(
                        store.run::<Old>(&disk, None).expect(&case).is_some(),
                        "{case}"
                    );
                }
            }
        }
    }
}

#[test]
fn unreadable_values_are_refused_before_they_are_stored() {
    for (store, _) in STORES {
        // Only the writer can distinguish this from a field that a newer release left unset.
        let ambiguous = Old::Same(Plain::Ambiguous(Untagged::Pair { x: 1, y: 0 }));
        for (value, cause) in unstorable()
            .into_iter()
            .chain([(ambiguous, "Ambiguous.y`")])
        {
            let disk = MemoryDisk::default();
            let error = store.run(&disk, Some(value)).unwrap_err().to_string();
            let stored = store.run::<Old>(&disk, None);
            if store == Store::SagaResult {
                // The step has taken effect, so it must never look incomplete.
                assert!(
                    error.contains("the step completed") && stored.is_err(),
                    "{error}"
                );
            } else {
                assert!(error.contains(cause), "{store:?}: {error}");
                assert!(matches!(stored, Ok(None)), "{store:?}: {stored:?}");
            }
        }
    }
}

#[test]
fn an_event_has_the_same_effect_before_and_after_a_restart() {
    let disk = MemoryDisk::default();
    let event = Old::Same(Plain::Transient {
        _cache: 1,
        id: 2,
        cents: 3,
    });
    let live = Store::Event.run(&disk, Some(event)).unwrap();
    let replayed = Store::Event.run::<Old>(&disk, None).unwrap();
    assert_eq!(format!("{live:?}"), format!("{replayed:?}"));
}

#[test]
fn older_versions_pass_through_the_migration_hook() {
    for (store, _) in STORES {
        let disk = MemoryDisk::default();
        store.run(&disk, Some(Old::Retired)).unwrap();
        let migrated = store.run::<String>(&disk, None).unwrap();
        assert_eq!(migrated.as_deref(), Some("Retired"), "{store:?}");
    }
}

#[test]
fn journal_refuses_other_components_after_a_restart() {
    let stores = [Store::Command, Store::Row];
    for owner in stores {
        let disk = MemoryDisk::default();
        owner.run(&disk, Some(Old::Retired)).unwrap();

        for other in stores.into_iter().filter(|other| *other != owner) {
            let error = other
                .run(&disk, Some(Old::Withdrawn(1)))
                .unwrap_err()
                .to_string();
            assert!(error.contains(r#"cannot use journal "shop""#), "{error}");
        }

        assert!(matches!(owner.run(&disk, None), Ok(Some(Old::Retired))));
    }
}

/// A state whose first snapshots can be read back, and whose later ones cannot.
#[derive(Default, Serialize, Deserialize)]
struct Refunds(Vec<Plain>);

impl StateMachine for Refunds {
    type Command = u32;
    type Response = ();

    fn apply(&mut self, total: u32) {
        self.0
            .extend((total >= 150).then_some(Plain::WriteOnly { total }));
    }
}

struct Shop;

#[entity(name = "shops", state = Refunds, event = u32)]
impl Shop {
    fn apply(refunds: &mut Refunds, total: &u32) {
        refunds.apply(*total);
    }

    #[message]
    fn refund(&self, total: u32, ctx: &mut EntityContext<Self>) {
        ctx.persist(total);
    }

    #[message]
    fn refund_count(&self, ctx: &mut EntityContext<Self>) -> usize {
        ctx.state().0.len()
    }
}

#[test]
fn nothing_is_compacted_behind_an_unreadable_snapshot() {
    let log_disk = MemoryDisk::default();
    let entity_disk = MemoryDisk::default();
    for writes in [250, 0] {
        let in_log = on_disk(&log_disk, async |system, journal_store| {
            let log = open_log::<Refunds>(system, &journal_store).await?;
            for total in 0..writes {
                log.propose(&total).await?;
            }

            tokio::time::sleep(Duration::from_secs(5)).await;
            Ok(log.read(|state| state.0.len()).await?)
        });

        let in_entity = on_disk(&entity_disk, async |system, journal_store| {
            let runtime = open_runtime(system, &journal_store).await?;
            let shops = runtime.start(DurableConfig::default(), |_| Shop).await?;
            let shop = shops.get("ann");
            for total in 0..writes {
                shop.refund(total).request_id(total.to_string()).await?;
            }

            Ok(shop.refund_count().await?)
        });
        assert_eq!([in_log.unwrap(), in_entity.unwrap()], [100, 100]);
    }
}

/// Stands for the entity store of a later release.
#[derive(Default, Serialize, Deserialize)]
struct NextFormat(u64);

impl StateMachine for NextFormat {
    type Command = u64;
    type Response = ();

    const VERSION: u32 = 99;
    const STATE_VERSION: u32 = 99;

    fn apply(&mut self, amount: u64) {
        self.0 += amount;
    }
}

#[test]
fn entity_store_refuses_a_newer_log_and_keeps_its_data() {
    // Without and with a snapshot.
    for count in [1, 25] {
        let disk = MemoryDisk::default();
        let add = |writes: u64| {
            on_disk(&disk, async |system, journal_store| {
                let log = open_log::<NextFormat>(system, &journal_store).await?;
                for _ in 0..writes {
                    log.propose(&1).await?;
                }

                tokio::time::sleep(Duration::from_secs(1)).await;
                Ok(log.read(|state| state.0).await?)
            })
        };
        assert_eq!(add(count).unwrap(), count);

        let opened = on_disk(&disk, async |system, journal_store| {
            let log = open_log::<EntityStoreState>(system, &journal_store).await?;
            Ok(log.read(|_| ()).await?)
        });
        let error = opened.unwrap_err().to_string();
        assert!(error.contains("no migration from version 99"), "{error}");
        assert_eq!(add(0).unwrap(), count);
    }
}

#[test]
fn equal_hash_maps_are_the_same_saga_input() {
    let cart = |items: u8| -> HashMap<u8, HashSet<u8>> {
        (0..items).map(|n| (n, (0..n).collect())).collect()
    };

    let definition = || {
        SagaDefinition::builder("order")
            .retriable("ship", [], async |_| Ok(()))
            .build()
    };

    let disk = MemoryDisk::default();
    for _restart in 0..2 {
        on_disk(&disk, async |system, journal_store| {
            let runtime = open_runtime(system, &journal_store).await?;
            let sagas = Sagas::open(&runtime, "orders", definition()?).await?;
            let service = Choreography::open(&runtime, "service", definition()?, &["ship"]).await?;
            for _ in 0..5 {
                assert_eq!(sagas.run("1", cart(9)).await?, Ok(()));
                assert_eq!(service.run("1", cart(9)).await?, SagaOutcome::Completed);
            }

            assert!(matches!(
                sagas.run("1", cart(8)).await,
                Err(SagaError::DuplicateId)
            ));
            assert!(matches!(
                service.run("1", cart(8)).await,
                Err(SagaError::DuplicateId)
            ));

            Ok(())
        })
        .unwrap();
    }
}

#[test]
fn an_ended_saga_does_not_run_again_after_an_incompatible_change() {
    fn run<I: Payload>(disk: &MemoryDisk, input: I) -> [Result<SagaOutcome, SagaError>; 2] {
        let definition = || {
            SagaDefinition::builder("order")
                .retriable("ship", [], async |_| Ok(()))
                .build()
        };

        on_disk(disk, async |system, journal_store| {
            let runtime = open_runtime(system, &journal_store).await?;
            let sagas = Sagas::open(&runtime, "orders", definition()?).await?;
            let service = Choreography::open(&runtime, "service", definition()?, &["ship"]).await?;
            Ok([
                sagas
                    .run("1", input.clone())
                    .await
                    .map(|_| SagaOutcome::Completed),
                service.run("1", input).await,
            ])
        })
        .unwrap()
    }

    let disk = MemoryDisk::default();
    for _release in 0..2 {
        let old = run(&disk, Old::Required { cents: 5 });
        assert!(
            matches!(
                old,
                [Ok(SagaOutcome::Completed), Ok(SagaOutcome::Completed)]
            ),
            "{old:?}"
        );

        let new = run(&disk, New::Required { fee: 0, cents: 5 });
        assert!(
            matches!(
                new,
                [Err(SagaError::DuplicateId), Err(SagaError::DuplicateId)]
            ),
            "{new:?}"
        );
    }
}
