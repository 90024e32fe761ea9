//! [`Desk`]: where nodes say that they are there, at the node that leads.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::future::select;
use greenroom::prelude::*;
use greenroom::remote::{Node, RemoteMessage};
use greenroom::supervision::ChildKind;
use greenroom_protocols_core::placement::{
    Allocator, Change, Grant, Input, NotChanged, Output, Renewal, Settings, Table,
};
use serde::{Deserialize, Serialize};
use thiserror::Error;
use tokio::time::{Instant, sleep};

use super::life::Life;
use super::view::View;
use crate::driver::{Drive, Driver, Host};
use crate::log::{Application, Leadership, Log, Only, ProposeError};

impl Application for Table<Life> {
    type Command = Change<Life>;
    type Answer = Result<u64, NotChanged>;

    fn apply(&mut self, change: Change<Life>) -> Self::Answer {
        Self::apply(self, change)
    }
}

/// A node says that it is there.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Call(
    pub(super) Life,
    pub(super) Renewal,
    pub(super) Reply<Grant<Life>>,
);

impl RemoteMessage for Call {
    const NAME: &'static str = "greenroom/shards@1";
}

/// The leader's ear and hand.
struct Desk {
    view: Arc<View>,
    name: String,
    log: Log<Table<Life>>,
    leadership: Leadership,
    callers: BTreeMap<Life, Reply<Grant<Life>>>,
}

enum Told {
    Call(Call),
    NotAssigned(NotLed),
}

/// Why a node does not give shards to others, though it leads.
#[derive(Debug, Error)]
enum NotLed {
    #[error(transparent)]
    Log(#[from] ProposeError),
    #[error(transparent)]
    Table(#[from] NotChanged),
    #[error(transparent)]
    Spawn(#[from] SpawnError),
}

/// Gives shards to nodes whenever this node leads the log, until its replica ends.
pub(super) async fn lead(system: System, view: Arc<View>, name: String, log: Log<Table<Life>>) {
    /// Before it is tried again.
    const PAUSE: Duration = Duration::from_millis(100);
    /// Who has not been heard for so long is most likely followed by somebody else.
    const LAPSE: Duration = Duration::from_secs(1);
    while let Ok(leadership) = log.led().await {
        let desk = Desk {
            view: Arc::clone(&view),
            name: name.clone(),
            log: log.clone(),
            leadership: leadership.clone(),
            callers: BTreeMap::new(),
        };
        let serve = async {
            match desk.open(&system).await {
                Ok(desk) => {
                    let _found = Found(&view, &name);
                    desk.0.terminated().await;
                }
                Err(error) => tracing::warn!(%error, "nobody gives shards to nodes for a moment"),
            }
            sleep(PAUSE).await;
        };
        // Without a lease it promises nothing. To begin anew would make all wait for a whole one.
        select(pin!(leadership.ended_for(LAPSE)), pin!(serve)).await;
    }
}

/// That others find a desk here.
struct Found<'a>(&'a View, &'a str);

impl Drop for Found<'_> {
    fn drop(&mut self) {
        self.0.node.withdraw(self.1);
    }
}

impl Desk {
    async fn open(self, system: &System) -> Result<Only<Drive<Self>>, NotLed> {
        // From here on the table changes by what this desk wants, and by nothing else.
        let number = self.log.propose(&Change::Lead).await??;
        let table = self.log.read(Table::clone).await?;
        let allocator = Allocator::new(Duration::ZERO, number, table, self.view.settings.clone());
        let name = format!("{}-desk-{number}", self.name);
        let mut driver = Some(Driver::since(Instant::now(), allocator, self));
        let desk = system.spawn(name, move || driver.take().expect("it is started once"));
        Ok(Only(desk.kind(ChildKind::Temporary).await?))
    }

    fn assign(&self, change: Change<Life>, ctx: &mut Context<Driver<Self>>) -> ActorResult {
        let log = self.log.clone();
        let assign = async move { Ok(log.propose(&change).await??) };
        ctx.pipe_to_self(
            assign,
            |assigned: Result<Result<u64, NotLed>, Failure>| match assigned {
                Ok(Ok(_)) => Drive::Input(Input::Assigned),
                Ok(Err(error)) => Drive::Host(Told::NotAssigned(error)),
                Err(_) => Drive::Host(Told::NotAssigned(ProposeError::Unknown.into())),
            },
        )?;
        Ok(())
    }
}

impl Host for Desk {
    type Machine = Allocator<Life>;
    type Message = Told;

    async fn started(&mut self, ctx: &mut Context<Driver<Self>>) -> ActorResult {
        let ear: ActorRef<Call> = ctx.adapt(|call| Drive::Host(Told::Call(call)))?;
        self.view.node.publish(self.name.clone(), &ear);
        *self.view.desk.lock() = Some(ear);
        Ok(())
    }

    async fn told(
        &mut self,
        told: Told,
        allocator: &Allocator<Life>,
        _: &mut Context<Driver<Self>>,
    ) -> Result<Option<Input<Life>>, Failure> {
        match told {
            Told::Call(Call(life, renewal, reply)) => {
                let Settings { shards, lease, .. } = allocator.settings();
                if (renewal.shards, renewal.lease) != (*shards, *lease) {
                    let theirs = (renewal.shards, renewal.lease);
                    tracing::error!(
                        node = %life.name(), ?theirs, ours = ?(shards, lease),
                        "a node takes no part, since it has another number of shards or lease"
                    );
                    return Ok(None);
                }
                // Nobody has so many nodes: somebody makes them up.
                let is_known = self.callers.contains_key(&life);
                if !is_known && allocator.nodes().count() > Node::MAX_PEERS {
                    return Ok(None);
                }
                self.callers.insert(life.clone(), reply);
                Ok(Some(Input::Renewed(life, renewal)))
            }
            // Whether it is in the log nobody knows. It begins anew, with what is there then.
            Told::NotAssigned(error) => Err(error.into()),
        }
    }

    async fn perform(
        &mut self,
        output: Output<Life>,
        ctx: &mut Context<Driver<Self>>,
    ) -> ActorResult {
        match output {
            Output::Assign(change) => self.assign(change, ctx)?,
            Output::Grant(life, grant) => {
                let reply = self.callers.remove(&life);
                // Who leads no more can promise nothing.
                let leads = self.leadership.epoch().is_some();
                reply
                    .filter(|_| leads)
                    .into_iter()
                    .for_each(|it| it.send(grant.clone()));
            }
        }
        Ok(())
    }
}
