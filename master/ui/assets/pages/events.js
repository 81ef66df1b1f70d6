// The leader's event history, updated live.

import { useRef, useState } from '../vendor/hooks.mjs'
import { State, html, useCopy } from '../parts.js'
import { ListPage } from '../list.js'
import { clock, day } from '../words.js'

const isToday = at => new Date(at * 1000).toDateString() === new Date().toDateString()

const columns = isOperator => [
  { title: 'Time', class: 'muted', cell: row => isToday(row.at) ? clock(row.at, true) : day(row.at) },
  { title: 'Kind', sort: 'kind', cell: row => row.kind },
  { title: 'Name', head: true, cell: row => html`<a href=${row.link}>${row.service ?? row.name}</a>` },
  { title: 'State', sort: 'state', cell: row => row.state && html`<${State} of=${row.state} />` },
  ...isOperator ? [{ title: 'Framework', class: 'wide', cell: row => row.framework }] : [],
  { title: 'Agent', class: 'wide', cell: row => row.agent },
  { title: 'Reason', class: 'rest wide', cell: row => row.reason },
]

export default function Events({ isOperator }) {
  const [paused, pause] = useState(false)
  const [copied, copy] = useCopy()
  const seen = useRef()
  const rows = () => [...seen.current ?? []].sort(([a], [b]) => a - b).map(([, row]) => row)
  const actions = html`<div class="actions end">
    <button onClick=${() => pause(!paused)}>${paused ? 'Resume' : 'Pause'}</button>
    <button onClick=${() => copy(JSON.stringify(rows(), null, 2))}>${copied ? 'Copied' : 'Copy as JSON'}</button></div>`
  return html`<${ListPage} view="events" title="Events" one="event" columns=${columns(isOperator)} order="-n" open=${row => row.link} placeholder="service:web state:failed since:1h" actions=${actions} paused=${paused} seen=${seen}
    before=${html`<p class="muted">The leading master keeps the last 10,000 task events and 1,000 other events. A failover or restart clears them.</p>`} />`
}
