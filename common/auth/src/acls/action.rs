//! The actions that access control lists decide, each with the name of its list.

/// What the objects of a list are.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// Names.
    Names,
    /// Roles: `eng/%` stands for all roles below `eng`.
    Roles,
    /// Groups of services: `/shop` stands for itself and all that is in it.
    Groups,
    /// Only everything or nothing can be named.
    Whole,
}

macro_rules! actions {
    ($($(#[$doc:meta])* $action:ident = $list:literal, $objects:literal, $kind:ident;)*) => {
        /// What a client may want to do.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Action { $($(#[$doc])* $action,)* }

        /// Each action with its list, and what the objects are called there.
        pub(super) const LISTS: &[(Action, &str, &str, Kind)] = &[$((Action::$action, $list, $objects, Kind::$kind),)*];
    };
}

actions! {
    /// Subscribe a framework with a role.
    RegisterFramework = "register_frameworks", "roles", Roles;
    /// Run tasks as a user.
    RunTask = "run_tasks", "users", Names;
    /// Change the services in a group. Apache Mesos has no such list.
    DeployService = "deploy_services", "groups", Groups;
    /// End the framework of a principal.
    Teardown = "teardown_frameworks", "framework_principals", Names;
    /// Reserve resources for a role.
    Reserve = "reserve_resources", "roles", Roles;
    /// End a reservation that a principal made.
    Unreserve = "unreserve_resources", "reserver_principals", Names;
    /// Make persistent volumes of a role.
    CreateVolume = "create_volumes", "roles", Roles;
    /// Destroy volumes that a principal made.
    DestroyVolume = "destroy_volumes", "creator_principals", Names;
    /// Grow and shrink volumes of a role.
    ResizeVolume = "resize_volumes", "roles", Roles;
    /// Make block disks of a role.
    CreateBlockDisk = "create_block_disks", "roles", Roles;
    /// Destroy block disks of a role.
    DestroyBlockDisk = "destroy_block_disks", "roles", Roles;
    /// Make mount disks of a role.
    CreateMountDisk = "create_mount_disks", "roles", Roles;
    /// Destroy mount disks of a role.
    DestroyMountDisk = "destroy_mount_disks", "roles", Roles;
    /// Destroy raw disks of a role.
    DestroyRawDisk = "destroy_raw_disks", "roles", Roles;
    /// See the quota of a role.
    GetQuota = "get_quotas", "roles", Roles;
    /// Set the quota of a role.
    UpdateQuota = "update_quotas", "roles", Roles;
    /// Set the weight of a role.
    UpdateWeight = "update_weights", "roles", Roles;
    /// See a role, and what is reserved for it.
    ViewRole = "view_roles", "roles", Roles;
    /// Use an endpoint that has no action of its own.
    GetEndpoint = "get_endpoints", "paths", Names;
    /// See frameworks of a user.
    ViewFramework = "view_frameworks", "users", Names;
    /// See tasks of a user.
    ViewTask = "view_tasks", "users", Names;
    /// See executors of a user.
    ViewExecutor = "view_executors", "users", Names;
    /// See the flags of daemons.
    ViewFlags = "view_flags", "flags", Whole;
    /// Read the files of tasks of a user.
    AccessSandbox = "access_sandboxes", "users", Names;
    /// Read the logs of daemons.
    AccessLog = "access_mesos_logs", "logs", Whole;
    /// Change what is logged.
    SetLogLevel = "set_log_level", "level", Whole;
    /// Register an agent.
    RegisterAgent = "register_agents", "agents", Whole;
    /// Replace the maintenance schedule.
    UpdateSchedule = "update_maintenance_schedules", "machines", Whole;
    /// See the maintenance schedule.
    GetSchedule = "get_maintenance_schedules", "machines", Whole;
    /// See which machines are in maintenance.
    GetMaintenance = "get_maintenance_statuses", "machines", Whole;
    /// Take machines down.
    StartMaintenance = "start_maintenances", "machines", Whole;
    /// Bring machines up again.
    StopMaintenance = "stop_maintenances", "machines", Whole;
    /// Drain agents.
    Drain = "drain_agents", "agents", Whole;
    /// Stop offers of agents.
    Deactivate = "deactivate_agents", "agents", Whole;
    /// Offer agents again.
    Reactivate = "reactivate_agents", "agents", Whole;
    /// Mark agents gone.
    MarkGone = "mark_agents_gone", "agents", Whole;
    /// Launch containers inside others, as a user.
    LaunchNested = "launch_nested_containers_as_user", "users", Names;
    /// Launch containers inside those of a user.
    LaunchNestedUnder = "launch_nested_containers_under_parent_with_user", "users", Names;
    /// Open sessions in containers, as a user.
    LaunchSession = "launch_nested_container_sessions_as_user", "users", Names;
    /// Open sessions in containers of a user.
    LaunchSessionUnder = "launch_nested_container_sessions_under_parent_with_user", "users", Names;
    /// Kill containers inside those of a user.
    KillNested = "kill_nested_containers", "users", Names;
    /// Wait for containers inside those of a user.
    WaitNested = "wait_nested_containers", "users", Names;
    /// Remove containers inside those of a user.
    RemoveNested = "remove_nested_containers", "users", Names;
    /// See containers of a user.
    ViewContainer = "view_containers", "users", Names;
    /// Write to containers of a user.
    AttachInput = "attach_containers_input", "users", Names;
    /// Follow the output of containers of a user.
    AttachOutput = "attach_containers_output", "users", Names;
    /// Launch containers without an executor.
    LaunchStandalone = "launch_standalone_containers", "users", Whole;
    /// Kill containers without an executor.
    KillStandalone = "kill_standalone_containers", "users", Whole;
    /// Wait for containers without an executor.
    WaitStandalone = "wait_standalone_containers", "users", Whole;
    /// Remove containers without an executor.
    RemoveStandalone = "remove_standalone_containers", "users", Whole;
    /// See containers without an executor.
    ViewStandalone = "view_standalone_containers", "users", Whole;
    /// Configure resource providers.
    ModifyProvider = "modify_resource_provider_configs", "resource_providers", Whole;
    /// Mark resource providers gone.
    MarkProviderGone = "mark_resource_providers_gone", "resource_providers", Whole;
    /// See resource providers.
    ViewProvider = "view_resource_providers", "resource_providers", Whole;
    /// Delete unused images.
    PruneImages = "prune_images", "images", Whole;
}

impl Action {
    /// All actions.
    pub fn all() -> impl Iterator<Item = Action> {
        LISTS.iter().map(|(action, ..)| *action)
    }

    /// The name of its list: `drain_agents`.
    pub fn name(self) -> &'static str {
        LISTS.iter().find(|(action, ..)| *action == self).map_or("", |(_, name, ..)| name)
    }
}
