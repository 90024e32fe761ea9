//! The orchestrator process, which runs the saga and may be killed.

use std::collections::BTreeMap;
use std::error::Error;
use std::path::PathBuf;

use greenroom::prelude::*;
use greenroom::saga::{ReceiverError, SagaDefinition, StepContext, StepError};
use greenroom_launcher::kill_self;
use serde::{Deserialize, Serialize};

use crate::service::{ServiceCalls as _, ServiceMsg};

/// The work for one orchestrator process.
#[derive(Serialize, Deserialize)]
pub struct Job {
    pub dir: PathBuf,
    /// The address of each service, by name.
    pub services: BTreeMap<String, String>,
    /// When the process is killed, such as `before hotel.reserve`.
    pub crash_point: Option<String>,
}

type Step = StepContext<()>;

/// Calls one service, and kills the process at its crash point.
#[derive(Clone)]
struct Client {
    name: &'static str,
    service: ActorRef<ServiceMsg>,
    crash_point: Option<String>,
}

impl Client {
    async fn call<T>(
        &self,
        action: &str,
        request: impl IntoFuture<Output = Result<Result<T, ReceiverError>, AskError>>,
    ) -> Result<T, StepError> {
        self.crash_if_at("before", action);
        let reply = request.await;
        self.crash_if_at("after", action);

        Ok(reply??)
    }

    fn crash_if_at(&self, when: &str, action: &str) {
        let point = format!("{when} {}.{action}", self.name);
        if self.crash_point == Some(point) {
            kill_self();
        }
    }
}

pub async fn run(job: &Job) -> Result<(), Box<dyn Error>> {
    let system = System::new("trips");
    let cluster = Cluster::builder()
        .data_dir(&job.dir)
        // After a crash, the next process waits until the lease of this one has expired.
        .toml("sharding = { shard_count = 1, lease_duration = '500ms' }")
        .start(&system)
        .await?;

    let lookup = async |name: &'static str| -> Result<Client, Box<dyn Error>> {
        let peer = cluster.node().connect(&job.services[name]).await?;
        Ok(Client {
            name,
            service: peer.lookup("service").await?,
            crash_point: job.crash_point.clone(),
        })
    };

    let hotel = lookup("hotel").await?;
    let flight = lookup("flight").await?;
    let car = lookup("car").await?;
    let payment = lookup("payment").await?;

    let reserve = |client: &Client| {
        let client = client.clone();
        async move |step: Step| {
            let key = step.idempotency_key().clone();
            client.call("reserve", client.service.reserve(key)).await
        }
    };

    let cancel = |client: &Client| {
        let client = client.clone();
        async move |step: Step| {
            let key = step.idempotency_key().clone();
            client.call("cancel", client.service.cancel(key)).await
        }
    };

    let resolve = |client: &Client| {
        let client = client.clone();
        async move |step: Step| {
            let key = step.idempotency_key().clone();
            client.call("resolve", client.service.resolve(key)).await
        }
    };

    let trip = SagaDefinition::builder("trip")
        .compensatable("hotel", [], reserve(&hotel), cancel(&hotel))
        .compensatable("flight", ["hotel"], reserve(&flight), cancel(&flight))
        .compensatable("car", ["hotel"], reserve(&car), cancel(&car))
        .pivot(
            "payment",
            ["flight", "car"],
            reserve(&payment),
            resolve(&payment),
        )
        .build()?;

    let trips = cluster.sagas("trips", trip).await?;
    // This returns once all buckets have started.
    trips.in_flight().await?;

    match trips.run("ann's trip", ()).await? {
        Ok(_) => println!("completed"),
        Err(aborted) => println!("compensated, because {aborted}"),
    }

    Ok(())
}
