// The page of an app: instances, versions, definition, and why instances are pending.

import { useDocument } from '../live.js'
import { Age, Empty, Facts, LogLink, OwnerLinks, Page, State, Tabs, address, html, ownerFilter, quoted, useKey, useNow } from '../parts.js'
import { AppActions, Rollback } from '../actions/app.js'
import { Problems, useConditions } from '../problems.js'
import { at, definition, differences, pathOf, useService } from '../services.js'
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

/** One row of the version history. Fetches the version when it is first rendered. */
function Version({ app, version, rollout }) {
  const document = useDocument(`/services/v2${pathOf(app, `versions/${version}`)}`)
  const isNow = version === app.version
  const verdict = rollout?.healthyVersions.includes(version) ? 'healthy' : rollout?.failure?.version === version && 'failed'
  const fields = document && differences(definition(document), definition(app)).map(([path]) => path)
  return html`<tr><th scope="row">${day(at(version))}</th><td>${isNow ? 'current' : html`<${Age} at=${at(version)} /> ago`}</td><td class="wide">${verdict}</td>
    <td class="n wide">${document && plural(document.instances, 'instance')}</td><td class="rest wide muted">${!isNow && fields && (fields.join(', ') || 'nothing')}</td>
    <td class="n">${document && !isNow && html`<${Rollback} app=${app} version=${document} />`}</td></tr>`
}

function Versions({ app, rollout }) {
  const { reply } = useService(pathOf(app, 'versions'))
  return reply && html`<div class="scroll"><table>
    <thead><tr><th scope="col">Version</th><td></td><th scope="col" class="wide">Result</th><th scope="col" class="n wide">Scale</th><th scope="col" class="wide">Changed since</th><td></td></tr></thead>
    <tbody>${reply.versions.map(version => html`<${Version} key=${version} app=${app} version=${version} rollout=${rollout} />`)}</tbody></table></div>`
}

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
  exited: 'An instance exited, and its restart policy allows no restart.',
  'crash-loop': 'New instances kept failing.', deadline: 'An instance did not become healthy before the deadline.',
  unplaced: 'No agent had room for an instance before the deadline.', 'earlier-step': 'An earlier step of the deployment failed.',
}
const failureOutcomes = {
  'rolled-back': 'The app was rolled back.', 'rollback-failed': 'The rollback failed too.', paused: 'The upgrade is paused.',
  'rollback-refused': 'The upgrade is paused, because the last healthy version cannot be restored.', retrying: 'The scheduler keeps trying.',
}

/** Explains why the latest change failed, and links to the failed task's log. */
const FailedChange = ({ failure: { reason, outcome, fault }, framework }) => html`<p class="bad">The last change failed. ${failureReasons[reason]} ${(reason !== 'exited' || outcome !== 'retrying') && failureOutcomes[outcome]}
  ${' '}${fault && html`<a class="within" href=${address(`tasks/${framework}/${encodeURIComponent(fault.taskId)}/log`)}>On ${fault.host}: ${fault.message}</a>`}</p>`

const tabs = { instances: 'Instances', logs: 'Logs', versions: 'Versions', definition: 'Definition', why: 'Why pending' }

export default function App({ path: [, id, tab = 'instances'] }) {
  // Unlike Marathon's fields, the row does not count instances on disconnected agents as running.
  const { reply: view, error: viewError } = useService(`/views/apps?filter=${encodeURIComponent(`id:=${id}`)}`)
  const row = view?.rows[0]
  const { reply, error = viewError } = useService(row && pathOf({ id }))
  const conditions = useConditions(`workload:"=app:${id}"`)
  const { reply: rollout } = useService(reply && `/rollouts${id}`)
  const { reply: queue } = useService('/queue')
  const framework = useDocument('/services/v2/info')?.frameworkId
  useKey('l', () => { location.hash = openApp({ id }, 'logs') })
  useKey('w', () => { location.hash = openApp({ id }, 'why') })
  const app = reply?.app
  const isMissing = view && !row || error?.status === 404
  if (!app || !row) return html`<${Page} title=${id} command="mesos apps">${(isMissing || error) && html`<${Empty} title=${isMissing ? 'No such app.' : 'The service scheduler is not responding.'}>${error?.message ?? 'It may have been removed, or belong to another team.'} <a class="within" href="#/apps">All apps</a><//>`}<//>`
  const item = queue?.queue.find(it => it.app.id === id)
  const isDeploying = app.deployments.length > 0
  const ports = (app.portDefinitions ?? app.container?.portMappings ?? []).map(it => `${it.name ? `${it.name}: ` : ''}${it.servicePort ?? it.port}`)
  const filter = ownerFilter(id)
  const shown = { instances: Instances, logs: OwnerLog, versions: Versions, why: Why }[tab]
  const commands = { why: `mesos why ${filter}`, logs: `mesos logs -f ${filter}`, instances: `mesos apps show ${quoted(id)}` }
  return html`<${Page} title=${id} note=${html`<${State} of=${row.state} />`} keys=${[['l', 'logs'], ['w', 'why pending']]} actions=${html`<${AppActions} app=${app} row=${row} rollout=${rollout} isDeploying=${isDeploying} />`} command=${commands[tab] ?? commands.instances}>
    <${Problems} rows=${conditions} isOwnPage />

    ${rollout?.failure && html`<${FailedChange} failure=${rollout.failure} framework=${framework} />`}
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
    ${tab === 'definition' ? html`<pre class="text">${JSON.stringify(definition(app), null, 2)}</pre>` : shown && html`<${shown} app=${app} tasks=${app.tasks} rollout=${rollout} row=${row} item=${item} framework=${framework} filter=${filter} />`}
  <//>`
}
