// The combined log of several tasks.

import { useEffect, useState } from '../vendor/hooks.mjs'
import { useView } from '../live.js'
import { Empty, Page, address, html, quoted, useAddress } from '../parts.js'
import { Log } from '../task/log.js'
import { outputOf } from '../task/inside.js'
import { plural } from '../words.js'

/** Limited because each task is polled separately. */
const TASKS_MAX = 8
/** The hue step between tasks, in degrees. It keeps the first few colors far apart. */
const HUE = 137

/** The tasks' output files. Tasks whose sandbox cannot be read are skipped. */
function useOutputs(rows) {
  const [files, set] = useState()
  useEffect(() => {
    if (rows.length === 0) return set()
    let left = false
    const names = rows.map(row => row.name ?? row.id)
    const called = names.length === new Set(names).size ? names : rows.map(row => row.id)
    const read = async (row, n) => (await outputOf(row)).files.map(file => ({ ...file, task: called[n], hue: n * HUE % 360 }))
    Promise.all(rows.map((row, n) => read(row, n).catch(() => []))).then(files => left || set(files.flat()))
    return () => { left = true }
  }, [rows.map(row => `${row.framework_id} ${row.id} ${row.state === 'staging'}`).sort().join()])
  return files
}

export default () => {
  const filter = useAddress().parameters.get('filter') ?? ''
  const shown = useView({ view: 'tasks', filter, sort: '-since', rows: TASKS_MAX })
  const files = useOutputs([...shown?.rows.values() ?? []])
  const note = shown && html`of <a href=${address('tasks', { filter })}>${shown.matching > TASKS_MAX ? `the last ${TASKS_MAX} of ` : ''}${plural(shown.matching, 'task')}</a> matching ${filter}`
  return html`<${Page} title="Log" note=${note} command=${`mesos logs -f ${filter.split(/\s+/).map(quoted).join(' ')}`}>
    ${shown?.error || shown?.matching === 0 || files?.length === 0 ? html`<${Empty} title="There is no output.">${shown.error}<//>`
      : files?.length > 0 && html`<section class="fill inside"><${Log} files=${files} label="Log of several tasks" /></section>`}
  <//>`
}
