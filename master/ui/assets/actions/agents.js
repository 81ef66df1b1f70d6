// Bulk actions on agents.

import { useState } from '../vendor/hooks.mjs'
import { html, quoted } from '../parts.js'
import { listed, number, plural } from '../words.js'
import { isDeactivated, seconds } from './agent.js'
import { Change, call, usePermissions } from './change.js'

const nameOf = row => row.host ?? row.id

/** Tracks the selected agents. Returns the checkbox column and the action buttons. */
export function useSelection() {
  const may = usePermissions()
  const [picked, set] = useState(new Map())
  const toggle = row => set(old => {
    const all = new Map(old)
    if (!all.delete(row.id)) all.set(row.id, row)
    return all
  })
  const canChange = ['drain_agents', 'deactivate_agents', 'reactivate_agents'].some(action => may(action))
  const column = { class: 'pick', cell: row => html`<input type="checkbox" aria-label="Select ${nameOf(row)}" checked=${picked.has(row.id)} onChange=${() => toggle(row)} />` }
  return { columns: canChange ? [column] : [], buttons: picked.size > 0 && html`<${Buttons} rows=${[...picked.values()]} none=${() => set(new Map())} />` }
}

function Buttons({ rows, none }) {
  const may = usePermissions()
  const all = plural(rows.length, 'agent')
  const tasks = rows.reduce((sum, row) => sum + row.tasks, 0)
  const names = rows.map(nameOf)
  const deactivatedCount = rows.filter(isDeactivated).length
  /** Sends the call for each agent, and reports the calls that failed. */
  const each = (type, done) => async values => {
    const part = type === 'DRAIN_AGENT' && values.grace ? { max_grace_period: { seconds: Math.round(seconds(values.grace)), nanos: 0 } } : {}
    const errors = (await Promise.all(rows.map(row => call(type, { agent_id: { value: row.id }, ...part }).then(() => undefined, ({ message }) => `${nameOf(row)}: ${message}`)))).filter(Boolean)
    if (errors.length > 0) throw new Error(errors.join('; '))
    none()
    return `${all} ${rows.length === 1 ? 'is' : 'are'} ${done}.`
  }
  const command = verb => ({ grace } = {}) => `mesos agents ${verb} ${names.map(quoted).join(' ')}${verb === 'drain' && grace ? ` --grace=${quoted(grace)}` : ''}`
  const shown = listed(names, 6)
  return html`<div class="actions end">
    <span class="muted">${number(rows.length)} selected</span>
    ${deactivatedCount === 0 && may('drain_agents') && html`<${Change} button="Drain" title="Drain ${all}?" confirmText=${tasks > 0 && (rows.length > 3 ? all : names.join(' '))} run=${each('DRAIN_AGENT', 'draining')}
      fields=${[{ name: 'grace', label: 'Maximum grace period', hint: 'as requested by each task' }]} describe=${() => `${shown}: ${plural(tasks, 'task')} will be killed, and no new tasks will start. Services move to other agents first.`} command=${command('drain')} />`}
    ${deactivatedCount === 0 && may('deactivate_agents') && html`<${Change} button="Deactivate" title="Deactivate ${all}?" run=${each('DEACTIVATE_AGENT', 'deactivated')}
      describe=${() => `${shown}: no new tasks will start. Running tasks keep running.`} command=${command('deactivate')} />`}
    ${deactivatedCount === rows.length && may('reactivate_agents') && html`<${Change} button="Reactivate" title="Reactivate ${all}?" run=${each('REACTIVATE_AGENT', 'reactivated')}
      describe=${() => `${shown}: new tasks can start again.`} command=${command('reactivate')} />`}
    <button class="plain" onClick=${none}>Clear selection</button>
  </div>`
}
