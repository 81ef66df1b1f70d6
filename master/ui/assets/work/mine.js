// The user's stacks and jobs, on the overview.

import { useApi } from '../api.js'
import { useConnection } from '../live.js'
import { LogLink, State, html } from '../parts.js'
import { useConditions } from '../problems.js'
import { EVER, useJobs } from '../queue/jobs.js'
import { Jobs, NoJobs } from '../queue/table.js'
import { listed, number } from '../words.js'
import { NoStacks, Running, nameOf, openStack } from './stack.js'

const [STACKS, JOBS] = [8, 5]
/** The states that need no attention, in the order in which they stand for a whole stack. */
const CALM = ['running', 'scheduled', 'finished', 'stopped']

function Stacks() {
  const { reply, error } = useApi('/services/v1/services?rows=1000')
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
