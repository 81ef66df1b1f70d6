// The weight and the quota of a role.

import { html, quoted } from '../parts.js'
import { Affected } from './affected.js'
import { Change, call, useMay } from './change.js'
import { parse } from './resources.js'

const shown = amounts => Object.entries(amounts ?? {}).map(([name, amount]) => `${name}:${amount}`).join(';')
const amounts = text => Object.fromEntries(parse(text).map(({ name, scalar }) => [name, scalar]))

/** Changes one role. Without a row, a role that is not in use yet. */
export function RoleChange({ row, button }) {
  const may = useMay()
  const old = { role: row?.name ?? '', weight: String(row?.weight ?? 1), guarantee: shown(row?.guaranteed), limit: shown(row?.limits) }
  const [weighs, limits] = [may('update_weights'), may('update_quotas')]
  const fields = [!row && { name: 'role', label: 'Name of the role', required: true }, weighs && { name: 'weight', label: 'Weight: with 2 it gets twice as much as with 1', type: 'text' },
    limits && { name: 'guarantee', label: 'Guaranteed: kept free while it has less', hint: 'cpus:100;mem:200000' }, limits && { name: 'limit', label: 'Limit: it never gets more', hint: 'no limit' },
    limits && { name: 'force', label: 'Also if the agents have less, or the role holds more', type: 'checkbox', value: false }].filter(Boolean)
  const isNew = values => ({ weight: values.weight !== undefined && values.weight !== old.weight, quota: limits && (values.guarantee !== old.guarantee || values.limit !== old.limit) })
  /** As far as it can be understood while somebody types. */
  const changeOf = values => {
    const read = text => { try { return Object.fromEntries(parse(text).map(({ name, scalar }) => [name, scalar.value])) } catch { return {} } }
    const changes = isNew(values)
    return { name: values.role, ...changes.weight && { weight: Number(values.weight) }, ...changes.quota && { guarantee: read(values.guarantee), limit: read(values.limit) } }
  }
  const run = async values => {
    const changes = isNew(values)
    if (!changes.weight && !changes.quota) throw new Error('Nothing is different.')
    if (changes.quota) {
      const config = { role: values.role, guarantees: amounts(values.guarantee), limits: amounts(values.limit) }
      await call('UPDATE_QUOTA', { force: values.force, quota_configs: [config] })
    }
    if (changes.weight) await call('UPDATE_WEIGHTS', { weight_infos: [{ role: values.role, weight: Number(values.weight) }] })
    return `Role ${values.role} is changed.`
  }
  const command = values => {
    const [role, changes] = [quoted(values.role || 'ROLE'), isNew(values)]
    const quota = values.guarantee || values.limit
      ? `mesos quota set ${role}${values.guarantee && ` --guarantee ${quoted(values.guarantee)}`}${values.limit && ` --limit ${quoted(values.limit)}`}${values.force ? ' --force' : ''}` : `mesos quota remove ${role}`
    return [changes.weight && `mesos roles weight ${role}=${values.weight}`, changes.quota && quota].filter(Boolean).join(' && ') || `mesos roles ${role}`
  }
  return fields.length > Number(!row) && html`<${Change} plain=${row && !button} button=${button ?? (row ? 'Change' : 'Set up a role')} does=${row ? 'Change' : undefined} title=${row ? `Role ${row.name}` : 'Weight and quota of a role'}
    fields=${fields.map(field => ({ value: old[field.name], ...field }))} run=${values => run({ role: old.role, ...values })} command=${values => command({ role: old.role, ...values })}
    preview=${values => html`<${Affected} change=${changeOf({ role: old.role, ...values })} />`} />`
}
