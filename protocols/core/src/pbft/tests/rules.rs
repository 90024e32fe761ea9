//! Single hostile messages, and rules that random faults rarely reach.

use super::checker::HashChain;
use super::*;
use crate::pbft::authenticator::Signable;
use crate::pbft::record::Entry;

/// The ID of a client in a group of four replicas.
const CLIENT: u16 = 4;

fn key(id: u16) -> Authenticator {
    authenticator(id, 4)
}

/// Replica 3, on a disk that completes each write at once.
struct Backup {
    replica: Replica<HashChain>,
    disk: Vec<Record>,
    sent: Vec<Body>,
    now: Duration,
}

impl Backup {
    fn open(disk: Vec<Record>) -> Self {
        let Authenticator { id, config, crypto } = key(3);
        let replica = Replica::open(id, config, crypto, HashChain::new(None), 1, disk.clone());
        Self {
            replica: replica.expect("the configuration is valid"),
            disk,
            sent: Vec::new(),
            now: Duration::ZERO,
        }
    }

    fn receive(&mut self, body: Body) -> Vec<Event> {
        let input = Input::Received(Message(body));
        self.replica.handle(self.now, input);

        let mut events = Vec::new();
        while let Some(output) = self.replica.poll_output() {
            match output {
                Output::Send(_, message) => self.sent.push(message.0),
                Output::Event(event) => events.push(event),
                Output::Persist(records) => {
                    self.disk.extend(records);
                    self.replica.handle(self.now, Input::Persisted);
                }
            }
        }

        events
    }

    #[track_caller]
    fn expect_rejection(&mut self, body: Body, reason: &'static str) {
        let before = (self.replica.status(), self.disk.len(), self.sent.len());
        assert_eq!(self.receive(body), [Event::Rejected(reason)]);
        let after = (self.replica.status(), self.disk.len(), self.sent.len());
        assert_eq!(before, after, "expected no effect");
    }

    fn commit(&mut self, seq: u64, request: SignedRequest) -> Vec<Event> {
        let digest = key(0).request_digest(Some(&request));
        self.receive(Body::Committed(Arc::new(CertifiedRequest {
            certificate: certificate(Phase::Commit, 0, seq, digest),
            request: Some(request),
        })))
    }
}

fn request(client: u16, number: u64, operation: &[u8]) -> SignedRequest {
    Arc::new(key(client).sign(Request {
        timestamp: Timestamp { session: 1, number },
        operation: Payload(operation.into()),
    }))
}

fn pre_prepare(signer: u16, view: u64, seq: u64, request: Option<SignedRequest>) -> Body {
    Body::PrePrepare(key(signer).sign(PrePrepare { view, seq, request }))
}

fn certificate(phase: Phase, view: u64, seq: u64, digest: Digest) -> Certificate {
    let vote = Vote {
        phase,
        view,
        seq,
        digest,
    };

    let signatures = (0..3).map(|id| (MemberId(id), key(id).sign(vote).signature));
    let signatures = signatures.collect();
    Certificate { vote, signatures }
}

fn view_change(signer: u16, view: u64, prepared: Vec<Certificate>) -> Arc<Signed<ViewChange>> {
    Arc::new(key(signer).sign(ViewChange {
        view,
        stable: None,
        prepared,
    }))
}

fn new_view(signer: u16, view: u64, view_changes: Vec<Arc<Signed<ViewChange>>>) -> Body {
    Body::NewView(Arc::new(key(signer).sign(NewView { view, view_changes })))
}

#[test]
fn invalid_requests_and_pre_prepares_are_rejected() {
    let mut backup = Backup::open(Vec::new());
    let oversized = Body::Request(request(CLIENT, 1, &[0; 9]));
    backup.expect_rejection(oversized, "the request exceeds the size limit");

    let stranger = Body::Request(request(6, 1, b"a"));
    backup.expect_rejection(stranger, "the signer is not a member");
    let reason = "the pre-prepare is not from the primary";
    backup.expect_rejection(pre_prepare(1, 0, 1, None), reason);

    let vote = certificate(Phase::Prepare, 0, 1, Digest::NULL).vote;
    let vote = Body::Vote(key(CLIENT).sign(vote));
    backup.expect_rejection(vote, "the signer is not a replica");

    for seq in [0, 7, u64::MAX] {
        backup.receive(pre_prepare(0, 0, seq, None));
        assert!(backup.replica.slots.is_empty(), "expected no slot at {seq}");
    }
}

#[test]
fn invalid_new_views_are_rejected() {
    let mut backup = Backup::open(Vec::new());
    let empty = |signer| view_change(signer, 1, Vec::new());
    let with = |third| new_view(1, 1, vec![empty(0), empty(1), third]);
    let prepared = |phase, view, seq| {
        let certificate = certificate(phase, view, seq, Digest::NULL);
        with(view_change(2, 1, vec![certificate]))
    };
    let mut tampered = view_change(2, 1, vec![certificate(Phase::Prepare, 0, 1, Digest::NULL)]);
    Arc::make_mut(&mut tampered).body.prepared.clear();

    let no_quorum = "the signers are not a quorum";
    let out_of_range = "a prepared certificate is out of range";

    let usurper = new_view(2, 1, (0..3).map(empty).collect());
    let later = with(view_change(2, 5, Vec::new()));
    let commit = prepared(Phase::Commit, 0, 1);
    for (message, reason) in [
        (usurper, "the new view is not from its primary"),
        (new_view(1, 1, vec![empty(0), empty(1)]), no_quorum),
        (with(empty(1)), no_quorum),
        (with(empty(CLIENT)), no_quorum),
        (later, "a view change is for another view"),
        (with(tampered), "the signature is invalid"),
        (commit, "the certificate is of another phase"),
        (prepared(Phase::Prepare, 1, 1), out_of_range),
        (prepared(Phase::Prepare, 0, u64::MAX), out_of_range),
    ] {
        backup.expect_rejection(message, reason);
    }

    assert_eq!(backup.receive(with(empty(2))), [Event::ViewEntered(1)]);
}

#[test]
fn new_view_requires_the_latest_prepared_request_even_after_a_restart() {
    let old = request(CLIENT, 1, b"a");
    let new = request(CLIENT, 2, b"b");

    let change = |signer, view, request| {
        let digest = key(0).request_digest(Some(request));
        let prepared = certificate(Phase::Prepare, view, 2, digest);
        view_change(signer, 2, vec![prepared])
    };
    let changes = vec![change(0, 0, &old), change(1, 1, &new), change(2, 0, &old)];
    let mut backup = Backup::open(Vec::new());
    backup.receive(new_view(2, 2, changes));

    let mut backup = Backup::open(backup.disk);
    for (seq, request) in [(1, Some(Arc::clone(&old))), (2, Some(old)), (2, None)] {
        let reason = "the pre-prepare contradicts the new view";
        backup.expect_rejection(pre_prepare(2, 2, seq, request), reason);
    }

    assert_eq!(backup.receive(pre_prepare(2, 2, 2, Some(new))), []);
    assert_eq!(backup.sent.len(), 3, "expected a prepare for each peer");
}

#[test]
fn restarted_backup_rejects_a_second_pre_prepare() {
    let mut backup = Backup::open(Vec::new());
    backup.receive(pre_prepare(0, 0, 1, Some(request(CLIENT, 1, b"a"))));
    let mut backup = Backup::open(backup.disk);
    backup.expect_rejection(pre_prepare(0, 0, 1, None), "the primary has equivocated");
}

#[test]
fn only_f_plus_one_replicas_can_force_a_view_change() {
    let mut backup = Backup::open(Vec::new());
    let change = |signer, view| Body::ViewChange(view_change(signer, view, Vec::new()));
    assert_eq!(backup.receive(change(0, u64::MAX)), []);
    assert_eq!(backup.receive(change(1, 2)), [Event::ViewChangeStarted(2)]);
}

#[test]
fn primary_that_starves_one_client_is_suspected() {
    let mut backup = Backup::open(Vec::new());
    backup.receive(Body::Request(request(CLIENT, 1, b"starved")));
    backup.now = ms(100);

    let served = request(CLIENT + 1, 1, b"served");
    backup.receive(Body::Request(Arc::clone(&served)));
    backup.commit(1, served);
    backup.receive(Body::Request(request(CLIENT, 2, b"retry")));
    backup.replica.handle_timeout(ms(120));
    assert!(backup.replica.status().is_changing_view);
}

/// Returns a backup that has waited for request 1 of [`CLIENT`] from 0 to 100 ms, and has then
/// fetched the state after the requests 1 to 3 of `served` until 1,000 ms.
fn backup_after_state_transfer(served: u16) -> Backup {
    let mut source = Backup::open(Vec::new());
    for seq in 1..=3 {
        source.commit(seq, request(served, seq, b"a"));
    }

    let digest = source.replica.snapshots[&3].vote.digest;
    let mut backup = Backup::open(Vec::new());
    backup.receive(Body::Request(request(CLIENT, 1, b"a")));
    backup.now = ms(100);
    backup.receive(Body::Stable(certificate(Phase::Checkpoint, 0, 3, digest)));
    backup.now = ms(1_000);
    backup.replica.handle_timeout(backup.now);
    backup.receive(Body::Request(request(CLIENT + 1, 4, b"a")));

    for chunk in (0..).map_while(|index| source.replica.chunk(3, index)) {
        backup.receive(Body::Chunk(chunk));
    }

    let status = backup.replica.status();
    assert_eq!((status.executed, status.is_changing_view), (3, false));

    backup
}

#[test]
fn state_transfer_restarts_the_timer_only_if_it_covers_the_oldest_request() {
    for (served, is_suspected) in [(CLIENT + 1, true), (CLIENT, false)] {
        let mut replica = backup_after_state_transfer(served).replica;
        replica.handle_timeout(ms(1_020));
        assert_eq!(replica.status().is_changing_view, is_suspected);
    }
}

#[test]
fn request_is_forwarded_to_the_primary_at_the_first_tick() {
    let mut backup = Backup::open(Vec::new());
    let request = Body::Request(request(CLIENT, 1, b"a"));
    backup.receive(request.clone());
    backup.replica.handle_timeout(ms(50));

    let forwarded = Output::Send(MemberId(0), Message(request));
    assert_eq!(backup.replica.poll_output(), Some(forwarded));
}

#[test]
fn redirected_query_does_not_suppress_an_earlier_one() {
    let mut backup = Backup::open(Vec::new());
    let request = request(CLIENT, 1, b"a");
    let digest = key(0).request_digest(Some(&request));
    backup.commit(1, Arc::clone(&request));
    backup.sent.clear();

    for (number, recipient, seq) in [(2, 0, 2), (1, 3, 1)] {
        backup.receive(Body::Query(key(1).sign(Query {
            timestamp: Timestamp { session: 1, number },
            wanted: Wanted::Requests(MemberId(recipient), vec![(seq, digest)]),
        })));
    }

    assert_eq!(backup.sent, [Body::Fetched(request)]);
}

#[test]
fn replayed_and_excessive_queries_are_not_answered() {
    let mut backup = Backup::open(Vec::new());
    backup.commit(1, request(CLIENT, 1, b"a"));
    backup.sent.clear();

    for (number, answers) in [(1, 1), (1, 1), (1, 1), (2, 2), (3, 2)] {
        backup.receive(Body::Query(key(0).sign(Query {
            timestamp: Timestamp { session: 1, number },
            wanted: Wanted::Progress(Progress {
                view: 0,
                is_active: true,
                stable: 0,
                executed: 0,
            }),
        })));
        assert_eq!(backup.sent.len(), answers);
    }
}

#[test]
fn diverged_replica_discards_its_state() {
    let mut backup = Backup::open(Vec::new());
    for seq in 1..=3 {
        backup.commit(seq, request(CLIENT, seq, b"a"));
    }

    let stable = certificate(Phase::Checkpoint, 0, 3, Digest([7; 32]));
    let events = backup.receive(Body::Stable(stable));
    assert_eq!(events, [Event::CheckpointStable(3), Event::Diverged(3)]);
    assert!(backup.replica.is_fetching_state());
    assert!(Backup::open(backup.disk).replica.is_fetching_state());
}

#[test]
fn client_needs_f_plus_one_distinct_replicas_to_agree() {
    let Authenticator { id, config, crypto } = key(CLIENT);
    let mut client = Client::new(id, config, crypto, 1).unwrap();
    client.handle(Duration::ZERO, ClientInput::Invoke((), vec![1]));

    let mut completes = |signer, to, number, result: &[u8]| {
        let reply = Body::Reply(key(signer).sign(Reply {
            client: MemberId(to),
            timestamp: Timestamp { session: 1, number },
            result: Payload(result.into()),
        }));
        client.handle(Duration::ZERO, ClientInput::Received(Message(reply)));

        let mut outputs = std::iter::from_fn(|| client.poll_output());
        outputs.any(|output| matches!(output, ClientOutput::Completed(..)))
    };
    assert!(!completes(0, CLIENT, 1, b"a"));
    assert!(!completes(0, CLIENT, 1, b"a"), "the same replica");
    assert!(!completes(1, CLIENT, 1, b"b"), "another result");
    assert!(!completes(2, CLIENT, 2, b"a"), "another request");
    assert!(!completes(2, CLIENT + 1, 1, b"a"), "another client");
    assert!(!completes(CLIENT + 1, CLIENT, 1, b"a"), "not a replica");
    assert!(completes(3, CLIENT, 1, b"a"));
}

#[test]
fn signed_bytes_have_the_released_format() {
    let kinds = [
        Request::KIND,
        Reply::KIND,
        PrePrepare::KIND,
        Vote::KIND,
        ViewChange::KIND,
        NewView::KIND,
        Query::KIND,
    ];
    assert_eq!(kinds, [0, 1, 2, 3, 4, 5, 6]);

    // The kind, the session, the number and the operation.
    let expected = TestKey(MemberId(CLIENT)).sign(&[0, 1, 7, 2, b'a', b'b']);
    assert_eq!(request(CLIENT, 7, b"ab").signature, expected);
}

#[test]
fn snapshot_has_the_released_format() {
    let mut backup = Backup::open(Vec::new());
    let mut state = 0;
    for seq in 1..=3 {
        backup.commit(seq, request(CLIENT, seq, b"a"));
        state = hash(state, b"a");
    }

    let snapshot = backup.disk.iter().find_map(|record| match &record.0 {
        Entry::Snapshot(snapshot) => Some(snapshot),
        _ => None,
    });
    let snapshot = snapshot.expect("the third request ends a checkpoint interval");

    // One reply (its client, session, number and result), and then the state.
    let state = state.to_le_bytes();
    let bytes = [[1, 4, 1, 3, 8].as_slice(), &state, &state].concat();
    assert_eq!(*snapshot.chunks[0].0, *bytes);

    let crypto = key(0).crypto;
    let digests = [[1].as_slice(), &crypto.digest(&bytes).0].concat();
    assert_eq!(snapshot.vote.digest, crypto.digest(&digests));
}
