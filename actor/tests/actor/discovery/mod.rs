//! Actor discovery: the receptionist, topics and lookup by path.

mod lookup;
mod receptionist;
mod topic;

use greenroom::prelude::*;

/// Records the numbers that it receives. A restart clears them.
pub(crate) struct Recorder(Vec<u32>);

pub(crate) enum RecorderMsg {
    Number(u32),
    GetAll(Reply<Vec<u32>>),
    Fail,
}

impl Actor for Recorder {
    type Msg = RecorderMsg;

    async fn handle(&mut self, message: RecorderMsg, _ctx: &mut Context<Self>) -> ActorResult {
        match message {
            RecorderMsg::Number(number) => self.0.push(number),
            RecorderMsg::GetAll(reply) => reply.send(self.0.clone()),
            RecorderMsg::Fail => return Err(Failure::message("injected failure")),
        }
        Ok(())
    }
}

pub(crate) async fn spawn_recorder(system: &System, name: &str) -> ActorRef<RecorderMsg> {
    let recorder = system.spawn(name, || Recorder(Vec::new()));
    recorder.await.expect("name is unused")
}
