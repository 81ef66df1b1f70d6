// An agent's resources by role, with actions on reservations and persistent volumes.

import { useState } from '../vendor/hooks.mjs'
import { ONCE, useApi, useConnection } from '../live.js'
import { html, quoted } from '../parts.js'
import { number } from '../words.js'
import { Change, call, usePermissions } from './change.js'

const NAMES = ['cpus', 'mem', 'disk', 'gpus']

/** Parses `cpus:8;mem:1024` into resources. */
export function parse(text) {
  return text.split(';').map(part => part.trim()).filter(Boolean).map(part => {
    const [, name, value] = /^([\w.-]+)\s*:\s*([\d.]+)$/.exec(part) ?? []
    if (!name || Number.isNaN(Number(value))) throw new Error(`'${part}' is not a resource amount: use cpus:8;mem:16384`)
    return { name, type: 'SCALAR', scalar: { value: Number(value) } }
  })
}

/** Strips the legacy reservation fields, which the endpoint returns alongside `reservations`, for use in API calls. */
const plain = ({ role, reservation, ...resource }) => resource
const volumeOf = resource => resource.disk?.persistence?.id
const isDynamic = resource => resource.reservations?.at(-1)?.type === 'DYNAMIC'

/** Sends an operation, and waits until the agent has checkpointed it. */
async function applyOperation(agent, type, part) {
  await call(type, { agent_id: { value: agent }, ...part })
  const isPending = ({ agent_id, latest_status }) => agent_id?.value === agent && latest_status?.state === 'OPERATION_PENDING'
  for (let n = 0; n < 150; n++) {
    const { get_operations: { operations = [] } } = await call('GET_OPERATIONS')
    if (!operations.some(isPending)) return
    await new Promise(done => setTimeout(done, 100))
  }
  throw new Error('The operation is still pending. The agent will confirm it when it reconnects.')
}

export function Resources({ id, name, version }) {
  const may = usePermissions()
  const principal = useConnection().permissions?.principal ?? undefined
  const [n, changed] = useState(0)
  const agent = useApi(`/slaves?slave_id=${encodeURIComponent(id)}`, { interval: ONCE, version: `${version} ${n}` }).reply?.slaves[0]
  if (!agent) return
  const roles = [['unreserved', agent.unreserved_resources], ...Object.entries(agent.reserved_resources)]
  const all = Object.entries(agent.reserved_resources_full).flatMap(([role, resources]) => resources.map(resource => [role, plain(resource)]))
  const volumes = all.filter(([, resource]) => volumeOf(resource))
  const change = async (type, part, text) => {
    await applyOperation(id, type, part)
    changed(n => n + 1)
    return text
  }
  const at = quoted(name)
  const reserve = async ({ role, amounts }) => {
    const reservations = [{ type: 'DYNAMIC', role, principal }]
    return change('RESERVE_RESOURCES', { resources: parse(amounts).map(it => ({ ...it, reservations })) }, `${amounts} on ${name} reserved for ${role}.`)
  }
  const unreserve = role => async ({ amounts }) => {
    const resources = parse(amounts).map(it => {
      const old = all.find(([of, resource]) => of === role && resource.name === it.name && isDynamic(resource) && !resource.disk)
      if (!old) throw new Error(`No ${it.name} is dynamically reserved for ${role}`)
      return { ...it, reservations: old[1].reservations }
    })
    return change('UNRESERVE_RESOURCES', { resources }, `${amounts} on ${name} unreserved.`)
  }
  const free = role => all.filter(([of, resource]) => of === role && isDynamic(resource) && !resource.disk && resource.scalar)
    .map(([, { name, scalar }]) => `${name}:${scalar.value}`).join(';')
  const needsToUnreserve = role => {
    const reserved = all.filter(([of, resource]) => of === role && isDynamic(resource) && !resource.disk)
    const reservers = new Set(reserved.map(([, resource]) => resource.reservations.at(-1).principal))
    return [...reservers].map(object => ({ action: 'unreserve_resources', object, role }))
  }
  const disks = all.filter(([, resource]) => resource.name === 'disk' && !resource.disk)
  const create = async ({ role, volume, size, path }) => {
    const [, disk] = disks.find(([of]) => of === role)
    const made = { ...disk, scalar: { value: Number(size) }, disk: { persistence: { id: volume, principal }, volume: { mode: 'RW', container_path: path } } }
    return change('CREATE_VOLUMES', { volumes: [made] }, `Volume ${volume} created.`)
  }
  const resize = volume => ({ size }) => {
    const by = Number(size) - volume.scalar.value
    const { disk, ...rest } = volume
    return by > 0 ? change('GROW_VOLUME', { volume, addition: { ...rest, scalar: { value: by } } }, `Volume ${volumeOf(volume)} grew by ${number(by)} MB.`)
      : change('SHRINK_VOLUME', { volume, subtract: { value: -by } }, `Volume ${volumeOf(volume)} shrank by ${number(-by)} MB.`)
  }
  const ports = resources => resources.ports?.replace(/[[\]]/g, '')
  return html`
    <section>
      <div class="head-of"><h2>Resources</h2><div class="actions">
        ${may('reserve_resources') && html`<${Change} button="Reserve" title="Reserve resources on ${name}" run=${reserve}
          fields=${[{ name: 'role', label: 'Role', required: true }, { name: 'amounts', label: 'Resources', hint: 'cpus:8;mem:16384', required: true }]}
          describe=${() => 'Only tasks of this role can use these resources.'}
          command=${({ role, amounts }) => `mesos reservations add ${at} ${quoted(amounts || 'RESOURCES')} --role ${quoted(role || 'ROLE')}`} />`}
        ${may('create_volumes') && disks.length > 0 && html`<${Change} button="Create volume" title="Create a volume on ${name}" run=${create}
          fields=${[{ name: 'role', label: 'Role of the reserved disk', value: disks[0][0], options: disks.map(([role]) => role) }, { name: 'volume', label: 'Name', required: true },
            { name: 'size', label: 'Size, MB', type: 'number', required: true }, { name: 'path', label: 'Path, relative to the sandbox', value: 'volume', required: true }]}
          command=${({ role, volume, size, path }) => `mesos volumes create ${at} ${quoted(volume || 'NAME')} --disk ${size || 'MB'} --role ${quoted(role)} --path ${quoted(path)}`} />`}
      </div></div>
      <div class="scroll"><table>
        <thead><tr><th scope="col">Reservation</th>${['CPUs', 'Mem, MB', 'Disk, MB', 'GPUs'].map(name => html`<th scope="col" class="n">${name}</th>`)}<th scope="col" class="rest wide">Ports</th><td></td></tr></thead>
        <tbody>${roles.map(([role, of], n) => html`<tr><th scope="row">${role}</th>${NAMES.map(name => html`<td class="n">${number(of[name] ?? 0)}</td>`)}<td class="rest wide muted">${ports(of)}</td>
          <td class="n">${n > 0 && free(role) && html`<${Change} plain needs=${needsToUnreserve(role)} button="Unreserve" title="Unreserve resources of ${role}?" run=${unreserve(role)}
            fields=${[{ name: 'amounts', label: 'Resources', value: free(role), required: true }]} describe=${() => `All roles can use the resources again. Running tasks of ${role} keep their resources until they terminate.`}
            command=${({ amounts }) => `mesos reservations remove ${at} ${quoted(amounts)} --role ${quoted(role)}`} />`}</td></tr>`)}</tbody>
      </table></div>
    </section>
    ${volumes.length > 0 && html`<section><h2>Volumes</h2><div class="scroll"><table>
      <thead><tr><th scope="col">Volume</th><th scope="col">Role</th><th scope="col" class="n">Size, MB</th><th scope="col" class="rest wide">Path</th><td></td></tr></thead>
      <tbody>${volumes.map(([role, volume]) => {
        const id = volumeOf(volume)
        return html`<tr key=${id}><th scope="row" class="says">${id}</th><td>${role}</td><td class="n">${number(volume.scalar.value)}</td><td class="rest wide muted">${volume.disk.volume?.container_path}</td>
          <td class="n wraps"><${Change} plain needs=${[{ action: 'resize_volumes', object: role }]} button="Resize" title="Resize volume ${id}" run=${resize(volume)}
              fields=${[{ name: 'size', label: 'Size, MB', type: 'number', value: volume.scalar.value, required: true }]}
              command=${({ size }) => `mesos volumes ${size >= volume.scalar.value ? 'grow' : 'shrink'} ${at} ${quoted(id)} ${Math.abs(size - volume.scalar.value)}`} />
            <${Change} plain needs=${[{ action: 'destroy_volumes', object: volume.disk.persistence.principal, role }]} button="Destroy"
              title="Destroy volume ${id}?" confirmText=${id} describe=${() => `The volume's data on ${name} will be deleted.`}
              run=${() => change('DESTROY_VOLUMES', { volumes: [volume] }, `Volume ${id} destroyed.`)} command=${() => `mesos volumes destroy ${at} ${quoted(id)}`} /></td></tr>`
      })}</tbody>
    </table></div></section>`}`
}
