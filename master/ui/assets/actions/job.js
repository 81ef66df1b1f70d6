// Actions on a job.

import { html, quoted } from '../parts.js'
import { request, useCanDeploy } from '../services.js'
import { plural } from '../words.js'
import { Change } from './change.js'

export function JobActions({ job: { id, activeRuns } }) {
  if (!useCanDeploy()) return
  const path = `/jobs/${encodeURIComponent(id)}`
  const start = () => request(`${path}/runs`, 'POST', {}).then(() => `${id} is starting.`)
  const stop = () => Promise.all(activeRuns.map(run => request(`${path}/runs/${run.id}/actions/stop`, 'POST', {}))).then(() => `${id} is stopping.`)
  const remove = () => request(path, 'DELETE').then(() => `${id} was removed.`)
  return html`<div class="actions end">
    <${Change} button="Run now" title="Run ${id} now?" run=${start} command=${() => `mesos jobs run ${quoted(id)}`} describe=${() => 'Its schedule does not change.'} />
    ${activeRuns.length > 0
    ? html`<${Change} key="stop" button="Stop" title="Stop ${id}?" confirmText=${id} run=${stop} command=${() => `mesos jobs stop ${quoted(id)}`} describe=${() => `${plural(activeRuns.length, 'run')} will be killed.`} />`
    : html`<${Change} key="remove" isFinal button="Remove" title="Remove ${id}?" confirmText=${id} run=${remove} command=${() => `mesos jobs remove ${quoted(id)}`} describe=${() => 'Its history will be deleted, and dependent jobs will no longer wait for it.'} />`}
  </div>`
}
