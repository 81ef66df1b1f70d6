// The list of outstanding offers.

import { Age, Empty, address, html } from '../parts.js'
import { ListPage } from '../list.js'
import { number } from '../words.js'

export const columns = [
  { title: 'Framework', sort: 'framework', cell: row => html`<a href=${address(`frameworks/${row.framework_id}`)}>${row.framework}</a>` },
  { title: 'Age', sort: 'since', class: 'n muted', cell: row => html`<${Age} at=${row.since} />` },
  { title: 'Role', sort: 'role', class: 'wide', cell: row => row.role },
  { title: 'Agent', sort: 'agent', cell: row => html`<a href=${address(`agents/${row.agent_id}`)}>${row.agent}</a>` },
  { title: 'CPUs', sort: '-cpus', class: 'n', cell: row => number(row.cpus) },
  { title: 'Mem, MB', sort: '-mem', class: 'n', cell: row => number(row.mem) },
  { title: 'Disk, MB', sort: '-disk', class: 'n wide', cell: row => number(row.disk) },
  { title: 'GPUs', sort: '-gpus', class: 'n wide', cell: row => number(row.gpus) },
]

export default () => html`<${ListPage} view="offers" title="Offers" one="offer" columns=${columns} order="since" placeholder="framework:spark"
  keyLinks=${{ w: row => address(`frameworks/${row.framework_id}/why`) }}
  empty=${html`<${Empty} title="No outstanding offers.">Frameworks accept or decline most offers immediately. If a framework gets no offers, run <code>mesos why FRAMEWORK</code>.<//>`} />`
