// The page of a stack: its services, usage, log, source and revisions.

import { StackActions } from '../actions/service.js'
import { pathOf, query } from '../api.js'
import { useApi } from '../live.js'
import { Empty, LogLink, Page, State, Tabs, html, quoted, useAddress, useKey } from '../parts.js'
import { Problems, useConditions } from '../problems.js'
import { plural } from '../words.js'
import { Logs, logsCommand } from '../work/logs.js'
import { Endpoints, FailedChange, Revisions, Running, absent, nameOf, openService, openStack, useSpecs, whyNoSpecs } from '../work/stack.js'
import { Usage } from '../work/usage.js'

/** Sorts the IDs so that a service follows those that it depends on. */
function inStartOrder(services) {
  const [seen, order] = [new Set(), []]
  const visit = id => {
    if (!services[id] || seen.has(id)) return
    seen.add(id)
    services[id].needs.forEach(visit)
    order.push(id)
  }
  Object.keys(services).forEach(visit)
  return order
}

function Services({ stack: { id, services } }) {
  const rows = useApi(`/services/v1/services?${query({ filter: `stack:${id}`, rows: 1000 })}`).reply?.rows
  const service = row => html`<tr key=${row.id}><th scope="row"><a href=${openService(row.id)}>${nameOf(row.id)}</a></th><td><${State} of=${row.state} /></td>
    <td class="use wide"><${Running} ...${row} /></td>
    <td class="wide">${services[row.id].needs.map((need, n) => html`${n > 0 && ', '}<a class="within" href=${openService(need)}>${nameOf(need)}</a>`)}</td>
    <td class="says"><${Endpoints} of=${services[row.id]} /></td><td class="rest wide muted">${row.pull_progress ?? row.runs}</td>
    <td class="n"><${LogLink} to=${openService(row.id, 'logs')} of=${row.id} /></td></tr>`
  if (Object.keys(services).length === 0) return html`<${Empty} title="This stack has no services.">An earlier revision can bring them back.<//>`
  return rows && html`<div class="scroll"><table>
    <thead><tr><th scope="col">Service</th><th scope="col">State</th><th scope="col" class="wide">Running</th><th scope="col" class="wide">Depends on</th><th scope="col">Endpoints</th><th scope="col" class="wide">Runs</th><td></td></tr></thead>
    <tbody>${inStartOrder(services).flatMap(id => rows.filter(row => row.id === id)).map(service)}</tbody>
  </table></div><${Usage} of=${{ stack: id }} nameOf=${nameOf} isRunning=${id => rows.some(row => row.id === id && row.running > 0)} />`
}

function Source({ stack }) {
  const { reply, error } = useSpecs(stack)
  if (error && !reply) return html`<${Empty} title="The source cannot be shown.">${whyNoSpecs(error)}<//>`
  return reply && html`${!reply.source && html`<p class="muted">This revision is not from a Compose file. These are its specs.</p>`}
    <pre class="text" tabindex="0">${reply.source ?? JSON.stringify(reply.services, null, 2)}</pre>`
}

const tabs = { services: ['Services', Services], logs: ['Logs', Logs], source: ['Source', Source], revisions: ['Revisions', Revisions] }

export default function Stack({ path: [, id, tab] }) {
  const { parameters } = useAddress()
  const { reply: stack, error } = useApi(pathOf('stacks', id), { showsError: true })
  const conditions = useConditions('').filter(it => stack?.services[it.service])
  useKey('l', () => { location.hash = openStack(id, 'logs') })
  if (!stack) return absent(id, 'stack', error)
  const [name, Shown] = Object.hasOwn(tabs, tab) ? tabs[tab] : tabs.services
  return html`<${Page} title=${stack.id} note="${plural(Object.keys(stack.services).length, 'service')}, revision ${stack.history.at(-1).number}" keys=${[['l', 'logs']]}
      actions=${html`<${StackActions} stack=${stack} />`} command=${tab === 'logs' ? logsCommand(stack.id, parameters) : `mesos show ${quoted(stack.id)}`}>
    <${Problems} rows=${conditions} />
    <${FailedChange} stack=${stack} />
    <${Tabs} label="Stack tabs" at=${name} of=${Object.entries(tabs).map(([to, [name]]) => [name, openStack(id, to !== 'services' && to)])} />
    <${Shown} stack=${stack} of=${{ stack: stack.id }} />
  <//>`
}
