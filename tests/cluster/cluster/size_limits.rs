//! What is too large for the network is refused on every node, and what is not works on every node.

use std::sync::Arc;

use greenroom::durable::CommandError;
use greenroom::prelude::*;
use greenroom::saga::{SagaDefinition, StepContext};
use greenroom::testkit::Simulation;
use greenroom::two_phase::{ParticipantKey, TableOperation, TableTransaction, TransactionalTable};
use serde::{Deserialize, Serialize};

const NODES: usize = 3;

/// The lengths of a text whose command has exactly 4 MB, and of one whose operation has.
const LONGEST_COMMAND: usize = 4_000_000 - 25;
const LONGEST_OPERATION: usize = 4_000_000 - 14;

struct Document;

#[entity(name = "documents", state = u64)]
impl Document {
    #[message]
    fn measure(&self, text: String) -> usize {
        text.len()
    }
}

#[derive(Serialize, Deserialize)]
struct Upload(String);

impl TableOperation for Upload {
    type Row = usize;

    fn execute(&self, rows: &mut TableTransaction<'_, usize>) -> ActorResult {
        Ok(rows.put("size", self.0.len())?)
    }
}

const FILES: ParticipantKey<Upload> = ParticipantKey::from_static("files");
const COPIES: ParticipantKey<Upload> = ParticipantKey::from_static("copies");

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn command_has_the_same_limit_on_every_node() {
    let setup = async |cluster: Cluster| cluster.durable(|_| Document).await;

    let simulation = Simulation::new(NODES, setup).repeat_every(0);
    simulation.run(0..1, async |sim| {
        sim.settle().await;

        // The longest key must fit into the message too.
        let key = "k".repeat(1_024);
        for node in 0..NODES {
            let document = sim.node(node).await.get(&key);
            let longest = document.measure("x".repeat(LONGEST_COMMAND)).await;
            assert_eq!(longest, Ok(LONGEST_COMMAND));

            let refused = document.measure("x".repeat(LONGEST_COMMAND + 1)).await;
            let Err(CommandError::Invalid(error)) = refused else {
                panic!("expected a refusal on node {node}, got {refused:?}");
            };
            assert!(error.to_string().contains("but has 4000001"), "{error}");
        }
    });
}

#[test]
fn saga_is_aborted_if_the_command_of_a_step_is_too_large() {
    let setup = async |cluster: Cluster| {
        let documents = cluster.durable(|_| Document).await?;
        let definition = SagaDefinition::builder("upload").pivot_on(
            "measure",
            [],
            &documents,
            |_: &StepContext<()>| "a".to_owned(),
            |document, _| document.measure("x".repeat(LONGEST_COMMAND + 1)),
        );
        Ok::<_, Failure>(cluster.sagas("uploads", definition.build()?).await?)
    };

    let simulation = Simulation::new(1, setup).repeat_every(0);
    simulation.run(0..1, async |sim| {
        let sagas = sim.node(0).await;
        let aborted = sagas.run("1", ()).await.unwrap().unwrap_err().to_string();
        assert!(aborted.contains("but has 4000001"), "{aborted}");
    });
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn operations_have_the_same_limit_on_every_node() {
    let setup = async |cluster: Cluster| {
        if cluster.node().name() == "n0" {
            for key in [FILES, COPIES] {
                let table = TransactionalTable::<Upload>::new(cluster.journal(key.name())?);
                cluster.participant(&key, Arc::new(table)).await?;
            }
        }
        Ok::<_, Failure>(cluster.coordinator().await?)
    };

    let simulation = Simulation::new(NODES, setup).repeat_every(0);
    simulation.run(0..1, async |sim| {
        sim.settle().await;

        for node in 0..NODES {
            let coordinator = sim.node(node).await;
            let commit = async |lengths: &[usize]| {
                let mut transaction = coordinator.begin().enlist(&COPIES, &Upload("x".into()));
                for length in lengths {
                    transaction = transaction.enlist(&FILES, &Upload("x".repeat(*length)));
                }
                transaction
                    .commit()
                    .await
                    .map_err(|error| error.to_string())
            };

            assert_eq!(commit(&[LONGEST_OPERATION]).await, Ok(()));

            let error = commit(&[LONGEST_OPERATION + 1]).await.unwrap_err();
            assert!(error.contains("files take 4000001 bytes"), "{error}");

            let error = commit(&[3_000_000, 3_000_000]).await.unwrap_err();
            assert!(error.contains("files take 6000028 bytes"), "{error}");
        }
    });
}
