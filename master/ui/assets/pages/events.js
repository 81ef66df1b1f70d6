// The live event stream.

import { useRef, useState } from '../vendor/hooks.mjs'
import { Empty, State, html, useCopy } from '../parts.js'
import { ListPage } from '../list.js'
import { clock } from '../words.js'

const columns = [
  { title: 'Time', class: 'muted', cell: row => clock(row.at, true) },
  { title: 'Kind', sort: 'kind', cell: row => row.kind },
  { title: 'Name', head: true, cell: row => html`<a href=${row.link}>${row.name}</a>` },
  { title: 'State', sort: 'state', cell: row => row.state && html`<${State} of=${row.state} />` },
  { title: 'Framework', class: 'wide', cell: row => row.framework },
  { title: 'Agent', class: 'rest wide', cell: row => row.agent },
]

export default function Events() {
  const [paused, pause] = useState(false)
  const [copied, copy] = useCopy()
  const seen = useRef()
  const rows = () => [...seen.current ?? []].sort(([a], [b]) => a - b).map(([, row]) => row)
  const actions = html`<div class="actions end">
    <button onClick=${() => pause(!paused)}>${paused ? 'Resume' : 'Pause'}</button>
    <button onClick=${() => copy(JSON.stringify(rows(), null, 2))}>${copied ? 'Copied' : 'Copy as JSON'}</button></div>`
  return html`<${ListPage} view="events" title="Events" one="event" columns=${columns} order="-n" open=${row => row.link} placeholder="state:failed role:eng" actions=${actions} paused=${paused} seen=${seen}
    empty=${html`<${Empty} title="No events since this page was opened.">Events are recorded only while a client is watching.<//>`} />`
}
