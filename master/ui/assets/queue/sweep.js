// The tasks of a sweep as a table: their values, outcomes and files.

import { ONCE, useApi } from '../live.js'
import { address, html } from '../parts.js'
import { number } from '../words.js'
import { Downloads } from './files.js'
import { EVER, FAILURES, JobState, STATES, ranges, resultOf, runTime, size, useJobs } from './jobs.js'

const ROWS = 100

/** The values of some tasks of a sweep, by index and name. `ref` is `{ id, indices }`. */
export const useValues = ref => useApi(ref && '/jobs/queue/values', { body: ref, interval: ONCE }).reply ?? {}

/** The first tasks with one of `states` in a range, as `[index, state]`. */
function firstTasks(indices, states, [from, to] = [0, Infinity]) {
  const runs = states.flatMap(state => ranges(indices[state]).map(([first, last]) => [Math.max(first, from), Math.min(last, to), state])).sort(([one], [other]) => one - other)
  const tasks = []
  for (const [first, last, state] of runs) {
    for (let index = first; index <= last && tasks.length <= ROWS; index++) tasks.push([index, state])
  }
  return tasks
}

/** `place` has the page's URL parameters: `zoom`, `task`, and `only`, which hides the tasks that have not failed. */
export function Sweep({ view: { job, indices }, place, selected, archives }) {
  const found = firstTasks(indices, place.only ? FAILURES : STATES, ranges(place.zoom)[0])
  const tasks = found.slice(0, ROWS)
  const ref = tasks.length > 0 && { id: job.id, indices: tasks.map(([index]) => index).join() }
  const { reply } = useJobs(ref && { filter: { jobs: [ref] }, ended_since: EVER })
  const values = useValues(ref)
  const names = Object.keys(Object.values(values)[0] ?? {})
  const to = change => address(`jobs/${job.id}`, { ...place, ...change })
  const nFailed = FAILURES.reduce((sum, state) => sum + size(indices[state]), 0)
  const task = ([index, state]) => {
    const row = reply?.jobs[0]?.rows.find(row => row.index === index)
    return html`<tr key=${index} aria-selected=${index === selected ? 'true' : undefined}><th scope="row"><a href=${to({ task: `${index}` })}>${job.id}_${index}</a></th>
      ${names.map(name => html`<td class="value" title=${values[index]?.[name]}>${values[index]?.[name]}</td>`)}
      <td><${JobState} of=${state} /></td><td class="n">${runTime(row, reply?.now)}</td><td class="rest muted" title=${row && resultOf(job, row)}>${row && resultOf(job, row)}</td>
      <td class="n"><${Downloads} job=${job} archives=${archives.get(index)} /></td></tr>`
  }
  return html`<section>
    <div class="head-of"><h2>Tasks</h2>${(place.only || nFailed > 0) && html`<a href=${to({ only: !place.only && 'failed' })}>${place.only ? 'Show all' : `Show only the ${number(nFailed)} failed`}</a>`}</div>
    <div class="scroll tall"><table>
      <thead><tr><th scope="col">Task</th>${names.map(name => html`<th scope="col">${name || 'Value'}</th>`)}<th scope="col">State</th><th scope="col" class="n">Time</th><td></td><td></td></tr></thead>
      <tbody>${tasks.map(task)}</tbody></table></div>
    ${found.length > ROWS && html`<p><a href=${to({ zoom: `${found[ROWS][0]}-${ranges(place.zoom)[0]?.[1] ?? 2 ** 32 - 1}` })}>Next tasks</a></p>`}
  </section>`
}
