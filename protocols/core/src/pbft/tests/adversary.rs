//! Byzantine replicas. Each runs a correct replica, and tampers with what it sends.

use greenroom_machine::SeededRng;

use super::*;

/// The misbehavior of a faulty replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Attack {
    /// Sends nothing.
    Silent,
    /// Proposes different requests to different backups, agrees with whatever each replica has
    /// accepted, hides what it has prepared, and lies to clients.
    Equivocate,
    /// Sends earlier messages of any member to any member.
    Replay,
    /// Sends forged certificates, requests and chunks.
    Forge,
    /// Picks one of the other attacks for each message.
    Mixed,
}

pub(super) struct Adversary {
    auth: Authenticator,
    attack: Attack,
    accomplices: Vec<u16>,
    rng: SeededRng,
    seen: Vec<Body>,
    requests: Vec<SignedRequest>,
    pub(super) outbox: Vec<(MemberId, Body)>,
}

impl Adversary {
    pub(super) fn new(auth: Authenticator, attack: Attack, faulty: &[u16], seed: u64) -> Self {
        Self {
            auth,
            attack,
            accomplices: faulty.to_vec(),
            rng: SeededRng::new(seed),
            seen: Vec::new(),
            requests: Vec::new(),
            outbox: Vec::new(),
        }
    }

    fn below(&mut self, bound: usize) -> usize {
        self.rng.random_below(bound as u64) as usize
    }

    fn next_attack(&mut self) -> Attack {
        use Attack::*;
        match self.attack {
            Mixed => [Silent, Equivocate, Equivocate, Replay, Forge][self.below(5)],
            attack => attack,
        }
    }

    pub(super) fn on_receive(&mut self, body: &Body) {
        self.seen.push(body.clone());
        match body {
            Body::Request(request) if !self.requests.contains(request) => {
                self.requests.push(Arc::clone(request));
            }
            Body::Vote(Signed { signer, body, .. })
                if body.phase == Phase::Prepare
                    && !self.accomplices.contains(&signer.0)
                    && self.next_attack() == Attack::Equivocate =>
            {
                for phase in [Phase::Prepare, Phase::Commit] {
                    let vote = self.auth.sign(Vote { phase, ..*body });
                    self.outbox.push((*signer, Body::Vote(vote)));
                }
            }
            _ => {}
        }
    }

    pub(super) fn on_send(&mut self, to: MemberId, body: Body) {
        let body = match self.next_attack() {
            Attack::Silent | Attack::Mixed => None,
            Attack::Equivocate => self.equivocate(to, body),
            Attack::Forge => Some(self.forge(body)),
            Attack::Replay => {
                self.seen.push(body.clone());
                if self.below(2) == 0 {
                    let victim = self.below(self.auth.config.members.into());
                    let index = self.below(self.seen.len());
                    let replay = (MemberId(victim as u16), self.seen[index].clone());
                    self.outbox.push(replay);
                }

                Some(body)
            }
        };

        self.outbox.extend(body.map(|body| (to, body)));
    }

    /// Returns a recent request other than `request`, or the null request.
    fn other_request(&mut self, request: Option<&SignedRequest>) -> Option<SignedRequest> {
        let skipped = self.below(3);
        let mut others = self.requests.iter().filter(|other| Some(*other) != request);
        others.nth_back(skipped).cloned()
    }

    fn equivocate(&mut self, to: MemberId, body: Body) -> Option<Body> {
        Some(match body {
            Body::PrePrepare(Signed { mut body, .. }) if self.below(2) == 0 => {
                body.request = self.other_request(body.request.as_ref());
                Body::PrePrepare(self.auth.sign(body))
            }
            Body::Vote(Signed { mut body, .. }) if body.phase == Phase::Checkpoint => {
                body.digest.0[0] ^= to.0 as u8 % 2;
                Body::Vote(self.auth.sign(body))
            }
            // It sends these in response to the prepares of others.
            Body::Vote(_) => return None,
            Body::ViewChange(message) => {
                let mut body = message.body.clone();
                body.prepared.clear();
                Body::ViewChange(Arc::new(self.auth.sign(body)))
            }
            Body::Fetched(_) => return None,
            Body::Reply(Signed { mut body, .. }) => {
                body.result = Payload(b"a lie".as_slice().into());
                Body::Reply(self.auth.sign(body))
            }
            body => body,
        })
    }

    /// Passes off this replica's signature as that of a quorum.
    fn forge_certificate(&mut self, vote: Vote) -> Certificate {
        let Signed {
            signer, signature, ..
        } = self.auth.sign(vote);
        let quorum = 0..self.auth.config.quorum() as u16;
        let signatures = match self.below(3) {
            0 => vec![(signer, signature)],
            1 => quorum.map(|_| (signer, signature)).collect(),
            _ => quorum.map(|id| (MemberId(id), signature)).collect(),
        };

        Certificate { vote, signatures }
    }

    fn forge(&mut self, body: Body) -> Body {
        let digest = Digest::NULL;
        match body {
            Body::PrePrepare(Signed { mut body, .. }) if self.below(4) == 0 => {
                if let Some(request) = &mut body.request {
                    Arc::make_mut(request).body.operation = Payload([0; 8].into());
                }
                Body::PrePrepare(self.auth.sign(body))
            }
            Body::Vote(Signed { body, .. }) if self.below(2) == 0 => {
                let certificate = self.forge_certificate(Vote { digest, ..body });
                match body.phase {
                    Phase::Checkpoint => Body::Stable(certificate),
                    _ => Body::Committed(Arc::new(CertifiedRequest {
                        certificate,
                        request: None,
                    })),
                }
            }
            Body::Committed(mut committed) => {
                Arc::make_mut(&mut committed).request = None;
                Body::Committed(committed)
            }
            Body::ViewChange(message) => {
                let mut body = message.body.clone();
                for certificate in &mut body.prepared {
                    let mut vote = certificate.vote;
                    let view = body.view - 1;
                    vote.view = view;
                    vote.digest = digest;
                    *certificate = self.forge_certificate(vote);
                }

                Body::ViewChange(Arc::new(self.auth.sign(body)))
            }
            Body::NewView(message) => {
                let mut body = message.body.clone();
                for change in &mut body.view_changes {
                    Arc::make_mut(change).body.prepared.clear();
                }
                Body::NewView(Arc::new(self.auth.sign(body)))
            }
            Body::Chunk(mut chunk) => {
                chunk.data = Payload(chunk.data.0.iter().map(|byte| byte ^ 1).collect());
                if self.below(2) == 0 {
                    chunk.digests[chunk.index] = self.auth.crypto.digest(&chunk.data.0);
                }
                Body::Chunk(chunk)
            }
            Body::Reply(mut reply) => {
                reply.body.result = Payload(b"a lie".as_slice().into());
                let signer = MemberId(self.below(self.auth.config.replicas.into()) as u16);
                let reply = self.auth.sign(reply.body);
                Body::Reply(Signed { signer, ..reply })
            }
            body => body,
        }
    }
}
