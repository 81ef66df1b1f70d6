// Actions on stacks and services. The server's plan is the preview of each.

import { pathOf, query, useTeam } from '../api.js'
import { request } from '../live.js'
import { html, quoted } from '../parts.js'
import { plural } from '../words.js'
import { Change, useIsAuthorized, usePermissions } from './change.js'

const APPLY = '/services/v1/apply'

export const needsToDeploy = id => [{ action: 'deploy_services', object: id }]

/** Whether the user may change a stack or a service. */
export const useCanDeploy = id => useIsAuthorized(needsToDeploy(id))

/** The revision that each stack of a plan starts from. */
const basesOf = ({ stacks }) => Object.fromEntries(Object.entries(stacks).map(([id, stack]) => [id, stack.base]))

/** Applies a plan's change, unless a stack has changed since the plan was made. Offers to undo an upgrade. */
async function apply(plan, message) {
  const { change } = plan
  const { stacks } = await request(APPLY, 'POST', { change, if_revisions: basesOf(plan) })
  if (!change.update && !change.rollback) return message
  const [stack, { base, revision, services = {} } = {}] = Object.entries(stacks)[0] ?? []
  // A rollback keeps the number of instances, so it does not undo scaling.
  if (!Object.values(services).some(service => service.action === 'replace')) return message
  const run = async () => {
    await request(APPLY, 'POST', { change: { rollback: { stack, revision: base } }, if_revisions: { [stack]: revision } })
    return `Rolling back ${stack}.`
  }
  return [message, { name: 'Roll back', run }]
}

function Plan({ plan: { stacks, warnings } }) {
  const services = Object.values(stacks).flatMap(stack => Object.entries({ ...stack.services, ...stack.pending }))
  const changed = services.filter(([, service]) => service.action !== 'unchanged')
  return html`<ul class="effects">
    ${changed.length === 0 && html`<li>No changes.</li>`}
    ${changed.map(([id, { action, summary, details }]) => html`<li><b>${id}</b>: ${summary}
      <ul>${details.map(line => html`<li class=${action === 'remove' ? 'bad' : ''}>${line}</li>`)}</ul></li>`)}
  </ul>
  ${warnings.map(warning => html`<p class="bad">${warning}</p>`)}`
}

/**
 * A `Change` that applies the result of `change(values)`, which may be async, and throws while the values are not valid.
 * `warnings()` adds to the warnings of the plan.
 */
function Apply({ change: changeOf, warnings, done, ...props }) {
  const loadPlan = async values => {
    const change = await changeOf(values)
    const plan = await request(APPLY, 'POST', { change, dry_run: true })
    // After the plan, so that no change falls between the warnings and the plan's revision.
    if (warnings) plan.warnings.unshift(...await warnings())
    return { ...plan, change }
  }
  return html`<${Change} ...${props} plan=${loadPlan} terms=${plan => [JSON.stringify([plan.change, basesOf(plan)])]}
    preview=${plan => html`<${Plan} plan=${plan} />`} run=${(values, plan) => apply(plan, done)} />`
}

function parse(text) {
  try {
    return JSON.parse(text)
  } catch ({ message }) {
    throw new Error(`Invalid JSON: ${message}`)
  }
}

function count(text) {
  if (!/^\d+$/.test(text)) throw new Error('Enter a whole number.')
  return Number(text)
}

const specField = spec => ({ name: 'spec', label: 'Spec', type: 'area', value: JSON.stringify(spec, null, 2) })

const post = (action, id, message, query = '') => () => request(pathOf(action, id) + query, 'POST').then(() => message)

/** The server refuses if the service no longer has the version of `status.revision`. */
export const Promote = ({ id, status, plain, isNamed }) => html`<${Change} plain=${plain} button=${isNamed ? `Promote ${id.split('/').at(-1)}` : 'Promote'} does="Promote"
  title="Promote revision ${status.revision} of ${id}?" run=${post('promote', id, `Promoted ${id}.`, `?revision=${status.revision}`)}
  command=${() => `mesos promote ${quoted(id)} --revision=${status.revision}`}
  describe=${() => `${plural(status.outdated, 'old instance')} will be replaced in a rolling update.`} />`

/** Makes an earlier revision of a stack its next revision. */
export const Rollback = ({ stack, revision, plain }) => html`<${Apply} plain=${plain} button="Roll back" title="Roll back ${stack} to revision ${revision}?"
  change=${() => ({ rollback: { stack, revision } })} done="Rolling back ${stack}." command=${() => `mesos rollback ${quoted(stack)} ${revision}`} />`

/** Returns the IDs of the services of a stack to which a command `applies`. */
async function membersOf(stack, verb, applies) {
  const { rows } = await request(`/services/v1/services?${query({ filter: `stack:"=${stack}"`, rows: 1000 })}`)
  const ids = rows.filter(applies).map(row => row.id)
  if (ids.length === 0) throw new Error(`${stack} has nothing to ${verb}.`)
  return ids
}

// The same members as in `mesos restart` and `mesos stop`. A migration or a backup runs again only if it is named.
const isLongRunning = row => row.instances > 0 && !row.schedule && !row.runs_once && row.state !== 'finished'
const hasRun = row => row.state === 'finished' || row.runs_once && row.state === 'failed'

/** Restart, Stop and Remove, for a service or a stack. */
function Lifecycle({ id, isStack, isStopped }) {
  const servicesTo = async (verb, applies) => isStack ? membersOf(id, verb, applies) : [id]
  const restart = async () => ({ restart: await servicesTo('restart', isLongRunning) })
  const remove = async () => ({ remove: await servicesTo('remove', () => true) })
  const stop = async () => {
    const services = await servicesTo('stop', row => !hasRun(row))
    return { scale: Object.fromEntries(services.map(service => [service, 0])) }
  }
  return html`${!isStopped && html`
      <${Apply} button="Restart" title="Restart ${id}?" change=${restart} done="${id} is restarting." command=${() => `mesos restart ${quoted(id)}`} />
      <${Apply} button="Stop" title="Stop ${id}?" change=${stop} done="Stopping ${id}." command=${() => `mesos stop ${quoted(id)}`}
        describe=${() => 'Specs and named volumes are kept. To start a service again, scale it up.'} />`}
    <${Apply} isFinal button="Remove" title="Remove ${id}?" confirmText=${id} change=${remove} done="Removing ${id}." command=${() => `mesos rm ${quoted(id)}`} />`
}

export function StackActions({ stack: { id, services, last_good } }) {
  const canaries = Object.entries(services).filter(([, it]) => it.phase === 'canary')
  return useCanDeploy(id) && Object.keys(services).length > 0 && html`<div class="actions end">
    ${canaries.map(([id, status]) => html`<${Promote} key=${id} id=${id} status=${status} isNamed=${canaries.length > 1} />`)}
    ${canaries.length > 0 && last_good && html`<${Rollback} stack=${id} revision=${last_good} />`}
    <${Lifecycle} id=${id} isStack />
  </div>`
}

/** The typed spec replaces the whole spec, so it would revert what others have changed since it was `opened`. */
async function revertWarnings(id, opened) {
  const { services } = await request(pathOf('specs', id))
  if (JSON.stringify(services[id]) === JSON.stringify(opened)) return []
  return [`Someone has changed ${id} since you opened this dialog. Deploying reverts that change.`]
}

export function ServiceActions({ row: { id, instances, schedule }, spec, status }) {
  return html`<div class="actions end">
    ${status?.phase === 'canary' && html`<${Promote} id=${id} status=${status} />`}
    ${schedule?.next_run_at && !schedule.is_active && html`<${Change} button="Run now" title="Run ${id} now?" run=${post('run', id, `A run of ${id} is starting.`)}
      command=${() => `mesos run ${quoted(id)}`} describe=${() => 'Its schedule does not change.'} />`}
    <${Apply} button="Scale" title="Scale ${id}" fields=${[{ name: 'instances', label: 'Instances', type: 'number', value: String(spec?.instances ?? instances), required: true }]}
      change=${({ instances }) => ({ scale: { [id]: count(instances) } })} done="Scaling ${id}." command=${({ instances }) => `mesos scale ${quoted(id)} ${instances}`} />
    ${spec && html`<${Apply} button="Change" does="Deploy" title="Change ${id}" fields=${[specField(spec)]} warnings=${() => revertWarnings(id, spec)}
      change=${({ spec }) => ({ update: { service: id, spec: parse(spec) } })} done="Deploying ${id}." />`}
    <${Lifecycle} id=${id} isStopped=${instances === 0} />
  </div>`
}

const example = { template: { process: { command: 'exec sleep 3600' }, resources: { cpus: 0.1, mem: 64 } }, instances: 1 }

export function RunService() {
  const may = usePermissions()
  const team = useTeam()
  return may('deploy_services', 'run_tasks') && html`<${Apply} button="Run a service" does="Run" title="Run a service" fields=${[{ name: 'id', label: 'ID', value: team ? `/${team}/web` : '/web', required: true }, specField(example)]}
    change=${({ id, spec }) => ({ create: { service: id, spec: parse(spec) } })} done="The service is starting." command=${({ id }) => `mesos run ${quoted(id)} -- COMMAND`}
    describe=${() => 'The service is kept running: instances that exit are replaced.'} />`
}
