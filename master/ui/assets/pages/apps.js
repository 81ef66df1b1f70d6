// The app list. Apps are long-running services.

import { Age, Bar, Empty, State, address, html } from '../parts.js'
import { ListPage } from '../list.js'
import { RunApp } from '../actions/app.js'
import { number } from '../words.js'

export const openApp = ({ id }) => address(`apps/${encodeURIComponent(id)}`)

/** A pod has no page of its own, so its row opens its tasks. */
const open = (row, tab = '') => row.is_pod ? address('tasks', { filter: `app:${row.id}` }) : openApp(row) + tab

const columns = [
  { title: 'App', sort: 'id', cell: row => html`<a href=${open(row)}>${row.id}</a>` },
  { title: 'State', sort: 'state', cell: row => html`<${State} of=${row.state} />` },
  { title: 'Running', sort: '-running', class: 'use', cell: row => html`<${Bar} used=${row.instances ? Math.min(1, row.running / row.instances) : 0} />${number(row.running)}/${number(row.instances)}` },
  { title: 'Healthy', sort: '-healthy', class: 'n wide', cell: row => row.healthy === undefined ? '–' : number(row.healthy) },
  { title: 'CPUs', sort: '-cpus', class: 'n wide', cell: row => number(row.cpus) },
  { title: 'Mem, MB', sort: '-mem', class: 'n wide', cell: row => number(row.mem) },
  { title: 'Changed', sort: '-since', class: 'n wide muted', cell: row => html`<${Age} at=${row.since} />` },
  { title: 'Runs', class: 'rest wide muted', cell: row => row.runs },
]

export default function Apps() {
  return html`<${ListPage} view="apps" title="Apps" one="app" columns=${columns} order="id" open=${row => open(row)} keys=${[['w', 'why pending']]}
    keyLinks=${{ w: row => open(row, '/why') }} placeholder="state:waiting shop" actions=${html`<div class="actions end"><${RunApp} /></div>`}
    empty=${html`<${Empty} title="There are no apps.">Start one: <code>mesos run web --master=${location.host} -- 'exec python3 -m http.server $PORT0'</code><//>`} />`
}
