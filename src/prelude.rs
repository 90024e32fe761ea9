//! The most common items of the enabled features. Import them with `use greenroom::prelude::*;`.
//!
//! # Examples
//!
//! ```
//! use greenroom::prelude::*;
//!
//! struct Greeter;
//!
//! #[actor]
//! impl Greeter {
//!     #[message]
//!     fn greet(&mut self, name: String) -> String {
//!         format!("Hello, {name}!")
//!     }
//! }
//!
//! #[tokio::main]
//! async fn main() -> Result<(), Box<dyn std::error::Error>> {
//!     let system = System::new("demo");
//!     let greeter = system.spawn("greeter", || Greeter).await?;
//!
//!     assert_eq!(greeter.greet("Ada".to_owned()).await?, "Hello, Ada!");
//!
//!     system.shutdown().await?;
//!     Ok(())
//! }
//! ```

#[doc(no_inline)]
pub use greenroom_actor::prelude::{
    Actor, ActorRef, ActorResult, AskError, Context, Failure, Overflow, Pool, Reply, Routing,
    SendError, Signal, SpawnError, StopReason, StreamEvent, System, Target, Terminated,
    TrySendError, actor, message, signal, started, stopped, stopping, supervision,
};

#[cfg(feature = "cluster")]
#[doc(no_inline)]
pub use crate::cluster::Cluster;
#[cfg(feature = "protocols")]
#[doc(no_inline)]
pub use crate::durable::{DurableEntities, EntityContext, entity};
#[cfg(feature = "protocols")]
#[doc(no_inline)]
pub use crate::replicated_log::StateMachine;
#[doc(no_inline)]
pub use crate::resilience::Pipeline;
