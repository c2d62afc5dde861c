//! `barque plan`: what would happen. The real API server, controllers and scheduler run on a copy of the state, with a
//! stand-in for the agents, until nothing changes. Nothing reaches the log.

mod agents;
mod apply;
mod creators;
mod drain;
mod nodes;
mod outcome;
mod stand_ins;
mod warnings;
mod world;

use objects::Status;
use plan_model::{Plan, Request};

pub use world::Basis;
use world::World;

/// The nice value of a simulation's thread, so that Raft and requests come first.
const NICE: i32 = 10;

/// Makes a plan, on a thread of its own. Blocks until it is done.
///
/// # Errors
/// 400 for files that do not parse, 403 and 404 for nodes.
pub fn plan(basis: &Basis<'_>, request: &Request) -> Result<Plan, Status> {
    let simulate = || {
        // A plan at the usual priority is only slower for others.
        let _ =
            rustix::process::setpriority_process(rustix::process::Pid::from_raw(nix::unistd::gettid().as_raw()), NICE);
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(Status::internal)?;
        // What the copy's controllers log has not happened.
        tracing::subscriber::with_default(tracing::subscriber::NoSubscriber::new(), || {
            runtime.block_on(Box::pin(run(basis, request)))
        })
    };
    std::thread::scope(|scope| {
        // Objects may be nested as deeply here as on the API server's threads.
        let thread = std::thread::Builder::new().name("plan".to_owned()).stack_size(8 << 20);
        let thread = thread.spawn_scoped(scope, simulate).map_err(Status::internal)?;
        thread.join().unwrap_or_else(|_| Err(Status::internal("the simulation failed")))
    })
}

async fn run(basis: &Basis<'_>, request: &Request) -> Result<Plan, Status> {
    let mut world = World::new(basis)?;
    let mut plan = Plan { revision: basis.state.revision().0, ..Plan::default() };
    let change = async {
        match request {
            Request::Apply(request) => apply::run(&mut world, request, &mut plan).await,
            Request::Write { verb, objects } => apply::editor::write(&mut world, *verb, objects, &mut plan).await,
            Request::Drain { node } => drain::run(&mut world, node, &mut plan).await,
            Request::Lose { nodes, dead_masters } => nodes::lose(&mut world, nodes, dead_masters, &mut plan).await,
        }
    };
    // One step can take long, as with a webhook that does not answer.
    match tokio::time::timeout(world::TIME_MAX, Box::pin(change)).await {
        Ok(outcome) => outcome?,
        Err(_) => world.is_cut_short = true,
    }
    outcome::describe(&world, request, &mut plan)?;
    Ok(plan)
}
