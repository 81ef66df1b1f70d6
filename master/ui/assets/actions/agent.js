// Actions on one or more agents.

import { request } from '../live.js'
import { address, html, quoted } from '../parts.js'
import { listed, parseDuration, plural } from '../words.js'
import { Change, call, loadRows, usePermissions } from './change.js'

const TERMINAL_STATES = 'finished,failed,killed,error,lost,dropped,gone,unknown'
const NAMES_MAX = 6

export const nameOf = agent => agent.host ?? agent.id

// ---- The tasks that an action kills

/** The service, job or framework that a task belongs to. */
function workloadOf(task) {
  const job = /^batch\.(\d+)\./.exec(task.id)?.[1]
  return task.service ?? (job ? `job ${job}` : task.framework ?? task.framework_id)
}

/** Counts the active tasks that match one of `filters`, and names their workloads. */
export async function loadTasks(filters) {
  const active = filters.map(filter => `${filter} not:state:${TERMINAL_STATES}`)
  const pages = await Promise.all(active.map(filter => loadRows('tasks', filter)))
  const workloads = new Set(pages.flatMap(page => page.rows).map(workloadOf))
  return {
    count: pages.reduce((sum, page) => sum + page.matching, 0),
    workloads: [...workloads].sort(),
    link: active.length === 1 ? address('tasks', { filter: active[0] }) : undefined,
  }
}

/** The props of a `Change` that kills tasks. The user agrees to workloads, because short tasks come and go while the dialog is open. */
export const killsTasks = fate => ({
  terms: ({ workloads }) => workloads,
  preview({ count, workloads, link }) {
    if (count === 0) return html`<p>No tasks are affected.</p>`
    const tasks = link ? html`<a class="within" href=${link}>${plural(count, 'task')}</a>` : plural(count, 'task')
    return html`<p>${tasks} ${fate}: ${listed(workloads, NAMES_MAX)}.</p>`
  },
})

const tasksOn = agents => loadTasks(agents.map(agent => `agent_id:=${agent.id}`))

// ---- Drain, deactivate and reactivate

const canDrain = agent => !['drained', 'draining'].includes(agent.state)
const canReactivate = agent => ['drained', 'deactivated', 'draining'].includes(agent.state)
const canDeactivate = agent => !canReactivate(agent)

/** Returns the current rows of `agents`. Throws unless each of them `isEligible`, so that the master refuses no call of a series. */
function checkAgents(agents, isEligible) {
  return Promise.all(agents.map(async agent => {
    const { rows: [current] } = await loadRows('agents', `id:=${agent.id}`)
    if (!current) throw new Error(`${nameOf(agent)} is no longer in the cluster.`)
    if (!isEligible(current)) throw new Error(`${nameOf(agent)} is ${current.state} now.`)
    return current
  }))
}

export const ipOf = agent => agent.address?.slice(0, agent.address.lastIndexOf(':')).replace(/[[\]]/g, '')

async function planDrain(agents) {
  const current = await checkAgents(agents, canDrain)
  const { rows: machines } = await loadRows('machines', 'not:state:up')
  for (const agent of current) {
    if (machines.some(machine => machine.host?.toLowerCase() === agent.host?.toLowerCase() && machine.ip === ipOf(agent))) {
      throw new Error(`${nameOf(agent)} cannot be drained while it has a maintenance window. Cancel the maintenance first.`)
    }
  }
  return tasksOn(agents)
}

/** Sends a call for one agent after the other, because the API has no call for several. Stops at the first error. */
async function callEach(agents, type, part) {
  const changed = []
  for (const agent of agents) {
    try {
      await call(type, { agent_id: { value: agent.id }, ...part })
    } catch (error) {
      if (changed.length > 0) error.message = `Only ${changed.join(', ')} changed. ${nameOf(agent)}: ${error.message}`
      throw error
    }
    changed.push(nameOf(agent))
  }
}

function gracePeriod(text) {
  const seconds = parseDuration(text)
  return { seconds: Math.floor(seconds), nanos: Math.floor(seconds % 1 * 1e9) }
}

/** The buttons that apply to all of `agents`. Calls `onDone` after a change. */
export function AgentChanges({ agents, onDone }) {
  const may = usePermissions()
  const names = agents.map(nameOf)
  const subject = agents.length === 1 ? names[0] : plural(agents.length, 'agent')
  const namesOfSeveral = agents.length > 1 ? `${listed(names, NAMES_MAX)}: ` : ''
  const command = verb => `mesos agents ${verb} ${names.map(quoted).join(' ')}`
  const change = async (type, part, state) => {
    await callEach(agents, type, part)
    onDone?.()
    return `${subject} ${agents.length === 1 ? 'is' : 'are'} ${state}.`
  }
  const reactivate = () => change('REACTIVATE_AGENT', { cancel_drain: true }, 'reactivated')
  const undo = may('reactivate_agents') && { name: 'Reactivate', run: reactivate }
  const drain = async ({ grace }) => [await change('DRAIN_AGENT', grace ? { max_grace_period: gracePeriod(grace) } : {}, 'draining'), undo]
  const deactivate = async () => [await change('DEACTIVATE_AGENT', {}, 'deactivated'), undo]
  const planFor = isEligible => async () => (await checkAgents(agents, isEligible)).map(agent => agent.id)
  return html`
    ${agents.every(canDrain) && may('drain_agents') && html`<${Change} button="Drain" title="Drain ${subject}?" run=${drain}
      describe=${() => `${namesOfSeveral}No new tasks will start. Services move to other agents first.`}
      fields=${[{ name: 'grace', label: 'Maximum grace period', hint: 'as requested by each task' }]}
      plan=${() => planDrain(agents)} ...${killsTasks('will be killed')} confirmText=${({ count }) => count > 0 && (agents.length > 3 ? subject : names.join(' '))}
      command=${({ grace }) => `${command('drain')}${grace && ` --grace=${quoted(grace)}`}`} />`}
    ${agents.every(canDeactivate) && may('deactivate_agents') && html`<${Change} button="Deactivate" title="Deactivate ${subject}?" run=${deactivate}
      describe=${() => `${namesOfSeveral}No new tasks will start. Running tasks keep running.`} plan=${planFor(canDeactivate)} command=${() => command('deactivate')} />`}
    ${agents.every(canReactivate) && may('reactivate_agents') && html`<${Change} button="Reactivate" title="Reactivate ${subject}?" run=${reactivate}
      describe=${() => `${namesOfSeveral}New tasks can start again. A drain is cancelled, but tasks that are being killed still terminate.`}
      plan=${planFor(canReactivate)} command=${() => command('reactivate')} />`}`
}

// ---- Mark gone

/** Adds the IDs of the agent's persistent volumes to its tasks. The master does not know the volumes of an unreachable agent. */
async function planGone(agent) {
  const { slaves: [registered] } = await request(`/slaves?slave_id=${encodeURIComponent(agent.id)}`)
  const resources = registered && Object.values(registered.reserved_resources_full).flat()
  const volumes = resources?.map(resource => resource.disk?.persistence?.id).filter(Boolean)
  return { ...await tasksOn([agent]), volumes }
}

function LostVolumes({ volumes }) {
  if (!volumes) return html`<p class="bad">The data in any persistent volumes on this agent will be lost.</p>`
  return volumes.length > 0 && html`<p class="bad">The data in its persistent volumes will be lost: ${volumes.join(', ')}.</p>`
}

function MarkGone({ agent }) {
  const name = nameOf(agent)
  const run = async () => {
    await call('MARK_AGENT_GONE', { agent_id: { value: agent.id } })
    return `${name} is marked as gone.`
  }
  const tasks = killsTasks('will be reported as gone, and may be launched elsewhere')
  return html`<${Change} isFinal button="Mark gone" title="Mark ${name} as gone?" confirmText=${name} run=${run}
    describe=${() => 'The agent can never reregister with this ID.'} plan=${() => planGone(agent)} terms=${plan => [...tasks.terms(plan), ...plan.volumes ?? []]}
    preview=${plan => html`${tasks.preview(plan)}<${LostVolumes} volumes=${plan.volumes} />`} command=${() => `mesos agents gone ${quoted(name)}`} />`
}

export function AgentActions({ row, children }) {
  const may = usePermissions()
  return html`<div class="actions end">
    <${AgentChanges} agents=${[row]} />
    ${children}
    ${may('mark_agents_gone') && html`<${MarkGone} agent=${row} />`}
  </div>`
}
