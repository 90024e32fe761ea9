//! [`SagaClient`]: sends single requests to the buckets, on whichever node they run.

use std::any::Any;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use greenroom::System;
use greenroom_protocols::internal::Sample;
use greenroom_resilience::deadline::Deadline;

use super::host::SagaHost;
use super::wire::{Action, Answer, Denial, Order, SagaRequest};
use crate::runtime::EntityRuntime;
use crate::saga::{SagaError, SagasInfo};
use crate::sagas::{TYPE_PREFIX, key_of, max_value_size, shard_of_saga};
use crate::wire::Refusal;

/// The hint for a caller that a full bucket has refused. Its sagas are probably in a backoff.
const RETRY_AFTER: Duration = Duration::from_secs(1);

#[derive(Clone)]
pub(crate) struct SagaClient {
    pub(crate) runtime: EntityRuntime,
    name: Arc<str>,
    entity_type: Arc<str>,
}

impl SagaClient {
    /// Returns a start of the saga `id` that is still in the queue of an entity.
    pub(crate) async fn undelivered_start(&self, id: &str) -> Result<Option<Action>, SagaError> {
        let start = self.runtime.undelivered_start(&self.name, id).await;
        let start = start.map_err(|error| SagaError::Unavailable(error.to_string()))?;

        Ok(start.map(|(sender_type, channel)| {
            Action::for_entity(&sender_type, &channel.sender, &channel.messages[0])
        }))
    }

    pub(crate) fn new(runtime: &EntityRuntime, name: &str) -> Self {
        Self {
            runtime: runtime.clone(),
            name: name.into(),
            entity_type: format!("{TYPE_PREFIX}{name}").into(),
        }
    }

    pub(crate) fn system(&self) -> &System {
        self.runtime.system()
    }

    pub(crate) fn entity_type(&self) -> &str {
        &self.entity_type
    }

    /// Returns the number of parts of the store that can fail separately.
    pub(crate) fn partitions(&self) -> usize {
        self.runtime.partitions().count()
    }

    pub(crate) fn partition_of(&self, id: &str) -> usize {
        let runtime = &self.runtime;
        let shard = shard_of_saga(id, runtime.sharding().shard_count());
        runtime.partitions().of_shard(shard)
    }

    pub(crate) fn max_value_size(&self) -> usize {
        max_value_size(self.runtime.store().max_write_size())
    }

    pub(crate) fn local_info(&self) -> Option<SagasInfo> {
        let sagas = self.runtime.router().sagas(&self.name)?;
        let sagas: &dyn Any = &*sagas;
        Some(sagas.downcast_ref::<SagaHost>()?.statistics.info())
    }

    pub(crate) fn local_samples(&self) -> Option<Vec<Sample>> {
        Some(self.runtime.registered(&self.entity_type)?.samples())
    }

    /// Sends one request. Gives up as soon as the bucket has another owner.
    pub(crate) async fn ask(
        &self,
        bucket: u8,
        id: &str,
        action: Action,
        timeout: Duration,
    ) -> Result<Answer, SagaError> {
        let request = SagaRequest {
            id: id.to_owned(),
            action,
            timeout,
            cause: self.system().tracer().current(),
        };
        let order = |reply| Order {
            request: Box::new(request),
            reply,
        };

        let name = &*self.entity_type;
        let key = key_of(bucket);
        let refusal = match self.runtime.router().ask(name, key, timeout, order).await {
            Ok(Answer::Denied(denial)) => return Err(denial.into_error(id)),
            Ok(answer) => return Ok(answer),
            Err(unanswered) => unanswered.refusal,
        };

        if self.system().terminated().now_or_never().is_some() {
            return Err(SagaError::Stopped);
        }

        let name = &self.name;
        let text = refusal.text();
        let is_past_deadline = Deadline::current().is_some_and(Deadline::is_expired);
        Err(SagaError::Unavailable(match refusal {
            _ if is_past_deadline => {
                format!("the caller's deadline passed before bucket {bucket} of {name:?} answered")
            }
            Refusal::Failed(_) => format!("bucket {bucket} of {name:?} failed: {text}"),
            _ => format!(
                "bucket {bucket} of {name:?} did not answer ({text}); check that the cluster \
                 has a quorum and that a node has started these sagas"
            ),
        }))
    }
}

impl Denial {
    pub(super) fn into_error(self, id: &str) -> SagaError {
        let id = id.to_owned();
        match self {
            Self::NotFound => SagaError::NotFound(id),
            Self::DuplicateId => SagaError::DuplicateId,
            Self::SignalTimedOut => SagaError::SignalTimedOut,
            Self::Finished => SagaError::Finished,
            Self::SignalConflict => SagaError::SignalConflict,
            Self::UnknownSignal(step, definition) => SagaError::UnknownStep { step, definition },
            Self::Input(error) => SagaError::Input(error),
            Self::Suspended(reason) => SagaError::Suspended { id, reason },
            Self::RestoredStep(step) => SagaError::RestoredStep(step),
            Self::Overloaded => SagaError::Overloaded {
                retry_after: RETRY_AFTER,
            },
        }
    }
}
