// The page of a service: its instances, usage, log and spec, and the revisions of its stack.

import { ServiceActions, useCanDeploy } from '../actions/service.js'
import { at, pathOf } from '../api.js'
import { useApi } from '../live.js'
import { Age, Empty, Facts, OwnerLinks, Page, State, Tabs, TimeLeft, address, html, ownerFilter, quoted, useAddress, useKey } from '../parts.js'
import { Problems, useConditions } from '../problems.js'
import { day, number, plural } from '../words.js'
import { Logs, logsCommand } from '../work/logs.js'
import { Endpoints, FailedChange, Revisions, absent, endpointsOf, nameOf, openService, openStack, useSpecs, whyNoSpecs } from '../work/stack.js'
import { Usage } from '../work/usage.js'

const INSTANCES_MAX = 100

const openTask = id => address('sandbox', { filter: `id:"=${id}"`, tab: 'log' })

function Instances({ detail: { service, instances, next_launch_at } }) {
  const why = service.state === 'scheduled' ? 'It waits for its next run.' : service.instances === 0 ? 'Scale it up to start instances.'
    : next_launch_at && html`The next one starts in <${TimeLeft} until=${at(next_launch_at)} />.`
  if (instances.length === 0) return html`<${Empty} title="No instances are running.">${why}<//>`
  const isWell = it => it.state === 'running'
  const shown = instances.toSorted((one, other) => isWell(one) - isWell(other)).slice(0, INSTANCES_MAX)
  return html`<div class="scroll"><table>
    <thead><tr><th scope="col">Instance</th><th scope="col">State</th><th scope="col">Address</th><th scope="col" class="n wide">Duration</th><th scope="col" class="wide">Version</th><td class="rest wide"></td></tr></thead>
    <tbody>${shown.map(it => html`<tr key=${it.task_id}>
      <th scope="row"><a href=${openTask(it.task_id)}>${it.name}</a></th><td><${State} of=${it.state} /></td>
      <td class="says">${it.host}${it.ports.length > 0 && `:${it.ports.join(', ')}`}</td><td class="n wide"><${Age} at=${at(it.since)} /></td>
      <td class="wide muted">${it.is_current ? 'current' : 'old'}</td><td class="rest wide"></td></tr>`)}</tbody>
  </table></div>
  ${shown.length < instances.length && html`<p><a href=${address('tasks', { filter: ownerFilter(service.id) })}>Show all ${plural(instances.length, 'instance')}</a></p>`}`
}

function Status({ detail, stack, of }) {
  const { service: row, last_failure: failure } = detail
  const status = stack.services[row.id]
  return html`<${Facts} of=${[
    ['Stack', html`<a class="within" href=${openStack(stack.id)}>${stack.id}</a>`],
    ['Running', `${number(row.running)} of ${number(row.instances)}`], ['Healthy', row.healthy !== undefined && number(row.healthy)],
    ['Endpoints', status && endpointsOf(status).length > 0 && html`<${Endpoints} of=${status} />`], ['Depends on', status?.needs.map(nameOf).join(', ')], ['Image or command', row.runs], ['Pulling', row.pull_progress],
    ['CPUs', number(row.cpus)], ['Mem, MB', number(row.mem)], ['Secrets', row.secrets?.join(', ')],
    ['Schedule', row.schedule?.cron], ['Time zone', row.schedule?.time_zone], ['Next run', row.schedule?.next_run_at && day(at(row.schedule.next_run_at))],
    ['Runs', row.schedule && `${number(row.schedule.n_successes)} succeeded, ${number(row.schedule.n_failures)} failed`],
    ['Changed', html`<${Age} at=${row.since} /> ago`], ['See', html`<${OwnerLinks} filter=${ownerFilter(row.id)} />`],
    ['Last failure', failure && html`<${Age} at=${at(failure.at)} /> ago on ${failure.host}: ${failure.message}`],
  ]} />
    <${Instances} detail=${detail} /><${Usage} of=${of} nameOf=${nameOf} isRunning=${() => row.running > 0} />`
}

function Spec({ detail, stack }) {
  const { reply, error } = useSpecs(stack)
  if (error && !reply) return html`<${Empty} title="The spec cannot be shown.">${whyNoSpecs(error)}<//>`
  return reply && html`<pre class="text" tabindex="0">${JSON.stringify(reply.services[detail.service.id], null, 2)}</pre>`
}

const tabs = { instances: ['Instances', Status], logs: ['Logs', Logs], spec: ['Spec', Spec], revisions: ['Revisions', Revisions] }

export default function Service({ path: [, id, tab] }) {
  const { parameters } = useAddress()
  const { reply: detail, error } = useApi(pathOf('services', id), { showsError: true })
  const { reply: stack, error: stackError } = useApi(detail && pathOf('stacks', detail.service.stack), { showsError: true })
  const canDeploy = useCanDeploy(id)
  const { reply: specs } = useSpecs(canDeploy && stack)
  const conditions = useConditions(`service:"=${id}"`)
  useKey('l', () => { location.hash = openService(id, 'logs') })
  if (!detail || !stack) return absent(id, 'service', error ?? stackError)
  const [name, Shown] = Object.hasOwn(tabs, tab) ? tabs[tab] : tabs.instances
  return html`<${Page} title=${id} note=${html`<${State} of=${detail.service.state} />`} keys=${[['l', 'logs']]}
      actions=${canDeploy && html`<${ServiceActions} row=${detail.service} spec=${specs?.services[id]} status=${stack.services[id]} />`} command=${tab === 'logs' ? logsCommand(id, parameters) : `mesos show ${quoted(id)}`}>
    <${Problems} rows=${conditions} isOwnPage />
    <${FailedChange} stack=${stack} />
    <${Tabs} label="Service tabs" at=${name} of=${Object.entries(tabs).map(([to, [name]]) => [name, openService(id, to !== 'instances' && to)])} />
    <${Shown} detail=${detail} stack=${stack} of=${{ service: id }} />
  <//>`
}
