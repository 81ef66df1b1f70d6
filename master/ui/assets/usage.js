// Live resource usage of containers. The agent samples it on each request.

import { usePermissions } from './actions/change.js'
import { request, useLoad } from './live.js'

const POLL_INTERVAL = 5000
/** CPU usage needs two samples, so the second sample is taken early. */
const SECOND_SAMPLE_DELAY = 1000

const path = (agent, parameters) => `/relay/agents/${encodeURIComponent(agent)}/containers?${new URLSearchParams({ show_nested: true, ...parameters })}`

const seconds = ({ cpus_user_time_secs: user = 0, cpus_system_time_secs: system = 0 }) => user + system

/** `mem` and `disk` are in megabytes. */
function measured(container, before) {
  const { container_id: id, framework_id, executor_id, executor_name: name, status, statistics: now = {} } = container
  const passed = now.timestamp - before?.statistics?.timestamp
  const mb = bytes => bytes === undefined ? undefined : bytes / 2 ** 20
  return {
    id, framework_id, executor_id, name, parent: status?.container_id?.parent?.value,
    cpus: passed > 0 ? Math.max(0, seconds(now) - seconds(before.statistics)) / passed : undefined,
    mem: mb(now.mem_rss_bytes), disk: mb(now.disk_used_bytes),
    limits: { cpus: now.cpus_limit, mem: mb(now.mem_limit_bytes), disk: mb(now.disk_limit_bytes) },
  }
}

/** Whether the user may list all containers of an agent. Team members may read only their own executors. */
export const useCanListContainers = () => usePermissions()('view_containers', 'get_endpoints')

/** Polls an agent's matching containers. Returns `{ containers, error }`, or neither if the user is not authorized. */
export function useContainers(agent, parameters) {
  const may = usePermissions()
  const canList = useCanListContainers()
  const isAuthorized = parameters.executor_id ? may('view_containers') : canList
  const url = isAuthorized && agent && path(agent, parameters)
  const sample = async previous => {
    const response = await request(url)
    const readings = new Map(response.map(container => [container.container_id, container]))
    const containers = response.map(container => measured(container, previous?.readings.get(container.container_id)))
    return { readings, containers, isFirst: !previous }
  }
  const interval = reply => reply?.isFirst ? SECOND_SAMPLE_DELAY : POLL_INTERVAL
  const { reply, error } = useLoad(url, sample, { interval, showsError: true })
  return { containers: reply?.containers, error }
}
