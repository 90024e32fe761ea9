//! View changes, which replace a primary that makes no progress.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use super::authenticator::Verdict;
use super::message::{
    Body, Certificate, Digest, NewView, Signed, SignedRequest, ViewChange, Vote, Wanted, seq_of,
};
use super::output::Event;
use super::record::Entry;
use super::replica::{Replica, Service};
use super::retransmission::MAX_RESPONSE_SLOTS;

/// The most times that the view change timeout doubles.
const MAX_DOUBLINGS: u32 = 6;

/// The timer after which a replica asks for the next view.
#[derive(Debug, Clone, Copy)]
pub(super) enum ViewTimer {
    Stopped,
    Running { deadline: Duration },
    Paused { remaining: Duration },
}

impl ViewTimer {
    pub(super) const fn deadline(self) -> Option<Duration> {
        match self {
            Self::Running { deadline } => Some(deadline),
            Self::Stopped | Self::Paused { .. } => None,
        }
    }
}

impl NewView {
    /// Returns the latest stable checkpoint, from which the view starts.
    fn stable(&self) -> Option<&Certificate> {
        self.view_changes
            .iter()
            .filter_map(|change| change.body.stable.as_ref())
            .max_by_key(|certificate| certificate.vote.seq)
    }

    /// Returns the digest that was prepared in the latest view for each sequence number after the
    /// checkpoint, with null requests in the gaps.
    fn required_digests(&self) -> BTreeMap<u64, Digest> {
        let mut latest = BTreeMap::<u64, Vote>::new();
        let changes = self.view_changes.iter();
        for Certificate { vote, .. } in changes.flat_map(|change| &change.body.prepared) {
            let known = latest.entry(vote.seq).or_insert(*vote);
            if known.view < vote.view {
                *known = *vote;
            }
        }

        let last = latest.keys().next_back().copied().unwrap_or(0);
        let digest = |seq| latest.get(&seq).map_or(Digest::NULL, |vote| vote.digest);
        let seqs = seq_of(self.stable()) + 1..=last;
        seqs.map(|seq| (seq, digest(seq))).collect()
    }
}

impl<S: Service> Replica<S> {
    pub(super) fn update_view_timer(&mut self, now: Duration) {
        let is_waiting = if self.is_active {
            !self.pending.is_empty()
        } else {
            // Wait for a quorum of view changes, or an isolated replica would keep raising its
            // view.
            let changes = self
                .view_changes
                .values()
                .filter(|change| change.body.view >= self.view);
            changes.count() >= self.config().quorum()
        };

        let remaining = match self.view_timer {
            ViewTimer::Stopped => {
                let factor = 1 << self.failed_views.saturating_sub(1).min(MAX_DOUBLINGS);
                self.config().view_change_timeout * factor
            }
            ViewTimer::Running { deadline } => deadline.saturating_sub(now),
            ViewTimer::Paused { remaining } => remaining,
        };

        self.view_timer = if !is_waiting {
            ViewTimer::Stopped
        } else if self.is_active && self.is_fetching_state() {
            // A replica without the state cannot tell whether the primary is at fault. If the timer
            // restarted, a faulty primary could avoid a view change by forcing each backup into a
            // state transfer in turn.
            ViewTimer::Paused { remaining }
        } else {
            let deadline = now + remaining;
            ViewTimer::Running { deadline }
        };
    }

    pub(super) fn start_view_change(&mut self, view: u64) {
        let prepared = self.slots.values().flat_map(|slot| &slot.prepared);
        let message = Arc::new(self.auth.sign(ViewChange {
            view,
            stable: self.stable.clone(),
            prepared: prepared.map(|known| known.certificate.clone()).collect(),
        }));

        self.failed_views = self.failed_views.saturating_add(1);
        self.outputs.emit(Event::ViewChangeStarted(view));
        self.outputs
            .persist(Entry::ViewChange(Arc::clone(&message)));
        self.broadcast(&Body::ViewChange(Arc::clone(&message)));

        self.set_view_change(message);
        self.try_start_view();
        self.fetch_requests();
    }

    /// Leaves the current view, as announced in this replica's own `message`.
    pub(super) fn set_view_change(&mut self, message: Arc<Signed<ViewChange>>) {
        self.view = message.body.view;
        self.is_active = false;
        self.new_view = None;
        self.view_timer = ViewTimer::Stopped;
        self.fetched.clear();
        self.view_changes.insert(self.auth.id, message);
    }

    /// Returns whether this replica has entered `view` or moved beyond it.
    const fn has_reached(&self, view: u64) -> bool {
        view < self.view || (view == self.view && self.is_active)
    }

    pub(super) fn on_view_change(&mut self, message: Arc<Signed<ViewChange>>) -> Verdict {
        let view = message.body.view;
        let known = self.view_changes.get(&message.signer);
        if self.has_reached(view) || known.is_some_and(|known| known.body.view >= view) {
            return Ok(());
        }

        self.auth.verify_view_change(&message)?;
        self.view_changes.insert(message.signer, message);

        // Of f+1 replicas, at least one is correct, so it is safe to follow them.
        let mut views: Vec<_> = self
            .view_changes
            .values()
            .map(|change| change.body.view)
            .filter(|view| *view > self.view)
            .collect();
        views.sort_unstable();

        if let Some(view) = views.iter().nth_back(self.config().max_faulty()) {
            self.start_view_change(*view);
        } else {
            self.try_start_view();
            self.fetch_requests();
        }

        Ok(())
    }

    pub(super) fn find_request(&self, seq: u64, digest: Digest) -> Option<&SignedRequest> {
        self.slots
            .get(&seq)
            .and_then(|slot| slot.request(digest))
            .or_else(|| self.fetched.get(&digest))
    }

    /// Returns the view changes for the view that this replica is to start as its primary.
    fn received_view_changes(&self) -> impl Iterator<Item = &Arc<Signed<ViewChange>>> {
        let is_starting = !self.is_active && self.is_primary();
        self.view_changes
            .values()
            .filter(move |change| is_starting && change.body.view == self.view)
    }

    /// Returns the requests that `change` names and this replica lacks.
    fn missing_requests(&self, change: &ViewChange) -> Vec<(u64, Digest)> {
        change
            .prepared
            .iter()
            .map(|certificate| (certificate.vote.seq, certificate.vote.digest))
            .filter(|(seq, digest)| *seq > self.low_watermark() && *digest != Digest::NULL)
            .filter(|(seq, digest)| self.find_request(*seq, *digest).is_none())
            .collect()
    }

    /// As the next primary, asks the sender of each view change for the missing requests.
    pub(super) fn fetch_requests(&mut self) {
        let changes: Vec<_> = self.received_view_changes().cloned().collect();
        for change in changes {
            let mut missing = self.missing_requests(&change.body);
            missing.truncate(MAX_RESPONSE_SLOTS);
            if !missing.is_empty() {
                let query = self.sign_query(Wanted::Requests(change.signer, missing));
                self.outputs.send(change.signer, query);
            }
        }
    }

    pub(super) fn on_fetched(&mut self, request: SignedRequest) {
        let digest = self.auth.request_digest(Some(&request));
        let is_missing = self
            .received_view_changes()
            .flat_map(|change| self.missing_requests(&change.body))
            .any(|(_, missing)| missing == digest);

        if is_missing {
            self.fetched.insert(digest, request);
            self.try_start_view();
        }
    }

    /// As the next primary, starts the view if a quorum of view changes is complete.
    pub(super) fn try_start_view(&mut self) {
        let quorum = self.config().quorum();
        let view_changes: Vec<_> = self
            .received_view_changes()
            .filter(|change| self.missing_requests(&change.body).is_empty())
            .take(quorum)
            .cloned()
            .collect();
        if view_changes.len() < quorum {
            return;
        }

        let view = self.view;
        let message = Arc::new(self.auth.sign(NewView { view, view_changes }));
        let requests: Vec<_> = message
            .body
            .required_digests()
            .into_iter()
            .map(|(seq, digest)| (seq, self.find_request(seq, digest).cloned()))
            .collect();

        self.enter_view(&message);
        self.broadcast(&Body::NewView(message));

        for (seq, request) in requests {
            if self.is_in_window(seq) {
                self.propose(seq, request);
            }
        }
    }

    pub(super) fn on_new_view(&mut self, message: &Arc<Signed<NewView>>) -> Verdict {
        if !self.has_reached(message.body.view) {
            let known = &self.view_changes;
            self.auth
                .verify_new_view(message, |change| known.get(&change.signer) == Some(change))?;
            self.enter_view(message);
        }

        Ok(())
    }

    fn enter_view(&mut self, message: &Arc<Signed<NewView>>) {
        self.outputs.persist(Entry::NewView(Arc::clone(message)));
        self.outputs.emit(Event::ViewEntered(message.body.view));

        // The low watermark keeps the new primary from reassigning the numbers below it.
        if let Some(stable) = message.body.stable() {
            self.stabilize(stable.clone());
        }

        self.set_new_view(Arc::clone(message));
    }

    pub(super) fn set_new_view(&mut self, message: Arc<Signed<NewView>>) {
        self.view = message.body.view;
        self.is_active = true;
        self.required = message.body.required_digests();
        self.assigned = self.required.keys().next_back().copied().unwrap_or(0);
        self.new_view = Some(message);
        self.view_timer = ViewTimer::Stopped;
        self.fetched.clear();

        for pending in &mut self.pending {
            pending.is_proposed = false;
        }
    }
}
