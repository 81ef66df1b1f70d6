// The agent list.

import { Bar, NoAgents, State, address, html } from '../parts.js'
import { ListPage } from '../list.js'
import { useSelection } from '../actions/agents.js'
import { number } from '../words.js'

const use = (name, title, kind, by = 1) => ({
  title, sort: `-${name}_used`, class: `use ${kind}`,
  cell: row => row[name] ? html`<${Bar} used=${row[`${name}_used`] / row[name]} allocated=${(row[`${name}_used`] + row[`${name}_offered`]) / row[name]} />
    ${number(row[`${name}_used`] / by)}<span class="muted">/${number(row[name] / by)}</span>` : html`<span class="muted">–</span>`,
})

const openAgent = row => address(`agents/${row.id}`)

const columns = isOperator => [
  { title: 'Host', head: true, sort: 'host', cell: row => html`<a href=${openAgent(row)}>${row.host ?? row.id}</a>` },
  { title: 'State', sort: 'state', cell: row => html`<${State} of=${row.state} />` },
  { title: isOperator ? 'Tasks' : 'Your tasks', sort: '-tasks', class: 'n', cell: row => number(row.tasks) },
  use('cpus', 'CPUs', ''),
  use('mem', 'Mem, GB', 'wide', 1000),
  use('disk', 'Disk, GB', 'wide', 1000),
  { title: 'GPUs', sort: '-gpus_used', class: 'n wide', cell: row => row.gpus ? html`${number(row.gpus_used)}<span class="muted">/${number(row.gpus)}</span>` : html`<span class="muted">–</span>` },
  { title: 'Attributes', class: 'rest wide muted', cell: row => Object.entries(row.attributes ?? {}).map(([name, value]) => `${name}:${value}`).join(' ') },
]

const legend = isOperator => html`<p class="muted end legend"><span class="key used">used</span>${isOperator && html`<span class="key offered">offered</span>`}<span class="key">free</span></p>`

export default function Agents({ isOperator }) {
  const picked = useSelection()
  return html`<${ListPage} view="agents" title="Agents" one="agent" columns=${[...picked.columns, ...columns(isOperator)]} order="host" open=${openAgent} keyLinks=${{ l: row => `${openAgent(row)}/log` }}
    actions=${picked.buttons || legend(isOperator)} placeholder="state:active rack:r7" keys=${[['l', 'log'], ['.', 'actions']]}
    empty=${html`<${NoAgents} />`} />`
}
