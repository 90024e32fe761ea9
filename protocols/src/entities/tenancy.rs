//! [`Tenancy`]: how a node says to whoever leads that it is there, and does its part of moves.

use std::sync::Arc;

use futures::future::select_ok;
use greenroom::prelude::*;
use greenroom::supervision::ChildKind;
use greenroom_protocols_core::placement::{Grant, Renewal, Table, Task, Told};
use tokio::time::{Instant, timeout};

use super::desk::{Call, lead};
use super::life::Life;
use super::view::{Shared, View};
use crate::driver::{Drive, Driver, Host};
use crate::log::Log;

/// What is around the tenant of a node.
pub(super) struct Tenancy {
    view: Arc<View>,
    /// The name of the desk.
    name: String,
    /// The desk that has answered last, and when.
    desk: Option<(ActorRef<Call>, Instant)>,
    /// The log, if this node keeps it.
    log: Option<Log<Table<Life>>>,
}

/// What came of a call, and who has answered.
pub(super) struct Called(u64, Option<(ActorRef<Call>, Grant<Life>)>);

impl Tenancy {
    /// Has a node take part.
    pub(super) async fn begin(
        system: &System,
        view: &Arc<View>,
        name: String,
        log: Option<Log<Table<Life>>>,
    ) -> Result<ActorRef<Drive<Self>>, SpawnError> {
        let view = Arc::clone(view);
        let tenancy = system.spawn(format!("{name}-tenancy"), move || {
            let tenancy = Self {
                view: Arc::clone(&view),
                name: name.clone(),
                desk: None,
                log: log.clone(),
            };
            Driver::since(view.began, Shared(Arc::clone(&view)), tenancy)
        });
        tenancy.kind(ChildKind::Temporary).await
    }

    fn renew(
        &mut self,
        number: u64,
        renewal: Renewal,
        ctx: &mut Context<Driver<Self>>,
    ) -> ActorResult {
        let (view, name) = (Arc::clone(&self.view), self.name.clone());
        let lease = view.settings.lease;
        // Who has not answered for so long may be gone, and somebody else may lead.
        self.desk.take_if(|(_, at)| at.elapsed() >= lease / 3);
        let desk = self.desk.clone();
        let call = async move {
            let desk = match desk {
                Some((desk, _)) => desk,
                None => timeout(lease / 5, find(&view, &name)).await.ok()??,
            };
            let call = desk.ask(|reply| Call(view.me.clone(), renewal, reply));
            let grant = call.timeout(lease).await.ok()?;
            Some((desk, grant))
        };
        ctx.pipe_to_self(call, move |called| {
            Drive::Host(Called(number, called.ok().flatten()))
        })?;
        Ok(())
    }
}

/// The desk of whoever leads: it is there, or at another node that this one knows.
async fn find(view: &View, name: &str) -> Option<ActorRef<Call>> {
    let here = view.desk.lock().clone().filter(|desk| !desk.is_stopped());
    let peers = view.node.peers().into_iter();
    let asked = peers.map(|peer| {
        let name = name.to_owned();
        Box::pin(async move {
            let desk = peer.lookup::<Call>(&name).await.ok();
            desk.filter(|desk| !desk.is_stopped()).ok_or(())
        })
    });
    let asked: Vec<_> = asked.collect();
    match here {
        Some(desk) => Some(desk),
        None if asked.is_empty() => None,
        None => select_ok(asked).await.ok().map(|(desk, _)| desk),
    }
}

impl Host for Tenancy {
    type Machine = Shared;
    type Message = Called;

    async fn started(&mut self, ctx: &mut Context<Driver<Self>>) -> ActorResult {
        // A node that has had a fatal error cannot serve its entities.
        ctx.pipe_to_self(ctx.system().failed(), |_| Drive::Input(Told::Weighs(0)))?;
        if let Some(log) = self.log.take() {
            let (view, name) = (Arc::clone(&self.view), self.name.clone());
            ctx.spawn_task(lead(ctx.system().clone(), view, name, log))?;
        }
        Ok(())
    }

    async fn told(
        &mut self,
        Called(number, answer): Called,
        _: &Shared,
        _: &mut Context<Driver<Self>>,
    ) -> Result<Option<Told<Life>>, Failure> {
        let (desk, grant) = answer.unzip();
        self.desk = desk.map(|desk| (desk, Instant::now()));
        Ok(Some(match grant {
            Some(grant) => Told::Granted(number, grant),
            None => Told::Refused(number),
        }))
    }

    async fn perform(&mut self, task: Task, ctx: &mut Context<Driver<Self>>) -> ActorResult {
        match task {
            Task::Renew(number, renewal) => self.renew(number, renewal, ctx)?,
            Task::Move(moving) => {
                let (view, step) = (Arc::clone(&self.view), moving.step);
                let part = async move { view.take_part(&moving).await };
                ctx.pipe_to_self(part, move |_| Drive::Input(Told::Done(step)))?;
            }
            Task::Evict => {
                let kinds = self.view.kinds.lock();
                kinds.values().for_each(|kind| kind.evict());
            }
            Task::Look => self.view.changed.notify_waiters(),
        }
        Ok(())
    }
}
