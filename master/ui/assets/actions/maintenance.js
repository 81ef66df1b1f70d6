// Maintenance actions. The API only replaces the whole schedule, so changing one machine's window is a read-modify-write.

import { html, quoted } from '../parts.js'
import { day, parseDuration } from '../words.js'
import { ipOf, killsTasks, loadTasks } from './agent.js'
import { Change, call, loadRows, usePermissions } from './change.js'

const isSame = (one, other) => one.hostname === other.hostname && one.ip === other.ip

/** Removes machines from their windows, and adds a window. */
async function reschedule(machines, added = []) {
  const { get_maintenance_schedule: { schedule } } = await call('GET_MAINTENANCE_SCHEDULE')
  const rest = (schedule?.windows ?? []).map(window => ({ ...window, machine_ids: window.machine_ids.filter(id => !machines.some(it => isSame(it, id))) }))
  await call('UPDATE_MAINTENANCE_SCHEDULE', { schedule: { windows: [...rest.filter(window => window.machine_ids.length > 0), ...added] } })
}

/** Resolves agent hostnames to machine IDs. */
async function machinesOf(hosts) {
  return Promise.all(hosts.map(async host => {
    const { rows } = await loadRows('agents', `host:"=${host}"`)
    const found = rows.find(row => row.address)
    if (!found) throw new Error(`No agent runs on '${host}'`)
    return { hostname: host, ip: ipOf(found) }
  }))
}

const local = date => new Date(date - date.getTimezoneOffset() * 60_000).toISOString().slice(0, 16)

/** Schedules a maintenance window. */
export function Schedule({ host = '' }) {
  const may = usePermissions()
  const hostsOf = text => text.split(/[\s,]+/).filter(Boolean)
  const run = async ({ hosts, from, long }) => {
    const machines = await machinesOf(hostsOf(hosts))
    const begins = new Date(from).getTime()
    const unavailability = { start: { nanoseconds: begins * 1e6 }, ...long && { duration: { nanoseconds: Math.round(parseDuration(long) * 1e9) } } }
    await reschedule(machines, [{ machine_ids: machines, unavailability }])
    return `${hostsOf(hosts).join(', ')}: maintenance from ${day(begins / 1000)}.`
  }
  return may('update_maintenance_schedules') && html`<${Change} button=${host ? 'Maintenance' : 'Schedule'} does="Schedule" title="Schedule maintenance" run=${run}
    fields=${[{ name: 'hosts', label: 'Hosts', hint: 'a71 a72', value: host, required: true }, { name: 'from', label: 'From', type: 'datetime-local', value: local(new Date()), required: true },
      { name: 'long', label: 'Duration', hint: 'indefinite', value: '2h' }]}
    describe=${() => 'Frameworks are asked to vacate these machines by then. Services move 5 minutes earlier. Other tasks keep running until the maintenance is started.'}
    command=${({ hosts, from, long }) => `mesos admin maintenance schedule ${hostsOf(hosts).map(quoted).join(' ') || 'HOST'} --from ${quoted(new Date(from || 0).toISOString().slice(0, 16).replace('T', ' '))}${long && ` --for ${quoted(long)}`}`} />`
}

/** Actions on a machine in the schedule. */
export function MachineActions({ row }) {
  const may = usePermissions()
  const name = row.host ?? row.ip
  const machine = { ...row.host && { hostname: row.host }, ...row.ip && { ip: row.ip } }
  const start = async () => {
    await call('START_MAINTENANCE', { machines: [machine] })
    return `${name} is down, and can be powered off.`
  }
  const stop = async () => {
    await call('STOP_MAINTENANCE', { machines: [machine] })
    return `${name} is up. Start its agent.`
  }
  const cancel = async () => {
    await reschedule([machine])
    return `Maintenance of ${name} cancelled.`
  }
  return row.state === 'down'
    ? may('stop_maintenances') && html`<${Change} plain button="Stop" does="Bring up" title="Bring ${name} back up?" run=${stop} describe=${() => 'The machine will be removed from the schedule, and its agent may register again.'}
        command=${() => `mesos admin maintenance stop ${quoted(name)}`} />`
    : html`${may('start_maintenances') && html`<${Change} plain button="Start" does="Take down" title="Take ${name} down?" confirmText=${name} run=${start}
        describe=${() => 'Its agent will be shut down at once, without waiting for services to move.'}
        plan=${() => loadTasks([`agent:"=${name}"`])} ...${killsTasks('will be killed')} command=${() => `mesos admin maintenance start ${quoted(name)} --grace=0s`} />`}
      ${may('update_maintenance_schedules') && html`<${Change} plain button="Cancel" does="Cancel maintenance" title="Cancel maintenance of ${name}?" run=${cancel} command=${() => `mesos admin maintenance cancel ${quoted(name)}`} />`}`
}
