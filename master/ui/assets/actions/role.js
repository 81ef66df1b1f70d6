// Editing a role's priority, weight and quota.

import { html, quoted } from '../parts.js'
import { Affected } from './affected.js'
import { Change, call, send, usePermissions } from './change.js'
import { parse } from './resources.js'

const shown = amounts => Object.entries(amounts ?? {}).map(([name, amount]) => `${name}:${amount}`).join(';')
const amounts = text => Object.fromEntries(parse(text).map(({ name, scalar }) => [name, scalar]))

/** Edits a role. Without `row`, configures a role that is not in use yet. */
export function RoleChange({ row, button }) {
  const may = usePermissions()
  const old = { role: row?.name ?? '', priority: String(row?.priority ?? 0), weight: String(row?.weight ?? 1), guarantee: shown(row?.guaranteed), limit: shown(row?.limits) }
  const [weighs, limits] = [may('update_weights'), may('update_quotas')]
  const fields = [!row && { name: 'role', label: 'Role name', required: true },
    weighs && { name: 'priority', label: 'Priority: a higher one is offered resources first', type: 'text' }, weighs && { name: 'weight', label: 'Weight: 2 gets twice the share of 1', type: 'text' },
    limits && { name: 'guarantee', label: 'Guaranteed: held back until the role uses it', hint: 'cpus:100;mem:200000' }, limits && { name: 'limit', label: 'Limit: the maximum allocation', hint: 'no limit' },
    limits && { name: 'force', label: 'Force, even if the cluster has less or the role uses more', type: 'checkbox', value: false }].filter(Boolean)
  const differs = (values, name) => values[name] !== undefined && values[name] !== old[name]
  const isNew = values => ({ priority: differs(values, 'priority'), weight: differs(values, 'weight'), quota: limits && (values.guarantee !== old.guarantee || values.limit !== old.limit) })
  /** Parses the form leniently, for the preview while the user types. */
  const changeOf = values => {
    const read = text => { try { return Object.fromEntries(parse(text).map(({ name, scalar }) => [name, scalar.value])) } catch { return {} } }
    const changes = isNew(values)
    return { name: values.role, ...changes.priority && { priority: Number(values.priority) }, ...changes.weight && { weight: Number(values.weight) }, ...changes.quota && { guarantee: read(values.guarantee), limit: read(values.limit) } }
  }
  const run = async values => {
    const changes = isNew(values)
    if (!changes.priority && !changes.weight && !changes.quota) throw new Error('No changes.')
    if (changes.priority && !/^-?\d+$/.test(values.priority.trim())) throw new Error('A priority is a whole number, such as 10.')
    // First, so that nothing has changed if the master refuses it.
    if (changes.quota) {
      const config = { role: values.role, guarantees: amounts(values.guarantee), limits: amounts(values.limit) }
      await call('UPDATE_QUOTA', { force: values.force, quota_configs: [config] })
    }
    if (changes.priority) await send('PUT', '/priorities', { [values.role]: Number(values.priority) })
    if (changes.weight) await call('UPDATE_WEIGHTS', { weight_infos: [{ role: values.role, weight: Number(values.weight) }] })
    return `Role ${values.role} updated.`
  }
  const command = values => {
    const [role, changes] = [quoted(values.role || 'ROLE'), isNew(values)]
    const quota = values.guarantee || values.limit
      ? `mesos admin quota set ${role}${values.guarantee && ` --guarantee ${quoted(values.guarantee)}`}${values.limit && ` --limit ${quoted(values.limit)}`}${values.force ? ' --force' : ''}` : `mesos admin quota remove ${role}`
    return [changes.priority && `mesos roles priority ${role}=${values.priority}`, changes.weight && `mesos roles weight ${role}=${values.weight}`, changes.quota && quota].filter(Boolean).join(' && ') || `mesos roles ${role}`
  }
  return fields.length > Number(!row) && html`<${Change} plain=${row && !button} button=${button ?? (row ? 'Change' : 'Set up a role')} does=${row ? 'Change' : undefined} title=${row ? `Role ${row.name}` : 'Role weight and quota'}
    fields=${fields.map(field => ({ value: old[field.name], ...field }))} run=${values => run({ role: old.role, ...values })} command=${values => command({ role: old.role, ...values })}
    preview=${values => html`<${Affected} change=${changeOf({ role: old.role, ...values })} />`} />`
}
