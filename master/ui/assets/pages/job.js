// A job of the batch queue: its request, the tasks of a sweep, and the result, files and log of the job or of one task.

import { JobActions } from '../actions/job.js'
import { ONCE, request, useLoad } from '../live.js'
import { Empty, Facts, Page, Tabs, address, html, useAddress } from '../parts.js'
import { Downloads, useArchives } from '../queue/files.js'
import { Grid } from '../queue/grid.js'
import { EVER, FAILURES, JobState, STATES, isActive, linkTo, nameOfState, ownerOf, preemptionOf, ranges, requestOf, resultOf, runTime, stateOf, stateOfRow, useJobs, whyPending } from '../queue/jobs.js'
import { Sweep, useValues } from '../queue/sweep.js'
import { browse, nameOf } from '../relay.js'
import { at } from '../api.js'
import { Log } from '../task/log.js'
import { day, number, span } from '../words.js'
import { Logs, logsCommand } from '../work/logs.js'
import { Usage } from '../work/usage.js'

const POLL_INTERVAL = 2000

/** A worker keeps the end of each task's output in `logs/`. */
async function findLogs({ index = 1, nodes: [{ agent_id: agent, task_id }] }) {
  const root = `/frameworks/${(await request('/jobs/queue/cluster')).framework_id}/executors/${task_id}/runs/latest`
  const top = await browse(agent, root)
  const files = top.some(file => nameOf(file) === 'logs') ? await browse(agent, `${root}/logs`) : []
  const names = { [`${index}.out`]: 'stdout', [`${index}.err`]: 'stderr' }
  return files.filter(file => Object.hasOwn(names, nameOf(file))).map(file => ({ agent, name: names[nameOf(file)], path: file.path }))
}

function Output({ job, row }) {
  const hasEnded = !isActive(row.state)
  const interval = files => hasEnded || files?.length === 2 ? ONCE : POLL_INTERVAL
  const { reply: files, error } = useLoad(row.nodes[0].task_id, () => findLogs(row), { interval, version: hasEnded, showsError: true })
  if (error && !files) return html`<${Empty} title="The sandbox cannot be read.">${error.message}<//>`
  if (files?.length === 0) return html`<${Empty} title="There is no output." />`
  return files && html`<section class="fill inside"><${Log} key=${files.length} files=${files} end=${hasEnded && nameOfState(row.state)} label="Log of job ${job.id}" mark=${() => {}} /></section>`
}

/** Takes `[text, href]` pairs. */
const links = all => all.length > 0 && all.map(([text, to], n) => html`${n > 0 && ', '}<a class="within" href=${to}>${text}</a>`)
/** A dependency is `{ KIND: { id } }` or `"singleton"`. */
const dependenciesOf = ({ spec }) => (spec.dependencies ?? []).filter(it => it !== 'singleton').flatMap(Object.values)
const memoryOf = ({ per_node, per_cpu } = {}) => per_node === 0 ? 'all of each node' : per_node ? `${number(per_node)} MB per node` : per_cpu && `${number(per_cpu)} MB per CPU`

function Attempt({ job, row, now }) {
  if (stateOfRow(row) === 'pending') return
  return html`<${Facts} of=${[
    ['Nodes', row.nodes && links(row.nodes.map(node => [node.host, address(`agents/${node.agent_id}`)]))], ['Started', row.started_at && day(at(row.started_at))], ['Run time', runTime(row, now)], ['Restarts', row.restarts],
    ['CPU time', row.usage && `${number((row.usage.cpu_ms ?? 0) / 1000)} s`], ['Peak memory', row.usage?.peak_memory_kib && `${number(row.usage.peak_memory_kib / 1024)} MB`], ['Result', resultOf(job, row)], ['Preemption', preemptionOf(row)],
  ]} />
    ${row.nodes && html`<${Output} key=${row.nodes[0].task_id} job=${job} row=${row} />`}`
}

function ArrayTask({ job, index, archives }) {
  const ref = { id: job.id, indices: index }
  const { reply } = useJobs({ filter: { jobs: [ref] }, ended_since: EVER })
  const values = useValues(ref)[index] ?? {}
  const row = reply?.jobs[0]?.rows[0]
  if (!row) return reply && html`<${Empty} title="The history has no task ${index}." />`
  const facts = Object.entries(values).map(([name, value]) => [name || 'Value', value])
  if (archives) facts.push(['Download', html`<${Downloads} job=${job} archives=${archives} />`])
  return html`<section class="fill" aria-label="Task ${index}"><div class="head-of"><h2>Task ${index} <${JobState} of=${stateOfRow(row)} /></h2></div>
    ${facts.length > 0 && html`<${Facts} of=${facts} />`}<${Attempt} job=${job} row=${row} now=${reply.now} /></section>`
}

/** The array task to show unless one is selected: the first that failed, or else the first that has started. */
function defaultTask(indices) {
  const first = states => Math.min(...states.map(state => ranges(indices[state])[0]?.[0] ?? Infinity))
  return [FAILURES, STATES.filter(state => state !== 'pending' && state !== 'cancelled')].map(first).find(Number.isFinite)?.toString()
}

function Results({ view, now, archives }) {
  const { job, rows } = view
  const place = Object.fromEntries(useAddress().parameters)
  const usage = html`<${Usage} of=${{ job: job.id }} nameOf=${() => job.spec.name} isRunning=${() => ['running', 'completing'].includes(stateOf(view))} />`
  if (!job.spec.array) return html`${usage}<${Attempt} job=${job} row=${rows[0]} now=${now} />`
  const task = place.task ?? (place.zoom ? undefined : defaultTask(view.indices))
  return html`<${Grid} view=${view} zoom=${place.zoom} task=${Number(task)} />
    <div class=${task ? 'two' : 'stack'}><${Sweep} view=${view} place=${place} selected=${Number(task)} archives=${archives} />${task && html`<${ArrayTask} key=${task} job=${job} index=${task} archives=${archives.get(Number(task))} />`}</div>
    ${usage}`
}

export default function Job({ path: [, id, tab] }) {
  const { parameters } = useAddress()
  const { reply, error } = useJobs({ filter: { jobs: [{ id: Number(id) || 0 }] }, ended_since: EVER, is_summary: true }, { showsError: true })
  const view = reply?.jobs[0]
  const archives = useArchives(view?.job, view && `${stateOf(view)} ${JSON.stringify(view.indices)}`)
  if (!view) return html`<${Page} title="Job ${id}" command="mesos ps">${(reply || error) && html`<${Empty} title=${reply ? 'No such job.' : 'This job cannot be shown.'}>${error?.message} <a class="within" href="#/jobs">All jobs</a><//>`}<//>`
  const { job, rows } = view
  const pending = rows.find(row => stateOfRow(row) === 'pending')
  const isLog = tab === 'logs'
  return html`<${Page} title="Job ${job.id}: ${job.spec.name}" note=${html`<${JobState} of=${stateOf(view)} />`} actions=${html`<${JobActions} view=${view} />`}
      command=${isLog ? logsCommand(`${job.id}`, parameters) : `mesos show ${job.id}`}>
    ${pending && html`<p><b>${job.spec.array ? 'Pending tasks' : 'Pending'}:</b> ${whyPending(pending)}</p>`}
    <${Facts} of=${[
      ['User', ownerOf(job)], ['Team', job.spec.role !== '*' && job.spec.role], ['Submitted', day(at(job.submitted_at))], ['Request', requestOf(job)], ['Memory', memoryOf(job.spec.request?.memory)],
      ['After', links(dependenciesOf(job).map(it => [`job ${it.id}`, linkTo(it)]))], ['Time limit', job.spec.time_limit_secs && span(job.spec.time_limit_secs)],
      ['Command', job.command], ['Directory', job.directory], ['Comment', job.spec.comment],
      ['Download', !job.spec.array && archives.has(1) && html`<${Downloads} job=${job} archives=${archives.get(1)} />`],
    ]} />
    <${Tabs} label="Job tabs" at=${isLog ? 'Logs' : 'Results'} of=${[['Results', linkTo(job)], ['Logs', `${linkTo(job)}/logs`]]} />
    ${isLog ? html`<${Logs} of=${{ job: job.id }} />` : html`<${Results} view=${view} now=${reply.now} archives=${archives} />`}
  <//>`
}
