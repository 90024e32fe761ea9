//! [`Sessions`]: client sessions that deduplicate retried commands.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use greenroom::codec::{CodecError, RawValue, Stored};
use serde::{Deserialize, Serialize};

use super::error::ProposeError;
use super::handle::ReplicatedLog;
use super::idle_tracker::{IDLE_TIMEOUT, IdleTracker};
use super::snapshot::format::{SnapshotReader, SnapshotWriter};
use super::state_machine::StateMachine;
use crate::statistics::{Sample, samples};

/// The default maximum number of sessions.
const DEFAULT_LIMIT: u64 = 10_000;

/// A [`StateMachine`] wrapper that gives exactly-once semantics by caching the last response to
/// each client (Raft thesis, 6.3). A client that retries a command with the same sequence number
/// gets the cached response, and the command is not applied again. [`Session`] is the client side.
///
/// The number of sessions is [limited](SessionRequest::SetLimit). At the limit, a new session
/// replaces an idle one, and is refused if there is none. A session counts as idle once it was not
/// used between two attempts of one node to open a session that are at least a minute apart.
#[derive(Debug, Serialize, Deserialize)]
#[serde(bound = "A: StateMachine<Response: Clone>")]
pub struct Sessions<A: StateMachine> {
    state_machine: A,
    table: SessionTable<A::Response>,
}

/// The open sessions, whose responses have the type `R`.
#[derive(Debug, Clone, Serialize, Deserialize)]
struct SessionTable<R> {
    clients: BTreeMap<u64, ClientSession<R>>,
    usage: Usage,
}

/// The part of a [`SessionTable`] that decides whether there is room for a session.
#[derive(Debug, Clone, Serialize, Deserialize)]
struct Usage {
    /// The client IDs of the sessions, by the command count at their last use.
    lru: BTreeMap<u64, u64>,
    command_count: u64,
    /// A session that was last used at or before this command count is idle.
    idle_until: u64,
    limit: u64,
    refused: u64,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
struct ClientSession<R> {
    /// The sequence number of the client's last command, and its response.
    last_response: Option<(u64, R)>,
    last_active: u64,
}

/// A command of the [`Sessions`] state machine.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum SessionRequest<C> {
    /// Opens a session. The response is [`Opened`](SessionResponse::Opened) or
    /// [`Full`](SessionResponse::Full). Send it through [`ReplicatedLog::session`] or a
    /// [`KvActor`](super::KvActor), which also find idle sessions.
    Open,
    /// Closes the session with this client ID, if it is open.
    Close(u64),
    /// Sets the maximum number of sessions, which is part of the replicated state. Open sessions
    /// are kept. Default: 10,000.
    SetLimit(u64),
    /// Declares the sessions idle that have not been used since the log had this command count.
    MarkIdle(u64),
    /// Applies a client's command, unless it is a duplicate.
    Command {
        /// The client ID from [`SessionResponse::Opened`].
        client: u64,
        /// The command's sequence number, which must increase with each new command. Send the next
        /// command only after this one has a response, because only the last response is cached.
        seq: u64,
        /// The command for the wrapped state machine.
        command: C,
    },
}

/// The response to a [`SessionRequest`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum SessionResponse<R> {
    /// A session was opened with this client ID, which is also the log's command count.
    Opened(u64),
    /// No session was opened, because the table is at its limit and no session is idle.
    Full {
        /// The maximum number of sessions.
        limit: u64,
        /// The log's command count, for a later [`MarkIdle`](SessionRequest::MarkIdle).
        command_count: u64,
    },
    /// The request to close a session, set the limit or mark sessions as idle was applied.
    Done,
    /// The command was applied exactly once, with this response.
    Applied(R),
    /// The client has already sent a later command. This one was not applied now, and it is unknown
    /// whether it was applied earlier.
    StaleSequence,
    /// The session was closed, or was replaced while idle. The command was not applied now. Unless
    /// it was sent before, open another session and send it again.
    SessionExpired,
}

/// A client session on a replicated log. It retries commands, and each is applied exactly once.
///
/// Dropping it closes the session in the background.
#[derive(Debug)]
pub struct Session<A: StateMachine<Response: Clone>> {
    log: ReplicatedLog<Sessions<A>>,
    client: u64,
    seq: u64,
}

impl<R: Clone> SessionTable<R> {
    fn insert(&mut self, client: u64, last_response: Option<(u64, R)>) {
        let last_active = self.usage.command_count;
        self.usage.lru.insert(last_active, client);
        let session = ClientSession {
            last_response,
            last_active,
        };
        self.clients.insert(client, session);
    }

    fn remove(&mut self, client: u64) -> Option<ClientSession<R>> {
        let session = self.clients.remove(&client)?;
        self.usage.lru.remove(&session.last_active);
        Some(session)
    }

    fn open(&mut self) -> SessionResponse<R> {
        let limit = self.usage.limit;
        let command_count = self.usage.command_count;
        while self.clients.len() as u64 >= limit {
            let Some((_, &idle)) = self.usage.lru.range(..=self.usage.idle_until).next() else {
                self.usage.refused += 1;
                return SessionResponse::Full {
                    limit,
                    command_count,
                };
            };

            self.remove(idle);
        }

        self.insert(command_count, None);
        SessionResponse::Opened(command_count)
    }

    /// Calls `apply`, unless `client` has already sent the command `seq` or a later one.
    fn apply_once(
        &mut self,
        client: u64,
        seq: u64,
        apply: impl FnOnce() -> R,
    ) -> SessionResponse<R> {
        let Some(session) = self.remove(client) else {
            return SessionResponse::SessionExpired;
        };

        let (last_seq, last_response) = match session.last_response {
            Some((last_seq, response)) if seq <= last_seq => (last_seq, response),
            _ => (seq, apply()),
        };
        let response = if seq == last_seq {
            SessionResponse::Applied(last_response.clone())
        } else {
            SessionResponse::StaleSequence
        };

        self.insert(client, Some((last_seq, last_response)));
        response
    }
}

impl<A: StateMachine> Sessions<A> {
    const fn wrap(state_machine: A) -> Self {
        let usage = Usage {
            lru: BTreeMap::new(),
            command_count: 0,
            idle_until: 0,
            limit: DEFAULT_LIMIT,
            refused: 0,
        };

        let table = SessionTable {
            clients: BTreeMap::new(),
            usage,
        };
        Self {
            state_machine,
            table,
        }
    }

    /// Returns the wrapped state machine.
    pub const fn state_machine(&self) -> &A {
        &self.state_machine
    }
}

impl<A: StateMachine> Default for Sessions<A> {
    fn default() -> Self {
        Self::wrap(A::default())
    }
}

/// Converts the responses in a `table` that has the state version `version`.
fn migrate_table<A: StateMachine>(
    table: SessionTable<RawValue>,
    version: u32,
) -> Result<SessionTable<A::Response>, CodecError> {
    let mut clients = BTreeMap::new();
    for (id, session) in table.clients {
        let last_response = match session.last_response {
            Some((seq, response)) => Some((seq, A::migrate_response(response.as_stored(version))?)),
            None => None,
        };
        let session = ClientSession {
            last_response,
            last_active: session.last_active,
        };
        clients.insert(id, session);
    }

    Ok(SessionTable {
        clients,
        usage: table.usage,
    })
}

impl<A: StateMachine<Response: Clone>> StateMachine for Sessions<A> {
    type Command = SessionRequest<A::Command>;
    type Response = SessionResponse<A::Response>;

    const VERSION: u32 = A::VERSION;
    const STATE_VERSION: u32 = A::STATE_VERSION;

    fn raise_tokens(&mut self, floor: u64) {
        // Client IDs come from this counter.
        self.table.usage.command_count = self.table.usage.command_count.max(floor);
        self.state_machine.raise_tokens(floor);
    }

    fn migrate(stored: Stored<'_>) -> Result<Self::Command, CodecError> {
        Ok(match stored.decode::<SessionRequest<RawValue>>()? {
            SessionRequest::Open => SessionRequest::Open,
            SessionRequest::Close(client) => SessionRequest::Close(client),
            SessionRequest::SetLimit(limit) => SessionRequest::SetLimit(limit),
            SessionRequest::MarkIdle(count) => SessionRequest::MarkIdle(count),
            SessionRequest::Command {
                client,
                seq,
                command,
            } => SessionRequest::Command {
                client,
                seq,
                command: A::migrate(command.as_stored(stored.version()))?,
            },
        })
    }

    fn migrate_state(stored: Stored<'_>) -> Result<Self, CodecError> {
        #[derive(Serialize, Deserialize)]
        struct RawSessions {
            state_machine: RawValue,
            table: SessionTable<RawValue>,
        }

        let raw = stored.decode::<RawSessions>()?;
        let version = stored.version();
        Ok(Self {
            state_machine: A::migrate_state(raw.state_machine.as_stored(version))?,
            table: migrate_table::<A>(raw.table, version)?,
        })
    }

    fn create(scratch_directory: &Path) -> Self {
        Self::wrap(A::create(scratch_directory))
    }

    fn check(&self) -> io::Result<()> {
        self.state_machine.check()
    }

    fn samples(&self) -> Vec<Sample> {
        let SessionTable { clients, usage } = &self.table;
        let mut samples = self.state_machine.samples();
        samples.extend(samples! {
            /// Client sessions of the log, including idle ones.
            "greenroom_sessions" => clients.len(),
            /// The maximum number of client sessions of the log.
            "greenroom_sessions_limit" => usage.limit,
            /// Client sessions that were refused because the log was at its limit.
            "greenroom_sessions_refused_total" => usage.refused,
        });

        samples
    }

    fn fork(&self) -> Option<Self> {
        Some(Self {
            state_machine: self.state_machine.fork()?,
            table: self.table.clone(),
        })
    }

    fn write_snapshot(&self, writer: &mut SnapshotWriter<'_>) -> Result<(), CodecError> {
        writer.write(A::STATE_VERSION, &self.table)?;
        self.state_machine.write_snapshot(writer)
    }

    fn read_snapshot(reader: &mut SnapshotReader<'_>) -> Result<Self, CodecError> {
        let table = reader.read(A::STATE_VERSION, |stored| {
            migrate_table::<A>(stored.decode()?, stored.version())
        })?;
        let state_machine = A::read_snapshot(reader)?;
        Ok(Self {
            state_machine,
            table,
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

    fn apply(&mut self, request: Self::Command) -> Self::Response {
        let table = &mut self.table;
        table.usage.command_count += 1;

        match request {
            SessionRequest::Open => return table.open(),
            SessionRequest::Command {
                client,
                seq,
                command,
            } => return table.apply_once(client, seq, || self.state_machine.apply(command)),
            SessionRequest::Close(client) => {
                table.remove(client);
            }
            SessionRequest::SetLimit(limit) => table.usage.limit = limit,
            SessionRequest::MarkIdle(count) => {
                let usage = &mut table.usage;
                // A count from the future must not affect sessions that are used later.
                usage.idle_until = usage.idle_until.max(count.min(usage.command_count));
            }
        }

        SessionResponse::Done
    }
}

impl<A: StateMachine<Response: Clone>> ReplicatedLog<Sessions<A>> {
    /// Opens a client session for exactly-once commands.
    ///
    /// # Errors
    ///
    /// Returns [`TooManySessions`](ProposeError::TooManySessions) if the log is at its limit.
    /// Otherwise the same as [`propose`](Self::propose).
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: at worst, a session is opened that becomes idle.
    pub async fn session(&self) -> Result<Session<A>, ProposeError> {
        Ok(Session {
            client: self.open_session().await?,
            log: self.clone(),
            seq: 0,
        })
    }

    /// Opens a session, and returns its client ID.
    pub(super) async fn open_session(&self) -> Result<u64, ProposeError> {
        let tracker = self.observations::<IdleTracker>();
        if let Some(count) = tracker.take_idle() {
            let marked = self.propose_with_retry(&SessionRequest::MarkIdle(count));
            marked.await?;
        }

        let opened = self.propose_with_retry(&SessionRequest::Open);
        let (command_count, result) = match opened.await?.response {
            SessionResponse::Opened(client) => (client, Ok(client)),
            SessionResponse::Full {
                limit,
                command_count,
            } => (command_count, Err(ProposeError::TooManySessions { limit })),
            _ => unreachable!("`Open` returns `Opened` or `Full`"),
        };

        tracker.observe(command_count);
        result
    }
}

impl<A: StateMachine<Response: Clone>> Session<A> {
    /// Proposes `command` and returns its response. Retries are deduplicated, so the command is
    /// applied exactly once. A session that was replaced while idle is opened again.
    ///
    /// # Errors
    ///
    /// Same as [`ReplicatedLog::session`]. [`Unknown`](ProposeError::Unknown) is rare: it occurs
    /// only if all retries are inconclusive.
    ///
    /// # Cancel safety
    ///
    /// If cancelled, the command may or may not be applied.
    pub async fn propose(&mut self, command: A::Command) -> Result<A::Response, ProposeError> {
        self.seq += 1;
        let mut request = SessionRequest::Command {
            client: self.client,
            seq: self.seq,
            command,
        };

        // Each proposal is awaited in a statement of its own, so that no reference to the request
        // lives across the `await`. The command need not be `Sync`.
        let proposal = self.log.propose_with_retry(&request);
        let mut result = proposal.await?;

        // A repeat may already have been applied in the former session.
        if matches!(result.response, SessionResponse::SessionExpired) && !result.is_repeat {
            self.client = self.log.open_session().await?;
            if let SessionRequest::Command { client, .. } = &mut request {
                *client = self.client;
            }

            let proposal = self.log.propose_with_retry(&request);
            result = proposal.await?;
        }

        match result.response {
            SessionResponse::Applied(response) => Ok(response),
            _ => Err(ProposeError::Unknown),
        }
    }
}

impl<A: StateMachine<Response: Clone>> Drop for Session<A> {
    fn drop(&mut self) {
        let close = SessionRequest::Close(self.client);
        self.log.propose_in_background(&close, IDLE_TIMEOUT, ());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replicated_log::{KeyValue, KvCommand};

    #[test]
    fn duplicate_command_is_applied_once_and_stale_one_is_rejected() {
        let mut sessions: Sessions<KeyValue> = Sessions::default();
        let SessionResponse::Opened(client) = sessions.apply(SessionRequest::Open) else {
            panic!("expected `Registered`")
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
