// An array's tasks as a grid. In a large array, a cell stands for several tasks, and a click zooms in.

import { address, html } from '../parts.js'
import { number } from '../words.js'
import { STATES, nameOfState, ranges, size, toneOf } from './jobs.js'

const CELLS_MAX = 400
/** A cell with several tasks has the first of their tones, so that one failure in a million is visible. */
const TONES = ['failed', 'running', 'pending', 'cancelled', 'completed'].map(toneOf)
const urgency = state => TONES.indexOf(toneOf(state))

/** Returns `{ first, last, n, state }` for each cell. */
function cellsOf(indices, [from, to] = [0, Infinity]) {
  const runs = STATES.flatMap(state => ranges(indices[state]).map(([first, last]) => ({ first: Math.max(first, from), last: Math.min(last, to), state })))
    .filter(run => run.first <= run.last).sort((one, other) => one.first - other.first)
  const each = Math.ceil(runs.reduce((sum, run) => sum + run.last - run.first + 1, 0) / CELLS_MAX)
  const cells = []
  for (let { first, last, state } of runs) {
    while (first <= last) {
      if (!(cells.at(-1)?.n < each)) cells.push({ first, n: 0, state })
      const cell = cells.at(-1)
      const n = Math.min(each - cell.n, last - first + 1)
      first += n
      Object.assign(cell, { last: first - 1, n: cell.n + n }, urgency(state) < urgency(cell.state) && { state })
    }
  }
  return cells
}

/** `zoom` is a range such as `1-250`, and `task` is the selected index. */
export function Grid({ view: { job, indices }, zoom, task }) {
  const cells = cellsOf(indices, ranges(zoom)[0])
  const cell = ({ first, last, state }) => {
    const label = first === last ? `Task ${first}: ${nameOfState(state)}` : `Tasks ${first} to ${last}: ${state === 'completed' ? 'all' : 'at least one'} ${nameOfState(state)}`
    const to = address(`jobs/${job.id}`, first === last ? { zoom, task: `${first}` } : { zoom: `${first}-${last}` })
    return html`<a key=${first} class=${toneOf(state)} href=${to} title=${label} aria-label=${label} aria-current=${first <= task && task <= last ? 'true' : undefined}></a>`
  }
  return html`<section>
    <p class="tones">${STATES.map(state => indices[state] && html`<span><i class=${toneOf(state)}></i>${number(size(indices[state]))} ${nameOfState(state)}</span>`)}
      <span class="muted">${cells[0]?.n > 1 ? `A cell is ${number(cells[0].n)} tasks. Click it to zoom in.` : 'Click a task for its log.'}</span>
      ${zoom && html`<a class="within" href=${address(`jobs/${job.id}`)}>Show all tasks</a>`}</p>
    <nav class="sweep" aria-label="Tasks">${cells.map(cell)}</nav>
  </section>`
}
