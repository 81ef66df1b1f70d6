// Previews the effects of changing a role's priority, weight or quota.

import { useView } from '../live.js'
import { address, html } from '../parts.js'
import { listed, number, percent, plural } from '../words.js'

const ROWS = 1000

const parent = name => name.slice(0, Math.max(0, name.lastIndexOf('/')))

const activeSiblings = (roles, name) => roles.filter(role => role.name !== name && parent(role.name) === parent(name) && role.frameworks > 0)

/** The role's fair share among its active sibling roles of the same priority, in proportion to their weights. */
function fairShare(roles, name, priority, weight) {
  const beside = activeSiblings(roles, name).filter(role => role.priority === priority)
  const others = beside.reduce((sum, role) => sum + role.weight, 0)
  return { beside: beside.map(role => role.name), part: weight / (weight + others) }
}

/**
 * Describes the change's effects in sentences. `roles` are rows of the roles view; `resources` are the cluster totals from the summary.
 * `guarantee` and `limit` map resource names to amounts. Unchanged settings are undefined.
 */
export function effects({ name, priority, weight, guarantee, limit }, roles, resources) {
  const row = roles.find(role => role.name === name)
  const sentences = []
  const ahead = activeSiblings(roles, name).filter(role => role.priority > priority).map(role => role.name)
  const behind = activeSiblings(roles, name).filter(role => role.priority < priority).map(role => role.name)
  if (ahead.length > 0) sentences.push(`The role is offered only what is declined by ${listed(ahead)}.`)
  if (behind.length > 0) sentences.push(`The role is offered resources before ${listed(behind)}.`)
  if (weight > 0 && row && weight !== row.weight) {
    const { beside, part } = fairShare(roles, name, priority ?? row.priority, weight)
    if (beside.length > 0) sentences.push(`The role's fair share relative to ${listed(beside)} becomes ${percent(part)} instead of ${percent(fairShare(roles, name, priority ?? row.priority, row.weight).part)}.`)
  }
  for (const [resource, most] of Object.entries(limit ?? {})) {
    const held = row?.consumed[resource] ?? 0
    if (held > most) sentences.push(`The role uses ${number(held)} ${resource}, ${number(held - most)} over the limit, and gets no more until tasks terminate.`)
  }
  for (const [resource, least] of Object.entries(guarantee ?? {})) {
    const { total = 0, used = 0, offered = 0 } = resources?.[resource] ?? {}
    const missing = least - (row?.consumed[resource] ?? 0)
    const others = roles.filter(role => role.name !== name && !parent(role.name))
    const guaranteed = others.reduce((sum, role) => sum + (role.guaranteed?.[resource] ?? 0), least)
    if (guaranteed > total) {
      sentences.push(`${number(guaranteed)} ${resource} would be guaranteed in total, but the agents have ${number(total)}.`)
    } else if (missing > 0) {
      const free = Math.max(0, total - used - offered)
      // Roles above their guarantee get fewer offers.
      const hit = others.filter(role => (role.consumed[resource] ?? 0) > (role.guaranteed?.[resource] ?? 0)).map(role => role.name)
      sentences.push(`${number(missing)} ${resource} are held back until the role uses them${free < missing ? `; ${number(free)} are free now` : ''}.${hit.length ? ` ${listed(hit)} may get fewer offers.` : ''}`)
    }
  }
  return sentences
}

export function Affected({ change }) {
  const roles = useView({ view: 'roles', rows: ROWS })
  const summary = useView({ view: 'summary' })?.document
  const frameworks = useView(change.name ? { view: 'frameworks', filter: `roles:"=${change.name}" not:state:ended`, rows: 3 } : undefined)
  if (!roles || !summary) return
  const sentences = effects(change, [...roles.rows.values()], summary.resources)
  const names = [...frameworks?.rows.values() ?? []].map(row => row.name ?? row.id)
  return html`<ul class="effects">
    ${change.name && frameworks?.matching !== undefined && html`<li>${frameworks.matching === 0 ? 'No framework has this role now.' : html`<a class="within" href=${address('frameworks', { filter: `roles:=${change.name}` })}>${plural(frameworks.matching, 'framework')}</a> ${frameworks.matching === 1 ? 'has' : 'have'} this role: ${names.join(', ')}${frameworks.matching > 3 ? '…' : ''}.`}</li>`}
    ${sentences.map(text => html`<li>${text}</li>`)}</ul>`
}
