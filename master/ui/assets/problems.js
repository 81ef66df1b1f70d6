// Lists of problems: all of them on the overview, and those of a stack or a service on its page.

import { useEffect, useState } from './vendor/hooks.mjs'
import { useView } from './live.js'
import { Age, State, html } from './parts.js'

/** The number of problems whose stderr is shown. Each takes a request to an agent. */
const WITH_STDERR = 5
const LINES = 5
const ATTEMPTS = 4

export const rowsOf = view => [...view?.rows.entries() ?? []].sort(([a], [b]) => a - b).map(([, row]) => row)

/** The conditions of services that match `filter`, including those that are too recent to be problems. */
export const useConditions = filter => rowsOf(useView({ view: 'conditions', filter, rows: 500 }))

/** Asks again if the agent has not answered in time. */
async function stderrOf({ task_id: task, framework_id: framework }) {
  for (let attempt = 1; ; attempt++) {
    const response = await fetch(`/logs?${new URLSearchParams({ task, framework, stream: 'stderr', limit: LINES })}`)
    const { lines, errors } = await response.json()
    if (!errors?.length || attempt === ATTEMPTS) return lines.map(line => line.text).join('\n')
  }
}

/** Shows nothing if the agent does not respond, or if the user may not read the sandbox. */
function Stderr({ of }) {
  const [text, set] = useState('')
  useEffect(() => {
    let isDone = false
    stderrOf(of).catch(() => '').then(text => isDone || set(text))
    return () => { isDone = true }
  }, [of.task_id, of.framework_id])
  return text && html`<pre title="The end of stderr">${text}</pre>`
}

/** `isOwnPage`: the problems are about the current page, so they need no links. */
export function Problems({ rows, isOwnPage }) {
  const withStderr = rows.filter(row => row.task_id && row.state !== 'past').slice(0, WITH_STDERR)
  return rows.length > 0 && html`<ol class="rows problems">${rows.map(row => html`
    <li>
      <${State} of=${row.state}>${isOwnPage ? row.what : html`<a href=${row.link}>${row.what}</a>`}<//>
      <span class="muted">${row.detail} ${row.runbook && html`<a href="/docs/${row.runbook}" aria-label="Runbook: ${row.what}">Runbook</a>`}</span>
      <span class="muted n">${row.state === 'notice' ? 'notice' : html`${row.happened ? '' : 'for '}<${Age} at=${row.since} />${row.happened ? ' ago' : ''}`}</span>
      ${isOwnPage ? html`<span></span>` : html`<a href=${row.link} aria-label="${row.see}: ${row.what}">${row.see}</a>`}
      ${withStderr.includes(row) && html`<${Stderr} key=${row.link} of=${row} />`}
    </li>`)}</ol>`
}
