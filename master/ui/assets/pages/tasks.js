// The task list.

import { Age, Empty, State, address, html, masterFlag, useAddress, useNow } from '../parts.js'
import { ListPage } from '../list.js'
import { usePermissions } from '../actions/change.js'
import { MAY_READ, MAY_RUN } from '../task/permissions.js'
import { number, span } from '../words.js'

export const openTask = row => address(`tasks/${row.framework_id}/${encodeURIComponent(row.id)}`)

const runs = new Set(['running', 'killing'])
const Ran = ({ row }) => {
  const now = useNow()
  return row.started ? span((runs.has(row.state) ? now : row.since) - row.started) : '–'
}

/** Keyboard navigation for task lists. */
export const taskList = { open: openTask, keyLinks: { l: row => `${openTask(row)}/log`, f: row => `${openTask(row)}/files`, s: row => `${openTask(row)}/shell` } }

/** Quick links to a task's shell, log and files. */
function QuickLinks({ row }) {
  const may = usePermissions()
  const link = (tab, icon, title) => html`<a class="plain icon i-${icon}" href=${`${openTask(row)}/${tab}`} aria-label="${title} of ${row.name ?? row.id}" title=${title}></a>`
  return html`${runs.has(row.state) && may(...MAY_RUN) && link('shell', 'terminal', 'Shell')}${may(MAY_READ) && html`${link('log', 'log', 'Log')}${link('files', 'files', 'Files')}`}`
}

export const columns = [
  { title: 'State', sort: 'state', cell: row => html`<${State} of=${row.health === 'unhealthy' ? 'unhealthy' : row.state} />` },
  { title: 'When', sort: '-since', class: 'n muted', cell: row => html`<${Age} at=${row.since} />` },
  { title: 'Task', head: true, sort: 'name', cell: row => html`<a href=${openTask(row)}>${row.name ?? row.id}</a>` },
  { title: 'Reason', sort: 'reason', class: 'rest wide', cell: row => row.reason },
  { title: 'Framework', sort: 'framework', class: 'wide', cell: row => html`<a href=${address(`frameworks/${row.framework_id}`)}>${row.framework}</a>` },
  { title: 'Role', sort: 'role', class: 'wide', cell: row => row.role },
  { title: 'Agent', sort: 'agent', class: 'wide', cell: row => html`<a href=${address(`agents/${row.agent_id}`)}>${row.agent ?? row.agent_id}</a>` },
  { title: 'Ran for', class: 'n wide', cell: row => html`<${Ran} row=${row} />` },
  { title: 'CPUs', sort: '-cpus', class: 'n wide', cell: row => number(row.cpus) },
  { title: 'Mem, MB', sort: '-mem', class: 'n wide', cell: row => number(row.mem) },
  { class: 'n wide', cell: row => html`<${QuickLinks} row=${row} />` },
]

export default function Tasks() {
  const may = usePermissions()
  const filter = useAddress().parameters.get('filter')
  const log = filter && may(MAY_READ) && html`<div class="actions end"><a class="button icon i-log" href=${address('log', { filter })}>Combined log</a></div>`
  return html`<${ListPage} actions=${log} view="tasks" title="Tasks" one="task" columns=${columns} order="-since" ...${taskList} keys=${[['l', 'log'], ['f', 'files']]} placeholder="state:failed role:eng/* since:1h"
    empty=${html`<${Empty} title="No task has run yet.">Run one: <code>mesos execute${masterFlag} -- echo hello</code><//>`} />`
}
