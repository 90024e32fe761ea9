//! [`Sessions`]: commands that are carried out exactly once.

use std::collections::BTreeMap;

use greenroom::codec::{CodecError, RawValue, Stored};
use serde::{Deserialize, Serialize};

use super::error::ProposeError;
use super::handle::ReplicatedLog;
use super::state_machine::StateMachine;

/// The most clients that are remembered. Of more, the one that has said nothing for the longest
/// time is forgotten.
const MAX_SESSIONS: usize = 10_000;

/// An application that remembers what it has answered: a client that does not know whether a
/// command was carried out sends it again, under the same number, and gets the same answer
/// (Ongaro's thesis, 6.3). A [`Session`] does that.
#[derive(Debug, Serialize, Deserialize)]
#[serde(bound = "A: StateMachine<Response: Clone>")]
pub struct Sessions<A: StateMachine> {
    state_machine: A,
    clients: BTreeMap<u64, ClientSession<A::Response>>,
    /// The clients, by when they have last said something.
    lru: BTreeMap<u64, u64>,
    command_count: u64,
}

#[derive(Debug, Serialize, Deserialize)]
struct ClientSession<R> {
    /// Its last command, and what was answered.
    last_response: Option<(u64, R)>,
    last_active: u64,
}

/// A command of a client.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum SessionRequest<C> {
    /// There is a new client.
    RegisterClient,
    /// A client wants this.
    Command {
        /// The client.
        client: u64,
        /// Counts its commands. The next one is sent once this one was answered: only what came of
        /// the last one is remembered.
        seq: u64,
        /// The command.
        command: C,
    },
}

/// What comes of it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum SessionResponse<R> {
    /// The number of the new client.
    Registered(u64),
    /// The command was carried out once, with this answer.
    Applied(R),
    /// There was a later command of this client. Whether this one was carried out before is
    /// forgotten, and it is not now.
    StaleSequence,
    /// The client was forgotten, since it was silent and there were many others.
    SessionExpired,
}

/// A client of a log, whose commands are carried out exactly once.
#[derive(Debug)]
pub struct Session<A: StateMachine<Response: Clone>> {
    log: ReplicatedLog<Sessions<A>>,
    client: u64,
    seq: u64,
}

impl<A: StateMachine> Sessions<A> {
    /// What it has come to.
    pub const fn state_machine(&self) -> &A {
        &self.state_machine
    }
}

impl<A: StateMachine> Default for Sessions<A> {
    fn default() -> Self {
        Self {
            state_machine: A::default(),
            clients: BTreeMap::new(),
            lru: BTreeMap::new(),
            command_count: 0,
        }
    }
}

impl<A: StateMachine<Response: Clone>> StateMachine for Sessions<A> {
    type Command = SessionRequest<A::Command>;
    type Response = SessionResponse<A::Response>;

    const VERSION: u32 = A::VERSION;
    const STATE_VERSION: u32 = A::STATE_VERSION;

    fn migrate(stored: Stored<'_>) -> Result<Self::Command, CodecError> {
        Ok(match stored.decode::<SessionRequest<RawValue>>()? {
            SessionRequest::RegisterClient => SessionRequest::RegisterClient,
            SessionRequest::Command {
                client,
                seq: number,
                command,
            } => SessionRequest::Command {
                client,
                seq: number,
                command: A::migrate(command.as_stored(stored.version()))?,
            },
        })
    }

    fn migrate_state(stored: Stored<'_>) -> Result<Self, CodecError> {
        #[derive(Serialize, Deserialize)]
        struct RawSessions {
            state_machine: RawValue,
            clients: BTreeMap<u64, ClientSession<RawValue>>,
            lru: BTreeMap<u64, u64>,
            command_count: u64,
        }

        let (raw, version) = (stored.decode::<RawSessions>()?, stored.version());
        let mut clients = BTreeMap::new();
        for (
            id,
            ClientSession {
                last_response: last,
                last_active: heard,
            },
        ) in raw.clients
        {
            let last = match last {
                Some((seq, response)) => {
                    Some((seq, A::migrate_response(response.as_stored(version))?))
                }
                None => None,
            };
            clients.insert(
                id,
                ClientSession {
                    last_response: last,
                    last_active: heard,
                },
            );
        }
        Ok(Self {
            state_machine: A::migrate_state(raw.state_machine.as_stored(version))?,
            clients,
            lru: raw.lru,
            command_count: raw.command_count,
        })
    }

    fn migrate_response(stored: Stored<'_>) -> Result<Self::Response, CodecError> {
        match stored.decode::<SessionResponse<RawValue>>()? {
            SessionResponse::Applied(response) => {
                A::migrate_response(response.as_stored(stored.version()))
                    .map(SessionResponse::Applied)
            }
            _ => stored.decode(),
        }
    }

    fn apply(&mut self, command: Self::Command) -> Self::Response {
        self.command_count += 1;
        let (client, command) = match command {
            SessionRequest::RegisterClient => (self.command_count, None),
            SessionRequest::Command {
                client,
                seq: number,
                command,
            } => (client, Some((number, command))),
        };
        let last = match (self.clients.remove(&client), &command) {
            (None, Some(_)) => return SessionResponse::SessionExpired,
            (None, None) => None,
            (Some(session), _) => {
                self.lru.remove(&session.last_active);
                session.last_response
            }
        };
        let (last, response) = match (command, last) {
            (None, last) => (last, SessionResponse::Registered(client)),
            (Some((seq, _)), Some(last)) if seq < last.0 => {
                (Some(last), SessionResponse::StaleSequence)
            }
            (Some((seq, _)), Some(last)) if seq == last.0 => {
                let response = SessionResponse::Applied(last.1.clone());
                (Some(last), response)
            }
            (Some((seq, command)), _) => {
                let response = self.state_machine.apply(command);
                (
                    Some((seq, response.clone())),
                    SessionResponse::Applied(response),
                )
            }
        };
        let last_active = self.command_count;
        self.clients.insert(
            client,
            ClientSession {
                last_response: last,
                last_active,
            },
        );
        self.lru.insert(last_active, client);
        if self.clients.len() > MAX_SESSIONS
            && let Some((_, evicted)) = self.lru.pop_first()
        {
            self.clients.remove(&evicted);
        }
        response
    }
}

impl<A: StateMachine<Response: Clone>> ReplicatedLog<Sessions<A>> {
    /// Begins a session.
    ///
    /// # Errors
    ///
    /// As of [`propose`](Log::propose).
    ///
    /// # Cancel safety
    ///
    /// Dropped, nothing has happened that matters.
    pub async fn session(&self) -> Result<Session<A>, ProposeError> {
        let log = self.clone();
        match self
            .propose_with_retry(&SessionRequest::RegisterClient)
            .await?
        {
            SessionResponse::Registered(client) => Ok(Session {
                log,
                client,
                seq: 0,
            }),
            _ => unreachable!("a beginning is answered by one"),
        }
    }

    /// Sends a command again for as long as it is not known whether it was carried out.
    async fn propose_with_retry(
        &self,
        command: &SessionRequest<A::Command>,
    ) -> Result<SessionResponse<A::Response>, ProposeError> {
        /// A log that says nothing for so long has no majority.
        const MAX_ATTEMPTS: u32 = 5;
        let mut may_be_applied = false;
        for _ in 0..MAX_ATTEMPTS {
            match self.propose(command).await {
                Err(ProposeError::Unknown) => may_be_applied = true,
                // That this attempt was refused says nothing of the one before.
                Err(ProposeError::NoLeader | ProposeError::Overloaded) if may_be_applied => {}
                Err(error @ (ProposeError::ResponseUnavailable(_) | ProposeError::Halted(_))) => {
                    return Err(error);
                }
                Err(_) if may_be_applied => break,
                result => return result,
            }
        }
        Err(ProposeError::Unknown)
    }
}

impl<A: StateMachine<Response: Clone>> Session<A> {
    /// Has a command carried out exactly once.
    ///
    /// # Errors
    ///
    /// As of [`Log::propose`], but that [`Unknown`](ProposeError::Unknown) is rare: only when
    /// nobody could say for long, or the session was forgotten after a long silence.
    ///
    /// # Cancel safety
    ///
    /// Dropped, it may be carried out or not.
    pub async fn propose(&mut self, command: A::Command) -> Result<A::Response, ProposeError> {
        self.seq += 1;
        let command = SessionRequest::Command {
            client: self.client,
            seq: self.seq,
            command,
        };
        match self.log.propose_with_retry(&command).await? {
            SessionResponse::Applied(response) => Ok(response),
            _ => Err(ProposeError::Unknown),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replicated_log::{KeyValue, KvCommand};

    #[test]
    fn duplicate_command_is_applied_once_and_stale_one_is_rejected() {
        let mut sessions: Sessions<KeyValue> = Sessions::default();
        let SessionResponse::Registered(client) = sessions.apply(SessionRequest::RegisterClient)
        else {
            panic!("it has not begun")
        };
        let mut put = |seq, value| {
            let command = KvCommand::Put("price".to_owned(), vec![value]);
            sessions.apply(SessionRequest::Command {
                client,
                seq,
                command,
            })
        };
        assert_eq!(put(2, 7), SessionResponse::Applied(Ok(1)));
        assert_eq!(put(2, 7), SessionResponse::Applied(Ok(1)));
        assert_eq!(put(1, 8), SessionResponse::StaleSequence);
        assert_eq!(put(3, 9), SessionResponse::Applied(Ok(2)));
    }
}
