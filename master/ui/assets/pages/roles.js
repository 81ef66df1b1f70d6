// The role list: weights, quotas and consumption.

import { Bar, Empty, address, html } from '../parts.js'
import { ListPage } from '../list.js'
import { RoleChange } from '../actions/role.js'
import { number, percent } from '../words.js'

/** A role's consumption, relative to its limit or else to the cluster total. The thin line is its guarantee. */
const held = (name, title, by, total) => ({
  title, class: `use ${name === 'cpus' ? '' : 'wide'}`,
  cell: ({ consumed, guaranteed = {}, limits = {} }) => {
    const most = limits[name] ?? total?.[name].total
    const part = amount => most > 0 ? Math.min(1, (amount ?? 0) / most) : 0
    return html`<${Bar} used=${part(consumed[name])} allocated=${part(guaranteed[name])} />${number((consumed[name] ?? 0) / by)}${limits[name] !== undefined && html`<span class="muted">/${number(limits[name] / by)}</span>`}`
  },
})

const amounts = of => Object.entries(of ?? {}).map(([name, amount]) => `${name}:${amount}`).join('; ') || html`<span class="muted">–</span>`

const columns = total => [
  { title: 'Role', sort: 'name', cell: row => html`<a href=${address('tasks', { filter: `role:${row.name}` })} style=${{ paddingLeft: `${row.name.split('/').length - 1}em` }}>${row.name}</a>` },
  { title: 'Frameworks', sort: '-frameworks', class: 'n wide', cell: row => number(row.frameworks) },
  { title: 'Priority', sort: '-priority', class: 'n', cell: row => number(row.priority) },
  { title: 'Weight', sort: '-weight', class: 'n', cell: row => number(row.weight) },
  { title: 'Share', sort: '-share', class: 'n', cell: row => percent(row.share) },
  held('cpus', 'CPUs', 1, total), held('mem', 'Mem, GB', 1000, total),
  { title: 'Guaranteed', class: 'wide', cell: row => amounts(row.guaranteed) },
  { title: 'Limit', class: 'rest wide', cell: row => amounts(row.limits) },
  { class: 'n', cell: row => html`<${RoleChange} row=${row} />` },
]

const actions = html`<div class="actions end"><p class="muted legend wide"><span class="key used">consumed</span><span class="key offered">guaranteed</span><span class="key">up to its limit</span></p><${RoleChange} /></div>`

export default ({ summary }) => html`<${ListPage} view="roles" title="Roles" one="role" columns=${columns(summary?.resources)} order="name" placeholder="eng/" actions=${actions}
  empty=${html`<${Empty} title="No role is in use.">A role appears when a framework subscribes to it.<//>`} />`
