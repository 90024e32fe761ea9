//! The metrics of a whole node: its memory, and the admission of its calls.

use greenroom_protocols::internal::{Sample, Statistics, samples};

use super::EntityRuntime;
use crate::engine::Engine;
use crate::engine::with_label;

impl Statistics for EntityRuntime {
    const KIND: &'static str = "entity_runtimes";

    async fn samples(&self) -> Option<Vec<Sample>> {
        let mut samples = self.memory_samples();
        samples.extend(self.admission_samples());
        Some(samples)
    }
}

impl EntityRuntime {
    fn memory_samples(&self) -> Vec<Sample> {
        let memory = &self.node().memory;
        let engines = self.engines();
        let sum = |size: fn(&Engine) -> usize| engines.iter().map(|engine| engine.read(size)).sum();
        let parts = [
            ("states", memory.states.used()),
            ("work", memory.work.used()),
            ("calls", memory.calls.used()),
            ("writes", sum(Engine::unwritten_size)),
            ("messages", sum(Engine::message_size)),
            ("store", memory.store),
        ];

        let mut samples = samples! {
            /// The bytes that the durable entities of this node may keep in memory.
            "greenroom_entity_memory_budget_bytes" => memory.total,
        };
        for (part, size) in parts {
            let used = samples! {
                /// The bytes of that budget that a part uses. The store's are reserved for it.
                "greenroom_entity_memory_bytes" => size,
            };
            samples.extend(with_label(used, "part", part));
        }
        samples
    }

    fn admission_samples(&self) -> Vec<Sample> {
        let mut samples = Vec::new();
        for (name, gate) in self.shared.gates.read().iter() {
            let of_type = samples! {
                /// Calls of this node that wait because their entities' nodes are busy.
                "greenroom_entity_calls_waiting" => gate.waiting(),
                /// Attempts of calls that this node has refused because of an overload.
                "greenroom_entity_calls_refused_total" => gate.refusals(),
            };
            samples.extend(with_label(of_type, "entity_type", name));
        }
        samples
    }
}
