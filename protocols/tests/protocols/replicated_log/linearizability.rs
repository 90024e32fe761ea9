//! The replicated key-value store is linearizable and loses no acknowledged write under faults.

use std::cell::{Cell, RefCell};
use std::time::Duration;

use futures::future::{join, join_all};
use greenroom::testkit::{for_seeds, run_cluster};
use greenroom::{ActorRef, SpawnError};
use greenroom_protocols::replicated_log::{
    self, KeyValue, KvActor, KvActorCalls as _, KvActorMsg, ProposeError, SessionRequest,
    SessionResponse, Sessions,
};
use greenroom_sim::check::{self, History, RegisterOp, RegisterRet, linearizable};
use greenroom_support::effort;
use tokio::time::{Instant, sleep};

use super::support::{NODES, TestReplicas, inject_faults_until_completed};

type KvHistory = History<check::KeyValue<u8, u64>>;

/// Spawns a `KvActor` on the current generation of the node `name`.
async fn spawn_kv_actor(
    replicas: &TestReplicas<Sessions<KeyValue>>,
    name: &str,
) -> Result<ActorRef<KvActorMsg>, SpawnError> {
    let log = replicas.log(name);
    let system = replicas.system(name);
    system
        .spawn("store", move || KvActor::new(log.clone()))
        .await
}

/// Sends operations to the node `name` and records them in `history` until `is_over` is set.
async fn run_client(
    replicas: &TestReplicas<Sessions<KeyValue>>,
    name: &str,
    history: &RefCell<KvHistory>,
    start_time: Instant,
    is_over: &Cell<bool>,
) {
    let mut kv = None;
    let mut client = None;
    for seq in 1_u64.. {
        // An operation with an unknown outcome can take effect at any later time. The rate is low
        // because many such operations make the linearizability check intractable.
        sleep(Duration::from_secs(1)).await;
        if is_over.get() {
            return;
        }

        if kv.as_ref().is_none_or(ActorRef::is_stopped) {
            kv = spawn_kv_actor(replicas, name).await.ok();
        }

        let Some(kv) = &kv else { continue };
        let Some(client) = client else {
            if let Ok(Ok(SessionResponse::Opened(client_id))) =
                kv.propose(SessionRequest::Open).await
            {
                client = Some(client_id);
            }
            continue;
        };

        let op = match seq % 3 {
            0 => RegisterOp::Read,
            _ => RegisterOp::Write(seq * 100 + client % 100),
        };
        let id = history
            .borrow_mut()
            .invoke(start_time.elapsed(), (1, op.clone()));

        let response = match op {
            RegisterOp::Write(value) => {
                let command =
                    replicated_log::KvCommand::Put("1".to_owned(), value.to_be_bytes().into());
                let request = SessionRequest::Command {
                    client,
                    seq,
                    command,
                };

                let result = kv.propose(request).await;
                result.map(|result| {
                    result.map(|reply| {
                        matches!(reply, SessionResponse::Applied(Ok(_)))
                            .then_some(RegisterRet::Written)
                    })
                })
            }
            _ => kv
                .get("1".to_owned())
                .await
                .map(|result| result.map(|entry| Some(to_register_ret(entry)))),
        };

        match response {
            Ok(Ok(Some(response))) => history.borrow_mut().ok(start_time.elapsed(), id, response),
            Ok(Err(ProposeError::NoLeader | ProposeError::Overloaded)) => {
                history.borrow_mut().fail(id)
            }
            // The outcome is unknown, so the operation stays open in the history.
            _ => {}
        }
    }
}

fn to_register_ret(stored: Option<replicated_log::Versioned>) -> RegisterRet<u64> {
    RegisterRet::Value(stored.map(|entry| {
        let value = entry.value.try_into().expect("values are 8 bytes long");
        u64::from_be_bytes(value)
    }))
}

#[test]
fn kv_store_is_linearizable_under_random_faults() {
    for_seeds(effort::seeds(0..3), |seed| {
        run_cluster(seed, async |cluster| {
            let replicas = TestReplicas::start(cluster).await;
            let history = RefCell::new(History::new());
            let start_time = Instant::now();
            let is_over = Cell::new(false);
            let clients =
                NODES.map(|name| run_client(&replicas, name, &history, start_time, &is_over));

            let faults = async {
                let completed = || history.borrow().ok_count() as u64;
                inject_faults_until_completed(cluster, &NODES, 10, completed).await;
                is_over.set(true);
            };
            join(faults, join_all(clients)).await;

            // The faults have ended, so the cluster should recover soon.
            sleep(Duration::from_secs(15)).await;
            for name in NODES {
                let op = (1, RegisterOp::Read);
                let id = history.borrow_mut().invoke(start_time.elapsed(), op);
                let get =
                    |sessions: &Sessions<KeyValue>| sessions.state_machine().get("1").cloned();
                let stored = replicas.log(name).read(get).await;
                let stored = to_register_ret(stored.expect("the cluster has recovered"));
                history.borrow_mut().ok(start_time.elapsed(), id, stored);
            }

            if let Err(violation) = linearizable(&history.borrow()) {
                panic!("{violation}");
            }
        });
    });
}
