// The master list: the leader, and the replication lag of each standby.

import { ONCE, request, useApi } from '../live.js'
import { State, html, quoted } from '../parts.js'
import { ListPage } from '../list.js'
import { Change } from '../actions/change.js'
import { number } from '../words.js'

async function transfer(master) {
  await request(`/masters/transfer?master=${encodeURIComponent(master)}`, 'POST')
  return `${master} is now the leader.`
}

const Transfer = ({ master }) => html`<${Change} plain button="Make leader" title="Make ${master} the leader?" run=${() => transfer(master)}
  describe=${() => 'Tasks keep running. Agents and frameworks find the new leader within a second, and this page redirects to it.'} command=${() => `mesos admin masters transfer ${quoted(master)}`} />`

const columns = mayChange => [
  { title: 'Master', sort: 'host', cell: row => row.host },
  { title: 'State', sort: 'state', cell: row => html`<${State} of=${row.state} />` },
  { title: 'Lag, entries', sort: '-behind', class: 'n', cell: row => row.behind === undefined ? '–' : number(row.behind) },
  { title: 'Last contact', class: 'rest wide', cell: row => row.state === 'leader' ? '' : row.heard_secs_ago === undefined ? 'never' : `${row.heard_secs_ago.toFixed(1)} s ago` },
  { class: 'n', cell: row => mayChange && row.state === 'standby' && html`<${Transfer} master=${row.host} />` },
]

export default function Masters() {
  // Masters accept these changes only from certain hosts.
  const mayChange = useApi('/masters?changes', { interval: ONCE, showsError: true }).reply?.changes
  return html`<${ListPage} view="masters" title="Masters" one="master" columns=${columns(mayChange)} order="host" placeholder="state:standby" />`
}
