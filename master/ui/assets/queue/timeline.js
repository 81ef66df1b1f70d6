// Which jobs ran on which node, over time.

import { useState } from '../vendor/hooks.mjs'
import { Ticks, address, html, useNow } from '../parts.js'
import { at } from '../api.js'
import { number, plural, span } from '../words.js'
import { linkTo, nameOfState, ownerOf, size, toneOf, useJobs } from './jobs.js'

const ROWS_MAX = 2000
/** The ended tasks of a larger array would crowd out all other jobs. */
const ARRAY_MAX = 500
const NODES_MAX = 200
const PERIODS = [900, 3 * 3600, 86400, 7 * 86400]

/** Gives each bar the first lane that is free at its start. Returns the number of lanes. */
function assignLanes(bars) {
  const ends = []
  for (const bar of bars.sort((one, other) => one.start - other.start)) {
    const free = ends.findIndex(end => end <= bar.start)
    bar.lane = free < 0 ? ends.length : free
    ends[bar.lane] = bar.end
  }
  return ends.length
}

function Node({ node, bars = [], from, now }) {
  const lanes = assignLanes(bars)
  const percent = part => `${(100 * part).toFixed(3)}%`
  const bar = ({ job, row, start, end, lane }) => {
    const name = `${job.id}${row.index === undefined ? '' : `_${row.index}`} ${job.spec.name}`
    const width = (end - Math.max(start, from)) / (now - from)
    const label = `${name} of ${ownerOf(job)}: ${nameOfState(row.state)}, ${span(end - start)}`
    const style = { right: percent((now - end) / (now - from)), width: percent(width), top: percent(lane / lanes), height: percent(1 / lanes) }
    return html`<a class=${toneOf(row.state)} href=${linkTo(job, row.index)} title=${label} aria-label=${label} style=${style}>${lanes <= 8 && width > 0.05 && name}</a>`
  }
  return html`<tr><th scope="row"><a href=${address(`agents/${node.agent_id}`)}>${node.host}</a></th><td class="wide muted">${node.state === 'up' ? plural(node.total.cpus, 'CPU') : node.state}</td>
    <td class="rest"><div class="lanes" style=${{ height: `${20 * Math.min(8, lanes)}px` }}>${bars.map(bar)}</div></td></tr>`
}

export function Timeline({ nodes }) {
  const [period, choose] = useState(PERIODS[1])
  const query = { ended_since: new Date((useNow(60) - period) * 1000).toISOString(), is_newest_first: true, limit: ROWS_MAX }
  const states = ['running', 'completing', 'completed', 'failed', 'cancelled', 'timeout', 'node_fail', 'out_of_memory', 'preempted']
  const { reply } = useJobs({ ...query, is_summary: true, filter: { states } })
  const arrays = reply?.jobs.map(view => view.job).filter(job => job.spec.array) ?? []
  const small = arrays.filter(job => size(job.spec.array.indices) <= ARRAY_MAX).map(({ id }) => ({ id }))
  const tasks = useJobs(small.length > 0 && { ...query, filter: { jobs: small, states: states.slice(2) } }).reply
  if (!reply) return
  const now = at(reply.now)
  const bars = [...reply.jobs, ...tasks?.jobs ?? []].flatMap(({ job, rows }) => rows.filter(row => row.started_at)
    .flatMap(row => (row.nodes ?? []).map(node => ({ job, row, agent: node.agent_id, start: at(row.started_at), end: at(row.ended_at) ?? now }))))
  const from = Math.max(now - period, bars.reduce((first, bar) => Math.min(first, bar.start), now - 10))
  const byAgent = Map.groupBy(bars, bar => bar.agent)
  const shown = nodes.length > NODES_MAX ? nodes.filter(node => byAgent.has(node.agent_id)).slice(0, NODES_MAX) : nodes
  return html`<p class="tones">
      <label>Up to <select value=${period} onChange=${event => choose(Number(event.target.value))}>${PERIODS.map(it => html`<option value=${it}>${span(it)}</option>`)}</select></label>
      ${['running', 'completed', 'failed', 'cancelled'].map(state => html`<span><i class=${toneOf(state)}></i>${nameOfState(state)}</span>`)}
      ${(reply.next || tasks?.next) && html`<span class="muted">Only the newest jobs are shown.</span>`}
      ${shown.length < nodes.length && html`<span class="muted">${number(shown.length)} of ${plural(nodes.length, 'node')}: only nodes that ran jobs are shown, at most ${NODES_MAX}.</span>`}
      ${small.length < arrays.length && html`<span class="muted">Arrays of more than ${ARRAY_MAX} tasks show only their running tasks.</span>`}</p>
    <div class="scroll"><table><thead><tr><th scope="col">Node</th><th scope="col" class="wide">Size</th><th scope="col" class="rest"><${Ticks} until=${now} span=${now - from} /></th></tr></thead>
      <tbody>${shown.map(node => html`<${Node} key=${node.agent_id} node=${node} bars=${byAgent.get(node.agent_id)} from=${from} now=${now} />`)}</tbody></table></div>
    ${bars.length === 0 && html`<p class="muted">No job ran in this period.</p>`}`
}
