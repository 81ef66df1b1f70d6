// Actions on an app, each with a preview of its effects.

import { useDocument } from '../live.js'
import { html, quoted } from '../parts.js'
import { request, definition, differences, pathOf, useCanDeploy, volumesOf } from '../services.js'
import { number, plural } from '../words.js'
import { Change } from './change.js'

const shown = value => value === undefined ? '–' : typeof value === 'string' ? value : JSON.stringify(value)

/** Lists the changed fields and their effect on the instances. */
export function Differences({ old, now }) {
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

/** Warns about the persistent volumes that are deleted with these apps and pods. Instances removed by scaling down still have volumes. */
const DataLoss = ({ services }) => services.filter(it => volumesOf(it).length > 0).map(it =>
  html`<p class="bad">The data in the persistent volumes of ${it.id} will be deleted: ${volumesOf(it).join(', ')} of each instance.</p>`)

/** Rolling back a deployment removes the apps and pods that it created. */
function Created({ steps }) {
  const apps = useDocument('/services/v2/apps')?.apps ?? []
  const pods = useDocument('/services/v2/pods')
  const ids = steps.flatMap(step => step.actions).filter(({ action }) => action.startsWith('Start')).map(({ app, pod }) => app ?? pod)
  return ids.length > 0 && html`<p>The deployment created ${ids.join(', ')}, which will be removed.</p>
    <${DataLoss} services=${[...apps, ...Array.isArray(pods) ? pods : []].filter(it => ids.includes(it.id))} />`
}

const parsed = text => { try { return JSON.parse(text) } catch { return undefined } }

function Preview({ old, text }) {
  const now = parsed(text)
  return now ? html`<${Differences} old=${old} now=${now} />` : html`<p class="bad">Not valid JSON yet.</p>`
}

/** Parses the user's input, and throws a readable error. */
function read(text) {
  try {
    return JSON.parse(text)
  } catch ({ message }) {
    throw new Error(`Invalid JSON: ${message}`)
  }
}

/** Replaces an app's definition, and offers a rollback. */
async function replace(id, old, now, force = false) {
  await request(`${pathOf(id)}?partialUpdate=false&force=${force}`, 'PUT', now)
  const run = async () => {
    await request(`${pathOf(id)}?partialUpdate=false&force=true`, 'PUT', old)
    return `Rolling back ${id}.`
  }
  return [`Deploying ${id}.`, { name: 'Roll back', run }]
}

export function AppActions({ app, rollout }) {
  if (!useCanDeploy()) return
  const { id } = app
  const old = definition(app)
  const name = quoted(id)
  const restart = async () => {
    await request(`${pathOf(id)}/restart`, 'POST')
    return `${id} is restarting.`
  }
  const promote = async () => {
    await request(`/rollouts${id}/promote`, 'POST')
    return `Promoted ${id}.`
  }
  const remove = async () => {
    await request(pathOf(id), 'DELETE')
    return `Removing ${id}.`
  }
  return html`<div class="actions end">
    ${['awaiting-promotion', 'paused'].includes(rollout?.state) && html`<${Change} button="Promote" title="Promote ${id}?" run=${promote} command=${() => `mesos apps promote ${name}`}
      describe=${() => `${plural(rollout.outdated, 'old instance')} will be replaced in a rolling update.`} />`}
    <${Change} button="Scale" title="Scale ${id}" fields=${[{ name: 'instances', label: 'Instances', type: 'number', value: String(app.instances), required: true }]}
      run=${({ instances }) => replace(id, old, { ...old, instances: Number(instances) })} command=${({ instances }) => `mesos apps scale ${name} ${instances}`}
      preview=${({ instances }) => html`<${Differences} old=${old} now=${{ ...old, instances: Number(instances) }} />`} />
    <${Change} button="Change" does="Deploy" title="Change ${id}" fields=${[{ name: 'text', label: 'Definition', type: 'area', value: JSON.stringify(old, null, 2) }]}
      run=${({ text }) => replace(id, old, read(text))} command=${() => `mesos deploy ${quoted(`${id.slice(1).replaceAll('/', '-')}.json`)}`}
      preview=${({ text }) => html`<${Preview} old=${old} text=${text} />`} />
    ${app.instances > 0 && html`<${Change} button="Restart" title="Restart ${id}?" run=${restart} command=${() => `mesos apps restart ${name}`}
      describe=${() => `${plural(app.instances, 'new instance')} will replace the current instances in a rolling restart.`} />`}
    <${Change} isFinal button="Remove" title="Remove ${id}?" confirmText=${id} run=${remove} command=${() => `mesos apps remove ${name}`}
      describe=${() => `${plural(app.tasksRunning, 'instance')} will be stopped, and the app's version history will be deleted.`} warning=${() => html`<${DataLoss} services=${[app]} />`} />
  </div>`
}

/** Rolls an app back to an earlier version. */
export const Rollback = ({ app, version }) => {
  const old = definition(app)
  const now = definition(version)
  return useCanDeploy() && html`<${Change} plain button="Roll back" title="Roll back ${app.id}?" run=${() => replace(app.id, old, now, true)}
    command=${() => `mesos apps rollback ${quoted(app.id)} ${version.version}`} preview=${() => html`<${Differences} old=${old} now=${now} />`} />`
}

const example = { id: 'web', cmd: 'exec python3 -m http.server $PORT0', instances: 1, cpus: 0.1, mem: 64, extensions: { update: { onFailure: 'rollback' } } }

export function RunApp() {
  const may = useCanDeploy()
  const scheduler = useDocument('/services/v2/info')
  return may && scheduler && !scheduler.error && html`<${Change} button="Run an app" does="Run" title="Run an app" fields=${[{ name: 'text', label: 'Definition', type: 'area', value: JSON.stringify(example, null, 2) }]}
    run=${async ({ text }) => `${(await request('/apps', 'POST', read(text))).id} is starting.`} command=${() => 'mesos deploy web.json'}
    describe=${() => 'The app is kept running: instances that exit are replaced.'} />`
}

/** Rolls back or stops a deployment. */
export const DeploymentActions = ({ deployment: { id, affectedApps, steps } }) => {
  const apps = affectedApps.length > 3 ? `${affectedApps.slice(0, 3).join(', ')} and ${number(affectedApps.length - 3)} more` : affectedApps.join(', ')
  const cancel = async isForced => {
    await request(`/deployments/${id}?force=${isForced}`, 'DELETE')
    return isForced ? `Stopped deploying ${apps}.` : `Rolling back ${apps}.`
  }
  return useCanDeploy() && html`<${Change} plain button="Roll back" title="Roll back this deployment?" run=${() => cancel(false)} describe=${() => `${apps} will be restored to the state before this deployment.`}
      warning=${() => html`<${Created} steps=${steps} />`}
      command=${() => affectedApps.map(app => `mesos apps rollback ${quoted(app)}`).join(' && ')} />
    <${Change} plain button="Stop" title="Stop this deployment?" run=${() => cancel(true)} describe=${() => `${apps} will not be rolled back: old and new instances may run side by side.`} />`
}
