// What can be done to several agents at once.

import { useState } from '../vendor/hooks.mjs'
import { html, quoted } from '../parts.js'
import { number, plural } from '../words.js'
import { isAway, seconds } from './agent.js'
import { Change, call, useMay } from './change.js'

const nameOf = row => row.host ?? row.id

/** Which agents are picked, with the column for it and the buttons. */
export function usePicked() {
  const may = useMay()
  const [picked, set] = useState(new Map())
  const toggle = row => set(old => {
    const all = new Map(old)
    if (!all.delete(row.id)) all.set(row.id, row)
    return all
  })
  const canChange = ['drain_agents', 'deactivate_agents', 'reactivate_agents'].some(action => may(action))
  const column = { class: 'pick', cell: row => html`<input type="checkbox" aria-label="Pick ${nameOf(row)}" checked=${picked.has(row.id)} onChange=${() => toggle(row)} />` }
  return { columns: canChange ? [column] : [], buttons: picked.size > 0 && html`<${Buttons} rows=${[...picked.values()]} none=${() => set(new Map())} />` }
}

function Buttons({ rows, none }) {
  const may = useMay()
  const all = plural(rows.length, 'agent')
  const tasks = rows.reduce((sum, row) => sum + row.tasks, 0)
  const names = rows.map(nameOf)
  const are = rows.filter(isAway).length
  /** Asks for each, and says which were refused. */
  const each = (type, done) => async values => {
    const part = type === 'DRAIN_AGENT' && values.grace ? { max_grace_period: { seconds: Math.round(seconds(values.grace)), nanos: 0 } } : {}
    const refused = (await Promise.all(rows.map(row => call(type, { agent_id: { value: row.id }, ...part }).then(() => undefined, ({ message }) => `${nameOf(row)}: ${message}`)))).filter(Boolean)
    if (refused.length > 0) throw new Error(refused.join('; '))
    none()
    return `${all} ${rows.length === 1 ? 'is' : 'are'} ${done}.`
  }
  const command = verb => ({ grace } = {}) => `mesos agents ${verb} ${names.map(quoted).join(' ')}${verb === 'drain' && grace ? ` --grace=${quoted(grace)}` : ''}`
  const shown = names.length > 6 ? `${names.slice(0, 6).join(', ')} and ${number(names.length - 6)} more` : names.join(', ')
  return html`<div class="actions end">
    <span class="muted">${number(rows.length)} picked</span>
    ${are === 0 && may('drain_agents') && html`<${Change} button="Drain" title="Drain ${all}?" kills=${tasks > 0 && (rows.length > 3 ? all : names.join(' '))} run=${each('DRAIN_AGENT', 'draining')}
      fields=${[{ name: 'grace', label: 'Time for tasks to end, at most', hint: 'as long as they ask for' }]} says=${() => `${shown}: ${plural(tasks, 'task')} will be ended, and no new one starts there.`} command=${command('drain')} />`}
    ${are === 0 && may('deactivate_agents') && html`<${Change} button="Deactivate" title="Deactivate ${all}?" run=${each('DEACTIVATE_AGENT', 'deactivated')}
      says=${() => `${shown}: no new task starts there. Those that run go on.`} command=${command('deactivate')} />`}
    ${are === rows.length && may('reactivate_agents') && html`<${Change} button="Reactivate" title="Reactivate ${all}?" run=${each('REACTIVATE_AGENT', 'offered again')}
      says=${() => `${shown}: their resources are offered to frameworks again.`} command=${command('reactivate')} />`}
    <button class="plain" onClick=${none}>Pick none</button>
  </div>`
}
