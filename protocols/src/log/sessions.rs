//! [`Sessions`]: commands that are carried out exactly once.

use std::collections::BTreeMap;

use greenroom::codec::{CodecError, RawValue, Stored};
use serde::{Deserialize, Serialize};

use super::application::Application;
use super::errors::ProposeError;
use super::handle::Log;

/// The most clients that are remembered. Of more, the one that has said nothing for the longest
/// time is forgotten.
const CLIENTS: usize = 10_000;

/// An application that remembers what it has answered: a client that does not know whether a
/// command was carried out sends it again, under the same number, and gets the same answer
/// (Ongaro's thesis, 6.3). A [`Session`] does that.
#[derive(Debug, Serialize, Deserialize)]
#[serde(bound = "A: Application<Answer: Clone>")]
pub struct Sessions<A: Application> {
    application: A,
    clients: BTreeMap<u64, Client<A::Answer>>,
    /// The clients, by when they have last said something.
    order: BTreeMap<u64, u64>,
    commands: u64,
}

#[derive(Debug, Serialize, Deserialize)]
struct Client<R> {
    /// Its last command, and what was answered.
    last: Option<(u64, R)>,
    heard: u64,
}

/// A command of a client.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Numbered<C> {
    /// There is a new client.
    Begin,
    /// A client wants this.
    Do {
        /// The client.
        client: u64,
        /// Counts its commands. The next one is sent once this one was answered: only what came of
        /// the last one is remembered.
        number: u64,
        /// The command.
        command: C,
    },
}

/// What comes of it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Answered<R> {
    /// The number of the new client.
    Begun(u64),
    /// The command was carried out once, with this answer.
    Done(R),
    /// There was a later command of this client. Whether this one was carried out before is
    /// forgotten, and it is not now.
    Late,
    /// The client was forgotten, since it was silent and there were many others.
    Forgotten,
}

/// A client of a log, whose commands are carried out exactly once.
#[derive(Debug)]
pub struct Session<A: Application<Answer: Clone>> {
    log: Log<Sessions<A>>,
    client: u64,
    number: u64,
}

impl<A: Application> Sessions<A> {
    /// What it has come to.
    pub const fn application(&self) -> &A {
        &self.application
    }
}

impl<A: Application> Default for Sessions<A> {
    fn default() -> Self {
        Self {
            application: A::default(),
            clients: BTreeMap::new(),
            order: BTreeMap::new(),
            commands: 0,
        }
    }
}

impl<A: Application<Answer: Clone>> Application for Sessions<A> {
    type Command = Numbered<A::Command>;
    type Answer = Answered<A::Answer>;

    const VERSION: u32 = A::VERSION;
    const STATE_VERSION: u32 = A::STATE_VERSION;

    fn migrate(stored: Stored<'_>) -> Result<Self::Command, CodecError> {
        Ok(match stored.decode::<Numbered<RawValue>>()? {
            Numbered::Begin => Numbered::Begin,
            Numbered::Do {
                client,
                number,
                command,
            } => Numbered::Do {
                client,
                number,
                command: A::migrate(command.as_stored(stored.version()))?,
            },
        })
    }

    fn migrate_state(stored: Stored<'_>) -> Result<Self, CodecError> {
        #[derive(Serialize, Deserialize)]
        struct RawSessions {
            application: RawValue,
            clients: BTreeMap<u64, Client<RawValue>>,
            order: BTreeMap<u64, u64>,
            commands: u64,
        }

        let (raw, version) = (stored.decode::<RawSessions>()?, stored.version());
        let mut clients = BTreeMap::new();
        for (id, Client { last, heard }) in raw.clients {
            let last = match last {
                Some((number, answer)) => {
                    Some((number, A::migrate_answer(answer.as_stored(version))?))
                }
                None => None,
            };
            clients.insert(id, Client { last, heard });
        }
        Ok(Self {
            application: A::migrate_state(raw.application.as_stored(version))?,
            clients,
            order: raw.order,
            commands: raw.commands,
        })
    }

    fn migrate_answer(stored: Stored<'_>) -> Result<Self::Answer, CodecError> {
        match stored.decode::<Answered<RawValue>>()? {
            Answered::Done(answer) => {
                A::migrate_answer(answer.as_stored(stored.version())).map(Answered::Done)
            }
            _ => stored.decode(),
        }
    }

    fn apply(&mut self, command: Self::Command) -> Self::Answer {
        self.commands += 1;
        let (client, command) = match command {
            Numbered::Begin => (self.commands, None),
            Numbered::Do {
                client,
                number,
                command,
            } => (client, Some((number, command))),
        };
        let last = match (self.clients.remove(&client), &command) {
            (None, Some(_)) => return Answered::Forgotten,
            (None, None) => None,
            (Some(before), _) => {
                self.order.remove(&before.heard);
                before.last
            }
        };
        let (last, answer) = match (command, last) {
            (None, last) => (last, Answered::Begun(client)),
            (Some((number, _)), Some(last)) if number < last.0 => (Some(last), Answered::Late),
            (Some((number, _)), Some(last)) if number == last.0 => {
                let answer = Answered::Done(last.1.clone());
                (Some(last), answer)
            }
            (Some((number, command)), _) => {
                let answer = self.application.apply(command);
                (Some((number, answer.clone())), Answered::Done(answer))
            }
        };
        let heard = self.commands;
        self.clients.insert(client, Client { last, heard });
        self.order.insert(heard, client);
        if self.clients.len() > CLIENTS
            && let Some((_, silent)) = self.order.pop_first()
        {
            self.clients.remove(&silent);
        }
        answer
    }
}

impl<A: Application<Answer: Clone>> Log<Sessions<A>> {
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
        match self.surely(&Numbered::Begin).await? {
            Answered::Begun(client) => Ok(Session {
                log,
                client,
                number: 0,
            }),
            _ => unreachable!("a beginning is answered by one"),
        }
    }

    /// Sends a command again for as long as it is not known whether it was carried out.
    async fn surely(
        &self,
        command: &Numbered<A::Command>,
    ) -> Result<Answered<A::Answer>, ProposeError> {
        /// A log that says nothing for so long has no majority.
        const ATTEMPTS: u32 = 5;
        let mut may_be_done = false;
        for _ in 0..ATTEMPTS {
            match self.propose(command).await {
                Err(ProposeError::Unknown) => may_be_done = true,
                // That this attempt was refused says nothing of the one before.
                Err(ProposeError::NoLeader | ProposeError::Busy) if may_be_done => {}
                Err(error @ (ProposeError::Answer(_) | ProposeError::Halted(_))) => {
                    return Err(error);
                }
                Err(_) if may_be_done => break,
                answered => return answered,
            }
        }
        Err(ProposeError::Unknown)
    }
}

impl<A: Application<Answer: Clone>> Session<A> {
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
    pub async fn propose(&mut self, command: A::Command) -> Result<A::Answer, ProposeError> {
        self.number += 1;
        let command = Numbered::Do {
            client: self.client,
            number: self.number,
            command,
        };
        match self.log.surely(&command).await? {
            Answered::Done(answer) => Ok(answer),
            _ => Err(ProposeError::Unknown),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log::{Access, KeyValue};

    #[test]
    fn a_command_is_carried_out_once_and_none_after_a_later_one() {
        let mut sessions: Sessions<KeyValue> = Sessions::default();
        let Answered::Begun(client) = sessions.apply(Numbered::Begin) else {
            panic!("it has not begun")
        };
        let mut put = |number, value| {
            let command = Access::Put("price".to_owned(), vec![value]);
            sessions.apply(Numbered::Do {
                client,
                number,
                command,
            })
        };
        assert_eq!(put(2, 7), Answered::Done(Ok(1)));
        assert_eq!(put(2, 7), Answered::Done(Ok(1)));
        assert_eq!(put(1, 8), Answered::Late);
        assert_eq!(put(3, 9), Answered::Done(Ok(2)));
    }
}
