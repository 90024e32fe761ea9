//! How an operator cancels the timers for which the running release has no handler.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;

use futures::future::BoxFuture;
use futures::{StreamExt, TryStreamExt, stream};
use greenroom::codec::{CodecError, RawValue, Stored};

use crate::capability::is_variant_of;
use crate::error::CommandError;
use crate::runtime::EntityRuntime;
use crate::runtime::resend::Target;
use crate::sagas::TYPE_PREFIX;
use crate::store::Scan;
use crate::store::records::{Position, Queued, ShardKey, decode};
use crate::wire::{DEFAULT_TIMEOUT, Repair, Request};

/// The most timers that one call cancels, so that it ends within the time limit of the admin API.
const BATCH_LEN: usize = 4_096;

const CONCURRENCY: usize = 64;

/// Returns whether the encoded `command` calls `method`.
pub(crate) fn names_method(command: &[u8], method: &str) -> bool {
    let command = Stored::parse(command).and_then(Stored::decode::<BTreeMap<String, RawValue>>);
    command.is_ok_and(|command| command.keys().any(|variant| is_variant_of(variant, method)))
}

impl EntityRuntime {
    /// Cancels timers of `entity_type` that call `method`, and returns how many. Call it until that
    /// is 0. It fails for a timer whose entity runs on a node that has the method.
    #[doc(hidden)]
    pub fn cancel_stranded_timers<'a>(
        &'a self,
        entity_type: &'a str,
        method: &'a str,
    ) -> BoxFuture<'a, Result<usize, CommandError>> {
        Box::pin(async move {
            let is_known = self.entity_types().await?.contains(entity_type);
            if !is_known || entity_type.starts_with(TYPE_PREFIX) {
                let text = format!("there is no entity type {entity_type:?}");
                return Err(CommandError::Invalid(CodecError::new(text)));
            }

            let timers = self.find_timers(entity_type, method).await?;
            let count = timers.len();

            let cancel = async |(key, position): (Arc<str>, Position)| {
                let target = Target {
                    runtime: Some(self.clone()),
                    key: Ok((&*key).into()),
                };
                let repair = Repair::CancelTimer(position);
                let request = |_: &_, _, reply| Request::Repair(Box::new(repair), reply);
                target.call(entity_type, DEFAULT_TIMEOUT, request).await
            };
            let cancellations = Vec::from_iter(timers.into_iter().map(cancel));
            let results = stream::iter(cancellations).buffer_unordered(CONCURRENCY);
            results.try_collect::<()>().await?;
            Ok(count)
        })
    }

    async fn find_timers(
        &self,
        entity_type: &str,
        method: &str,
    ) -> Result<Vec<(Arc<str>, Position)>, CommandError> {
        let mut timers = Vec::new();
        let mut visit = |key: &[u8], value: &[u8]| {
            if let Queued::Message { to, body, .. } = decode(value)?
                && body.timer.is_some()
                && names_method(&body.payload, method)
                && let Some((_, position)) = Position::split_off(key)
            {
                timers.push((to.key, position));
            }

            Ok(match timers.len() {
                BATCH_LEN.. => ControlFlow::Break(()),
                _ => ControlFlow::Continue(()),
            })
        };

        let keys = ShardKey::queue_from(Position::FIRST_TIMER);
        let shards = 0..self.sharding().shard_count();
        let scans = shards
            .map(|shard| Scan::latest(shard, keys.clone()))
            .collect();
        _ = self
            .visit_records(entity_type, scans, None, &mut visit)
            .await?;
        Ok(timers)
    }
}
