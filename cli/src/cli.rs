//! The list of commands. The flags of each are in its file below `commands/`.

use clap::{CommandFactory, Parser, Subcommand};

use crate::commands::accounts::AccountsFlags;
use crate::commands::agent::AgentFlags;
use crate::commands::apps::AppsFlags;
use crate::commands::apps::deploy::DeployFlags;
use crate::commands::apps::run::RunFlags;
use crate::commands::change::agents::AgentsFlags;
use crate::commands::change::call::ApiFlags;
use crate::commands::change::frameworks::FrameworksFlags;
use crate::commands::change::maintenance::MaintenanceFlags;
use crate::commands::change::quota::QuotaFlags;
use crate::commands::change::reservations::ReservationsFlags;
use crate::commands::change::roles::RolesFlags;
use crate::commands::change::volumes::VolumesFlags;
use crate::commands::contexts::ContextsFlags;
use crate::commands::debug::DebugFlags;
use crate::commands::execute::ExecuteFlags;
use crate::commands::jobs::JobsFlags;
use crate::commands::keys::KeysFlags;
use crate::commands::local::LocalFlags;
use crate::commands::look::lists::ListFlags;
use crate::commands::look::status::StatusFlags;
use crate::commands::look::top::TopFlags;
use crate::commands::look::ui::UiFlags;
use crate::commands::look::why::WhyFlags;
use crate::commands::master::MasterFlags;
use crate::commands::masters::MastersFlags;
use crate::commands::particles::ParticlesFlags;
use crate::commands::pi::PiFlags;
use crate::commands::service::ServiceFlags;
use crate::commands::simulate::SimulateFlags;
use crate::commands::submit::SubmitFlags;
use crate::commands::work::attach::AttachFlags;
use crate::commands::work::cp::CpFlags;
use crate::commands::work::exec::ExecFlags;
use crate::commands::work::files::FilesFlags;
use crate::commands::work::logs::LogsFlags;

#[derive(Parser, Debug)]
#[command(name = "mesos", version, about, arg_required_else_help = true, disable_help_subcommand = false)]
#[command(help_template = "{about}\n\n{usage-heading} {usage}{after-help}")]
pub(crate) struct Cli {
    #[command(subcommand)]
    pub(crate) command: Command,
}

#[derive(Subcommand, Debug)]
pub(crate) enum Command {
    /// Run a master.
    #[command(version)]
    Master(Box<MasterFlags>),
    /// Run an agent.
    #[command(version)]
    Agent(Box<AgentFlags>),
    /// Run a cluster in this process, until Ctrl-C.
    Local(LocalFlags),
    /// Keep services running, with the API of Marathon.
    Service(ServiceFlags),
    /// Run a cluster in virtual time, and see what its frameworks get.
    Simulate(SimulateFlags),
    /// Start an app: a service that keeps running.
    Run(Box<RunFlags>),
    /// List the apps, scale, upgrade and end them.
    #[command(alias = "app")]
    Apps(Box<AppsFlags>),
    /// Make the apps as files describe them.
    Deploy(Box<DeployFlags>),
    /// Compute π on a cluster, from random points.
    Pi(PiFlags),
    #[command(hide = true)]
    PiExecutor,
    /// Compute on a cluster where particles land, from a file of parabolas.
    Particles(ParticlesFlags),
    #[command(hide = true)]
    ParticlesExecutor,
    /// Run a command as a task, show what it writes, and wait for its end.
    Execute(Box<ExecuteFlags>),
    /// Run a command many times, with a number each time, and keep the results.
    Submit(Box<SubmitFlags>),
    #[command(hide = true)]
    SubmitExecutor,
    /// List, add, run and stop the jobs of `mesos service`.
    Jobs(Box<JobsFlags>),
    /// List, add and remove the masters of a cluster.
    Masters(Box<MastersFlags>),
    /// Show how the cluster is, and its problems.
    Status(StatusFlags),
    /// Show the cluster live, on the whole terminal.
    Top(TopFlags),
    /// Tell why a framework, role or agent gets nothing, and what would help.
    Why(WhyFlags),
    /// Follow what happens.
    #[command(after_help = "Examples:
  mesos events                               everything, until Ctrl-C
  mesos events role:eng state:failed         the tasks of a role that fail
  mesos events agent:a71 -o jsonl            for programs: a line of JSON for each")]
    Events(ListFlags),
    /// Print the address of the web page.
    Ui(UiFlags),
    /// Run a command or a shell beside a task.
    Exec(ExecFlags),
    /// Go to the terminal of a task.
    Attach(AttachFlags),
    /// Show what tasks write.
    Logs(LogsFlags),
    /// List and print the files of a task.
    Files(FilesFlags),
    /// Copy files of a task.
    Cp(CpFlags),
    /// List the agents, drain them, and use them again.
    Agents(Box<AgentsFlags>),
    /// List the frameworks, and end some.
    #[command(alias = "framework")]
    Frameworks(Box<FrameworksFlags>),
    /// List the tasks.
    #[command(alias = "task")]
    #[command(after_help = "Examples:
  mesos tasks state:running role:eng         what runs for a role
  mesos tasks state:failed since:1h          what failed in the last hour
  mesos tasks show web                       all about one
  mesos tasks web --until=state:running --timeout=5mins
                                             wait until all tasks called web run")]
    Tasks(ListFlags),
    /// List the roles, and set their weights.
    Roles(Box<RolesFlags>),
    /// Show and set what roles are guaranteed, and their limits.
    Quota(QuotaFlags),
    /// Show, add and remove what is reserved for roles.
    Reservations(ReservationsFlags),
    /// Make, resize and delete volumes that outlive tasks.
    Volumes(VolumesFlags),
    /// Show and change when machines will be away.
    Maintenance(MaintenanceFlags),
    /// Make any call of the operator API.
    Api(ApiFlags),
    /// List the outstanding offers.
    #[command(after_help = "Examples:
  mesos offers framework:spark               what spark is offered now
  mesos offers agent:a71                     who is offered an agent")]
    Offers(ListFlags),
    /// Make tokens with which people sign in.
    Accounts(AccountsFlags),
    /// List, add and choose names for clusters.
    Contexts(ContextsFlags),
    /// Make the keys of a cluster: TLS and accounts.
    Keys(KeysFlags),
    /// Collect in one file what helps to find out what is wrong.
    Debug(DebugFlags),
    /// Write the manual pages to a directory, for packages.
    #[command(hide = true)]
    Man { dir: std::path::PathBuf },
    /// Print the completions for a shell.
    #[command(after_help = "Examples:
  source <(mesos completion bash)            in ~/.bashrc
  mesos completion zsh > ~/.zfunc/_mesos     a directory in the fpath of zsh")]
    Completion { shell: clap_complete::Shell },
}

/// The commands as people look for them.
const GROUPS: [(&str, &[&str]); 7] = [
    (
        "Look",
        &[
            "status",
            "top",
            "why",
            "events",
            "ui",
            "agents",
            "frameworks",
            "tasks",
            "roles",
            "offers",
            "masters",
        ],
    ),
    ("Work", &["execute", "submit", "logs", "exec", "attach", "files", "cp"]),
    ("Services", &["run", "apps", "deploy", "jobs"]),
    ("Change", &["quota", "reservations", "volumes", "maintenance", "accounts", "api"]),
    ("Run", &["master", "agent", "service", "local", "keys"]),
    ("Try", &["pi", "particles", "simulate"]),
    ("Help", &["contexts", "debug", "completion", "help"]),
];

const EXAMPLES: &str = "
Examples:
  mesos pi                                   compute π on a cluster of its own
  mesos local --agents 3                     run a cluster in this process, until Ctrl-C
  mesos status                               what is wrong, on the cluster at 127.0.0.1:5050
  mesos tasks state:failed since:1h          what failed in the last hour
  mesos run web --image=nginx --port=80      a service that keeps running
  mesos logs -f web                          what a task writes, until it ends
  mesos why spark                            why a framework gets no offers
  mesos agent --master=m1:5050,m2:5050,m3:5050 --work_dir=/var/lib/mesos

Flags have the names of Apache Mesos. --work_dir can also be written --work-dir, or set in the environment as
MESOS_WORK_DIR. A value of the form file:///path is read from that file. `mesos COMMAND --help` describes the flags.";

/// The whole command line, with its commands listed in groups.
pub(crate) fn command() -> clap::Command {
    let command = Cli::command();
    let mut help = String::new();
    for (group, names) in GROUPS {
        help.push_str(&format!("\n{group}:\n"));
        for name in names {
            let about = command.find_subcommand(name).and_then(clap::Command::get_about);
            let about = about.map_or("Describe a command".to_owned(), ToString::to_string);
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
        Cli::command().debug_assert();
    }

    #[test]
    fn every_command_is_in_a_group() {
        for command in Cli::command().get_subcommands().filter(|it| !it.is_hide_set()) {
            let name = command.get_name();
            assert!(GROUPS.iter().any(|(_, names)| names.contains(&name)), "{name}");
        }
    }
}
