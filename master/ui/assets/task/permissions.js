// The permissions needed to inspect tasks, by their names in `--acls`.

export const MAY_READ = 'access_sandboxes'
export const MAY_RUN = ['launch_nested_container_sessions_as_user', 'launch_nested_container_sessions_under_parent_with_user']
