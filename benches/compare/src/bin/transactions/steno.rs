//! Runs the same sagas on steno, with its built-in in-memory store.

use std::sync::Arc;
use std::time::Duration;

use greenroom_benches::{BoxError, check_eq};
use steno::{
    Action, ActionContext, ActionError, ActionRegistry, DagBuilder, InMemorySecStore, Node,
    SagaDag, SagaId, SagaName, SagaType, SecClient, new_action_noop_undo,
};

use crate::sagas::STEPS;
use greenroom_benches::cases::{Summary, measure};

#[derive(Debug)]
struct Trip;

impl SagaType for Trip {
    type ExecContextType = ();
}

async fn reserve(ctx: ActionContext<Trip>) -> Result<u64, ActionError> {
    ctx.saga_params::<u64>()
}

fn action() -> Arc<dyn Action<Trip>> {
    new_action_noop_undo("reserve", reserve)
}

struct Steno {
    executor: SecClient,
    registry: Arc<ActionRegistry<Trip>>,
}

impl Steno {
    fn dag(number: u64) -> Result<Arc<SagaDag>, BoxError> {
        let mut trip = DagBuilder::new(SagaName::new("trip"));
        let action = action();
        for step in STEPS {
            trip.append(Node::action(step, step, action.as_ref()));
        }
        let input = serde_json::to_value(number)?;
        Ok(Arc::new(SagaDag::new(trip.build()?, input)))
    }

    async fn run(&self, number: u64) -> Result<(), BoxError> {
        let (id, registry) = (SagaId::new_v4(), Arc::clone(&self.registry));
        let saga = self
            .executor
            .saga_create(id, Arc::new(()), Self::dag(number)?, registry);
        let saga = saga.await.map_err(|error| error.to_string())?;
        let started = self.executor.saga_start(id).await;
        started.map_err(|error| error.to_string())?;
        check_eq("completed sagas", u64::from(saga.await.kind.is_ok()), 1)
    }
}

pub async fn in_memory(tasks: usize, duration: Duration) -> Result<Summary, BoxError> {
    let log = slog::Logger::root(slog::Discard, slog::o!());
    let mut registry = ActionRegistry::new();
    registry.register(action());
    let steno = Arc::new(Steno {
        executor: steno::sec(log, Arc::new(InMemorySecStore::new())),
        registry: Arc::new(registry),
    });
    let book = async |steno: Arc<Steno>, _, number| steno.run(number).await;
    measure(tasks, duration, STEPS.len() as u64, steno, book).await
}
