//! The actions that ACLs authorize, each with the name of its ACL.

/// How an ACL's objects are matched.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ObjectKind {
    /// By exact name.
    Names,
    /// As roles: `eng/%` matches every role below `eng`.
    Roles,
    /// As service groups: `/shop` matches the group and everything in it.
    Groups,
    /// Only `ANY` and `NONE` are valid.
    Whole,
}

macro_rules! actions {
    ($($(#[$doc:meta])* $action:ident = $list:literal, $objects:literal, $kind:ident;)*) => {
        /// An action that requires authorization.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Action { $($(#[$doc])* $action,)* }

        /// For each action: its ACL name, the JSON key of its objects, and how they are matched.
        pub(crate) const LISTS: &[(Action, &str, &str, ObjectKind)] = &[$((Action::$action, $list, $objects, ObjectKind::$kind),)*];
    };
}

actions! {
    /// Subscribe a framework with a role.
    RegisterFramework = "register_frameworks", "roles", Roles;
    /// Run tasks as a user.
    RunTask = "run_tasks", "users", Names;
    /// Modify the services in a group. An extension to Apache Mesos's ACLs.
    DeployService = "deploy_services", "groups", Groups;
    /// Tear down a principal's frameworks.
    Teardown = "teardown_frameworks", "framework_principals", Names;
    /// Reserve resources for a role.
    Reserve = "reserve_resources", "roles", Roles;
    /// Remove a reservation made by a principal.
    Unreserve = "unreserve_resources", "reserver_principals", Names;
    /// Create persistent volumes for a role.
    CreateVolume = "create_volumes", "roles", Roles;
    /// Destroy persistent volumes created by a principal.
    DestroyVolume = "destroy_volumes", "creator_principals", Names;
    /// Grow and shrink volumes of a role.
    ResizeVolume = "resize_volumes", "roles", Roles;
    /// Create block disks for a role.
    CreateBlockDisk = "create_block_disks", "roles", Roles;
    /// Destroy block disks of a role.
    DestroyBlockDisk = "destroy_block_disks", "roles", Roles;
    /// Create mount disks for a role.
    CreateMountDisk = "create_mount_disks", "roles", Roles;
    /// Destroy mount disks of a role.
    DestroyMountDisk = "destroy_mount_disks", "roles", Roles;
    /// Destroy raw disks of a role.
    DestroyRawDisk = "destroy_raw_disks", "roles", Roles;
    /// View a role's quota.
    GetQuota = "get_quotas", "roles", Roles;
    /// Set the quota of a role.
    UpdateQuota = "update_quotas", "roles", Roles;
    /// Set the weight of a role.
    UpdateWeight = "update_weights", "roles", Roles;
    /// View a role and its reservations.
    ViewRole = "view_roles", "roles", Roles;
    /// Access an endpoint that has no dedicated action.
    GetEndpoint = "get_endpoints", "paths", Names;
    /// View a user's frameworks.
    ViewFramework = "view_frameworks", "users", Names;
    /// View a user's tasks.
    ViewTask = "view_tasks", "users", Names;
    /// View a user's executors.
    ViewExecutor = "view_executors", "users", Names;
    /// View a daemon's flags.
    ViewFlags = "view_flags", "flags", Whole;
    /// Read the sandboxes of a user's tasks.
    AccessSandbox = "access_sandboxes", "users", Names;
    /// Read a daemon's logs.
    AccessLog = "access_mesos_logs", "logs", Whole;
    /// Change the log level.
    SetLogLevel = "set_log_level", "level", Whole;
    /// Register an agent.
    RegisterAgent = "register_agents", "agents", Whole;
    /// Replace the maintenance schedule.
    UpdateSchedule = "update_maintenance_schedules", "machines", Whole;
    /// View the maintenance schedule.
    GetSchedule = "get_maintenance_schedules", "machines", Whole;
    /// View the maintenance status of machines.
    GetMaintenance = "get_maintenance_statuses", "machines", Whole;
    /// Start maintenance on machines.
    StartMaintenance = "start_maintenances", "machines", Whole;
    /// Stop maintenance on machines.
    StopMaintenance = "stop_maintenances", "machines", Whole;
    /// Drain agents.
    Drain = "drain_agents", "agents", Whole;
    /// Deactivate agents, so that their resources are not offered.
    Deactivate = "deactivate_agents", "agents", Whole;
    /// Reactivate agents.
    Reactivate = "reactivate_agents", "agents", Whole;
    /// Mark agents gone.
    MarkGone = "mark_agents_gone", "agents", Whole;
    /// Launch nested containers as a user.
    LaunchNested = "launch_nested_containers_as_user", "users", Names;
    /// Launch nested containers under a user's containers.
    LaunchNestedUnder = "launch_nested_containers_under_parent_with_user", "users", Names;
    /// Launch nested container sessions as a user.
    LaunchSession = "launch_nested_container_sessions_as_user", "users", Names;
    /// Launch nested container sessions under a user's containers.
    LaunchSessionUnder = "launch_nested_container_sessions_under_parent_with_user", "users", Names;
    /// Kill a user's nested containers.
    KillNested = "kill_nested_containers", "users", Names;
    /// Wait for a user's nested containers.
    WaitNested = "wait_nested_containers", "users", Names;
    /// Remove a user's nested containers.
    RemoveNested = "remove_nested_containers", "users", Names;
    /// View a user's containers.
    ViewContainer = "view_containers", "users", Names;
    /// Attach to the stdin of a user's containers.
    AttachInput = "attach_containers_input", "users", Names;
    /// Attach to the stdout and stderr of a user's containers.
    AttachOutput = "attach_containers_output", "users", Names;
    /// Launch standalone containers, which have no executor.
    LaunchStandalone = "launch_standalone_containers", "users", Whole;
    /// Kill standalone containers.
    KillStandalone = "kill_standalone_containers", "users", Whole;
    /// Wait for standalone containers.
    WaitStandalone = "wait_standalone_containers", "users", Whole;
    /// Remove standalone containers.
    RemoveStandalone = "remove_standalone_containers", "users", Whole;
    /// View standalone containers.
    ViewStandalone = "view_standalone_containers", "users", Whole;
    /// Configure resource providers.
    ModifyProvider = "modify_resource_provider_configs", "resource_providers", Whole;
    /// Mark resource providers gone.
    MarkProviderGone = "mark_resource_providers_gone", "resource_providers", Whole;
    /// View resource providers.
    ViewProvider = "view_resource_providers", "resource_providers", Whole;
    /// Delete unused images.
    PruneImages = "prune_images", "images", Whole;
}

impl Action {
    /// Iterates over every action.
    pub fn all() -> impl Iterator<Item = Action> {
        LISTS.iter().map(|(action, ..)| *action)
    }

    pub(crate) fn kind(self) -> ObjectKind {
        // The macro lists the actions in the order of their discriminants.
        LISTS[self as usize].3
    }

    /// Returns the name of the action's ACL, such as `drain_agents`.
    pub fn name(self) -> &'static str {
        LISTS.iter().find(|(action, ..)| *action == self).map_or("", |(_, name, ..)| name)
    }
}
