// Kills a task. Only a task's scheduler can kill it, so the button exists only for services and jobs.

import { useDocument } from '../live.js'
import { html, quoted } from '../parts.js'
import { request, useCanDeploy } from '../services.js'
import { Change } from './change.js'

function KillInstance({ task: { id, name = id, app, framework_id } }) {
  // Compare IDs, because another framework may have the same name.
  if (useDocument('/services/v2/info')?.frameworkId !== framework_id) return
  const kill = ({ scale }) => request(`/tasks/delete?scale=${scale === true}`, 'POST', { ids: [id] }).then(() => `Killing ${name}.`)
  return html`<${Change} button="Kill" title="Kill this instance of ${app ?? name}?" confirmText=${name} run=${kill} fields=${[{ name: 'scale', label: 'Do not replace it', type: 'checkbox' }]}
    describe=${({ scale }) => `${id.includes('._app.') ? '' : 'All containers of the pod instance will be killed. '}${scale ? 'The service will be scaled down by one instance.' : 'A new instance will replace it.'}`} />`
}

function KillRun({ task }) {
  const jobs = useDocument('/jobs/v1/jobs?embed=activeRuns', task.id)
  const run = Array.isArray(jobs) && jobs.flatMap(job => job.activeRuns ?? []).find(run => run.tasks.some(({ id }) => id === task.id))
  if (!run) return
  const { id, jobId } = run
  const stop = () => request(`/jobs/${encodeURIComponent(jobId)}/runs/${id}/actions/stop`, 'POST', {}).then(() => `${jobId} is stopping.`)
  return html`<${Change} button="Kill" title="Kill this run of ${jobId}?" confirmText=${jobId} run=${stop} command=${() => `mesos jobs stop ${quoted(jobId)}`}
    describe=${() => 'The run will not be retried. The schedule does not change.'} />`
}

export function Kill({ task }) {
  if (!useCanDeploy()) return
  if (task.framework === 'marathon') return html`<${KillInstance} task=${task} />`
  if (task.framework === 'metronome') return html`<${KillRun} task=${task} />`
}
