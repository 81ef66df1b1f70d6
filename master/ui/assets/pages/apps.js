// The app list. Apps are long-running services.

import { Age, Bar, Empty, LogLink, State, address, html, masterFlag } from '../parts.js'
import { ListPage } from '../list.js'
import { RunApp } from '../actions/app.js'
import { useConditions } from '../problems.js'
import { number } from '../words.js'

/** The page of an app. */
export const openApp = ({ id }, tab) => address(`apps/${encodeURIComponent(id)}${tab ? `/${tab}` : ''}`)

function Details({ row, conditions }) {
  const problem = conditions.find(it => it.workload === `app:${row.id}` && it.state !== 'past')
  if (!problem) return row.pull_progress ?? row.runs
  const text = `${problem.what.replace(/^\S+ \S+ (is )?/, '')}${problem.detail ? `: ${problem.detail}` : ''}`
  return html`<span class=${problem.state === 'warning' ? 'warn' : 'bad'} title=${text}>${text}</span>`
}

const columns = conditions => [
  { title: 'App', sort: 'id', cell: row => html`<a href=${openApp(row)} title=${row.id}>${row.id}</a>` },
  { title: 'State', sort: 'state', cell: row => html`<${State} of=${row.state} />` },
  { title: 'Running', sort: '-running', class: 'use slim', cell: row => html`<${Bar} used=${row.instances ? Math.min(1, row.running / row.instances) : 0} />${number(row.running)}/${number(row.instances)}` },
  { title: 'Healthy', sort: '-healthy', class: 'n wide', cell: row => row.healthy === undefined ? '–' : number(row.healthy) },
  { title: 'CPUs', sort: '-cpus', class: 'n wide', cell: row => number(row.cpus) },
  { title: 'Mem, MB', sort: '-mem', class: 'n wide', cell: row => number(row.mem) },
  { title: 'Changed', sort: '-since', class: 'n wide muted', cell: row => html`<${Age} at=${row.since} />` },
  { title: 'Details', class: 'rest wide muted', cell: row => html`<${Details} row=${row} conditions=${conditions} />` },
  { class: 'n', cell: row => html`<${LogLink} to=${openApp(row, 'logs')} of=${row.id} />` },
]

export default function Apps() {
  return html`<${ListPage} view="apps" title="Apps" one="app" columns=${columns(useConditions(''))} order="id" open=${row => openApp(row)} keys=${[['l', 'logs'], ['w', 'why pending']]}
    keyLinks=${{ l: row => openApp(row, 'logs'), w: row => openApp(row, 'why') }} placeholder="state:waiting shop" actions=${html`<div class="actions end"><${RunApp} /></div>`}
    empty=${html`<${Empty} title="There are no apps.">Start one: <code>mesos run web${masterFlag} -- 'exec python3 -m http.server $PORT0'</code><//>`} />`
}
