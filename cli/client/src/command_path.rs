//! The words that a user types to run a command, for hints in messages.

/// The subcommands of `mesos admin`, including those that the full binary adds.
const ADMIN_COMMANDS: [&str; 8] =
    ["accounts", "audit", "maintenance", "masters", "nodes", "queue", "quota", "teams"];

/// Returns the words that run the list or the command `name`.
pub(crate) fn path_of(name: &str) -> String {
    match name {
        "apps" | "jobs" | "ls" | "services" | "services or jobs" | "stacks" => "ps".to_owned(),
        "audit entries" => "admin audit".to_owned(),
        "quotas" => "admin quota".to_owned(),
        "partitions" => "admin queue".to_owned(),
        _ if ADMIN_COMMANDS.contains(&name) => {
            format!("admin {name}")
        }
        _ => name.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_admin_command_has_its_path() {
        let mesos = crate::cli::command(&());
        for command in mesos.find_subcommand("admin").unwrap().get_subcommands() {
            let name = command.get_name();
            assert_eq!(path_of(name), format!("admin {name}"));
        }
    }
}
