//! [`Log`]: how far the log of a saga in memory has got, and what its next entry needs.

use std::sync::Arc;

use bytes::Bytes;
use greenroom::trace::TraceParent;
use greenroom_protocols_core::saga::SagaLogRecord;

use super::Active;
use crate::saga::hosted::stored::{Entry, Place, Start, aborted};
use crate::store::records::Position;

pub(in crate::saga::hosted) type Records = Vec<SagaLogRecord<Bytes>>;

pub(in crate::saga::hosted) struct Log {
    /// The place after the last commit. A new saga counts as running.
    pub(in crate::saga::hosted) place: Place,
    pub(in crate::saga::hosted) len: u32,
    /// The numbers of the entries that have the input or a signal.
    pub(in crate::saga::hosted) request_entries: Vec<u32>,
    /// The number of commits that are not durable yet.
    pub(in crate::saga::hosted) unwritten: usize,
    /// The start, until it is part of a commit.
    pub(in crate::saga::hosted) start: Option<Start>,
    /// The span of the request that has changed the saga, until it is part of a commit.
    pub(in crate::saga::hosted) cause: Option<TraceParent>,
    /// The expiry of the trace that an earlier saga has left, until the first commit removes it.
    pub(in crate::saga::hosted) obsolete_expiry: Option<Position>,
    /// The span that has started the saga, which is the parent of its steps.
    pub(in crate::saga::hosted) started_by: Option<TraceParent>,
    /// The span of the last signal or intervention, to which later steps are linked.
    pub(super) continued_by: Option<TraceParent>,
}

impl Log {
    pub(super) const fn new(first_run: u64) -> Self {
        Self {
            place: Place::Running(first_run),
            len: 0,
            request_entries: Vec::new(),
            unwritten: 0,
            start: None,
            cause: None,
            obsolete_expiry: None,
            started_by: None,
            continued_by: None,
        }
    }

    fn append(&mut self, entry: &Entry) {
        if entry.has_request() {
            self.request_entries.push(self.len);
        }
        if self.len == 0 {
            self.started_by = entry.cause;
        } else {
            self.continued_by = entry.cause.or(self.continued_by);
        }

        self.place = entry.place;
        self.len += 1;
    }
}

impl Active {
    /// Takes note of the next entry of the log.
    pub(in crate::saga::hosted) fn append(&mut self, entry: &Entry) {
        for record in &entry.records {
            self.note_wait(record, entry.time);

            match record {
                SagaLogRecord::StepCompleted(step, value)
                | SagaLogRecord::Signaled(step, value) => {
                    let name = self.definition.names[*step].clone();
                    let output = self.definition.output(*step, value.clone());
                    Arc::make_mut(&mut self.outputs).insert(name, output);
                }
                SagaLogRecord::AbortRequested(cause) => {
                    let graph = &self.definition.graph;
                    self.aborted = Some(aborted(graph, *cause, entry.error.as_ref()));
                }
                _ => {}
            }
        }

        if let Place::Waiting(_) = entry.place {
            self.earlier_outputs = Arc::clone(&self.outputs);
        }
        self.log.append(entry);
    }
}
