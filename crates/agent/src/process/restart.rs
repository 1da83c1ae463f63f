//! `serf restart`: the process checks its successor, and then becomes it. Its process ID and its sockets stay.

use std::future::pending;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, io};

use log::Level::{Error, Info};
use serfdom_agent_core::core::Core;
use serfdom_agent_core::core::restart::Phase;
use serfdom_config as config;
use serfdom_config::{HostNames, Sources};
use serfdom_support::logging::stdout;
use serfdom_support::platform::{process, restart};
use serfdom_support::text::os_error;
use tokio::task::spawn_blocking;

use super::handover::Suspended;
use super::successor::{Objection, Place};
use super::{console, successor};
use crate::agent::Agent;

/// The path under which this program was started. A link in it stays, so that an upgrade can switch the link.
pub(super) fn program_path() -> Option<PathBuf> {
    let running = env::current_exe().ok().filter(|_| restart::IS_SUPPORTED)?;
    let name = PathBuf::from(env::args_os().next().unwrap_or_default());

    let candidates = if name.components().count() > 1 {
        vec![name]
    } else {
        env::split_paths(&env::var_os("PATH").unwrap_or_default()).map(|folder| folder.join(&name)).collect()
    };
    let named = candidates.into_iter().find(|path| restart::is_same_file(path, &running));
    Some(named.and_then(|path| std::path::absolute(path).ok()).unwrap_or(running))
}

/// What would follow the running agent.
#[derive(Clone)]
pub(super) struct Successor {
    pub(super) program: PathBuf,
    pub(super) sources: Sources,
    /// That of the running agent.
    pub(super) place: Place,
}

impl Successor {
    /// Answers the requests for a restart. Completes when one is accepted, and the event handlers have ended.
    pub(super) fn accept_request(self, agent: &Agent) -> impl Future<Output = ()> + use<> {
        let (core, handlers_idle) = (agent.core().clone(), agent.handlers_idle());
        let mut requests = core.restarts().accept_requests();

        async move {
            while let Some(request) = requests.recv().await {
                console::print(Info, format!("Restart requested by {}", request.by));
                match self.check(&core).await {
                    Ok(version) => {
                        let program = self.program.display();
                        console::print(Info, format!("Restarting with Serfdom {version} from {program}..."));
                        let _ = request.result.send(Ok(()));
                        handlers_idle.await;
                        if !core.is_stopping() {
                            return;
                        }

                        // A leave that has begun meanwhile ends the agent.
                        core.restarts().set_phase(Phase::Idle);
                        break;
                    }
                    Err(objection) => {
                        console::print(Error, format!("Not restarting: {objection}"));
                        core.restarts().set_phase(Phase::Idle);
                        let _ = request.result.send(Err(objection.to_string()));
                    }
                }
            }

            // Later requests fail at once.
            drop(requests);
            pending().await
        }
    }

    /// Returns the version of the program on disk, which must follow.
    pub(super) async fn check(&self, core: &Core) -> Result<String, Objection> {
        let is_stream =
            |path: &&PathBuf| path.metadata().is_ok_and(|found| !found.is_file() && !found.is_dir());
        if let Some(path) = self.sources.files.iter().find(is_stream) {
            return Err(Objection::NeedsStop(format!(
                "{} is not a regular file, so it cannot be read again",
                path.display()
            )));
        }

        let keys = (core.members().len() > 1).then(|| core.node().keys().local());
        let place = self.place.with_addresses_of(core.node());
        let report = successor::check(&self.program, &place, keys.as_deref()).await?;

        // Only the new program decides whether the configuration is valid.
        let sources = self.sources.clone();
        let loaded = spawn_blocking(move || config::load(&sources, HostNames::Skip).into_config()).await;
        if let Ok(Ok(config)) = loaded {
            core.local().check_restart(&config).map_err(|problem| Objection::Broken(problem.to_string()))?;
        }

        if core.rotations().is_under_way() {
            return Err(Objection::Busy("a key rotation is under way: complete it first"));
        }
        if core.is_stopping() {
            return Err(Objection::Busy("the agent is stopping"));
        }
        place.restrict_socket_for(&report)?;
        Ok(report.version)
    }
}

/// Becomes the program on disk, or else the running program again. Returns only if both fail.
pub(super) fn replace_process(program: &Path, mut suspended: Suspended) -> io::Error {
    suspended.header.program = Some(program.to_owned());
    let error = execute(Command::new(program), &mut suspended);

    let failure = format!("cannot run {}: {}", program.display(), os_error(&error));
    console::print(Error, format!("Error: {failure}; starting the running program again"));
    suspended.header.failure = Some(failure);
    match process::this_program() {
        Ok(command) => execute(command, &mut suspended),
        Err(error) => error,
    }
}

fn execute(mut command: Command, suspended: &mut Suspended) -> io::Error {
    stdout::flush();
    restart::keep_name(&mut command);
    command.args(env::args_os().skip(1));
    restart::execute(command, suspended.parcel())
}
