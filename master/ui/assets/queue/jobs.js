// Queries of the batch queue, and what the pages derive from its jobs and rows.

import { State, address, html } from '../parts.js'
import { at } from '../api.js'
import { useApi } from '../live.js'
import { day, number, plural, span } from '../words.js'

export const EVER = '1970-01-01T00:00:00Z'

/** Polls a `Query`, if there is one, with the options of `useLoad`. */
export const useJobs = (query, options) => useApi(query && '/jobs/queue/query', { body: query, ...options })

export const linkTo = (job, task) => address(`jobs/${job.id}`, { task: task?.toString() })
export const ownerOf = ({ owner }) => owner.principal ?? owner.user

/** In the order in which a state stands for a whole array. */
export const STATES = ['running', 'completing', 'pending', 'failed', 'timeout', 'out_of_memory', 'node_fail', 'preempted', 'cancelled', 'completed']
export const FAILURES = ['failed', 'timeout', 'out_of_memory', 'node_fail', 'preempted']
export const isActive = state => STATES.indexOf(state) < 3
/** The class that colors a cell or a bar. */
export const toneOf = state => `is-${state === 'completing' ? 'running' : FAILURES.includes(state) ? 'failed' : state}`
/** The states that the CLI names differently from the API. */
const stateNames = { completing: 'stopping', completed: 'succeeded', timeout: 'timed out', node_fail: 'node lost', out_of_memory: 'out of memory' }
export const nameOfState = state => stateNames[state] ?? state
export const JobState = ({ of }) => html`<${State} of=${of}>${nameOfState(of)}<//>`

/** The API omits default values. */
export const stateOfRow = row => row?.state ?? 'pending'
export const stateOf = ({ rows, indices }) => STATES.find(state => indices[state]) ?? stateOfRow(rows[0])

/** `1-3,7` → `[[1, 3], [7, 7]]` */
export const ranges = text => text ? text.split(',').map(part => part.split('-').map(Number)).map(([first, last = first]) => [first, last]) : []
export const size = text => ranges(text).reduce((sum, [first, last]) => sum + last - first + 1, 0)

/** In the words of the CLI. */
const reasons = {
  resources: 'waiting for resources',
  priority: 'behind other jobs',
  dependency: 'waiting for its dependencies',
  dependency_never_satisfied: 'blocked by a dependency that failed',
  job_held_user: 'held',
  begin_time: 'waiting for its start time',
  job_array_task_limit: 'at its limit of concurrent tasks',
  req_node_not_avail: 'waiting for an available agent',
  quota: 'waiting for quota',
}

/** Whom the previous attempt gave way to. */
export const preemptionOf = ({ previous }) => previous?.state === 'preempted' && `last attempt ${previous.message ?? 'preempted'}`
export const whyPending = row => [row.position && `number ${number(row.position)} in the queue`, row.message || reasons[row.reason], row.expected_start && `expected ${day(at(row.expected_start))}`, preemptionOf(row)].filter(Boolean).join(' · ')
const exitOf = ({ exit }) => exit?.signal ? `signal ${exit.signal}` : exit?.code ? `exit status ${exit.code}` : undefined
export const resultOf = (job, row) => row.state === 'timeout' && job.spec.time_limit_secs ? `time limit of ${span(job.spec.time_limit_secs)}` : row.message ?? exitOf(row)
export const runTime = (row, now) => row?.started_at && span(at(row.ended_at ?? now) - at(row.started_at))

const HOSTS_MAX = 3

export function hostsOf(rows) {
  const hosts = [...new Set(rows.flatMap(row => row.nodes ?? []).map(node => node.host))]
  return hosts.length > HOSTS_MAX ? plural(hosts.length, 'node') : hosts.join(', ')
}

/** A share is a fraction of a GPU, or an amount of its memory such as `4G`. */
export function requestOf({ spec: { grace_secs: grace, request: { nodes, tasks, tasks_per_node, cpus_per_task = 1, gpus, is_exclusive } = {} } }) {
  const ranks = tasks ?? (nodes ?? 1) * (tasks_per_node ?? 1)
  const nGpus = gpus && !gpus.share && (gpus.total ?? (gpus.per_node ? gpus.per_node * (nodes ?? 1) : gpus.per_task * ranks))
  return [is_exclusive ? plural(nodes ?? 1, 'whole node') : nodes > 1 && `${nodes} nodes`, !is_exclusive && plural(ranks * cpus_per_task, 'CPU'), nGpus && plural(nGpus, 'GPU'), gpus?.share && `${gpus.share} of a GPU`, grace !== undefined && 'preemptible'].filter(Boolean).join(', ')
}
