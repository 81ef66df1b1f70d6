// Open offers: who has what, since when.

import { Age, Empty, address, html } from '../parts.js'
import { ListPage } from '../list.js'
import { number } from '../words.js'

export const columns = [
  { title: 'Framework', sort: 'framework', cell: row => html`<a href=${address(`frameworks/${row.framework_id}`)}>${row.framework}</a>` },
  { title: 'For', sort: 'since', class: 'n muted', cell: row => html`<${Age} at=${row.since} />` },
  { title: 'Role', sort: 'role', class: 'wide', cell: row => row.role },
  { title: 'Agent', sort: 'agent', cell: row => html`<a href=${address(`agents/${row.agent_id}`)}>${row.agent}</a>` },
  { title: 'Cpus', sort: '-cpus', class: 'n', cell: row => number(row.cpus) },
  { title: 'Mem, MB', sort: '-mem', class: 'n', cell: row => number(row.mem) },
  { title: 'Disk, MB', sort: '-disk', class: 'n wide', cell: row => number(row.disk) },
  { title: 'Gpus', sort: '-gpus', class: 'n wide', cell: row => number(row.gpus) },
]

export default () => html`<${ListPage} view="offers" title="Offers" one="offer" columns=${columns} order="since" placeholder="framework:spark"
  ways=${{ w: row => address(`frameworks/${row.framework_id}/why`) }}
  empty=${html`<${Empty} title="No offer is open.">Frameworks answer most offers at once. Ask <code>mesos why FRAMEWORK</code> if one gets none.<//>`} />`
