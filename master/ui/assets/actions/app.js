// Actions on an app, each with a preview of its effects.

import { useDocument } from '../live.js'
import { html, quoted } from '../parts.js'
import { request, definition, differences, pathOf, useCanDeploy, useTeam, volumesOf } from '../services.js'
import { listed, plural } from '../words.js'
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

/** Replaces the definition of an app, and offers a rollback. */
async function replace(id, old, now, force = false, isRollback = false) {
  const path = `${pathOf(old)}?partialUpdate=false&`
  await request(`${path}force=${force}&rollback=${isRollback}`, 'PUT', now)
  const run = async () => {
    await request(`${path}force=true&rollback=true`, 'PUT', old)
    return `Rolling back ${id}.`
  }
  return [`Deploying ${id}.`, { name: 'Roll back', run }]
}

export function AppActions({ app, row, rollout, isDeploying }) {
  if (!useCanDeploy()) return
  const { id } = app
  const old = definition(app)
  const name = quoted(id)
  // An app that cannot start never completes its deployment, so its correction must override that.
  const override = isDeploying ? [{ name: 'force', label: 'Override the deployment in progress', type: 'checkbox', value: false }] : []
  const forced = force => force ? ' --force' : ''
  const restart = async ({ force = false }) => {
    await request(`${pathOf(app, 'restart')}?force=${force}`, 'POST')
    return `${id} is restarting.`
  }
  const promote = async () => {
    await request(`/rollouts${id}/promote`, 'POST')
    return `Promoted ${id}.`
  }
  const start = async () => {
    await request(`/rollouts${id}/run`, 'POST')
    return `A run of ${id} is starting.`
  }
  const remove = async ({ force = false }) => {
    await request(`${pathOf(app)}?force=${force}`, 'DELETE')
    return `Removing ${id}.`
  }
  return html`<div class="actions end">
    ${['awaiting-promotion', 'paused'].includes(rollout?.state) && html`<${Change} button="Promote" title="Promote ${id}?" run=${promote} command=${() => `mesos apps promote ${name}`}
      describe=${() => `${plural(rollout.outdated, 'old instance')} will be replaced in a rolling update.`} />`}
    ${row.schedule?.next_run_at && !row.schedule.is_active && html`<${Change} button="Run now" title="Run ${id} now?" run=${start} command=${() => `mesos jobs run ${name}`} describe=${() => 'Its schedule does not change.'} />`}
    ${!row.blocked_by && html`<${Change} button="Scale" title="Scale ${id}" fields=${[{ name: 'instances', label: 'Instances', type: 'number', value: String(app.instances), required: true }, ...override]}
      run=${({ instances, force }) => replace(id, old, { ...old, instances: Number(instances) }, force)} command=${({ instances, force }) => `mesos apps scale ${name} ${instances}${forced(force)}`}
      preview=${({ instances }) => instances >= 0 && instances !== '' && html`<${Differences} old=${old} now=${{ ...old, instances: Number(instances) }} />`} />`}
    <${Change} button="Change" does="Deploy" title="Change ${id}" fields=${[{ name: 'text', label: 'Definition', type: 'area', value: JSON.stringify(old, null, 2) }, ...override]}
      run=${({ text, force }) => replace(id, old, read(text), force)} command=${({ force }) => `mesos deploy ${quoted(`${id.slice(1).replaceAll('/', '-')}.json`)}${forced(force)}`}
      preview=${({ text }) => html`<${Preview} old=${old} text=${text} />`} />
    ${app.instances > 0 && !row.blocked_by && html`<${Change} button="Restart" title="Restart ${id}?" fields=${override} run=${restart} command=${({ force }) => `mesos apps restart ${name}${forced(force)}`}
      describe=${() => `${plural(app.instances, 'new instance')} will replace the current instances in a rolling restart.`} />`}
    <${Change} isFinal button="Remove" title="Remove ${id}?" fields=${override} confirmText=${id} run=${remove} command=${({ force }) => `mesos apps remove ${name}${forced(force)}`}
      describe=${() => `${plural(row.running, 'instance')} will be stopped, and the version history will be deleted.`} warning=${() => html`<${DataLoss} services=${[app]} />`} />
  </div>`
}

/** Rolls an app back to an earlier version. */
export const Rollback = ({ app, version }) => {
  const old = definition(app)
  const now = definition(version)
  return useCanDeploy() && html`<${Change} plain button="Roll back" title="Roll back ${app.id}?" run=${() => replace(app.id, old, now, true, true)}
    command=${() => `mesos apps rollback ${quoted(app.id)} ${version.version}`} preview=${() => html`<${Differences} old=${old} now=${now} />`} />`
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
