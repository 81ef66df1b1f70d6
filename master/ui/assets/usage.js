// Live resource usage of containers. The agent samples it on each request.

import { useEffect, useRef, useState } from './vendor/hooks.mjs'
import { usePermissions } from './actions/change.js'

const POLL_INTERVAL = 5000
/** CPU usage needs two samples, so the second sample is taken early. */
const SECOND_SAMPLE_DELAY = 1000
const POINTS = 181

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

/** Polls an agent's matching containers. `line` is the history of `sum` over the samples. Returns no data if the user is not authorized. */
export function useContainers(agent, parameters, sum) {
  const may = usePermissions()
  // Team members may read their own executors, but not list all containers.
  const isAuthorized = may('view_containers') && (parameters.executor_id || may('get_endpoints'))
  const [state, set] = useState({ line: [] })
  const latest = useRef()
  latest.current = sum
  const url = isAuthorized && agent && path(agent, parameters)
  useEffect(() => {
    if (!url) return set({ line: [] })
    let timer
    let isDone = false
    let before = new Map()
    const sample = async (next = POLL_INTERVAL) => {
      const reply = document.hidden ? undefined : await fetch(url).catch(() => undefined)
      const response = reply?.ok && await reply.json().catch(() => undefined)
      if (isDone || reply?.status === 403) return
      if (response) {
        const containers = response.map(it => measured(it, before.get(it.container_id)))
        before = new Map(response.map(it => [it.container_id, it]))
        set(({ line }) => ({ containers, line: next === POLL_INTERVAL ? [...line, latest.current(containers)].slice(-POINTS) : [] }))
      }
      timer = setTimeout(sample, next)
    }
    sample(SECOND_SAMPLE_DELAY)
    return () => { isDone = true; clearTimeout(timer) }
  }, [url])
  return state
}

/** The number of points in a plot, which grows from 1 to 3 to 15 minutes. */
export const pointsFor = line => [12, 36, 180].find(points => line.length <= points + 1) ?? 180
