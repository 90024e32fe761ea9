//! Normal operation: the three phases that order a request, and its execution.

use std::sync::Arc;

use super::authenticator::{Verdict, ensure};
use super::message::{
    Body, Certificate, CertifiedRequest, Digest, MemberId, Payload, Phase, PrePrepare, Reply,
    Signed, SignedRequest, Vote,
};
use super::output::Event;
use super::record::{Accepted, Entry};
use super::replica::{Replica, Service};
use super::view_change::ViewTimer;

/// What a replica knows about one sequence number.
#[derive(Debug, Default)]
pub(super) struct Slot {
    pub(super) accepted: Option<Accepted>,
    pub(super) prepared: Option<Arc<CertifiedRequest>>,
    pub(super) committed: Option<Arc<CertifiedRequest>>,
    /// The latest vote of each replica in each phase.
    pub(super) votes: Vec<Signed<Vote>>,
}

impl Slot {
    /// Returns a certificate for `vote` if `quorum` replicas have cast it.
    pub(super) fn certify(&self, vote: Vote, quorum: usize) -> Option<Certificate> {
        let matching = self.votes.iter().filter(|other| other.body == vote);
        if matching.clone().count() < quorum {
            return None;
        }

        let mut signatures: Vec<_> = matching
            .map(|vote| (vote.signer, vote.signature))
            .take(quorum)
            .collect();
        signatures.sort_by_key(|(signer, _)| *signer);
        Some(Certificate { vote, signatures })
    }

    /// Returns the request with `digest`, if the slot has it.
    pub(super) fn request(&self, digest: Digest) -> Option<&SignedRequest> {
        let accepted = self
            .accepted
            .iter()
            .map(|known| (&known.vote, &known.request));
        let certified = self
            .prepared
            .iter()
            .chain(&self.committed)
            .map(|known| (&known.certificate.vote, &known.request));

        let (_, request) = accepted
            .chain(certified)
            .find(|(vote, _)| vote.digest == digest)?;
        request.as_ref()
    }
}

/// A client's request that has not been executed.
#[derive(Debug)]
pub(super) struct Pending {
    pub(super) request: SignedRequest,
    /// Whether this replica, as the primary, has a request of the client in flight.
    pub(super) is_proposed: bool,
}

impl<S: Service> Replica<S> {
    pub(super) fn slot(&mut self, seq: u64) -> &mut Slot {
        self.slots.entry(seq).or_default()
    }

    pub(super) fn is_executed(&self, request: &SignedRequest) -> bool {
        self.replies
            .get(&request.signer)
            .is_some_and(|(timestamp, _)| request.body.timestamp <= *timestamp)
    }

    fn pending_index(&self, client: MemberId) -> Option<usize> {
        self.pending
            .iter()
            .position(|pending| pending.request.signer == client)
    }

    pub(super) fn on_request(&mut self, request: SignedRequest) -> Verdict {
        self.auth.verify_request(&request)?;
        if self.is_executed(&request) {
            self.send_reply(request.signer);
        } else if let Some(index) = self.pending_index(request.signer) {
            // The client keeps its place, so that its retries do not postpone a view change.
            let pending = &mut self.pending[index].request;
            if pending.body.timestamp < request.body.timestamp {
                *pending = request;
            }
        } else {
            self.pending.push_back(Pending {
                request,
                is_proposed: false,
            });
        }

        Ok(())
    }

    fn send_reply(&mut self, client: MemberId) {
        if let Some((timestamp, result)) = self.replies.get(&client).cloned() {
            let reply = self.auth.sign(Reply {
                client,
                timestamp,
                result,
            });
            self.outputs.send(client, Body::Reply(reply));
        }
    }

    /// As the primary, assigns sequence numbers to the pending requests, up to the high watermark.
    pub(super) fn propose_pending(&mut self) {
        if !self.is_active || !self.is_primary() {
            return;
        }

        while let Some(index) = self.pending.iter().position(|next| !next.is_proposed) {
            let seq = self.assigned.max(self.low_watermark()) + 1;
            if !self.is_in_window(seq) {
                return;
            }

            self.pending[index].is_proposed = true;
            self.propose(seq, Some(Arc::clone(&self.pending[index].request)));
        }
    }

    pub(super) fn propose(&mut self, seq: u64, request: Option<SignedRequest>) {
        let view = self.view;
        let digest = self.auth.request_digest(request.as_ref());
        let message = self.auth.sign(PrePrepare { view, seq, request });
        let request = message.body.request.clone();

        // The pre-prepare is not sent until the record that `accept` writes is durable.
        self.broadcast(&Body::PrePrepare(message));
        self.accept(seq, digest, request);
    }

    pub(super) fn on_pre_prepare(&mut self, message: Signed<PrePrepare>) -> Verdict {
        let view = message.body.view;
        let seq = message.body.seq;
        if view != self.view || !self.is_active || !self.is_in_window(seq) {
            return Ok(());
        }

        let is_primary = message.signer == self.config().primary(view);
        ensure(is_primary, "the pre-prepare is not from the primary")?;
        self.auth.verify(&message)?;

        let request = message.body.request;
        let digest = self.auth.request_digest(request.as_ref());
        if let Some(accepted) = &self.slot(seq).accepted
            && accepted.vote.view == view
        {
            let is_duplicate = accepted.vote.digest == digest;
            return ensure(is_duplicate, "the primary has equivocated");
        }

        let is_allowed = self.required.get(&seq).is_none_or(|only| *only == digest);
        ensure(is_allowed, "the pre-prepare contradicts the new view")?;

        if let Some(request) = &request {
            self.auth.verify_request(request)?;
        }

        self.accept(seq, digest, request);
        Ok(())
    }

    fn accept(&mut self, seq: u64, digest: Digest, request: Option<SignedRequest>) {
        let vote = Vote {
            phase: Phase::Prepare,
            view: self.view,
            seq,
            digest,
        };
        let accepted = Accepted { vote, request };
        self.outputs.persist(Entry::Accepted(accepted.clone()));
        let prepare = self.set_accepted(accepted);
        self.broadcast(&Body::Vote(prepare));
        self.check_prepared(vote);

        // The commits may have overtaken the pre-prepare.
        self.check_committed(Vote {
            phase: Phase::Commit,
            ..vote
        });
    }

    /// Stores `accepted`, and returns this replica's prepare for it.
    pub(super) fn set_accepted(&mut self, accepted: Accepted) -> Signed<Vote> {
        let vote = accepted.vote;
        if vote.view == self.view {
            self.assigned = self.assigned.max(vote.seq);
        }

        self.slot(vote.seq).accepted = Some(accepted);
        let prepare = self.auth.sign(vote);
        self.add_vote(prepare.clone());
        prepare
    }

    pub(super) fn on_vote(&mut self, vote: Signed<Vote>) -> Verdict {
        let Vote { phase, view, .. } = vote.body;
        let supersedes = |known: &Signed<Vote>| {
            known.signer == vote.signer && known.body.phase == phase && known.body.view >= view
        };

        let slot = self.slots.get(&vote.body.seq);
        let is_known = slot.is_some_and(|slot| slot.votes.iter().any(supersedes));

        if !is_known && self.is_in_window(vote.body.seq) {
            let is_valid = phase != Phase::Checkpoint || view == 0;
            ensure(is_valid, "the checkpoint has a view")?;
            self.auth.verify(&vote)?;
            self.count_vote(vote);
        }

        Ok(())
    }

    /// Stores `vote` in place of its signer's earlier vote in the same phase.
    pub(super) fn add_vote(&mut self, vote: Signed<Vote>) {
        let votes = &mut self.slot(vote.body.seq).votes;
        votes.retain(|known| known.signer != vote.signer || known.body.phase != vote.body.phase);
        votes.push(vote);
    }

    pub(super) fn count_vote(&mut self, vote: Signed<Vote>) {
        let body = vote.body;
        if !self.is_in_window(body.seq) {
            return;
        }

        self.add_vote(vote);
        match body.phase {
            Phase::Prepare => self.check_prepared(body),
            Phase::Commit => self.check_committed(body),
            Phase::Checkpoint => self.check_checkpoint(body),
        }
    }

    pub(super) fn sign_commit(&self, prepare: Vote) -> Signed<Vote> {
        self.auth.sign(Vote {
            phase: Phase::Commit,
            ..prepare
        })
    }

    fn check_prepared(&mut self, vote: Vote) {
        // Once a replica has sent a view-change message, it must not prepare any request that the
        // message omits.
        if vote.view != self.view || !self.is_active {
            return;
        }

        let quorum = self.config().quorum();
        let slot = self.slot(vote.seq);
        let known = slot.prepared.as_ref();
        if known.is_none_or(|known| known.certificate.vote != vote)
            && let Some(accepted) = slot.accepted.as_ref().filter(|own| own.vote == vote)
            && let Some(certificate) = slot.certify(vote, quorum)
        {
            let prepared = Arc::new(CertifiedRequest {
                certificate,
                request: accepted.request.clone(),
            });
            slot.prepared = Some(Arc::clone(&prepared));
            self.outputs.persist(Entry::Prepared(prepared));

            let commit = Body::Vote(self.sign_commit(vote));
            self.broadcast(&commit);

            // The replica's own commit also counts only once the certificate is durable.
            self.outputs.send(self.auth.id, commit);
        }
    }

    /// A quorum of commits is final, whichever view this replica is in.
    fn check_committed(&mut self, vote: Vote) {
        let quorum = self.config().quorum();
        let slot = self.slot(vote.seq);
        if slot.committed.is_none()
            && let Some(certificate) = slot.certify(vote, quorum)
        {
            let request = slot.request(vote.digest).cloned();
            if request.is_some() || vote.digest == Digest::NULL {
                self.commit(Arc::new(CertifiedRequest {
                    certificate,
                    request,
                }));
            }
        }
    }

    pub(super) fn on_committed(&mut self, committed: Arc<CertifiedRequest>) -> Verdict {
        let certificate = &committed.certificate;
        let Vote { seq, digest, .. } = certificate.vote;
        if self.is_in_window(seq) && self.slot(seq).committed.is_none() {
            let is_match = self.auth.request_digest(committed.request.as_ref()) == digest;
            ensure(is_match, "the request does not match its certificate")?;
            self.auth.verify_certificate(certificate, Phase::Commit)?;
            self.commit(committed);
        }

        Ok(())
    }

    fn commit(&mut self, committed: Arc<CertifiedRequest>) {
        self.slot(committed.certificate.vote.seq).committed = Some(Arc::clone(&committed));
        self.outputs.persist(Entry::Committed(committed));
    }

    pub(super) fn execute_committed(&mut self) {
        while !self.is_halted()
            && let Some(slot) = self.slots.get(&(self.executed + 1))
            && let Some(committed) = slot.committed.clone()
        {
            if let Some(request) = &committed.request
                && let Err(error) = self.execute(request)
            {
                self.halt(error);
                return;
            }

            let Vote { seq, digest, .. } = committed.certificate.vote;
            self.executed = seq;
            self.outputs.emit(Event::Executed(seq, digest));

            if seq.is_multiple_of(self.config().checkpoint_interval) {
                self.take_checkpoint();
            }
        }
    }

    fn execute(&mut self, request: &SignedRequest) -> Result<(), String> {
        let client = request.signer;
        let index = self.pending_index(client);
        if let Some(index) = index {
            self.pending[index].is_proposed = false;
        }

        // A request can be ordered twice, after a view change or by a faulty primary.
        if self.is_executed(request) {
            return Ok(());
        }

        let result = self.service.execute(&request.body.operation.0)?;
        let reply = (request.body.timestamp, Payload(result.into()));
        self.replies.insert(client, reply);
        self.send_reply(client);

        // Only the oldest request resets the timer, so a primary cannot starve one client.
        if self.is_active && index == Some(0) {
            self.view_timer = ViewTimer::Stopped;
            self.failed_views = 0;
        }

        // The pending request stays only if it is newer than the executed one. It then moves to the
        // back of the queue.
        if let Some(index) = index
            && let Some(pending) = self.pending.remove(index)
            && !self.is_executed(&pending.request)
        {
            self.pending.push_back(pending);
        }

        Ok(())
    }
}
