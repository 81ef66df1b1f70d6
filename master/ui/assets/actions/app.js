// What can be done to an app: each with what it changes.

import { useDocument } from '../live.js'
import { html, quoted } from '../parts.js'
import { ask, definition, differences, pathOf, useMayDeploy, volumesOf } from '../services.js'
import { number, plural } from '../words.js'
import { Change } from './change.js'

const shown = value => value === undefined ? '–' : typeof value === 'string' ? value : JSON.stringify(value)

/** The fields that differ, and what that does to the instances. */
export function Differences({ old, now }) {
  const all = differences(old, now)
  const replaces = all.some(([path]) => path !== 'instances')
  const more = now.instances - old.instances
  return html`<ul class="effects">
    ${all.length === 0 && html`<li>Nothing is different.</li>`}
    ${all.map(([path, before, after]) => html`<li><b>${path}</b>: ${shown(before)} → ${shown(after)}</li>`)}
    ${replaces && old.instances > 0 && html`<li>${plural(old.instances, 'instance')} will be replaced, step by step.</li>`}
    ${!replaces && more > 0 && html`<li>${plural(more, 'more instance')} will start.</li>`}
    ${!replaces && more < 0 && html`<li>${plural(-more, 'instance')} will end.</li>`}
  </ul>`
}

/** Names the data that is deleted with these apps and pods. Instances that were scaled away still have theirs. */
const DataLoss = ({ services }) => services.filter(it => volumesOf(it).length > 0).map(it =>
  html`<p class="bad">The data in the persistent volumes of ${it.id} is deleted: ${volumesOf(it).join(', ')} of each instance.</p>`)

/** Rolling a deployment back removes the apps and pods that it has created. */
function Created({ steps }) {
  const apps = useDocument('/services/v2/apps')?.apps ?? []
  const pods = useDocument('/services/v2/pods')
  const ids = steps.flatMap(step => step.actions).filter(({ action }) => action.startsWith('Start')).map(({ app, pod }) => app ?? pod)
  return ids.length > 0 && html`<p>It has created ${ids.join(', ')}, which will be removed.</p>
    <${DataLoss} services=${[...apps, ...Array.isArray(pods) ? pods : []].filter(it => ids.includes(it.id))} />`
}

const parsed = text => { try { return JSON.parse(text) } catch { return undefined } }

function Preview({ old, text }) {
  const now = parsed(text)
  return now ? html`<${Differences} old=${old} now=${now} />` : html`<p class="bad">This is not JSON yet.</p>`
}

/** Reads what somebody has typed. */
function read(text) {
  try {
    return JSON.parse(text)
  } catch ({ message }) {
    throw new Error(`This is not JSON: ${message}`)
  }
}

/** Replaces the definition of an app, and offers the way back. */
async function replace(id, old, now) {
  await ask(`${pathOf(id)}?partialUpdate=false`, 'PUT', now)
  const run = async () => {
    await ask(`${pathOf(id)}?partialUpdate=false&force=true`, 'PUT', old)
    return `${id} goes back to what it was.`
  }
  return [`${id} is changing.`, { name: 'Take back', run }]
}

export function AppActions({ app }) {
  if (!useMayDeploy()) return
  const { id } = app
  const old = definition(app)
  const name = quoted(id)
  const restart = async () => {
    await ask(`${pathOf(id)}/restart`, 'POST')
    return `${id} is restarting.`
  }
  const remove = async () => {
    await ask(pathOf(id), 'DELETE')
    return `${id} is ending.`
  }
  return html`<div class="actions end">
    <${Change} button="Scale" title="How many instances of ${id}?" fields=${[{ name: 'instances', label: 'Instances', type: 'number', value: String(app.instances), required: true }]}
      run=${({ instances }) => replace(id, old, { ...old, instances: Number(instances) })} command=${({ instances }) => `mesos apps scale ${name} ${instances}`}
      preview=${({ instances }) => html`<${Differences} old=${old} now=${{ ...old, instances: Number(instances) }} />`} />
    <${Change} button="Change" does="Deploy" title="Change ${id}" fields=${[{ name: 'text', label: 'Definition', type: 'area', value: JSON.stringify(old, null, 2) }]}
      run=${({ text }) => replace(id, old, read(text))} command=${() => `mesos deploy ${quoted(`${id.slice(1).replaceAll('/', '-')}.json`)}`}
      preview=${({ text }) => html`<${Preview} old=${old} text=${text} />`} />
    ${app.instances > 0 && html`<${Change} button="Restart" title="Restart ${id}?" run=${restart} command=${() => `mesos apps restart ${name}`}
      says=${() => `${plural(app.instances, 'new instance')} will take the place of the old ones, step by step.`} />`}
    <${Change} isFinal button="Remove" title="Remove ${id}?" kills=${id} run=${remove} command=${() => `mesos apps remove ${name}`}
      says=${() => `${plural(app.tasksRunning, 'instance')} will end, and its versions are forgotten.`} warns=${() => html`<${DataLoss} services=${[app]} />`} />
  </div>`
}

/** Goes back to an earlier version. */
export const Rollback = ({ app, version }) => {
  const old = definition(app)
  const now = definition(version)
  return useMayDeploy() && html`<${Change} plain button="Go back to it" title="Take ${app.id} back?" run=${() => replace(app.id, old, now)}
    command=${() => `mesos apps rollback ${quoted(app.id)} ${version.version}`} preview=${() => html`<${Differences} old=${old} now=${now} />`} />`
}

const first = { id: 'web', cmd: 'exec python3 -m http.server $PORT0', instances: 1, cpus: 0.1, mem: 64 }

export function RunApp() {
  const may = useMayDeploy()
  const scheduler = useDocument('/services/v2/info')
  return may && scheduler && !scheduler.error && html`<${Change} button="Run an app" does="Run" title="Run an app" fields=${[{ name: 'text', label: 'Definition', type: 'area', value: JSON.stringify(first, null, 2) }]}
    run=${async ({ text }) => `${(await ask('/apps', 'POST', read(text))).id} is starting.`} command=${() => 'mesos deploy web.json'}
    says=${() => 'It keeps running: instances that end are replaced.'} />`
}

/** Ends a deployment. */
export const GiveUp = ({ deployment: { id, affectedApps, steps } }) => {
  const apps = affectedApps.length > 3 ? `${affectedApps.slice(0, 3).join(', ')} and ${number(affectedApps.length - 3)} more` : affectedApps.join(', ')
  const end = async isForced => {
    await ask(`/deployments/${id}?force=${isForced}`, 'DELETE')
    return isForced ? `${apps} stay as they are now.` : `${apps} go back to what they were.`
  }
  return useMayDeploy() && html`<${Change} plain button="Take back" title="Take this deployment back?" run=${() => end(false)} says=${() => `${apps} will be as before.`}
      warns=${() => html`<${Created} steps=${steps} />`}
      command=${() => affectedApps.map(app => `mesos apps rollback ${quoted(app)}`).join(' && ')} />
    <${Change} plain button="Stop" title="Stop this deployment?" run=${() => end(true)} says=${() => `${apps} stay as they are now: old and new instances may run beside each other.`} />`
}
