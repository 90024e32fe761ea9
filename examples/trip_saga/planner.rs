//! The process that books a trip, and can be killed.

use std::collections::BTreeMap;
use std::error::Error;
use std::path::PathBuf;

use futures::FutureExt;
use futures::future::BoxFuture;
use greenroom::prelude::*;
use greenroom::remote::Node;
use greenroom_protocols::journal::Journals;
use greenroom_protocols::saga::{Call, End, Key, Plan, Sagas, StepError};
use greenroom_support::processes::{Mortal, delegate};
use serde::{Deserialize, Serialize};

use crate::service::{ServiceCalls as _, ServiceMsg};

/// A trip to be booked.
#[derive(Clone, Serialize, Deserialize)]
pub struct Job {
    pub folder: PathBuf,
    /// Where each service is reached.
    pub services: BTreeMap<String, String>,
    /// When the process is killed.
    pub death: Option<u64>,
}

impl Job {
    /// Has another process do it, and says how the trip has ended; nothing, if it was killed.
    pub async fn run(&self) -> Result<Option<String>, Box<dyn Error>> {
        let ended = delegate(self).await?;
        Ok(ended.said.into_iter().next().filter(|_| !ended.was_killed))
    }
}

type Service = ActorRef<ServiceMsg>;
type Done<R> = BoxFuture<'static, Result<R, StepError>>;

/// Asks a service for something, by the key of the step.
fn step<A, R, F>(service: &Service, ask: A) -> impl Fn(Call<()>) -> Done<R> + use<A, R, F>
where
    A: Fn(Service, Key) -> F,
    F: Future<Output = Result<R, StepError>> + Send + 'static,
{
    let service = service.clone();
    move |call| ask(service.clone(), call.key().clone()).boxed()
}

pub async fn run(job: &Job) -> Result<(), Box<dyn Error>> {
    let system = System::new("trips");
    let node = Node::bind("trips", "127.0.0.1:0").start(&system).await?;
    let find = async |name: &str| -> Result<Service, Box<dyn Error>> {
        Ok(node
            .connect(&job.services[name])
            .await?
            .lookup("service")
            .await?)
    };
    let (hotel, flight) = (find("hotel").await?, find("flight").await?);
    let (car, payment) = (find("car").await?, find("payment").await?);
    let reserve = |it: &Service| step(it, async |it, key| Ok(it.reserve(key).await??));
    let cancel = |it: &Service| step(it, async |it, key| Ok(it.cancel(key).await??));
    let settle = |it: &Service| step(it, async |it, key| Ok(it.settle(key).await??));
    let trip = Plan::named("trip")
        .compensatable("hotel", [], reserve(&hotel), cancel(&hotel))
        .compensatable("flight", ["hotel"], reserve(&flight), cancel(&flight))
        .compensatable("car", ["hotel"], reserve(&car), cancel(&car))
        .pivot(
            "payment",
            ["flight", "car"],
            reserve(&payment),
            settle(&payment),
        )
        .build()?;
    let storage = Mortal::open(&job.folder.join("trips"), job.death)?;
    let journals = Journals::open(&system, "journals", storage).await?;
    let trips = Sagas::open(&system, trip, journals.journal("trips")).await?;
    let end = trips.run("ann's trip", ()).await?;
    println!(
        "{}",
        match end {
            End::Completed => "completed",
            End::Compensated => "compensated",
        }
    );
    system.shutdown().await?;
    Ok(())
}
