//! The top-level subcommands. Each one's flags are defined in its module under `commands/`.

use clap::Subcommand;

use crate::commands::accounts::AccountsFlags;
use crate::commands::actors::ActorsFlags;
use crate::commands::agent::AgentFlags;
use crate::commands::agents::AgentsFlags;
use crate::commands::api::ApiFlags;
use crate::commands::apps::AppsFlags;
use crate::commands::attach::AttachFlags;
use crate::commands::audit::AuditFlags;
use crate::commands::contexts::ContextsFlags;
use crate::commands::cp::CpFlags;
use crate::commands::debug::DebugFlags;
use crate::commands::deploy::DeployFlags;
use crate::commands::events::EventsFlags;
use crate::commands::exec::ExecFlags;
use crate::commands::execute::ExecuteFlags;
use crate::commands::files::FilesFlags;
use crate::commands::frameworks::FrameworksFlags;
use crate::commands::init::InitFlags;
use crate::commands::jobs::JobsFlags;
use crate::commands::join::JoinFlags;
use crate::commands::local::LocalFlags;
use crate::commands::login::{LoginFlags, LogoutFlags};
use crate::commands::logs::LogsFlags;
use crate::commands::maintenance::MaintenanceFlags;
use crate::commands::master::MasterFlags;
use crate::commands::masters::MastersFlags;
use crate::commands::nodes::NodesFlags;
use crate::commands::particles::ParticlesFlags;
use crate::commands::pi::PiFlags;
use crate::commands::queue::QueueFlags;
use crate::commands::quota::QuotaFlags;
use crate::commands::reservations::ReservationsFlags;
use crate::commands::roles::RolesFlags;
use crate::commands::run::RunFlags;
use crate::commands::secrets::SecretsFlags;
use crate::commands::simulate::SimulateFlags;
use crate::commands::slurm::SlurmFlags;
use crate::commands::status::StatusFlags;
use crate::commands::submit::SubmitFlags;
use crate::commands::teams::TeamsFlags;
use crate::commands::top::TopFlags;
use crate::commands::ui::UiFlags;
use crate::commands::volumes::VolumesFlags;
use crate::commands::why::WhyFlags;
use crate::lists::ListFlags;

/// Defines [`Command`], and `define_subcommand`, which builds one of its variants without the others.
macro_rules! subcommands {
    ($($(#[$meta:meta])* $variant:ident $(($flags:ty))? $({ $($fields:tt)* })?,)*) => {
        #[derive(Subcommand, Debug)]
        pub(crate) enum Command {
            $($(#[$meta])* $variant $(($flags))? $({ $($fields)* })?,)*
        }

        /// Adds one subcommand to `root`. Returns `None` for an alias or an unknown name.
        fn define_subcommand(root: clap::Command, name: &str) -> Option<clap::Command> {
            $({
                #[derive(Subcommand)]
                #[allow(dead_code, reason = "only its definition is used")]
                enum Only {
                    $(#[$meta])* $variant $(($flags))? $({ $($fields)* })?,
                }
                if Only::has_subcommand(name) {
                    return Some(Only::augment_subcommands(root));
                }
            })*
            None
        }
    };
}

subcommands! {
    /// Create a secure cluster, with a master and an agent on this machine.
    Init(InitFlags),
    /// Add this machine to a cluster.
    Join(JoinFlags),
    /// List and remove machines, and create join tokens.
    Nodes(Box<NodesFlags>),
    /// Run a master.
    #[command(version)]
    Master(Box<MasterFlags>),
    /// Run an agent.
    #[command(version)]
    Agent(Box<AgentFlags>),
    /// Run a single-process cluster for development.
    Local(LocalFlags),
    /// Simulate a cluster in virtual time and report allocations.
    Simulate(SimulateFlags),
    /// Start a long-running app, or an app that runs on a schedule.
    Run(Box<RunFlags>),
    /// List, scale, update and remove apps.
    #[command(alias = "app")]
    Apps(Box<AppsFlags>),
    /// Create or update apps from files.
    Deploy(Box<DeployFlags>),
    /// Estimate π on a cluster by Monte Carlo sampling.
    Pi(PiFlags),
    #[command(hide = true)]
    PiExecutor,
    /// Compute where particles land, from a file of trajectories.
    Particles(ParticlesFlags),
    #[command(hide = true)]
    ParticlesExecutor,
    /// Run a command as a task and stream its output.
    Execute(Box<ExecuteFlags>),
    /// Queue a command or a sweep, and collect the results.
    Submit(Box<SubmitFlags>),
    /// List and manage batch jobs.
    Jobs(Box<JobsFlags>),
    /// Run Slurm's commands, such as sbatch, or install links to them.
    Slurm(SlurmFlags),
    /// List, set and remove the secrets of teams.
    Secrets(Box<SecretsFlags>),
    /// List, add and remove masters.
    Masters(Box<MastersFlags>),
    /// Show cluster health and problems.
    Status(StatusFlags),
    /// Show a live, full-screen view of the cluster.
    Top(TopFlags),
    /// Explain why an app, job, task or framework waits or fails.
    Why(WhyFlags),
    /// Show past and new cluster events.
    Events(EventsFlags),
    /// Show who changed what, who signed in, and who was refused.
    Audit(AuditFlags),
    /// Print the URL of the web UI.
    Ui(UiFlags),
    /// Run a command or shell in a task's container.
    Exec(ExecFlags),
    /// Attach to a task's terminal.
    Attach(AttachFlags),
    /// Show the stdout and stderr of tasks.
    Logs(LogsFlags),
    /// List and print files in a task's sandbox.
    Files(FilesFlags),
    /// Copy files from a task's sandbox.
    Cp(CpFlags),
    /// List, drain and reactivate agents.
    Agents(Box<AgentsFlags>),
    /// List and tear down frameworks.
    #[command(alias = "framework")]
    Frameworks(Box<FrameworksFlags>),
    /// List tasks.
    #[command(alias = "task")]
    #[command(after_help = "Examples:
  mesos tasks state:running role:eng         running tasks of a role
  mesos tasks state:failed since:1h          tasks that failed in the last hour
  mesos tasks show web                       details of one task
  mesos tasks web --until=state:running --timeout=5mins
                                             wait until all tasks named web are running")]
    Tasks(ListFlags),
    /// List roles, and set their weights and priorities.
    Roles(Box<RolesFlags>),
    /// Manage teams, their members and their privileges.
    Teams(Box<TeamsFlags>),
    /// Set the partitions and limits of batch jobs, and show their usage.
    Queue(Box<QueueFlags>),
    /// Show and set quota guarantees and limits.
    Quota(QuotaFlags),
    /// List, add and remove resource reservations.
    Reservations(ReservationsFlags),
    /// Create, resize and destroy persistent volumes.
    Volumes(VolumesFlags),
    /// Show and schedule maintenance windows.
    Maintenance(MaintenanceFlags),
    /// Send a raw operator API call.
    Api(ApiFlags),
    /// List outstanding offers.
    #[command(after_help = "Examples:
  mesos offers framework:spark               current offers to spark
  mesos offers agent:a71                     current offers of one agent")]
    Offers(ListFlags),
    /// Manage accounts, passwords and tokens.
    Accounts(AccountsFlags),
    /// List, add and switch between named clusters.
    Contexts(ContextsFlags),
    /// Sign in to a cluster.
    Login(LoginFlags),
    /// Sign out, and revoke the stored token.
    Logout(LogoutFlags),
    /// Show what the actors of a master or agent are doing.
    Actors(ActorsFlags),
    /// Collect a debug bundle for troubleshooting.
    Debug(DebugFlags),
    /// Write man pages to a directory, for packaging.
    #[command(hide = true)]
    Man { dir: std::path::PathBuf },
    /// Print a shell completion script.
    #[command(after_help = "Examples:
  source <(mesos completion bash)            in ~/.bashrc
  mesos completion zsh > ~/.zfunc/_mesos     into a directory on zsh's fpath")]
    Completion { shell: clap_complete::Shell },
}

/// The command groups shown by `--help`.
const GROUPS: [(&str, &[&str]); 7] = [
    (
        "Inspect",
        &[
            "status",
            "top",
            "why",
            "events",
            "audit",
            "ui",
            "agents",
            "frameworks",
            "tasks",
            "roles",
            "offers",
            "masters",
        ],
    ),
    ("Tasks", &["execute", "submit", "slurm", "logs", "exec", "attach", "files", "cp"]),
    ("Services", &["run", "apps", "deploy", "jobs", "secrets"]),
    ("Manage", &["queue", "quota", "reservations", "volumes", "maintenance", "accounts", "teams", "api"]),
    ("Set up", &["init", "join", "nodes", "master", "agent", "local"]),
    ("Demos", &["pi", "particles", "simulate"]),
    ("Other", &["login", "logout", "contexts", "actors", "debug", "completion", "help"]),
];

const EXAMPLES: &str = "
Examples:
  mesos pi                                   estimate π on a temporary cluster
  mesos local --agents 3                     run a single-process cluster until Ctrl-C
  mesos status                               health of the cluster at 127.0.0.1:5050
  mesos tasks state:failed since:1h          tasks that failed in the last hour
  mesos run web --image=nginx --port=80      start a long-running app
  mesos logs -f web                          follow a task's output
  mesos why spark                            why a framework gets no offers
  sudo mesos init                            create a secure cluster that other machines can join

Flag names match Apache Mesos. --work_dir can also be written --work-dir, or set in the environment as
MESOS_WORK_DIR. A value of the form file:///path is read from that file. `mesos COMMAND --help` describes the flags.";

/// The clap command without its subcommands.
fn root() -> clap::Command {
    clap::Command::new("mesos")
        .version(env!("CARGO_PKG_VERSION"))
        .about(env!("CARGO_PKG_DESCRIPTION"))
        .subcommand_required(true)
        .arg_required_else_help(true)
        .help_template("{about}\n\n{usage-heading} {usage}{after-help}")
}

/// Builds as much of the clap command as is needed to parse arguments that start with `first`. Building the flags of all
/// subcommands takes longer than most commands run.
pub(crate) fn command_for(first: &str) -> clap::Command {
    match first {
        "--version" | "-V" => root(),
        name => define_subcommand(root(), name).unwrap_or_else(command),
    }
}

/// Parses a command line that needs no normalization.
#[cfg(test)]
pub(crate) fn parse(words: &[&str]) -> Command {
    clap::FromArgMatches::from_arg_matches(&command_for(words[1]).try_get_matches_from(words).unwrap())
        .unwrap()
}

/// Builds the whole clap command, with subcommands grouped in its help.
pub(crate) fn command() -> clap::Command {
    let command = Command::augment_subcommands(root());
    let mut help = String::new();
    for (group, names) in GROUPS {
        help.push_str(&format!("\n{group}:\n"));
        for name in names {
            let about = command.find_subcommand(name).and_then(clap::Command::get_about);
            let about = about.map_or("Show help for a command".to_owned(), ToString::to_string);
            help.push_str(&format!("  {name:13} {about}\n"));
        }
    }
    command.after_help(help.trim_start().to_owned() + EXAMPLES)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_definitions_of_the_flags_are_consistent() {
        command().debug_assert();
    }

    /// `args` lets every switch take `=true` or `=false`, which clap rejects for other actions.
    #[test]
    fn no_switch_has_the_action_set_true() {
        let mut commands = vec![command()];
        while let Some(command) = commands.pop() {
            for argument in command.get_arguments() {
                let is_set_true = matches!(argument.get_action(), clap::ArgAction::SetTrue);
                assert!(!is_set_true, "{} --{}", command.get_name(), argument.get_id());
            }
            commands.extend(command.get_subcommands().cloned());
        }
    }

    #[test]
    fn a_subcommand_is_built_without_the_others() {
        let names = |first| {
            command_for(first).get_subcommands().map(|it| it.get_name().to_owned()).collect::<Vec<_>>()
        };
        assert_eq!(names("pi-executor"), ["pi-executor"]);
        assert!(names("--version").is_empty());
        assert_eq!(names("help").len(), command().get_subcommands().count());
    }

    #[test]
    fn every_command_is_in_a_group() {
        for command in command().get_subcommands().filter(|it| !it.is_hide_set()) {
            let name = command.get_name();
            assert!(GROUPS.iter().any(|(_, names)| names.contains(&name)), "{name}");
        }
    }
}
