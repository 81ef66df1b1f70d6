// Bulk actions on agents.

import { useState } from '../vendor/hooks.mjs'
import { useView } from '../live.js'
import { html } from '../parts.js'
import { number } from '../words.js'
import { AgentChanges, nameOf } from './agent.js'
import { usePermissions } from './change.js'

/** The number of IDs that fit in a filter. */
const WATCHED_MAX = 50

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
  // The buttons follow the current states, not those at the time of selection.
  const ids = rows.slice(0, WATCHED_MAX).map(row => `=${row.id}`)
  const watched = useView({ view: 'agents', filter: `id:${ids.join()}`, rows: WATCHED_MAX })
  const current = [...watched?.rows.values() ?? []]
  const agents = rows.map(row => current.find(agent => agent.id === row.id) ?? row)
  return html`<div class="actions end">
    <span class="muted">${number(rows.length)} selected</span>
    <${AgentChanges} agents=${agents} onDone=${none} />
    <button class="plain" onClick=${none}>Clear selection</button>
  </div>`
}
