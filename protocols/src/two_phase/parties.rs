//! [`Party`]: who takes part in transactions, by name, and how they reach each other.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;

use bytes::Bytes;
use greenroom::remote::{Node, RemoteMessage, ShareError};
use greenroom::{Actor, ActorRef, ActorResult, Context, Failure, Listing, ServiceKey, System};
use greenroom_protocols_core::two_phase::Message;
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::sealed::Sealed;

/// The name of somebody who takes part in transactions, or decides them: of what it keeps, wherever
/// that is. No two in a cluster have the same. That of a coordinator has the number of its journal
/// at its end.
pub type Name = Arc<str>;

/// What a participant is to do, each work written for itself.
pub(super) type Works = Vec<Bytes>;

pub(super) type Talk = Message<Name, Works>;

/// Who takes part in transactions, with the type of what it can be asked for: a constant that both
/// sides know.
///
/// ```
/// use greenroom_protocols::two_phase::Party;
///
/// /// Takes so much from an account.
/// #[derive(serde::Serialize, serde::Deserialize)]
/// struct Take(String, u64);
///
/// const ACCOUNTS: Party<Take> = Party::named("accounts");
/// # let _ = ACCOUNTS;
/// ```
pub struct Party<W> {
    name: Cow<'static, str>,
    works: PhantomData<fn(W)>,
}

impl<W> Party<W> {
    /// Who has this name: 1 to 30 letters, digits, hyphens, dots and underscores.
    #[must_use]
    pub const fn named(name: &'static str) -> Self {
        Self {
            name: Cow::Borrowed(name),
            works: PhantomData,
        }
    }

    /// As [`named`](Self::named), with a name that was put together.
    #[must_use]
    pub const fn numbered(name: String) -> Self {
        Self {
            name: Cow::Owned(name),
            works: PhantomData,
        }
    }

    /// Its name.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }
}

impl<W> Clone for Party<W> {
    fn clone(&self) -> Self {
        Self {
            name: self.name.clone(),
            works: PhantomData,
        }
    }
}

impl<W> fmt::Debug for Party<W> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Party({})", self.name)
    }
}

/// A text that can't be a name.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("{0:?} is no name: it has 1 to 30 letters, digits, hyphens, dots and underscores")]
pub struct InvalidName(String);

/// Whether somebody can be called so.
fn is_name(name: &str) -> bool {
    let fits = |it: char| it.is_ascii_alphanumeric() || "-._".contains(it);
    !name.is_empty() && name.len() <= 40 && name.chars().all(fits)
}

/// A name that somebody gives, which leaves room for a number.
pub(super) fn checked(name: &str) -> Result<Name, InvalidName> {
    match is_name(name) && name.len() <= 30 {
        true => Ok(name.into()),
        false => Err(InvalidName(name.chars().take(80).collect())),
    }
}

/// What two parties say to each other, and who says it.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Letter(Sealed<(Name, Talk)>);

impl RemoteMessage for Letter {
    const NAME: &'static str = "greenroom/two-phase@1";
}

static PARTIES: ServiceKey<Letter> = ServiceKey::new("greenroom/two-phase");

/// Lets all who take part in transactions at this node, and at others that do this, find each
/// other.
///
/// # Errors
///
/// [`ShareError`]: the system takes no more names, or is about to end.
pub async fn share(node: &Node) -> Result<(), ShareError> {
    node.share(&PARTIES).await
}

/// The names of all that are there.
pub(super) fn listed(system: &System) -> Vec<Name> {
    let parties = system.receptionist().find(&PARTIES);
    parties.iter().map(|it| it.path().name().into()).collect()
}

/// What a party is told of the others.
pub(super) enum Mail {
    Letter(Letter),
    Listing(Listing<Letter>),
}

/// The others, as one of them reaches them.
pub(super) struct Parties {
    me: Name,
    known: BTreeMap<Name, ActorRef<Letter>>,
}

impl Parties {
    pub(super) const fn new(me: Name) -> Self {
        Self {
            me,
            known: BTreeMap::new(),
        }
    }

    /// Lets the others find this actor, whose last name is that of the party.
    pub(super) fn join<A: Actor>(
        ctx: &mut Context<A>,
        told: impl Fn(Mail) -> A::Msg + Clone + Send + Sync + 'static,
    ) -> ActorResult {
        let listing = told.clone();
        let letters = ctx.adapt(move |letter| told(Mail::Letter(letter)))?;
        let listings = ctx.adapt(move |all| listing(Mail::Listing(all)))?;
        let receptionist = ctx.system().receptionist();
        match receptionist.register(&PARTIES, &letters)
            && receptionist.subscribe(&PARTIES, &listings)
        {
            true => Ok(()),
            false => Err(Failure::message("the system has too many names")),
        }
    }

    /// Sends something, if there is a way and room: whoever has to hear it says it again.
    pub(super) fn send(&self, to: &Name, message: Talk) {
        let letter = Letter(Sealed((Arc::clone(&self.me), message)));
        match self.known.get(to) {
            Some(party) => drop(party.try_tell(letter)),
            None => tracing::debug!(party = &**to, "nobody has this name"),
        }
    }

    /// What another one has said, if that is what has come.
    pub(super) fn read(&mut self, mail: Mail) -> Option<(Name, Talk)> {
        match mail {
            Mail::Letter(letter) => Some(letter.0.0).filter(|(from, message)| {
                // A name goes into what others write down, and into a database's commands.
                let others = match message {
                    Message::Prepare(_, terms, _) => Some(&terms.others),
                    _ => None,
                };
                let mut names = others.into_iter().flatten().chain([from]);
                names.all(|it| is_name(it))
            }),
            Mail::Listing(listing) => {
                let actors = listing.actors.into_iter();
                // Of two, which are two lives of one, the later one is there.
                self.known = actors.map(|it| (it.path().name().into(), it)).collect();
                None
            }
        }
    }
}
