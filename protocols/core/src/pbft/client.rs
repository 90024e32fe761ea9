//! [`Client`]: sends requests, and waits for f+1 matching replies.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use greenroom_machine::Machine;

use super::authenticator::{Authenticator, Crypto};
use super::config::Config;
use super::message::{
    Body, Digest, MemberId, Message, Payload, Reply, Request, Signed, SignedRequest, Timestamp,
};
use crate::config_error::ConfigError;

/// The most operations that wait behind the one in flight.
const MAX_QUEUED: usize = 1_024;

/// An input of a [`Client`].
#[derive(Debug)]
pub enum ClientInput<T> {
    /// Submits an operation. The token is returned with its outcome.
    Invoke(T, Vec<u8>),
    /// A message from any source, which need not be trusted.
    Received(Message),
}

/// An output of a [`Client`].
#[derive(Debug)]
pub enum ClientOutput<T> {
    /// Sends a message to a replica. It may be lost, duplicated or reordered.
    Send(MemberId, Message),
    /// The outcome of the operation with this token.
    Completed(T, Result<Arc<[u8]>, InvokeError>),
    /// A message that no correct member sends was dropped, for this reason.
    Rejected(&'static str),
}

/// The reason why an operation has no result.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum InvokeError {
    /// The operation exceeds the size limit. It was not sent.
    TooLarge,
    /// The queue was full, or the operation timed out in it. It was not sent.
    Overloaded,
    /// The operation timed out after it was sent. It may be executed, but not after a later
    /// operation of this client.
    Unknown,
}

/// A PBFT client. As in the paper, it has one request in flight at a time. `T` is a token with
/// which the caller identifies an operation.
#[derive(Debug)]
pub struct Client<T> {
    auth: Authenticator,
    timestamp: Timestamp,
    in_flight: Option<InFlight<T>>,
    /// The waiting operations and their deadlines, which never precede that of `in_flight`.
    queue: VecDeque<(T, Vec<u8>, Duration)>,
    outputs: VecDeque<ClientOutput<T>>,
}

#[derive(Debug)]
struct InFlight<T> {
    token: T,
    request: SignedRequest,
    /// The digest of each replica's result.
    results: BTreeMap<MemberId, Digest>,
    send_at: Duration,
    deadline: Duration,
}

impl<T> Client<T> {
    /// Creates the client `id`. `session` must be higher on each start, because replicas ignore
    /// requests from before the last one that they have executed.
    ///
    /// # Errors
    ///
    /// Fails if `config` is invalid.
    pub fn new(
        id: MemberId,
        config: Config,
        crypto: Arc<dyn Crypto>,
        session: u64,
    ) -> Result<Self, ConfigError> {
        config.validate()?;
        Ok(Self {
            auth: Authenticator { id, config, crypto },
            timestamp: Timestamp::new(session),
            in_flight: None,
            queue: VecDeque::new(),
            outputs: VecDeque::new(),
        })
    }

    fn complete(&mut self, token: T, outcome: Result<Arc<[u8]>, InvokeError>) {
        self.outputs
            .push_back(ClientOutput::Completed(token, outcome));
    }

    fn on_reply(&mut self, reply: Signed<Reply>) {
        let Some(in_flight) = &mut self.in_flight else {
            return;
        };

        let expected = (self.auth.id, in_flight.request.body.timestamp);
        if (reply.body.client, reply.body.timestamp) != expected {
            return;
        }

        if let Err(reason) = self.auth.verify(&reply) {
            self.outputs.push_back(ClientOutput::Rejected(reason));
            return;
        }

        let digest = self.auth.crypto.digest(&reply.body.result.0);
        in_flight.results.insert(reply.signer, digest);

        let matching = in_flight.results.values().filter(|other| **other == digest);
        if matching.count() > self.auth.config.max_faulty()
            && let Some(in_flight) = self.in_flight.take()
        {
            self.complete(in_flight.token, Ok(reply.body.result.0));
        }
    }

    /// Expires, starts and retransmits requests as they become due.
    fn advance(&mut self, now: Duration) {
        if let Some(expired) = self.in_flight.take_if(|request| request.deadline <= now) {
            self.complete(expired.token, Err(InvokeError::Unknown));
        }

        while self.in_flight.is_none()
            && let Some((token, operation, deadline)) = self.queue.pop_front()
        {
            if deadline <= now {
                self.complete(token, Err(InvokeError::Overloaded));
                continue;
            }

            let request = Arc::new(self.auth.sign(Request {
                timestamp: self.timestamp.advance(),
                operation: Payload(operation.into()),
            }));

            self.in_flight = Some(InFlight {
                token,
                request,
                results: BTreeMap::new(),
                send_at: now,
                deadline,
            });
        }

        if let Some(in_flight) = &mut self.in_flight
            && in_flight.send_at <= now
        {
            in_flight.send_at = now + self.auth.config.retransmit_interval;
            for to in self.auth.config.replica_ids() {
                let message = Message(Body::Request(Arc::clone(&in_flight.request)));
                self.outputs.push_back(ClientOutput::Send(to, message));
            }
        }
    }
}

impl<T> Machine for Client<T> {
    type Input = ClientInput<T>;
    type Output = ClientOutput<T>;

    fn handle(&mut self, now: Duration, input: ClientInput<T>) {
        match input {
            ClientInput::Invoke(token, operation) => {
                if operation.len() > self.auth.config.max_operation_size {
                    self.complete(token, Err(InvokeError::TooLarge));
                } else if self.queue.len() >= MAX_QUEUED {
                    self.complete(token, Err(InvokeError::Overloaded));
                } else {
                    let deadline = now + self.auth.config.request_timeout;
                    self.queue.push_back((token, operation, deadline));
                }
            }
            ClientInput::Received(Message(Body::Reply(reply))) => self.on_reply(reply),
            ClientInput::Received(_) => {
                let reason = "a client received a message for a replica";
                self.outputs.push_back(ClientOutput::Rejected(reason));
            }
        }

        self.advance(now);
    }

    fn handle_timeout(&mut self, now: Duration) {
        self.advance(now);
    }

    fn poll_output(&mut self) -> Option<ClientOutput<T>> {
        self.outputs.pop_front()
    }

    fn poll_timeout(&self) -> Option<Duration> {
        let in_flight = self.in_flight.as_ref()?;
        Some(in_flight.send_at.min(in_flight.deadline))
    }
}
