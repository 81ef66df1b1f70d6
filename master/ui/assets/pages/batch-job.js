// A job of the batch queue: its request, the grid of an array, and the result and log of the job or of one task.

import { useEffect, useState } from '../vendor/hooks.mjs'
import { BatchJobActions } from '../actions/batch-job.js'
import { poll } from '../live.js'
import { Empty, Facts, Page, address, html, useAddress } from '../parts.js'
import { Grid } from '../queue/grid.js'
import { EVER, FAILURES, JobState, STATES, isActive, linkTo, nameOfState, ownerOf, ranges, requestOf, resultOf, runTime, stateOf, stateOfRow, useJobs, whyPending } from '../queue/jobs.js'
import { browse, nameOf } from '../relay.js'
import { at, request } from '../services.js'
import { Log } from '../task/log.js'
import { day, number, span } from '../words.js'

/** A worker keeps the end of each task's output in `logs/`. */
async function findLogs({ index = 1, nodes: [{ agent_id: agent, task_id }] }) {
  const root = `/frameworks/${(await request('/queue/cluster')).framework_id}/executors/${task_id}/runs/latest`
  const top = await browse(agent, root)
  const files = top.some(file => nameOf(file) === 'logs') ? await browse(agent, `${root}/logs`) : []
  const names = { [`${index}.out`]: 'stdout', [`${index}.err`]: 'stderr' }
  return files.filter(file => Object.hasOwn(names, nameOf(file))).map(file => ({ agent, name: names[nameOf(file)], path: file.path }))
}

function Output({ job, row }) {
  const [{ files, error }, set] = useState({})
  const hasEnded = !isActive(row.state)
  useEffect(() => {
    const stop = poll(() => findLogs(row).then(files => {
      set({ files })
      if (hasEnded || files.length === 2) stop()
    }, ({ message }) => set({ error: message })))
    return stop
  }, [hasEnded])
  if (error) return html`<${Empty} title="The sandbox cannot be read.">${error}<//>`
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
    ['CPU time', row.usage && `${number((row.usage.cpu_ms ?? 0) / 1000)} s`], ['Peak memory', row.usage?.peak_memory_kib && `${number(row.usage.peak_memory_kib / 1024)} MB`], ['Result', resultOf(job, row)],
  ]} />
    ${row.nodes && html`<${Output} key=${row.nodes[0].task_id} job=${job} row=${row} />`}`
}

function ArrayTask({ job, index }) {
  const { reply } = useJobs({ filter: { jobs: [{ id: job.id, indices: index }] }, ended_since: EVER })
  const row = reply?.jobs[0]?.rows[0]
  if (!row) return reply && html`<${Empty} title="The history has no task ${index}." />`
  return html`<h2>Task ${index} <${JobState} of=${stateOfRow(row)} /></h2><${Attempt} job=${job} row=${row} now=${reply.now} />`
}

/** The array task to show unless one is selected: the first that failed, or else the first that has started. */
function defaultTask(indices) {
  const first = states => Math.min(...states.map(state => ranges(indices[state])[0]?.[0] ?? Infinity))
  return [FAILURES, STATES.filter(state => state !== 'pending' && state !== 'cancelled')].map(first).find(Number.isFinite)?.toString()
}

export default function BatchJob({ path: [, id] }) {
  const { zoom, task: selected } = Object.fromEntries(useAddress().parameters)
  const { reply, error } = useJobs({ filter: { jobs: [{ id: Number(id) || 0 }] }, ended_since: EVER, is_summary: true })
  const view = reply?.jobs[0]
  if (!view) return html`<${Page} title="Job ${id}" command="mesos ps">${(reply || error) && html`<${Empty} title=${reply ? 'No such job.' : 'The queue is not responding.'}>${error?.message} <a class="within" href="#/queue">All batch jobs</a><//>`}<//>`
  const { job, rows } = view
  const task = selected ?? (zoom ? undefined : defaultTask(view.indices))
  const pending = rows.find(row => stateOfRow(row) === 'pending')
  return html`<${Page} title="Job ${job.id}: ${job.spec.name}" note=${html`<${JobState} of=${stateOf(view)} />`} actions=${html`<${BatchJobActions} view=${view} />`} command="mesos show ${job.id}">
    ${pending && html`<p><b>${job.spec.array ? 'Pending tasks' : 'Pending'}:</b> ${whyPending(pending)}</p>`}
    <${Facts} of=${[
      ['User', ownerOf(job)], ['Role', job.spec.role], ['Submitted', day(at(job.submitted_at))], ['Request', requestOf(job)], ['Memory', memoryOf(job.spec.request?.memory)],
      ['After', links(dependenciesOf(job).map(it => [`job ${it.id}`, linkTo(it)]))], ['Time limit', job.spec.time_limit_secs && span(job.spec.time_limit_secs)],
      ['Command', job.command], ['Directory', job.directory], ['Comment', job.spec.comment],
    ]} />
    ${job.spec.array ? html`<${Grid} view=${view} zoom=${zoom} task=${Number(task)} />${task && html`<${ArrayTask} key=${task} job=${job} index=${task} />`}`
    : html`<${Attempt} job=${job} row=${rows[0]} now=${reply.now} />`}
  <//>`
}
