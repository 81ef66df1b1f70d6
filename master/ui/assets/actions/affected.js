// Whom a change of a role affects, before it is made.

import { useView } from '../live.js'
import { address, html } from '../parts.js'
import { number, percent, plural } from '../words.js'

const ROWS = 1000

const parent = name => name.slice(0, Math.max(0, name.lastIndexOf('/')))
const list = names => names.length > 3 ? `${names.slice(0, 3).join(', ')} and ${number(names.length - 3)} more` : names.join(', ')

/** The part of all that the roles beside it compete for, as roles with twice the weight get twice as much. */
function parts(roles, name, weight) {
  const beside = roles.filter(role => role.name !== name && parent(role.name) === parent(name) && role.frameworks > 0)
  const others = beside.reduce((sum, role) => sum + role.weight, 0)
  return { beside: beside.map(role => role.name), part: weight / (weight + others) }
}

/**
 * What the change does, in sentences. `roles` are rows of their list; `resources` is what the cluster has, as on the first page.
 * `guarantee` and `limit` are amounts by resource; what does not change is absent.
 */
export function effects({ name, weight, guarantee, limit }, roles, resources) {
  const row = roles.find(role => role.name === name)
  const told = []
  if (weight > 0 && row && weight !== row.weight) {
    const { beside, part } = parts(roles, name, weight)
    if (beside.length > 0) told.push(`Its turns are ${percent(part)} of those that it shares with ${list(beside)}, not ${percent(parts(roles, name, row.weight).part)}.`)
  }
  for (const [resource, most] of Object.entries(limit ?? {})) {
    const held = row?.consumed[resource] ?? 0
    if (held > most) told.push(`It holds ${number(held)} ${resource}, ${number(held - most)} more than the limit, and gets none until tasks end.`)
  }
  for (const [resource, least] of Object.entries(guarantee ?? {})) {
    const { total = 0, used = 0, offered = 0 } = resources?.[resource] ?? {}
    const missing = least - (row?.consumed[resource] ?? 0)
    const others = roles.filter(role => role.name !== name && !parent(role.name))
    const guaranteed = others.reduce((sum, role) => sum + (role.guaranteed?.[resource] ?? 0), least)
    if (guaranteed > total) {
      told.push(`${number(guaranteed)} ${resource} are guaranteed then, but the agents have ${number(total)}.`)
    } else if (missing > 0) {
      const free = Math.max(0, total - used - offered)
      // Those that have more than they are guaranteed get fewer offers.
      const hit = others.filter(role => (role.consumed[resource] ?? 0) > (role.guaranteed?.[resource] ?? 0)).map(role => role.name)
      told.push(`${number(missing)} ${resource} are kept for it until it has them${free < missing ? `; ${number(free)} are free now` : ''}.${hit.length ? ` ${list(hit)} can get fewer offers.` : ''}`)
    }
  }
  return told
}

export function Affected({ change }) {
  const roles = useView({ view: 'roles', rows: ROWS })
  const summary = useView({ view: 'summary' })?.document
  const its = useView(change.name ? { view: 'frameworks', filter: `roles:"=${change.name}" not:state:ended`, rows: 3 } : undefined)
  if (!roles || !summary) return
  const told = effects(change, [...roles.rows.values()], summary.resources)
  const names = [...its?.rows.values() ?? []].map(row => row.name ?? row.id)
  return html`<ul class="effects">
    ${change.name && its?.matching !== undefined && html`<li>${its.matching === 0 ? 'No framework has this role now.' : html`<a class="within" href=${address('frameworks', { filter: `roles:=${change.name}` })}>${plural(its.matching, 'framework')}</a> ${its.matching === 1 ? 'has' : 'have'} this role: ${names.join(', ')}${its.matching > 3 ? '…' : ''}.`}</li>`}
    ${told.map(text => html`<li>${text}</li>`)}</ul>`
}
