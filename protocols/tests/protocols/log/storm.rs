//! Whatever happens to the nodes, their stores are one store, and nothing that was acknowledged is
//! lost.

use std::cell::RefCell;
use std::time::Duration;

use futures::future::{join, join_all};
use greenroom::testkit::{for_seeds, run_cluster};
use greenroom::{ActorRef, SpawnError};
use greenroom_protocols::log::{self, Answered, KeyValue, Numbered, ProposeError, Sessions};
use greenroom_protocols::store::{Store, StoreCalls as _, StoreMsg};
use greenroom_sim::check::{self, Access, Accessed, History, linearizable};
use tokio::time::{Instant, sleep};

use super::members::{Members, NODES};

type Calls = History<check::KeyValue<u8, u64>>;

const TIME: Duration = Duration::from_secs(60);

/// The store of a node, in its life of now.
async fn store(
    members: &Members<Sessions<KeyValue>>,
    at: &str,
) -> Result<ActorRef<StoreMsg>, SpawnError> {
    let (log, system) = (members.of(at), members.system(at));
    system.spawn("store", move || Store::new(log.clone())).await
}

/// Uses the store of one node until it is time to end.
async fn work(
    members: &Members<Sessions<KeyValue>>,
    at: &str,
    history: &RefCell<Calls>,
    begun: Instant,
) {
    let (mut of, mut client) = (None, None);
    for number in 1_u64.. {
        // What is not known to be done may be done at any time: with many such calls there is no
        // end to looking whether it was.
        sleep(Duration::from_secs(1)).await;
        if begun.elapsed() > TIME {
            return;
        }
        if of.as_ref().is_none_or(ActorRef::is_stopped) {
            of = store(members, at).await.ok();
        }
        let Some(of) = &of else { continue };
        let Some(client) = client else {
            if let Ok(Ok(Answered::Begun(number))) = of.change(Numbered::Begin).await {
                client = Some(number);
            }
            continue;
        };
        let call = match number % 3 {
            0 => Access::Read,
            _ => Access::Write(number * 100 + client % 100),
        };
        let id = history
            .borrow_mut()
            .call(begun.elapsed(), (1, call.clone()));
        let answer = match call {
            Access::Write(value) => {
                let command = log::Access::Put("1".to_owned(), value.to_be_bytes().into());
                let change = Numbered::Do {
                    client,
                    number,
                    command,
                };
                let done = of.change(change).await;
                done.map(|it| {
                    it.map(|it| matches!(it, Answered::Done(Ok(_))).then_some(Accessed::Written))
                })
            }
            _ => of
                .get("1".to_owned())
                .await
                .map(|it| it.map(|it| Some(seen(it)))),
        };
        match answer {
            Ok(Ok(Some(answer))) => history.borrow_mut().answer(begun.elapsed(), id, answer),
            Ok(Err(ProposeError::NoLeader | ProposeError::Busy)) => history.borrow_mut().refuse(id),
            // It may have been done.
            _ => {}
        }
    }
}

fn seen(found: Option<log::Versioned>) -> Accessed<u64> {
    Accessed::Value(found.map(|it| {
        let value = it.value.try_into().expect("it was written so");
        u64::from_be_bytes(value)
    }))
}

#[test]
fn what_clients_see_is_one_store_in_any_storm() {
    for_seeds(0..8, |seed| {
        run_cluster(seed, async |cluster| {
            let members = Members::start(cluster).await;
            let (history, begun) = (RefCell::new(History::new()), Instant::now());
            let clients = NODES.map(|name| work(&members, name, &history, begun));
            join(cluster.storm(TIME, &NODES), join_all(clients)).await;
            // All is well again: it goes on soon.
            sleep(Duration::from_secs(15)).await;
            for name in NODES {
                let call = (1, Access::Read);
                let id = history.borrow_mut().call(begun.elapsed(), call);
                let get = |it: &Sessions<KeyValue>| it.application().get("1").cloned();
                let found = members.of(name).read(get).await;
                let found = seen(found.expect("it goes on"));
                history.borrow_mut().answer(begun.elapsed(), id, found);
            }
            let answered = history.borrow().answered();
            assert!(answered >= 10, "{answered} calls were answered");
            if let Err(violation) = linearizable(&history.borrow()) {
                panic!("{violation}");
            }
        });
    });
}
