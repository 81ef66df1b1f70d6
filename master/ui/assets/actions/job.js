// What can be done to a job.

import { html, quoted } from '../parts.js'
import { ask, useMayDeploy } from '../services.js'
import { plural } from '../words.js'
import { Change } from './change.js'

export function JobActions({ job: { id, activeRuns } }) {
  if (!useMayDeploy()) return
  const path = `/jobs/${encodeURIComponent(id)}`
  const start = () => ask(`${path}/runs`, 'POST', {}).then(() => `${id} is starting.`)
  const stop = () => Promise.all(activeRuns.map(run => ask(`${path}/runs/${run.id}/actions/stop`, 'POST', {}))).then(() => `${id} is stopping.`)
  const remove = () => ask(path, 'DELETE').then(() => `${id} is removed.`)
  return html`<div class="actions end">
    <${Change} button="Run now" title="Run ${id} now?" run=${start} command=${() => `mesos jobs run ${quoted(id)}`} says=${() => 'Its schedule does not change.'} />
    ${activeRuns.length > 0
    ? html`<${Change} key="stop" button="Stop" title="Stop ${id}?" kills=${id} run=${stop} command=${() => `mesos jobs stop ${quoted(id)}`} says=${() => `${plural(activeRuns.length, 'run')} will end.`} />`
    : html`<${Change} key="remove" isFinal button="Remove" title="Remove ${id}?" kills=${id} run=${remove} command=${() => `mesos jobs remove ${quoted(id)}`} says=${() => 'Its history is forgotten, and jobs that run after it no longer wait for it.'} />`}
  </div>`
}
