// The combined log of several tasks.

import { useState } from '../vendor/hooks.mjs'
import { ONCE, useLoad, useView } from '../live.js'
import { Empty, Page, address, html, quoted, useAddress } from '../parts.js'
import { rowsOf } from '../problems.js'
import { Log } from '../task/log.js'
import { outputOf } from '../task/inside.js'
import { plural } from '../words.js'

/** Limited because each task is polled separately. */
const TASKS_MAX = 8
/** The hue step between tasks, in degrees. It keeps the first few colors far apart. */
const HUE = 137
const RETRY_INTERVAL = 3000

/** `web.1f3c9ab2` for an instance of a service. The name of the only service is omitted. Other tasks have their name, or their ID if the name is ambiguous. */
function labelOf(row, rows) {
  if (row.service) return row.id.replace(/^(.*)\.instance-(\w{8})[\w-]*(?:\._app)?(.*)\.\d+$/, rows.every(it => it.service === row.service) ? '$2$3' : '$1.$2$3')
  return row.name && rows.every(it => it === row || it.name !== row.name) ? row.name : row.id
}

/** The tasks' output files, oldest task first. A task whose sandbox cannot be read is skipped, and asked for again. */
function useOutputs(rows) {
  const [known] = useState(new Map())
  const keyOf = row => `${row.framework_id} ${row.id}`
  const read = async row => {
    if (!known.has(keyOf(row))) known.set(keyOf(row), { hue: known.size * HUE % 360, files: [] })
    const task = known.get(keyOf(row))
    if (task.files.length < 2) task.files = (await outputOf(row)).files
    return task.files.map(file => ({ ...file, task: labelOf(row, rows), hue: task.hue }))
  }
  const readAll = async () => {
    const results = await Promise.allSettled(rows.toReversed().map(read))
    return { files: results.flatMap(result => result.value ?? []), isIncomplete: results.some(result => result.reason?.isTransient) }
  }
  const version = rows.map(row => `${keyOf(row)} ${row.state}`).sort().join()
  const interval = reply => reply?.isIncomplete ? RETRY_INTERVAL : ONCE
  return useLoad(rows.length > 0 && 'outputs', readAll, { interval, version }).reply?.files
}

const useTasks = filter => useView({ view: 'tasks', filter, sort: '-since', rows: TASKS_MAX })

const TaskCount = ({ filter, shown }) => html`<a class="within" href=${address('tasks', { filter })}>${shown.matching > TASKS_MAX ? `the last ${TASKS_MAX} of ` : ''}${plural(shown.matching, 'task')}</a>`

function Output({ shown }) {
  const files = useOutputs(rowsOf(shown))
  if (shown?.error || shown?.matching === 0) return html`<${Empty} title="There is no output.">${shown.error ?? 'No task has started recently.'}<//>`
  if (files?.length === 0) return html`<${Empty} title="There is no output.">The tasks are still starting, or their sandboxes cannot be read.<//>`
  return files && html`<section class="fill inside"><${Log} files=${files} label="Log of several tasks" /></section>`
}

export default () => {
  const filter = useAddress().parameters.get('filter') ?? ''
  const shown = useTasks(filter)
  return html`<${Page} title="Log" note=${shown && html`of <${TaskCount} filter=${filter} shown=${shown} /> matching ${filter}`} command=${`mesos logs -f ${filter.split(/\s+/).map(quoted).join(' ')}`}>
    ${shown?.filter === filter && html`<${Output} key=${filter} shown=${shown} />`}
  <//>`
}
