// Job detail page: runs and definition.

import { Empty, Facts, LogLink, OwnerLinks, Page, State, Tabs, address, html, ownerFilter, quoted, useNow } from '../parts.js'
import { JobActions } from '../actions/job.js'
import { Problems, useConditions } from '../problems.js'
import { at, useService } from '../services.js'
import { day, number, span } from '../words.js'
import { embedded, nextRun, openJob, stateOf, stateOfRun, when } from './jobs.js'
import { OwnerLog } from './log.js'

function Runs({ job: { activeRuns, history }, conditions }) {
  const now = useNow()
  const runs = [
    ...activeRuns.map(run => ({ ...run, sequence: Number.MAX_SAFE_INTEGER, state: stateOfRun(run, conditions), tasks: run.tasks.map(task => task.id) })),
    ...history.successfulFinishedRuns.map(run => ({ ...run, state: 'succeeded' })),
    ...history.failedFinishedRuns.map(run => ({ ...run, state: 'failed' })),
  ].sort((one, other) => other.sequence - one.sequence || at(other.createdAt) - at(one.createdAt))
  if (runs.length === 0) return html`<${Empty} title="This job has not run yet." />`
  return html`<div class="scroll"><table>
    <thead><tr><th scope="col">Started</th><th scope="col">State</th><th scope="col" class="n">Duration</th><th scope="col" class="n wide">Attempts</th><th scope="col" class="rest wide">Run</th><td></td></tr></thead>
    <tbody>${runs.map(run => html`<tr key=${run.id}>
      <th scope="row">${day(at(run.createdAt))}</th><td><${State} of=${run.state} /></td><td class="n">${span(Math.max(0, (at(run.finishedAt) ?? now) - at(run.createdAt)))}</td>
      <td class="n wide">${number(run.tasks.length)}</td><td class="rest wide muted">${run.id}</td>
      <td class="n">${run.tasks.length > 0 && html`<${LogLink} to=${address('log', { filter: run.tasks.at(-1) })} of=${run.id} />`}</td></tr>`)}</tbody>
  </table></div>`
}

export default function Job({ path: [, id, tab] }) {
  const { reply: job, error } = useService(`/jobs/${encodeURIComponent(id)}?${embedded}&embed=history`)
  const conditions = useConditions(`workload:"=job:${id}"`)
  if (!job) return html`<${Page} title=${id} command="mesos jobs">${error && html`<${Empty} title=${error.status === 404 ? 'No such job.' : 'The job scheduler is not responding.'}>${error.message} <a class="within" href="#/jobs">All scheduled jobs</a><//>`}<//>`
  const { activeRuns, history, historySummary, ...definition } = job
  const filter = ownerFilter('job', id)
  return html`<${Page} title=${id} note=${html`<${State} of=${stateOf(job, conditions)} />`} actions=${html`<${JobActions} job=${job} />`} command=${`mesos jobs show ${quoted(id)}`}>
    <${Problems} rows=${conditions} isOwnPage />

    <${Tabs} label="Job tabs" at=${{ logs: 'Logs', definition: 'Definition' }[tab] ?? 'Runs'} of=${[['Runs', openJob(job)], ['Logs', `${openJob(job)}/logs`], ['Definition', `${openJob(job)}/definition`]]} />
    ${!tab && html`<${Facts} of=${[
      ['Schedule', when(job)], ['Next run', nextRun(job)], ['Command', job.run.cmd ?? job.run.args?.join(' ')], ['CPUs', number(job.run.cpus)], ['Mem, MB', number(job.run.mem)],
      ['Succeeded', number(history.successCount)], ['Failed', number(history.failureCount)], ['Description', job.description],
      ['See', html`<${OwnerLinks} filter=${filter} />`],
    ]} />`}
    ${tab === 'logs' ? html`<${OwnerLog} filter=${filter} />`
    : tab === 'definition' ? html`<pre class="text">${JSON.stringify(definition, null, 2)}</pre>` : html`<${Runs} job=${job} conditions=${conditions} />`}
  <//>`
}
