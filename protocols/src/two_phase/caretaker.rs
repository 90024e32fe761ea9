//! [`Caretaker`]: opens a party again whenever it has failed.

use std::sync::Arc;
use std::time::Duration;

use greenroom::supervision::ChildKind;
use greenroom::{Actor, ActorRef, ActorResult, Context, Failure, SpawnError, System};

use super::parties::{Name, checked};
use crate::driver::{Drive, Driver, Host};
use crate::journal::JournalError;
use crate::log::ProposeError;

/// Between two attempts.
const PAUSE: Duration = Duration::from_secs(1);

/// What can be opened again with what it has kept, whatever was under way.
pub(super) trait Office: Send + 'static {
    type Host: Host;

    /// Finds what it has kept under this name, and goes on with it: as whom, and what does so.
    fn open(
        &self,
        name: &Name,
    ) -> impl Future<Output = Result<(Name, Driver<Self::Host>), Failure>> + Send;
}

/// What a caretaker is told.
pub(super) enum Care<H: Host> {
    /// To pass this on to who is there; nobody answers if there is nobody.
    Pass(Drive<H>),
    /// It is time to open it again.
    Open,
}

/// Opens a party, and again whenever it has failed.
pub(super) struct Caretaker<O: Office> {
    name: Name,
    office: Arc<O>,
    party: Option<ActorRef<Drive<O::Host>>>,
}

impl<O: Office + Sync> Caretaker<O> {
    pub(super) async fn spawn(
        system: &System,
        name: &str,
        office: O,
    ) -> Result<ActorRef<Care<O::Host>>, SpawnError> {
        let checked = checked(name).map_err(|error| SpawnError::Failed(error.into()))?;
        let office = Arc::new(office);
        let caretaker = move || Self {
            name: Arc::clone(&checked),
            office: Arc::clone(&office),
            party: None,
        };
        let caretaker = system.spawn(format!("two-phase-{name}"), caretaker);
        let caretaker = caretaker.kind(ChildKind::Temporary).await?;
        system.fail_with(&caretaker);
        Ok(caretaker)
    }

    async fn open(&mut self, ctx: &mut Context<Self>) -> ActorResult {
        let (name, driver) = self.office.open(&self.name).await?;
        let mut driver = Some(driver);
        let driver = move || driver.take().expect("it is started once");
        // The others know it by this name.
        let party = ctx.spawn(&*name, driver);
        let party = party.kind(ChildKind::Temporary).await?;
        ctx.watch_with(&party, Care::Open);
        self.party = Some(party);
        Ok(())
    }
}

impl<O: Office + Sync> Actor for Caretaker<O> {
    type Msg = Care<O::Host>;

    async fn started(&mut self, ctx: &mut Context<Self>) -> ActorResult {
        self.open(ctx).await
    }

    async fn handle(&mut self, care: Care<O::Host>, ctx: &mut Context<Self>) -> ActorResult {
        match (care, &self.party) {
            (Care::Pass(drive), Some(party)) => drop(party.tell(drive).await),
            (Care::Pass(_), None) => {}
            (Care::Open, _) => {
                self.party = None;
                if let Err(failure) = self.open(ctx).await {
                    // Such a journal will not work again, nor will such a log.
                    let ended = matches!(
                        failure.downcast_ref(),
                        Some(ProposeError::Ended | ProposeError::Halted(_))
                    );
                    #[cfg(feature = "postgres")]
                    let ended = ended
                        || matches!(
                            failure.downcast_ref(),
                            Some(super::DatabaseError::Fenced(_))
                        );
                    if ended || failure.downcast_ref::<JournalError>().is_some() {
                        return Err(failure);
                    }
                    tracing::error!(party = &*self.name, %failure, "two-phase commit recovery failed; retrying");
                    ctx.set_timer("open", PAUSE, Care::Open)?;
                }
            }
        }
        Ok(())
    }
}
