// Actions on an agent.

import { useDocument, useView } from '../live.js'
import { address, html, quoted } from '../parts.js'
import { plural } from '../words.js'
import { Change, call, usePermissions } from './change.js'

const DURATIONS = { secs: 1, mins: 60, hrs: 3600, days: 86400 }

/** `10mins` → 600, as in flags. */
export function seconds(text) {
  const [, amount, unit] = /^([\d.]+)\s*(secs|mins|hrs|days)$/.exec(text.trim()) ?? []
  if (!unit) throw new Error(`'${text}' is not a duration: use 90secs, 10mins or 2hrs`)
  return Number(amount) * DURATIONS[unit]
}

/** Counts and links the running tasks that an action affects. */
export function AffectedTasks({ filter, what }) {
  const hit = useView({ view: 'tasks', filter: `${filter} state:running,disconnected`, rows: 0 })
  return hit && (hit.matching > 0 ? html`<a class="within" href=${address('tasks', { filter: `${filter} state:running,disconnected` })}>${plural(hit.matching, 'task')}</a> ${what}` : 'No running tasks are affected.')
}

/** The persistent volumes that the cluster loses with an agent. */
function LostVolumes({ id }) {
  const reply = useDocument(`/slaves?slave_id=${encodeURIComponent(id)}`)
  if (!reply) return
  // The master does not know the resources of an unreachable agent.
  if (!reply.slaves?.[0]) return html`<p class="bad">The data in any persistent volumes on this agent will be lost.</p>`
  const volumes = Object.values(reply.slaves[0].reserved_resources_full).flat().map(it => it.disk?.persistence?.id).filter(Boolean)
  return volumes.length > 0 && html`<p class="bad">The data in its persistent volumes will be lost: ${volumes.join(', ')}.</p>`
}

/** Whether an operator has drained or deactivated the agent. */
export const isDeactivated = row => ['drained', 'deactivated', 'draining'].includes(row.state)

export function AgentActions({ row, children }) {
  const may = usePermissions()
  const name = row.host ?? row.id
  const agent_id = { value: row.id }
  const reactivate = { name: 'Reactivate', run: async () => { await call('REACTIVATE_AGENT', { agent_id }); return `${name} is reactivated.` } }
  const drain = async ({ grace }) => {
    await call('DRAIN_AGENT', { agent_id, ...grace && { max_grace_period: { seconds: Math.round(seconds(grace)), nanos: 0 } } })
    return [`${name} is draining.`, may('reactivate_agents') && reactivate]
  }
  const deactivate = async () => {
    await call('DEACTIVATE_AGENT', { agent_id })
    return [`${name} is deactivated. Its tasks keep running.`, may('reactivate_agents') && reactivate]
  }
  const gone = async () => {
    await call('MARK_AGENT_GONE', { agent_id })
    return `${name} is marked as gone.`
  }
  return html`<div class="actions end">
    ${!isDeactivated(row) && may('drain_agents') && html`<${Change} button="Drain" title="Drain ${name}?" confirmText=${row.tasks > 0 && name} run=${drain}
      fields=${[{ name: 'grace', label: 'Maximum grace period', hint: 'as requested by each task' }]}
      describe=${() => html`<${AffectedTasks} filter="agent_id:=${row.id}" what="will be killed, and no new tasks will start. Services move to other agents first." />`}
      command=${({ grace }) => `mesos agents drain ${quoted(name)}${grace && ` --grace=${quoted(grace)}`}`} />`}
    ${!isDeactivated(row) && may('deactivate_agents') && html`<${Change} button="Deactivate" title="Deactivate ${name}?" run=${deactivate}
      describe=${() => 'No new tasks will start on this agent. Running tasks keep running.'} command=${() => `mesos agents deactivate ${quoted(name)}`} />`}
    ${isDeactivated(row) && may('reactivate_agents') && html`<${Change} button="Reactivate" title="Reactivate ${name}?" run=${reactivate.run}
      describe=${() => 'New tasks can start on this agent again.'} command=${() => `mesos agents reactivate ${quoted(name)}`} />`}
    ${children}
    ${may('mark_agents_gone') && html`<${Change} isFinal button="Mark gone" title="Mark ${name} as gone?" confirmText=${name} run=${gone}
      describe=${() => html`The agent can never reregister with this ID. <${AffectedTasks} filter="agent_id:=${row.id}" what="will be reported as gone, so that frameworks can relaunch them elsewhere." />`}
      warning=${() => html`<${LostVolumes} id=${row.id} />`} command=${() => `mesos agents gone ${quoted(name)}`} />`}
  </div>`
}
