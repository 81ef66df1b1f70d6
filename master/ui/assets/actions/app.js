// Actions on an app, each with a preview of its effects.

import { useDocument } from '../live.js'
import { html, quoted } from '../parts.js'
import { request, definition, differences, useCanDeploy, useService, useTeam, volumesOf } from '../services.js'
import { listed, plural } from '../words.js'
import { Change } from './change.js'

const shown = value => value === undefined ? '–' : typeof value === 'string' ? value : JSON.stringify(value)

/** Lists the changed fields and their effect on the instances. */
function Differences({ old, now }) {
  const all = differences(old, now)
  const replaces = all.some(([path]) => path !== 'instances' && !path.startsWith('extensions.update'))
  const more = now.instances - old.instances
  return html`<ul class="effects">
    ${all.length === 0 && html`<li>No changes.</li>`}
    ${all.map(([path, before, after]) => html`<li><b>${path}</b>: ${shown(before)} → ${shown(after)}</li>`)}
    ${replaces && old.instances > 0 && html`<li>${plural(old.instances, 'instance')} will be replaced in a rolling update.</li>`}
    ${!replaces && more > 0 && html`<li>${plural(more, 'more instance')} will start.</li>`}
    ${!replaces && more < 0 && html`<li>${plural(-more, 'instance')} will be stopped.</li>`}
  </ul>`
}

/** Warns about the persistent volumes that are deleted with these apps. Instances removed by scaling down still have volumes. */
const DataLoss = ({ services }) => services.filter(it => volumesOf(it).length > 0).map(it =>
  html`<p class="bad">The data in the persistent volumes of ${it.id} will be deleted: ${volumesOf(it).join(', ')} of each instance.</p>`)

/** Rolling back a deployment removes the apps that it created. */
function Created({ ids }) {
  const apps = useDocument('/services/v2/apps')?.apps ?? []
  return html`<p class="bad">The deployment created ${listed(ids)}, which will be removed.</p>
    <${DataLoss} services=${apps.filter(it => ids.includes(it.id))} />`
}

const parsed = text => { try { return JSON.parse(text) } catch { return undefined } }

function Preview({ old, text }) {
  const now = parsed(text)
  return now instanceof Object ? html`<${Differences} old=${old} now=${now} />` : html`<p class="bad">Not valid JSON yet.</p>`
}

/** Parses the user's input, and throws a readable error. */
function read(text) {
  try {
    return JSON.parse(text)
  } catch ({ message }) {
    throw new Error(`Invalid JSON: ${message}`)
  }
}

/** Applies a change, and offers to undo it. */
async function apply(change, message) {
  const { stacks } = await request('/v1/apply', 'POST', { change })
  const [stack, { base, revision }] = Object.entries(stacks)[0]
  const run = async () => {
    await request('/v1/apply', 'POST', { change: { rollback: { stack, revision: base } }, if_revisions: { [stack]: revision } })
    return `Rolling back ${stack}.`
  }
  return change.remove || change.restart || base === revision ? message : [message, { name: 'Roll back', run }]
}

/** The server's plan for a change. */
function Plan({ change }) {
  const { reply, error } = useService('/v1/apply', { change, dry_run: true })
  if (error) return html`<p class="bad">${error.message}</p>`
  const services = Object.values(reply?.stacks ?? {}).flatMap(it => Object.entries(it.services)).filter(([, it]) => it.action !== 'unchanged')
  return reply && html`<ul class="effects">
    ${services.length === 0 && html`<li>No changes.</li>`}
    ${services.map(([id, it]) => html`<li><b>${id}</b>: ${it.summary}<ul>${it.details.map(line => html`<li>${line}</li>`)}</ul></li>`)}
  </ul>
  ${reply.warnings.map(it => html`<p class="bad">${it}</p>`)}`
}

export function AppActions({ app, row, status }) {
  if (!useCanDeploy()) return
  const { id } = app
  const old = definition(app)
  const name = quoted(id)
  const post = (action, message) => async () => {
    await request(`/v1/${action}${id}`, 'POST')
    return message
  }
  return html`<div class="actions end">
    ${status?.phase === 'canary' && html`<${Change} button="Promote" title="Promote ${id}?" run=${post('promote', `Promoted ${id}.`)} command=${() => `mesos promote ${name}`}
      describe=${() => `${plural(status.outdated, 'old instance')} will be replaced in a rolling update.`} />`}
    ${row.schedule?.next_run_at && !row.schedule.is_active && html`<${Change} button="Run now" title="Run ${id} now?" run=${post('run', `A run of ${id} is starting.`)} command=${() => `mesos run ${name}`} describe=${() => 'Its schedule does not change.'} />`}
    <${Change} button="Scale" title="Scale ${id}" fields=${[{ name: 'instances', label: 'Instances', type: 'number', value: String(app.instances), required: true }]}
      run=${({ instances }) => apply({ scale: { [id]: Number(instances) } }, `Scaling ${id}.`)} command=${({ instances }) => `mesos scale ${name} ${instances}`}
      preview=${({ instances }) => instances >= 0 && instances !== '' && html`<${Differences} old=${old} now=${{ ...old, instances: Number(instances) }} />`} />
    <${Change} button="Change" does="Deploy" title="Change ${id}" fields=${[{ name: 'text', label: 'Definition', type: 'area', value: JSON.stringify(old, null, 2) }]}
      run=${({ text }) => apply({ import: { apps: [{ ...read(text), id }] } }, `Deploying ${id}.`)} command=${() => `mesos deploy ${quoted(`${id.slice(1).replaceAll('/', '-')}.json`)}`}
      preview=${({ text }) => html`<${Preview} old=${old} text=${text} />`} />
    ${app.instances > 0 && html`<${Change} button="Restart" title="Restart ${id}?" run=${() => apply({ restart: [id] }, `${id} is restarting.`)} command=${() => `mesos restart ${name}`}
      preview=${() => html`<${Plan} change=${{ restart: [id] }} />`} />`}
    <${Change} isFinal button="Remove" title="Remove ${id}?" confirmText=${id} run=${() => apply({ remove: [id] }, `Removing ${id}.`)} command=${() => `mesos rm ${name}`}
      describe=${() => `${plural(row.running, 'instance')} will be stopped.`} warning=${() => html`<${DataLoss} services=${[app]} />`} />
  </div>`
}

/** Makes an earlier revision of a stack its next revision. */
export const Rollback = ({ stack, revision }) => {
  const change = { rollback: { stack, revision } }
  return useCanDeploy() && html`<${Change} plain button="Roll back" title="Roll back ${stack} to revision ${revision}?" run=${() => apply(change, `Rolling back ${stack}.`)}
    command=${() => `mesos rollback ${quoted(stack)} ${revision}`} preview=${() => html`<${Plan} change=${change} />`} />`
}

const example = { cmd: 'exec python3 -m http.server $PORT0', instances: 1, cpus: 0.1, mem: 64, extensions: { update: { onFailure: 'rollback' } } }

export function RunApp() {
  const may = useCanDeploy()
  const team = useTeam()
  const scheduler = useDocument('/services/v2/info')
  return may && scheduler && !scheduler.error && html`<${Change} button="Run an app" does="Run" title="Run an app" fields=${[{ name: 'text', label: 'Definition', type: 'area', value: JSON.stringify({ id: team ? `/${team}/web` : 'web', ...example }, null, 2) }]}
    run=${async ({ text }) => `${(await request('/apps', 'POST', read(text))).id} is starting.`} command=${() => 'mesos deploy web.json'}
    describe=${() => 'The app is kept running: instances that exit are replaced.'} />`
}

/** Rolls back or stops a deployment. */
export const DeploymentActions = ({ deployment }) => {
  const { id, steps } = deployment
  const apps = listed(deployment.affectedApps)
  const created = steps.flatMap(step => step.actions).filter(({ action }) => action.startsWith('Start')).map(({ app }) => app)
  const cancel = async isForced => {
    await request(`/deployments/${id}?force=${isForced}`, 'DELETE')
    return isForced ? `Stopped deploying ${apps}.` : `Rolling back ${apps}.`
  }
  return useCanDeploy() && html`<${Change} plain button="Roll back" title="Roll back this deployment?" run=${() => cancel(false)} describe=${() => `${apps} will be restored to the state before this deployment.`}
      warning=${() => created.length > 0 && html`<${Created} ids=${created} />`} confirmText=${created.length > 1 ? plural(created.length, 'app') : created[0]} />
    <${Change} plain button="Stop" title="Stop this deployment?" run=${() => cancel(true)} describe=${() => `${apps} will not be rolled back: old and new instances may run side by side.`} />`
}
