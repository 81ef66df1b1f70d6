// The user's stacks and jobs, on the overview.

import { at, pathOf, query } from '../api.js'
import { request, useApi, useConnection } from '../live.js'
import { LogLink, State, html } from '../parts.js'
import { useConditions } from '../problems.js'
import { EVER, useJobs } from '../queue/jobs.js'
import { Jobs, NoJobs } from '../queue/table.js'
import { listed, number } from '../words.js'
import { NoStacks, Running, failedChangeOf, nameOf, openStack } from './stack.js'

const [STACKS, JOBS] = [8, 5]
/** The states that need no attention, in the order in which they stand for a whole stack. */
const CALM = ['running', 'scheduled', 'finished', 'stopped']

/** A rollback is a problem for this many seconds, unless the stack changes again. */
const ROLLBACK_SECS = 3600
/** The number of stacks that are checked for a rollback. Each takes a request. */
const CHANGED_STACKS_MAX = 10

/** A cluster without services has no stacks, and a stack may be removed between two requests. */
function unlessNotFound(error) {
  if (error.status !== 404) throw error
}

/** Returns the releases that were rolled back lately, as rows of problems. The master lists none, because their services run. */
export async function loadRollbacks() {
  const changed = await request(`/services/v1/services?${query({ filter: `since:${ROLLBACK_SECS}s`, sort: '-since', rows: 1000 })}`).catch(unlessNotFound)
  const ids = [...new Set(changed?.rows.map(row => row.stack))].slice(0, CHANGED_STACKS_MAX)
  const stacks = await Promise.all(ids.map(id => request(pathOf('stacks', id)).catch(unlessNotFound)))
  const problems = []
  for (const stack of stacks.filter(Boolean)) {
    const change = failedChangeOf(stack)
    if (!change?.isRolledBack) continue
    problems.push({
      state: 'warning',
      what: `Revision ${change.number} of ${stack.id} was rolled back`,
      detail: change.cause,
      since: at(stack.history.at(-1).at),
      happened: true,
      link: openStack(stack.id, 'revisions'),
      see: 'Stack',
    })
  }
  return problems
}

function Stacks() {
  const { reply, error } = useApi('/services/v1/services?rows=1000', { showsError: true })
  const conditions = useConditions('')
  if (!reply) return error && error.status !== 404 && html`<p class="bad">${error.message}</p>`
  const rank = row => conditions.some(it => it.service === row.id && it.state !== 'past') ? -2 : CALM.indexOf(row.state)
  const stacks = [...Map.groupBy(reply.rows.toSorted((one, other) => rank(one) - rank(other)), row => row.stack)]
  const sum = (rows, field) => rows.reduce((sum, row) => sum + row[field], 0)
  return html`<section><div class="head-of"><h2>Stacks</h2>${stacks.length > STACKS && html`<a href="#/stacks">${number(stacks.length - STACKS)} more</a>`}</div>
    ${stacks.length === 0 ? html`<${NoStacks} />` : html`<div class="scroll"><table>
      <thead><tr><th scope="col">Stack</th><th scope="col">State</th><th scope="col" class="slim">Running</th><th scope="col" class="wide">Services</th><td></td></tr></thead>
      <tbody>${stacks.slice(0, STACKS).map(([id, rows]) => html`<tr key=${id}><th scope="row"><a href=${openStack(id)}>${id}</a></th><td><${State} of=${rows[0].state} /></td>
        <td class="use slim"><${Running} running=${sum(rows, 'running')} instances=${sum(rows, 'instances')} /></td>
        <td class="rest wide muted">${listed(rows.map(row => nameOf(row.id)), 8)}</td><td class="n"><${LogLink} to=${openStack(id, 'logs')} of=${id} /></td></tr>`)}</tbody>
    </table></div>`}</section>`
}

function RecentJobs({ isSignedIn }) {
  const { reply } = useJobs({ filter: { is_mine: isSignedIn }, is_summary: true, is_newest_first: true, ended_since: EVER, limit: JOBS })
  return reply && html`<section><div class="head-of"><h2>${isSignedIn ? 'My jobs' : 'Jobs'}</h2>${reply.next && html`<a href="#/jobs">More</a>`}</div>
    ${reply.jobs.length === 0 ? html`<${NoJobs} title=${isSignedIn ? 'You have no jobs.' : undefined} />` : html`<${Jobs} views=${reply.jobs.slice(0, JOBS)} />`}</section>`
}

export default function Mine() {
  const { account } = useConnection()
  return html`<${Stacks} />${account && html`<${RecentJobs} isSignedIn=${Boolean(account.principal)} />`}`
}
