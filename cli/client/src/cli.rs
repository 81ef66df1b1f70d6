//! The top-level subcommands. Each one's flags and code are in its module under `commands/`.

use clap::Subcommand;

use crate::command_path::path_of;
use crate::commands::*;
use crate::{Extension, lists, run as entry};

/// Defines `Command` with its `execute`, and `define_subcommands`, which builds one of its variants without the others.
#[macro_export]
macro_rules! subcommands {
    (|$context:ident: $context_type:ty| $($(#[$meta:meta])* $variant:ident $(($it:ident: $flags:ty))? $({ $field:ident: $type:ty })? => $run:expr,)*) => {
        #[derive(Subcommand, Debug)]
        pub(crate) enum Command {
            $($(#[$meta])* $variant $((Box<$flags>))? $({ $field: $type })?,)*
        }

        impl Command {
            pub(crate) fn execute(self, $context: $context_type) -> anyhow::Result<std::process::ExitCode> {
                match self {
                    $(Command::$variant $(($it))? $({ $field })? => $run,)*
                }
            }
        }

        /// Adds the subcommand `only` to `root`, if it is one of these. `None` adds all.
        fn define_subcommands(root: clap::Command, only: Option<&str>) -> clap::Command {
            let Some(name) = only else { return Command::augment_subcommands(root) };
            $({
                #[derive(Subcommand)]
                #[allow(dead_code, reason = "only its definition is used")]
                enum Only {
                    $(#[$meta])* $variant $(($flags))? $({ $field: $type })?,
                }
                if Only::has_subcommand(name) {
                    return Only::augment_subcommands(root);
                }
            })*
            root
        }
    };
}

subcommands! {
    |extension: &dyn Extension|
    /// Start or change one service, which may have a schedule.
    Run(it: run::RunFlags) => run::run(*it),
    /// List services and jobs.
    Ps(it: ps::PsFlags) => ps::run(*it),
    /// Describe a stack, a service or a job.
    Show(it: show::ShowFlags) => show::run(*it),
    /// Wait for a job and fetch its results, or wait for a deploy.
    Wait(it: wait::WaitFlags) => wait::run(*it),
    /// Cancel a job, or scale a service or stack to 0.
    #[command(after_help = "A service keeps its spec and its volumes. `mesos scale`, `mesos deploy` and `mesos rollback` start it again.")]
    Stop(it: lifecycle::StopFlags) => lifecycle::stop(*it),
    /// Replace the instances of a service or stack, or requeue a job.
    #[command(after_help = "Instances are replaced as in an upgrade. A one-off service runs again only if you name it.")]
    Restart(it: lifecycle::Selection) => lifecycle::restart(*it),
    /// Set the number of instances of a service.
    Scale(it: lifecycle::ScaleFlags) => lifecycle::scale(*it),
    /// Return a stack to an earlier release.
    #[command(after_help = "Each service keeps its number of instances, and no one-off service runs.")]
    Rollback(it: lifecycle::RollbackFlags) => lifecycle::rollback(*it),
    /// Continue an upgrade past its canaries, or let a held job start.
    #[command(after_help = "--force promotes canaries that are not stable yet.")]
    Promote(it: lifecycle::PromoteFlags) => lifecycle::promote(*it),
    /// Run the failed tasks of a job again.
    Retry(it: lifecycle::RetryFlags) => lifecycle::retry(*it),
    /// Remove a service or stack.
    #[command(after_help = "Deletes its persistent volumes, and keeps its named volumes. A team or group with both slashes, such as /eng/,
stands for all services below it. `mesos stop` cancels a job.")]
    Rm(it: lifecycle::Selection) => lifecycle::remove(*it),
    /// Manage machines, teams, accounts, quota, backups and the audit log.
    Admin(it: admin::AdminFlags) => admin::run(*it),
    /// Create or update a stack from a Compose file.
    Deploy(it: deploy::DeployFlags) => deploy::run(*it),
    /// Queue a job or a sweep, and collect the results.
    Submit(it: submit::SubmitFlags) => submit::run(*it),
    /// List, set and remove the secrets of teams.
    Secrets(it: secrets::SecretsFlags) => secrets::run(*it),
    /// Show cluster health and problems.
    Status(it: status::StatusFlags) => status::run(*it),
    /// Show a live, full-screen view of the cluster.
    Top(it: top::TopFlags) => top::run(*it),
    /// Explain why something waits or has failed.
    Why(it: why::WhyFlags) => why::run(*it),
    /// Show past and new cluster events.
    Events(it: events::EventsFlags) => events::run(*it),
    /// Print the URL of the web UI.
    Ui(it: ui::UiFlags) => ui::run(*it),
    /// Run a command or shell in the container of a service or job.
    Exec(it: exec::ExecFlags) => exec::run(*it),
    /// Lead a port of this computer to a port of a service or job.
    Forward(it: forward::ForwardFlags) => forward::run(*it),
    /// Attach to a task's terminal.
    Attach(it: attach::AttachFlags) => attach::run(*it),
    /// Show the output of a stack, a service or a job.
    Logs(it: logs::LogsFlags) => logs::run(*it),
    /// List and print files in a task's sandbox.
    Files(it: files::FilesFlags) => files::run(*it),
    /// Fetch a job's results, or copy files from a sandbox.
    Cp(it: cp::CpFlags) => cp::run(*it),
    /// List, drain and reactivate agents.
    Agents(it: agents::AgentsFlags) => agents::run(*it),
    /// List and tear down frameworks.
    #[command(alias = "framework")]
    Frameworks(it: frameworks::FrameworksFlags) => frameworks::run(*it),
    /// List tasks.
    #[command(alias = "task")]
    #[command(after_help = "Examples:
  mesos tasks state:running role:eng         running tasks of a role
  mesos tasks state:failed since:1h          tasks that failed in the last hour
  mesos tasks show web                       details of one task
  mesos tasks web --until=state:running --timeout=5mins
                                             wait until all tasks named web are running")]
    Tasks(it: lists::ListFlags) => lists::run(&lists::TASKS, *it),
    /// List roles, and set their weights and priorities.
    Roles(it: roles::RolesFlags) => roles::run(*it),
    /// List, add and remove resource reservations.
    Reservations(it: reservations::ReservationsFlags) => reservations::run(*it),
    /// Create, resize and destroy persistent volumes.
    Volumes(it: volumes::VolumesFlags) => volumes::run(*it),
    /// Send a raw operator API call.
    Api(it: api::ApiFlags) => api::run(*it),
    /// List outstanding offers.
    #[command(after_help = "Examples:
  mesos offers framework:spark               current offers to spark
  mesos offers agent:a71                     current offers of one agent")]
    Offers(it: lists::ListFlags) => lists::run(&lists::OFFERS, *it),
    /// List, add and switch between named clusters.
    Contexts(it: contexts::ContextsFlags) => contexts::run(*it),
    /// Sign in to a cluster.
    Login(it: login::LoginFlags) => login::login(*it),
    /// Sign out, and revoke the stored token.
    Logout(it: login::LogoutFlags) => login::logout(*it),
    /// Show what actors are doing, and the state that they have saved.
    Actors(it: actors::ActorsFlags) => actors::run(*it),
    /// Collect a debug bundle for troubleshooting.
    Debug(it: debug::DebugFlags) => debug::run(*it),
    /// Write man pages to a directory, for packaging.
    #[command(hide = true)]
    Man { dir: std::path::PathBuf } => entry::man(&dir, extension),
    /// Print a shell completion script.
    #[command(after_help = "Examples:
  source <(mesos completion bash)            in ~/.bashrc
  mesos completion zsh > ~/.zfunc/_mesos     into a directory on zsh's fpath")]
    Completion { shell: clap_complete::Shell } => Ok(entry::completion(shell, extension)),
}

/// The commands that `--help` describes, by group.
const GROUPS: [(&str, &[&str]); 5] = [
    ("Start work", &["deploy", "run", "submit"]),
    ("Look at it", &["ps", "show", "logs", "why", "exec", "cp", "wait"]),
    ("Change it", &["stop", "restart", "scale", "rollback", "promote", "retry", "rm"]),
    ("The cluster", &["status", "top", "ui", "login", "secrets", "volumes"]),
    ("Set up", &["local", "init", "join", "admin"]),
];

/// The commands that `--help` only names.
const OTHERS: [(&str, &[&str]); 4] = [
    ("Mesos's objects", &["agents", "frameworks", "tasks", "offers", "roles", "reservations", "events"]),
    (
        "Daemons, tasks",
        &["master", "agent", "execute", "attach", "forward", "files", "api", "actors", "debug"],
    ),
    ("Slurm, demos", &["slurm", "pi", "particles", "simulate"]),
    ("This client", &["logout", "contexts", "completion", "help"]),
];

const EXAMPLES: &str = "
Examples:
  mesos local                                run a cluster on this machine until Ctrl-C
  mesos deploy compose.yaml                  start a stack
  mesos submit --name=fit -- python fit.py   run a job
  mesos logs -f web                          follow a service's output
  mesos pi                                   estimate π on a temporary cluster

A NAME is an ID such as /eng/shop/web or 12, a job's name, or the end of a path, such as web or shop/web. If it is ambiguous, a
prefix chooses: stack:, service:, job: or task:. `mesos COMMAND --help` describes the flags, which can also be set in the
environment, as MESOS_MASTER is. Every master serves the book at /docs.";

/// Returns the command for a word of another tool, or for a misspelling.
pub(crate) fn meant_by(word: &str, mesos: &clap::Command) -> Option<String> {
    let name = match word {
        "cancel" | "kill" => "stop",
        "delete" | "down" | "remove" => "rm",
        "apply" | "start" | "up" | "update" => "deploy",
        "describe" | "history" | "inspect" => "show",
        "sacct" | "sbatch" | "scancel" | "sinfo" | "squeue" | "srun" => return Some(format!("slurm {word}")),
        _ if path_of(word) != word => word,
        _ => mesos_services_api::nearest_match(
            word,
            mesos.get_subcommands().filter(|it| !it.is_hide_set()).map(clap::Command::get_name),
        )?,
    };
    Some(path_of(name))
}

/// The clap command without its subcommands.
fn root() -> clap::Command {
    clap::Command::new("mesos")
        .version(env!("CARGO_PKG_VERSION"))
        .about("Runs services and batch jobs on a cluster")
        .subcommand_required(true)
        .arg_required_else_help(true)
        .help_template("{about}\n\n{usage-heading} {usage}{after-help}")
}

/// Builds as much of the clap command as is needed to parse arguments that start with `first`. Building the flags of all
/// subcommands takes longer than most commands run.
pub(crate) fn command_for(first: &str, extension: &dyn Extension) -> clap::Command {
    let part = extension.define(define_subcommands(root(), Some(first)), Some(first));
    if part.has_subcommands() || matches!(first, "--version" | "-V") { part } else { command(extension) }
}

/// Builds the whole clap command, with subcommands grouped in its help.
pub fn command(extension: &dyn Extension) -> clap::Command {
    let command = extension.define(define_subcommands(root(), None), None);
    let mut help = String::new();
    for (group, names) in GROUPS {
        help.push_str(&format!("\n{group}:\n"));
        for subcommand in names.iter().filter_map(|name| command.find_subcommand(name)) {
            help.push_str(&format!(
                "  {:9} {}\n",
                subcommand.get_name(),
                subcommand.get_about().cloned().unwrap_or_default()
            ));
        }
    }
    help.push_str("\nMore commands:\n");
    for (group, names) in OTHERS {
        let names = Vec::from_iter(
            names.iter().copied().filter(|it| *it == "help" || command.find_subcommand(it).is_some()),
        );
        help.extend((!names.is_empty()).then(|| format!("  {group:16} {}\n", names.join(", "))));
    }
    command.after_help(help.trim_start().to_owned() + EXAMPLES)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tip_names_a_related_command_or_none() {
        let tips =
            ["cancel", "teams", "lgos", "evacuate"].map(|it| meant_by(it, &command(&())).unwrap_or_default());
        assert_eq!(tips, ["stop", "admin teams", "logs", ""]);
    }

    #[test]
    fn a_subcommand_is_built_without_the_others() {
        let names = |first| {
            command_for(first, &()).get_subcommands().map(|it| it.get_name().to_owned()).collect::<Vec<_>>()
        };
        assert_eq!(names("ps"), ["ps"]);
        assert!(names("--version").is_empty());
        assert_eq!(names("help").len(), command(&()).get_subcommands().count());
    }
}
