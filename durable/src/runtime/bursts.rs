//! The calls with which a simulation overloads a cluster, and what they must not leave behind.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use smol_str::format_smolstr;

use super::EntityRuntime;
use super::gate::Demand;
use super::resend::{Target, Waiting};
use crate::error::CommandError;
use crate::store::records::Position;
use crate::wire::{ParkedRequest, Request, Resolution};

/// The start of the reserved keys to which the calls are sent.
const KEY_PREFIX: &str = "greenroom.burst.";

/// The name under which they are admitted. No handler of an application can have it.
const HANDLER: &str = "greenroom.burst";

impl EntityRuntime {
    /// Returns the entity types that this node hosts, sorted.
    #[doc(hidden)]
    #[must_use]
    pub fn hosted_entity_types(&self) -> Vec<&'static str> {
        let clients = Vec::from_iter(self.shared.reply_migrations.read().keys().copied());
        let is_hosted = |name: &&str| self.registered(name).is_some();
        clients.into_iter().filter(is_hosted).collect()
    }

    /// Calls the reserved entity `number` of `entity_type`. The call is admitted like a command and
    /// reads one record from the store, but changes nothing and runs no code of the application.
    #[doc(hidden)]
    pub fn burst_call(
        &self,
        entity_type: &'static str,
        number: usize,
        timeout: Duration,
    ) -> BoxFuture<'static, Result<(), CommandError>> {
        let target = Target {
            runtime: Some(self.clone()),
            key: Ok(format_smolstr!("{KEY_PREFIX}{number}")),
        };
        let demand = Demand {
            entity_type,
            handler: HANDLER,
            size: 0,
        };

        // A reserved entity sends nothing, so it looks for a parked message in vain.
        let parked = ParkedRequest {
            position: Position::FIRST,
            resolution: Resolution::Retry,
        };
        let request = move |_: &_, _, reply| Request::Resolve(Box::new(parked.clone()), reply);

        Box::pin(async move {
            let call = target.call_with(Waiting::Admitted(demand), entity_type, timeout, request);
            call.await.map(drop)
        })
    }

    /// Describes what the admission still holds for [`burst_call`](Self::burst_call)s, and the
    /// memory that is charged to calls although there are none.
    #[doc(hidden)]
    #[must_use]
    pub fn burst_remains(&self) -> Vec<String> {
        let gates = self.shared.gates.read();

        let mut remains = Vec::new();
        for (name, gate) in gates.iter() {
            if gate.holds_calls_to(HANDLER) {
                remains.push(format!("a burst holds places in the admission of {name}"));
            }
        }

        // The application may never stop calling. Each call refers to its gate.
        let has_calls = gates.values().any(|gate| Arc::strong_count(gate) > 1);
        let charged = self.node().memory.calls.used();
        if !has_calls && charged > 0 {
            remains.push(format!(
                "{charged} bytes are charged to calls that have ended"
            ));
        }

        remains
    }
}
