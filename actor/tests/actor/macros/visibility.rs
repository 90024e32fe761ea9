//! Visibility of the generated items from other modules.

use greenroom::prelude::*;

mod actors {
    use greenroom::prelude::*;

    #[derive(Default)]
    #[allow(unreachable_pub, reason = "a `pub` actor is under test")]
    pub struct Open(u8);

    #[actor(pub)]
    impl Open {
        #[message]
        async fn get(&mut self) -> u8 {
            self.0
        }
    }

    #[derive(Default)]
    pub(crate) struct Crate(u8);

    #[actor(pub(crate))]
    impl Crate {
        #[message]
        async fn get(&mut self) -> u8 {
            self.0
        }
    }
}

use actors::{CrateCalls, CrateMsg, OpenCalls, OpenMsg};

#[tokio::test]
async fn visible_calls_are_imported_by_name() {
    let system = System::new("visibility");
    let open: ActorRef<OpenMsg> = system.spawn("open", actors::Open::default).await.unwrap();
    let inner: ActorRef<CrateMsg> = system.spawn("crate", actors::Crate::default).await.unwrap();
    assert_eq!(open.get().await.unwrap(), 0);
    assert_eq!(inner.get().await.unwrap(), 0);
}
