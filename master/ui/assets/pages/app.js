// The page of an app: instances, history, definition, and why instances are pending.

import { useDocument } from '../live.js'
import { Age, Empty, Facts, LogLink, OwnerLinks, Page, State, Tabs, address, html, ownerFilter, quoted, useKey, useNow } from '../parts.js'
import { AppActions, Rollback } from '../actions/app.js'
import { Problems, useConditions } from '../problems.js'
import { at, definition, pathOf, useService } from '../services.js'
import { day, number, plural, span } from '../words.js'
import { openApp } from './apps.js'
import { OwnerLog } from './log.js'

const lower = state => state.replace('TASK_', '').toLowerCase()
const healthOf = task => task.healthCheckResults?.[0]?.alive

const INSTANCES_MAX = 100

function Instances({ app, tasks, row, framework, filter }) {
  if (tasks.length === 0) return html`<${Empty} title="No instances are running.">${row.state === 'scheduled' ? 'It waits for its next run.' : row.instances > 0 ? html`<a href=${openApp(app, 'why')}>Why?</a>` : 'It is suspended. Scale it up to start instances.'}<//>`
  const newest = app.versionInfo?.lastConfigChangeAt ?? app.version
  const task = it => address(`tasks/${framework}/${encodeURIComponent(it.id)}`)
  const isWell = it => it.state === 'TASK_RUNNING' && healthOf(it) !== false && !row.disconnected_agents?.includes(it.slaveId)
  const shown = tasks.toSorted((one, other) => isWell(one) - isWell(other)).slice(0, INSTANCES_MAX)
  return html`<div class="scroll"><table>
    <thead><tr><th scope="col">Instance</th><th scope="col">State</th><th scope="col">Address</th><th scope="col" class="n wide">Duration</th><th scope="col" class="wide">Version</th><td class="rest wide"></td><td></td></tr></thead>
    <tbody>${shown.map(it => html`<tr key=${it.id}>
      <th scope="row"><a href=${task(it)}>${it.id.split('.instance-')[1]?.slice(0, 8) ?? it.id}</a></th>
      <td><${State} of=${row.is_held ? 'unknown' : row.disconnected_agents?.includes(it.slaveId) ? 'disconnected' : healthOf(it) === false ? 'unhealthy' : lower(it.state)} /></td>
      <td class="says">${it.host}${it.ports?.length > 0 && `:${it.ports.join(', ')}`}</td>
      <td class="n wide"><${Age} at=${at(it.startedAt ?? it.stagedAt)} /></td>
      <td class="wide muted">${it.version < newest ? 'old' : 'current'}</td><td class="rest wide"></td>
      <td class="n"><${LogLink} to=${`${task(it)}/log`} of=${it.id} /></td></tr>`)}</tbody>
  </table></div>
  ${shown.length < tasks.length && html`<p><a href=${address('tasks', { filter })}>Show all ${plural(tasks.length, 'instance')} in the task list</a></p>`}`
}

/** Splits a variant of one of the API's enums into its name and its contents. */
const variant = value => typeof value === 'string' ? [value] : Object.entries(value)[0]

function Revision({ stack, revision: { number, at: time, author, cause, state, changes } }) {
  const [kind, restored] = variant(cause)
  const changed = Object.keys(changes).map(id => id.split('/').at(-1)).join(', ')
  return html`<tr><th scope="row" class="n">${number}</th><td title=${day(at(time))}><${Age} at=${at(time)} /> ago</td><td class="wide">${author}</td>
    <td>${variant(state)[0].replace('_', ' ')}</td><td class="rest wide muted">${restored ? `automatic rollback to ${restored}` : kind}${changed && `: ${changed}`}</td>
    <td class="n">${number === stack.history.at(-1).number ? 'current' : html`<${Rollback} stack=${stack.id} revision=${number} />`}</td></tr>`
}

const History = ({ stack }) => stack && html`<div class="scroll"><table>
  <thead><tr><th scope="col" class="n">Revision</th><th scope="col">Applied</th><th scope="col" class="wide">By</th><th scope="col">Result</th><th scope="col" class="wide">Change to ${stack.id}</th><td></td></tr></thead>
  <tbody>${stack.history.toReversed().map(it => html`<${Revision} key=${it.number} stack=${stack} revision=${it} />`)}</tbody></table></div>`

const reasons = {
  UnfulfilledRole: 'Reserved for other roles', UnfulfilledConstraint: 'Constraints not satisfied', NoCorrespondingReservationFound: 'Reserved for other roles',
  AgentMaintenance: 'Scheduled for maintenance', InsufficientCpus: 'Insufficient CPUs', InsufficientMemory: 'Insufficient memory', InsufficientDisk: 'Insufficient disk',
  InsufficientGpus: 'Insufficient GPUs', InsufficientPorts: 'No usable port is free',
}

/** Explains why instances are pending: first the scheduler's reasons, then the allocator's. */
function Why({ app, row, item, framework }) {
  const now = useNow()
  const offers = useDocument(framework && item?.delay.overdue && `/views/why?of=${framework}`, now)
  const failure = app.lastTaskFailure
  const failed = failure && html`<p>An instance failed <${Age} at=${at(failure.timestamp)} /> ago on ${failure.host}: ${failure.message || lower(failure.state)}</p>`
  if (!item) return html`<${Empty} title=${['starting', 'deploying'].includes(row.state) ? 'Instances are starting.' : 'No instances are pending.'}>${number(row.running)} of ${number(row.instances)} are running.<//>${failed}`
  const missing = plural(item.count, 'instance')
  if (!item.delay.overdue) return html`<section><h2>${missing} will start in ${span(item.delay.timeLeftSeconds)}</h2>${failed}</section>`
  const declined = item.processedOffersSummary.rejectSummaryLastOffers.filter(it => it.declined > 0)
  return html`<section><h2>No agent can run ${missing}</h2>
      ${declined.length > 0 ? html`<div class="scroll"><table><thead><tr><th scope="col" class="n">Agents</th><th scope="col">Reason</th><td class="rest wide"></td></tr></thead>
        <tbody>${declined.map(({ reason, declined }) => html`<tr><td class="n">${number(declined)}</td><th scope="row" class="says">${reasons[reason] ?? reason}</th><td class="rest wide"></td></tr>`)}</tbody></table></div>
        <p class="muted">Only the agents that were checked most recently are counted.</p>`
    : html`<p class="muted">No agent has free resources that this app may use.</p>`}</section>
    ${offers?.answer && html`<details><summary>Details for operators</summary><p>${offers.answer} <a class="within" href=${address(`frameworks/${framework}/why`)}>All reasons</a></p></details>`}${failed}`
}

const failureReasons = {
  pull: error => `its image cannot be pulled: ${error}`, image: error => `its image does not fit its spec: ${error}`,
  crash_loop: () => 'its instances keep failing', unhealthy: () => 'an instance failed its health check', exited: () => 'an instance exited, and is not restarted',
  deadline: () => 'an instance did not become healthy before the deadline', unplaced: () => 'no agent met its constraints and had room before the deadline',
  dependency: id => `it waited for ${id} until the deadline`, cancelled: () => 'its deployment was cancelled',
}

/** Explains why the last change of a stack failed, and links to the failed task's log. */
function FailedChange({ stack: { history, id }, framework }) {
  const latest = history.at(-1)
  const { number, state } = latest.cause.automatic_rollback && !latest.state.failed ? history.at(-2) : latest
  const failure = state.rolled_back ?? state.failed?.[0]
  if (!failure) return
  const { service, reason, fault } = failure
  const [kind, detail] = variant(reason)
  return html`<p class="bad">Revision ${number} of ${id} failed, and was ${state.failed && 'not '}rolled back. ${service}: ${failureReasons[kind](detail)}.
    ${' '}${fault && html`<a class="within" href=${address(`tasks/${framework}/${encodeURIComponent(fault.task_id)}/log`)}>On ${fault.host}: ${fault.message}</a>`}</p>`
}

const tabs = { instances: 'Instances', logs: 'Logs', history: 'History', definition: 'Definition', why: 'Why pending' }

export default function App({ path: [, id, tab = 'instances'] }) {
  // Unlike Marathon's fields, the row does not count instances on disconnected agents as running.
  const { reply: view, error: viewError } = useService(`/views/apps?filter=${encodeURIComponent(`id:=${id}`)}`)
  const row = view?.rows[0]
  const { reply, error = viewError } = useService(row && pathOf({ id }))
  const conditions = useConditions(`workload:"=app:${id}"`)
  const { reply: stack } = useService(reply && `/v1/stacks${id}`)
  const { reply: queue } = useService('/queue')
  const framework = useDocument('/services/v2/info')?.frameworkId
  useKey('l', () => { location.hash = openApp({ id }, 'logs') })
  useKey('w', () => { location.hash = openApp({ id }, 'why') })
  const app = reply?.app
  const isMissing = view && !row || error?.status === 404
  if (!app || !row) return html`<${Page} title=${id} command="mesos ps">${(isMissing || error) && html`<${Empty} title=${isMissing ? 'No such app.' : 'The service scheduler is not responding.'}>${error?.message ?? 'It may have been removed, or belong to another team.'} <a class="within" href="#/apps">All apps</a><//>`}<//>`
  const item = queue?.queue.find(it => it.app.id === id)
  const isDeploying = app.deployments.length > 0
  const ports = (app.portDefinitions ?? app.container?.portMappings ?? []).map(it => `${it.name ? `${it.name}: ` : ''}${it.servicePort ?? it.port}`)
  const filter = ownerFilter(id)
  const shown = { instances: Instances, logs: OwnerLog, history: History, why: Why }[tab]
  const commands = { history: `mesos show ${quoted(id)}`, why: `mesos why ${quoted(id)}`, logs: `mesos logs -f ${quoted(id)}`, instances: `mesos show ${quoted(id)}` }
  return html`<${Page} title=${id} note=${html`<${State} of=${row.state} />`} keys=${[['l', 'logs'], ['w', 'why pending']]} actions=${html`<${AppActions} app=${app} row=${row} status=${stack?.services[id]} />`} command=${commands[tab] ?? commands.instances}>
    <${Problems} rows=${conditions} isOwnPage />

    ${stack && html`<${FailedChange} stack=${stack} framework=${framework} />`}
    <${Tabs} label="App tabs" at=${tabs[tab]} of=${Object.entries(tabs).map(([to, name]) => [name, openApp({ id }, to !== 'instances' && to)])} />
    ${tab === 'instances' && html`<${Facts} of=${[
      ['Running', `${number(row.running)} of ${number(row.instances)}`], ['Healthy', row.healthy !== undefined && number(row.healthy)], ['Deployment', isDeploying && html`<a href="#/deployments">in progress</a>`],
      ['Image', app.container?.docker?.image], ['Command', app.cmd ?? app.args?.join(' ')], ['CPUs', number(row.cpus)], ['Mem, MB', number(row.mem)], ['Service ports', ports.join(', ')],
      ['Schedule', row.schedule?.cron], ['Next run', row.schedule?.next_run_at && day(at(row.schedule.next_run_at))],
      ['Runs', row.schedule && `${number(row.schedule.n_successes)} succeeded, ${number(row.schedule.n_failures)} failed`],
      ['Published ports', app.extensions?.network?.ports?.map(it => it.published).join(', ')],
      ['Changed', html`<${Age} at=${row.since} /> ago`], ...Object.entries(app.labels ?? {}),
      ['See', html`<${OwnerLinks} filter=${filter} />`],
    ]} />`}
    ${tab === 'definition' ? html`<pre class="text">${JSON.stringify(definition(app), null, 2)}</pre>` : shown && html`<${shown} app=${app} tasks=${app.tasks} stack=${stack} row=${row} item=${item} framework=${framework} filter=${filter} />`}
  <//>`
}
