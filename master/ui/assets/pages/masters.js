// The masters: who leads, and how far the others are behind.

import { useDocument } from '../live.js'
import { State, html, quoted } from '../parts.js'
import { ListPage } from '../list.js'
import { Change } from '../actions/change.js'
import { number } from '../words.js'

async function transfer(master) {
  const answer = await fetch(`/masters/transfer?master=${encodeURIComponent(master)}`, { method: 'POST', headers: { 'Content-Type': 'application/json' } })
  if (!answer.ok) throw new Error((await answer.text()).trim())
  return `${master} leads.`
}

const Transfer = ({ master }) => html`<${Change} plain button="Make leader" title="Make ${master} the leader?" run=${() => transfer(master)}
  says=${() => 'Tasks go on. Agents and frameworks find the new leader within a second, and this page goes there.'} command=${() => `mesos masters transfer ${quoted(master)}`} />`

const columns = mayChange => [
  { title: 'Master', sort: 'host', cell: row => row.host },
  { title: 'State', sort: 'state', cell: row => html`<${State} of=${row.state} />` },
  { title: 'Entries behind', sort: '-behind', class: 'n', cell: row => row.behind === undefined ? '–' : number(row.behind) },
  { title: 'Heard', class: 'rest', cell: row => row.state === 'leader' ? '' : row.heard_secs_ago === undefined ? 'never' : `${row.heard_secs_ago.toFixed(1)} s ago` },
  { class: 'n', cell: row => mayChange && row.state === 'standby' && html`<${Transfer} master=${row.host} />` },
]

export default function Masters() {
  // They take changes from some machines only.
  const mayChange = useDocument('/masters?changes')?.changes
  return html`<${ListPage} view="masters" title="Masters" one="master" columns=${columns(mayChange)} order="host" placeholder="state:standby" />`
}
