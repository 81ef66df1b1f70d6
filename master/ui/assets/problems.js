// Lists of problems: all of them on the overview, and those of a stack or a service on its page.

import { ONCE, request, transientError, useLoad, useView } from './live.js'
import { Age, State, html } from './parts.js'

/** The number of problems whose stderr is shown. Each takes a request to an agent. */
const WITH_STDERR = 5
const LINES = 5

export const rowsOf = view => [...view?.rows.entries() ?? []].sort(([a], [b]) => a - b).map(([, row]) => row)

/** The conditions of services that match `filter`, including those that are too recent to be problems. */
export const useConditions = filter => rowsOf(useView({ view: 'conditions', filter, rows: 500 }))

async function stderrOf({ task_id: task, framework_id: framework }) {
  const { lines, errors } = await request(`/logs?${new URLSearchParams({ task, framework, stream: 'stderr', limit: LINES })}`)
  if (errors.length > 0) throw transientError(errors[0])
  return lines.map(line => line.text).join('\n')
}

/** Shows nothing while the agent does not respond, or if the user may not read the sandbox. */
function Stderr({ of }) {
  const { reply: text } = useLoad(`${of.framework_id} ${of.task_id}`, () => stderrOf(of), { interval: ONCE, showsError: true })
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
