// The services of all stacks.

import { RunService } from '../actions/service.js'
import { ListPage } from '../list.js'
import { Age, LogLink, State, html } from '../parts.js'
import { useConditions } from '../problems.js'
import { number } from '../words.js'
import { NoStacks, Running, Trouble, nameOf, openService, openStack } from '../work/stack.js'

const columns = conditions => [
  { title: 'Stack', sort: 'id', cell: row => html`<a href=${openStack(row.stack)} title=${row.stack}>${row.stack}</a>` },
  { title: 'Service', head: true, cell: row => html`<a href=${openService(row.id)} title=${row.id}>${nameOf(row.id)}</a>` },
  { title: 'State', sort: 'state', cell: row => html`<${State} of=${row.state} />` },
  { title: 'Running', sort: '-running', class: 'use wide', cell: row => html`<${Running} ...${row} />` },
  { title: 'CPUs', sort: '-cpus', class: 'n wide', cell: row => number(row.cpus) },
  { title: 'Mem, MB', sort: '-mem', class: 'n wide', cell: row => number(row.mem) },
  { title: 'Changed', sort: '-since', class: 'n wide muted', cell: row => html`<${Age} at=${row.since} />` },
  { title: 'Details', class: 'rest wide muted', cell: row => html`<${Trouble} id=${row.id} conditions=${conditions}>${row.pull_progress ?? row.runs}<//>` },
  { class: 'n', cell: row => html`<${LogLink} to=${openService(row.id, 'logs')} of=${row.id} />` },
]

export default () => html`<${ListPage} view="services" path="stacks" title="Stacks" one="service" columns=${columns(useConditions(''))} order="id" keys=${[['l', 'logs']]}
  open=${row => openService(row.id)} keyLinks=${{ l: row => openService(row.id, 'logs') }} placeholder="state:waiting shop"
  actions=${html`<div class="actions end"><${RunService} /></div>`} empty=${html`<${NoStacks} />`} />`
