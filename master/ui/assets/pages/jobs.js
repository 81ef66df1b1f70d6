// The job list. Jobs run on a schedule, after other jobs, or on demand.

import { useState } from '../vendor/hooks.mjs'
import { Age, Empty, LogLink, Page, State, address, html, masterFlag } from '../parts.js'
import { useConditions } from '../problems.js'
import { at, useService, useTeam } from '../services.js'
import { day, number, plural } from '../words.js'

/** How many rows are added at a time. */
const part = 100

export const openJob = ({ id }) => address(`jobs/${encodeURIComponent(id)}`)

/** Metronome's API shows a run as active even if its agent is disconnected. Only `conditions` tell. */
export const stateOfRun = ({ status, jobId }, conditions) =>
  status !== 'INITIAL' && conditions.some(it => it.kind === 'agent_absent' && it.workload === `job:${jobId}`) ? 'disconnected' : ({ INITIAL: 'waiting', STARTING: 'starting', ACTIVE: 'running' })[status]

/** The state of the job's oldest active run, or else of its last finished run. */
export function stateOf({ activeRuns, historySummary: { lastSuccessAt, lastFailureAt } }, conditions = []) {
  if (activeRuns.length > 0) return stateOfRun(activeRuns[0], conditions)
  return lastFailureAt > (lastSuccessAt ?? '') ? 'failed' : lastSuccessAt ? 'succeeded' : 'new'
}

export function when({ schedules, dependencies = [] }) {
  const times = schedules.filter(it => it.enabled).map(it => `${it.cron} ${it.timezone}`)
  return [...times, ...dependencies.map(it => `after ${it.id}`)].join(', ') || 'on demand'
}

export function nextRun({ schedules }) {
  const [next] = schedules.filter(it => it.enabled && it.nextRunAt).map(it => it.nextRunAt).sort()
  return next && day(at(next))
}

export const embedded = 'embed=activeRuns&embed=schedules&embed=historySummary'

function Row({ job, conditions }) {
  const { successCount, failureCount, lastSuccessAt, lastFailureAt } = job.historySummary
  const last = [lastSuccessAt, lastFailureAt].filter(Boolean).sort().at(-1)
  return html`<tr><th scope="row"><a href=${openJob(job)}>${job.id}</a></th><td><${State} of=${stateOf(job, conditions)} /></td>
    <td class="n">${last ? html`<${Age} at=${at(last)} /> ago` : '–'}</td><td class="n wide">${number(successCount)}</td><td class="n wide">${number(failureCount)}</td>
    <td class="wide">${nextRun(job) ?? '–'}</td><td class="rest wide muted">${when(job)}</td><td class="n"><${LogLink} to=${`${openJob(job)}/logs`} of=${job.id} /></td></tr>`
}

export default function Jobs() {
  const { reply, error } = useService(`/jobs?${embedded}`)
  const conditions = useConditions('kind:agent_absent')
  const [shown, show] = useState(part)
  const team = useTeam()
  const jobs = reply?.toSorted((one, other) => (stateOf(other) === 'failed') - (stateOf(one) === 'failed'))
  return html`<${Page} title="Scheduled jobs" note=${jobs && plural(jobs.length, 'job')} command="mesos jobs">
    ${!jobs && error && html`<${Empty} title=${error.status === 404 ? 'Scheduled jobs are not available.' : 'The job scheduler is not responding.'}>${error.message}<//>`}
    ${jobs?.length === 0 && html`<${Empty} title="There are no scheduled jobs.">Add one: <code>mesos jobs add ${team && `${team}.`}tick${masterFlag} --cron='* * * * *' -- date</code><//>`}
    ${jobs?.length > 0 && html`<div class="scroll"><table>
      <thead><tr><th scope="col">Job</th><th scope="col">State</th><th scope="col" class="n">Last run</th><th scope="col" class="n wide">Succeeded</th><th scope="col" class="n wide">Failed</th>
        <th scope="col" class="wide">Next run</th><th scope="col" class="rest wide">Schedule</th><td></td></tr></thead>
      <tbody>${jobs.slice(0, shown).map(job => html`<${Row} key=${job.id} job=${job} conditions=${conditions} />`)}</tbody></table></div>`}
    ${jobs?.length > shown && html`<p><button onClick=${() => show(shown + part)}>Show more</button></p>`}
  <//>`
}
