// The framework list.

import { Age, Empty, TimeLeft, State, address, html, masterFlag } from '../parts.js'
import { ListPage } from '../list.js'
import { number, percent } from '../words.js'

const openFramework = row => address(`frameworks/${row.id}`)

const columns = [
  { title: 'Framework', sort: 'name', cell: row => html`<a href=${openFramework(row)}>${row.name ?? row.id}</a>` },
  { title: 'State', sort: 'state', cell: row => html`<${State} of=${row.state} />${row.ends && html`<span class="muted">, expires in <${TimeLeft} until=${row.ends} /></span>`}` },
  { title: 'Age', sort: '-since', class: 'n muted', cell: row => html`<${Age} at=${row.since} />` },
  { title: 'Roles', class: 'rest wide', cell: row => row.roles.join(', ') },
  { title: 'Tasks', sort: '-tasks', class: 'n', cell: row => number(row.tasks) },
  { title: 'CPUs', sort: '-cpus', class: 'n wide', cell: row => number(row.cpus) },
  { title: 'Mem, MB', sort: '-mem', class: 'n wide', cell: row => number(row.mem) },
  { title: 'Share', sort: '-share', class: 'n wide', cell: row => percent(row.share) },
  { title: 'Last offer', sort: '-offered', class: 'n wide muted', cell: row => html`<${Age} at=${row.offered} />` },
]

export default function Frameworks() {
  return html`<${ListPage} view="frameworks" title="Frameworks" one="framework" columns=${columns} order="state" open=${openFramework} keys=${[['w', 'why no offers']]}
    keyLinks=${{ w: row => row.state === 'ended' ? undefined : `${openFramework(row)}/why`, l: row => address('log', { filter: `framework_id:=${row.id} state:running` }) }} placeholder="state:connected user:root"
    empty=${html`<${Empty} title="No framework has registered.">Try one: <code>mesos pi${masterFlag}</code><//>`} />`
}
