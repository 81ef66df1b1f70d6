// What can be done to an agent.

import { useDocument, useView } from '../live.js'
import { address, html, quoted } from '../parts.js'
import { plural } from '../words.js'
import { Change, call, useMay } from './change.js'

const DURATIONS = { secs: 1, mins: 60, hrs: 3600, days: 86400 }

/** `10mins` → 600, as in flags. */
export function seconds(text) {
  const [, amount, unit] = /^([\d.]+)\s*(secs|mins|hrs|days)$/.exec(text.trim()) ?? []
  if (!unit) throw new Error(`'${text}' is not a duration: write 90secs, 10mins or 2hrs`)
  return Number(amount) * DURATIONS[unit]
}

/** The tasks that a change hits, and a link to them. */
export function Hit({ filter, what }) {
  const hit = useView({ view: 'tasks', filter: `${filter} state:running`, rows: 0 })
  return hit && (hit.matching > 0 ? html`<a class="within" href=${address('tasks', { filter: `${filter} state:running` })}>${plural(hit.matching, 'task')}</a> ${what}` : 'No task runs there.')
}

/** The persistent volumes that the cluster loses with an agent. */
function LostVolumes({ id }) {
  const said = useDocument(`/slaves?slave_id=${encodeURIComponent(id)}`)
  if (!said) return
  // The master does not know the resources of an unreachable agent.
  if (!said.slaves?.[0]) return html`<p class="bad">The data in any persistent volumes there is lost.</p>`
  const volumes = Object.values(said.slaves[0].reserved_resources_full).flat().map(it => it.disk?.persistence?.id).filter(Boolean)
  return volumes.length > 0 && html`<p class="bad">The data in its persistent volumes is lost: ${volumes.join(', ')}.</p>`
}

/** Whether it gets no tasks because an operator said so. */
export const isAway = row => ['drained', 'deactivated', 'draining'].includes(row.state)

export function AgentActions({ row, children }) {
  const may = useMay()
  const name = row.host ?? row.id
  const agent_id = { value: row.id }
  const back = { name: 'Reactivate', run: async () => { await call('REACTIVATE_AGENT', { agent_id }); return `${name} is offered again.` } }
  const drain = async ({ grace }) => {
    await call('DRAIN_AGENT', { agent_id, ...grace && { max_grace_period: { seconds: Math.round(seconds(grace)), nanos: 0 } } })
    return [`${name} is draining.`, may('reactivate_agents') && back]
  }
  const deactivate = async () => {
    await call('DEACTIVATE_AGENT', { agent_id })
    return [`${name} is deactivated. Its tasks go on.`, may('reactivate_agents') && back]
  }
  const gone = async () => {
    await call('MARK_AGENT_GONE', { agent_id })
    return `${name} is gone for good.`
  }
  return html`<div class="actions end">
    ${!isAway(row) && may('drain_agents') && html`<${Change} button="Drain" title="Drain ${name}?" kills=${row.tasks > 0 && name} run=${drain}
      fields=${[{ name: 'grace', label: 'Time for tasks to end, at most', hint: 'as long as they ask for' }]}
      says=${() => html`<${Hit} filter="agent_id:=${row.id}" what="will be ended, and no new one starts there." />`}
      command=${({ grace }) => `mesos agents drain ${quoted(name)}${grace && ` --grace=${quoted(grace)}`}`} />`}
    ${!isAway(row) && may('deactivate_agents') && html`<${Change} button="Deactivate" title="Deactivate ${name}?" run=${deactivate}
      says=${() => 'No new task starts there. Those that run go on.'} command=${() => `mesos agents deactivate ${quoted(name)}`} />`}
    ${isAway(row) && may('reactivate_agents') && html`<${Change} button="Reactivate" title="Reactivate ${name}?" run=${back.run}
      says=${() => 'Its resources are offered to frameworks again.'} command=${() => `mesos agents reactivate ${quoted(name)}`} />`}
    ${children}
    ${may('mark_agents_gone') && html`<${Change} isFinal button="Mark gone" title="Mark ${name} as gone?" kills=${name} run=${gone}
      says=${() => html`It can never come back under its id. <${Hit} filter="agent_id:=${row.id}" what="will be reported as gone, and frameworks start them elsewhere." />`}
      warns=${() => html`<${LostVolumes} id=${row.id} />`} command=${() => `mesos agents gone ${quoted(name)}`} />`}
  </div>`
}
