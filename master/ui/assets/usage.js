// What containers use now. Their agent measures it each time it is asked.

import { useEffect, useRef, useState } from './vendor/hooks.mjs'
import { useMay } from './actions/change.js'

const EVERY = 5000
/** The share of a processor is known from the second answer on. */
const SECOND_AFTER = 1000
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

/** The containers of an agent that match, and the sums that `sum` made of each answer. Nothing, if nobody may see them. */
export function useContainers(agent, parameters, sum) {
  const mayAsk = useMay()('view_containers', 'get_endpoints')
  const [state, set] = useState({ line: [] })
  const latest = useRef()
  latest.current = sum
  const asked = mayAsk && agent && path(agent, parameters)
  useEffect(() => {
    if (!asked) return set({ line: [] })
    let timer
    let isOver = false
    let before = new Map()
    const look = async (next = EVERY) => {
      const answer = document.hidden ? undefined : await fetch(asked).then(answer => answer.ok ? answer.json() : undefined).catch(() => undefined)
      if (isOver) return
      if (answer) {
        const containers = answer.map(it => measured(it, before.get(it.container_id)))
        before = new Map(answer.map(it => [it.container_id, it]))
        set(({ line }) => ({ containers, line: next === EVERY ? [...line, latest.current(containers)].slice(-POINTS) : [] }))
      }
      timer = setTimeout(look, next)
    }
    look(SECOND_AFTER)
    return () => { isOver = true; clearTimeout(timer) }
  }, [asked])
  return state
}

/** So many points are on a line: those of a minute first, then of three, then of 15. */
export const pointsFor = line => [12, 36, 180].find(points => line.length <= points + 1) ?? 180
