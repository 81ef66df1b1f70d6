// Kills a task. Only its scheduler can do that, so the button is there for services and jobs.

import { useDocument } from '../live.js'
import { html, quoted } from '../parts.js'
import { ask, useMayDeploy } from '../services.js'
import { Change } from './change.js'

function KillInstance({ task: { id, name = id, framework_id } }) {
  // Another framework may have the name of ours.
  if (useDocument('/services/v2/info')?.frameworkId !== framework_id) return
  const kill = ({ scale }) => ask(`/tasks/delete?scale=${scale === true}`, 'POST', { ids: [id] }).then(() => `${name} is ending.`)
  return html`<${Change} button="Kill" title="Kill this instance of ${name}?" kills=${name} run=${kill} fields=${[{ name: 'scale', label: 'Do not replace it', type: 'checkbox' }]}
    says=${({ scale }) => scale ? 'Its service will have one instance less.' : 'A new instance will take its place.'} />`
}

function KillRun({ task }) {
  const jobs = useDocument('/jobs/v1/jobs?embed=activeRuns', task.id)
  const run = Array.isArray(jobs) && jobs.flatMap(job => job.activeRuns).find(run => run.tasks.some(({ id }) => id === task.id))
  if (!run) return
  const { id, jobId } = run
  const stop = () => ask(`/jobs/${encodeURIComponent(jobId)}/runs/${id}/actions/stop`, 'POST', {}).then(() => `${jobId} is stopping.`)
  return html`<${Change} button="Kill" title="Kill this run of ${jobId}?" kills=${jobId} run=${stop} command=${() => `mesos jobs stop ${quoted(jobId)}`}
    says=${() => 'It is not tried again. The schedule does not change.'} />`
}

export function Kill({ task }) {
  if (!useMayDeploy()) return
  if (task.framework === 'marathon') return html`<${KillInstance} task=${task} />`
  if (task.framework === 'metronome') return html`<${KillRun} task=${task} />`
}
