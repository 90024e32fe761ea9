//! [`HandlerEvents`]: turns the events about commands and saga steps into the lines of a report.

use std::collections::BTreeMap;
use std::fmt::Debug;

use tracing::field::{Field, Visit};
use tracing::{Event, Subscriber};
use tracing_subscriber::layer::{Context, Layer};

/// The target of the events, which `greenroom_durable` emits.
pub(super) const TARGET: &str = "greenroom::handlers";

/// A layer that calls its function with a line for each event.
pub(super) struct HandlerEvents<F>(pub(super) F);

impl<S: Subscriber, F: Fn(String) + 'static> Layer<S> for HandlerEvents<F> {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        if event.metadata().target() == TARGET {
            let mut fields = Fields::default();
            event.record(&mut fields);
            self.0(fields.line());
        }
    }
}

#[derive(Default)]
struct Fields(BTreeMap<&'static str, String>);

impl Fields {
    fn line(&self) -> String {
        let field = |name| self.0.get(name).map_or("?", String::as_str);
        if self.0.contains_key("saga") {
            let [sagas, saga, action, step, outcome] =
                ["sagas", "saga", "action", "step", "outcome"].map(field);
            return format!("saga {sagas}/{saga}: {action} {step} {outcome}");
        }

        let [entity_type, key, kind, handler, outcome] =
            ["entity_type", "key", "kind", "handler", "outcome"].map(field);
        let id = match self.0.get("request_id") {
            Some(id) => format!(" with request ID {id:?}"),
            None => String::new(),
        };
        format!("entity {entity_type}/{key}: {kind} {handler}{id} {outcome}")
    }
}

impl Visit for Fields {
    fn record_str(&mut self, field: &Field, value: &str) {
        self.0.insert(field.name(), value.to_owned());
    }

    fn record_debug(&mut self, _: &Field, _: &dyn Debug) {}
}
