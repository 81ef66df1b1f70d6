// One app: its instances, its definition and earlier versions, and why it waits.

import { useDocument } from '../live.js'
import { Age, Empty, Facts, Page, State, Tabs, address, html, quoted, useKey, useNow } from '../parts.js'
import { AppActions, Rollback } from '../actions/app.js'
import { at, definition, differences, pathOf, useService } from '../services.js'
import { day, number, plural, span } from '../words.js'
import { openApp } from './apps.js'

const lower = state => state.replace('TASK_', '').toLowerCase()
const healthOf = task => task.healthCheckResults?.[0]?.alive

function Instances({ app, framework }) {
  if (app.tasks.length === 0) return html`<${Empty} title="No instance runs.">${app.instances > 0 ? html`<a href=${`${openApp(app)}/why`}>Why?</a>` : 'It is suspended: scale it to start some.'}<//>`
  const newest = app.versionInfo?.lastConfigChangeAt ?? app.version
  const task = it => address(`tasks/${framework}/${encodeURIComponent(it.id)}`)
  return html`<div class="scroll"><table>
    <thead><tr><th scope="col">Instance</th><th scope="col">State</th><th scope="col">Address</th><th scope="col" class="n">For</th><th scope="col" class="wide">Version</th><td class="rest wide"></td><td></td></tr></thead>
    <tbody>${app.tasks.map(it => html`<tr key=${it.id}>
      <th scope="row"><a href=${task(it)}>${it.id.split('.instance-')[1]?.slice(0, 8) ?? it.id}</a></th>
      <td><${State} of=${healthOf(it) === false ? 'unhealthy' : lower(it.state)} /></td>
      <td>${it.host}${it.ports?.length > 0 && `:${it.ports.join(', ')}`}</td>
      <td class="n"><${Age} at=${at(it.startedAt ?? it.stagedAt)} /></td>
      <td class="wide muted">${it.version < newest ? 'old' : 'current'}</td><td class="rest wide"></td>
      <td class="n"><a class="plain icon i-log" aria-label="Log of ${it.id}" href=${`${task(it)}/log`}></a></td></tr>`)}</tbody>
  </table></div>`
}

/** Each version, read when it is first shown. */
function Version({ app, version }) {
  const document = useDocument(`/services/v2${pathOf(app.id)}/versions/${version}`)
  const isNow = version === app.version
  const fields = document && differences(definition(document), definition(app)).map(([path]) => path)
  return html`<tr><th scope="row">${day(at(version))}</th><td>${isNow ? 'current' : html`<${Age} at=${at(version)} /> ago`}</td>
    <td class="n wide">${document && plural(document.instances, 'instance')}</td><td class="rest wide muted">${!isNow && fields && (fields.join(', ') || 'nothing')}</td>
    <td class="n">${document && !isNow && html`<${Rollback} app=${app} version=${document} />`}</td></tr>`
}

function Versions({ app }) {
  const { said } = useService(`${pathOf(app.id)}/versions`)
  return said && html`<div class="scroll"><table>
    <thead><tr><th scope="col">Version of</th><td></td><th scope="col" class="n wide">Wanted</th><th scope="col" class="wide">Differs now in</th><td></td></tr></thead>
    <tbody>${said.versions.map(version => html`<${Version} key=${version} app=${app} version=${version} />`)}</tbody></table></div>`
}

const reasons = {
  UnfulfilledRole: 'Their resources are for other roles', UnfulfilledConstraint: 'Its constraints exclude them', NoCorrespondingReservationFound: 'Their resources are for other roles',
  AgentMaintenance: 'They will be away for maintenance', InsufficientCpus: 'Too little cpus', InsufficientMemory: 'Too little memory', InsufficientDisk: 'Too little disk',
  InsufficientGpus: 'Too few gpus', InsufficientPorts: 'No port is left that it may use', DeclinedScarceResources: 'They are kept for apps that need gpus',
}

/** The reasons of the scheduler, and then those of the allocator. */
function Why({ app, item, framework }) {
  const now = useNow()
  const offers = useDocument(framework && item?.delay.overdue && `/views/why?of=${framework}`, now)
  const failure = app.lastTaskFailure
  const failed = failure && html`<p>One has failed <${Age} at=${at(failure.timestamp)} /> ago on ${failure.host}: ${failure.message || lower(failure.state)}</p>`
  if (!item) return html`<${Empty} title=${app.tasksRunning >= app.instances ? 'It does not wait.' : 'Its instances are starting.'}>${number(app.tasksRunning)} of ${number(app.instances)} are running.<//>${failed}`
  const missing = plural(item.count, 'instance')
  if (!item.delay.overdue) return html`<section><h2>${missing} will start in ${span(item.delay.timeLeftSeconds)}</h2>${failed}</section>`
  const declined = item.processedOffersSummary.rejectSummaryLastOffers.filter(it => it.declined > 0)
  return html`<section><h2>No offer fits ${missing}</h2>
      ${declined.length > 0 ? html`<div class="scroll"><table><thead><tr><th scope="col" class="n">Agents</th><th scope="col">Because</th><td class="rest wide"></td></tr></thead>
        <tbody>${declined.map(({ reason, declined }) => html`<tr><td class="n">${number(declined)}</td><th scope="row" class="says">${reasons[reason] ?? reason}</th><td class="rest wide"></td></tr>`)}</tbody></table></div>`
    : html`<p class="muted">No offer has come yet.</p>`}</section>
    ${offers?.answer && html`<section><h2>What it is offered</h2><p>${offers.answer} <a class="within" href=${address(`frameworks/${framework}/why`)}>All reasons</a></p></section>`}${failed}`
}

const tabs = { instances: 'Instances', versions: 'Versions', definition: 'Definition', why: 'Why it waits' }

export default function App({ path: [, id, tab = 'instances'] }) {
  const { said, error } = useService(pathOf(id))
  const { said: queue } = useService('/queue')
  const framework = useDocument('/services/v2/info')?.frameworkId
  useKey('w', () => { location.hash = `${openApp({ id })}/why` })
  const app = said?.app
  if (!app) return html`<${Page} title=${id} command="mesos apps">${error && html`<${Empty} title=${error.status === 404 ? 'No such app.' : 'The scheduler of services does not answer.'}>${error.message} <a class="within" href="#/apps">All apps</a><//>`}<//>`
  const item = queue?.queue.find(it => it.app.id === id)
  const hasChecks = app.healthChecks.length > 0
  const state = item ? item.delay.overdue ? 'waiting' : 'delayed' : app.deployments.length > 0 ? 'deploying' : app.instances === 0 ? 'suspended' : app.tasksUnhealthy > 0 ? 'unhealthy' : 'running'
  const ports = (app.portDefinitions ?? app.container?.portMappings ?? []).map(it => `${it.name ? `${it.name}: ` : ''}${it.servicePort ?? it.port}`)
  const shown = { instances: Instances, versions: Versions, why: Why }[tab]
  const commands = { why: `mesos why app:${id}`, instances: `mesos apps show ${quoted(id)}` }
  return html`<${Page} title=${id} note=${html`<${State} of=${state} />`} keys=${[['w', 'why it waits']]} actions=${html`<${AppActions} app=${app} />`} command=${commands[tab] ?? commands.instances}>
    <${Facts} of=${[
      ['Running', `${number(app.tasksRunning)} of ${number(app.instances)}`], ['Healthy', hasChecks && number(app.tasksHealthy)], ['Deployment', app.deployments.length > 0 && html`<a href="#/deployments">going on</a>`],
      ['Image', app.container?.docker?.image], ['Command', app.cmd ?? app.args?.join(' ')], ['Cpus', number(app.cpus)], ['Mem, MB', number(app.mem)], ['Ports for load balancers', ports.join(', ')],
      ['Changed', html`<${Age} at=${at(app.version)} /> ago`], ...Object.entries(app.labels),
    ]} />
    <${Tabs} label="Of this app" at=${tabs[tab]} of=${Object.entries(tabs).map(([to, name]) => [name, to === 'instances' ? openApp({ id }) : `${openApp({ id })}/${to}`])} />
    ${tab === 'definition' ? html`<pre class="text">${JSON.stringify(definition(app), null, 2)}</pre>` : shown && html`<${shown} app=${app} item=${item} framework=${framework} />`}
  <//>`
}
