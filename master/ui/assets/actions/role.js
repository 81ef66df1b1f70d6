// Editing a role's priority, weight and quota.

import { request } from '../live.js'
import { html, quoted } from '../parts.js'
import { Affected } from './affected.js'
import { Change, call, useIsAuthorized, usePermissions } from './change.js'
import { parse } from './resources.js'

const PRIORITY_LIMIT = 2 ** 31

// A role's settings are `{ priority, weight, guarantee, limit }`. The last two map resource names to amounts.

const formatAmounts = (amounts = {}) => Object.entries(amounts).map(([name, amount]) => `${name}:${amount}`).sort().join(';')
const parseAmounts = text => Object.fromEntries(parse(text).map(({ name, scalar }) => [name, scalar.value]))
const mapValues = (object, map) => Object.fromEntries(Object.entries(object).map(([name, value]) => [name, map(value)]))

/** Returns the settings as the texts of the form. */
const textsOf = ({ priority, weight, guarantee, limit }) => ({ priority: `${priority}`, weight: `${weight}`, guarantee: formatAmounts(guarantee), limit: formatAmounts(limit) })

async function loadSettings(role) {
  const [quotas, weights, priorities] = await Promise.all([call('GET_QUOTA'), call('GET_WEIGHTS'), request('/priorities')])
  const quota = quotas.get_quota?.status?.configs?.find(config => config.role === role)
  return {
    priority: Object.hasOwn(priorities, role) ? priorities[role] : 0,
    weight: weights.get_weights?.weight_infos?.find(info => info.role === role)?.weight ?? 1,
    guarantee: mapValues(quota?.guarantees ?? {}, scalar => scalar.value),
    limit: mapValues(quota?.limits ?? {}, scalar => scalar.value),
  }
}

/** Applies to `amounts` what the user has edited in a field. Other resources keep their values, as in `mesos admin quota set`. */
function editAmounts(amounts, initialText, typedText) {
  const initial = parseAmounts(initialText)
  const typed = parseAmounts(typedText)
  const edited = { ...amounts }
  for (const name of Object.keys({ ...initial, ...typed })) {
    if (typed[name] === undefined) delete edited[name]
    else if (typed[name] !== initial[name]) edited[name] = typed[name]
  }
  return edited
}

/** Returns the role's settings `before` and `after` the edits, and the names of the `changed` settings. Throws if a value is invalid. */
async function planEdits(initial, values) {
  const typed = { ...initial, ...values }
  const role = typed.role.trim()
  const before = await loadSettings(role)
  const editNumber = name => typed[name].trim() === '' || typed[name] === initial[name] ? before[name] : Number(typed[name])
  const after = {
    priority: editNumber('priority'),
    weight: editNumber('weight'),
    guarantee: editAmounts(before.guarantee, initial.guarantee, typed.guarantee),
    limit: editAmounts(before.limit, initial.limit, typed.limit),
  }
  const isPriority = Number.isInteger(after.priority) && after.priority >= -PRIORITY_LIMIT && after.priority < PRIORITY_LIMIT
  if (!isPriority) throw new Error('A priority is a whole number, such as 10.')
  if (!Number.isFinite(after.weight) || after.weight <= 0) throw new Error('A weight is a number above 0, such as 1.5.')
  const changed = Object.keys(after).filter(name => textsOf(before)[name] !== textsOf(after)[name])
  return { role, before, after, changed }
}

const changesQuota = ({ changed }) => changed.includes('guarantee') || changed.includes('limit')

const setPriority = (role, { priority }) => request('/priorities', 'PUT', { [role]: priority })
const setWeight = (role, { weight }) => call('UPDATE_WEIGHTS', { weight_infos: [{ role, weight }] })

function setQuota(role, { guarantee, limit }, force) {
  const scalars = amounts => mapValues(amounts, value => ({ value }))
  return call('UPDATE_QUOTA', { force, quota_configs: [{ role, guarantees: scalars(guarantee), limits: scalars(limit) }] })
}

/** The API has a call for each setting. If the master refuses one, this restores the settings that it has accepted. */
async function applyEdits({ force }, plan) {
  const { role, before, after, changed } = plan
  if (changed.length === 0) throw new Error('No changes.')
  const setters = []
  if (changesQuota(plan)) setters.push(setQuota)
  if (changed.includes('priority')) setters.push(setPriority)
  if (changed.includes('weight')) setters.push(setWeight)
  const applied = []
  try {
    for (const set of setters) {
      await set(role, after, force)
      applied.push(set)
    }
  } catch (error) {
    const restores = await Promise.allSettled(applied.map(set => set(role, before, true)))
    if (restores.some(({ status }) => status === 'rejected')) error.message += ' Some of the other settings have changed.'
    throw error
  }
  return `Role ${role} updated.`
}

function quotaCommands({ role, before, after }, force) {
  const kinds = ['guarantee', 'limit']
  const commands = []
  // `set` cannot drop a resource.
  const dropsResource = kinds.some(kind => Object.keys(before[kind]).some(name => after[kind][name] === undefined))
  if (dropsResource) commands.push(`mesos admin quota remove ${quoted(role)}`)
  const texts = textsOf(after)
  const flags = kinds.filter(kind => texts[kind]).map(kind => ` --${kind} ${quoted(texts[kind])}`).join('')
  if (flags) commands.push(`mesos admin quota set ${quoted(role)}${flags}${force ? ' --force' : ''}`)
  return commands
}

function commandOf({ force }, plan) {
  if (!plan) return 'mesos roles'
  const commands = changesQuota(plan) ? quotaCommands(plan, force) : []
  for (const name of ['priority', 'weight']) {
    if (plan.changed.includes(name)) commands.push(`mesos roles ${name} ${quoted(`${plan.role}=${plan.after[name]}`)}`)
  }
  return commands.join(' && ') || `mesos roles ${quoted(plan.role)}`
}

function Plan({ plan: { role, before, after, changed } }) {
  const [oldTexts, newTexts] = [before, after].map(textsOf)
  const line = name => changed.includes(name) ? `${name}: ${oldTexts[name] || 'none'} → ${newTexts[name] || 'none'}` : `${name}: stays ${oldTexts[name]}`
  const shown = Object.keys(after).filter(name => changed.includes(name) || ['guarantee', 'limit'].includes(name) && oldTexts[name])
  const change = Object.fromEntries(changed.map(name => [name, after[name]]))
  return html`${shown.length > 0 && html`<ul>${shown.map(name => html`<li>${line(name)}</li>`)}</ul>`}<${Affected} change=${{ name: role, ...change }} />`
}

/** Edits a role. Without `row`, the user names the role, and an empty field keeps its setting. */
export function RoleChange({ row, button }) {
  const may = usePermissions()
  const useMay = action => {
    const isAuthorized = useIsAuthorized(row && [{ action, object: row.name }])
    return row ? isAuthorized : may(action)
  }
  const canWeigh = useMay('update_weights')
  const canLimit = useMay('update_quotas')
  if (canWeigh === undefined || canLimit === undefined || !canWeigh && !canLimit) return
  const initial = row
    ? { role: row.name, ...textsOf({ priority: row.priority, weight: row.weight, guarantee: row.guaranteed, limit: row.limits }) }
    : { role: '', priority: '', weight: '', guarantee: '', limit: '' }
  const fields = []
  if (!row) fields.push({ name: 'role', label: 'Role name', required: true })
  if (canWeigh) {
    fields.push({ name: 'priority', label: 'Priority: a higher one is offered resources first', hint: 'unchanged' })
    fields.push({ name: 'weight', label: 'Weight: 2 gets twice the share of 1', hint: 'unchanged' })
  }
  if (canLimit) {
    fields.push({ name: 'guarantee', label: 'Guaranteed: held back until the role uses it', hint: 'cpus:100;mem:200000' })
    fields.push({ name: 'limit', label: 'Limit: the maximum allocation', hint: 'cpus:200' })
    fields.push({ name: 'force', label: 'Force, even if the cluster has less or the role uses more', type: 'checkbox', value: false })
  }
  return html`<${Change} plain=${row && !button} button=${button ?? (row ? 'Change' : 'Set up a role')} does=${row ? 'Change' : undefined} title=${row ? `Role ${row.name}` : 'Role weight and quota'}
    fields=${fields.map(field => ({ value: initial[field.name], ...field }))} plan=${values => planEdits(initial, values)}
    preview=${plan => html`<${Plan} plan=${plan} />`} run=${applyEdits} command=${commandOf} />`
}
