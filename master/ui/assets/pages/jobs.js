// The batch queue: its jobs, a timeline of the nodes, and the usage of each user.

import { useApi, useConnection } from '../live.js'
import { Bar, Empty, Page, Tabs, address, html, useAddress } from '../parts.js'
import { JobTable } from '../queue/table.js'
import { Timeline } from '../queue/timeline.js'
import { number, percent, span } from '../words.js'

const tabs = { '': 'All', active: 'Active', failed: 'Failed', timeline: 'Timeline', usage: 'Usage' }
const sum = (users, field) => users.reduce((sum, user) => sum + user[field], 0)

function Usage({ users }) {
  if (users.length === 0) return html`<${Empty} title="No job has run yet." />`
  const total = sum(users, 'cpu_secs') || 1
  return html`<div class="scroll"><table>
    <thead><tr><th scope="col">User</th><th scope="col" class="wide">Team</th><th scope="col" class="n">Running</th><th scope="col" class="n">Pending</th>
      <th scope="col" class="n wide">GPU time</th><th scope="col" class="n">CPU time</th><th scope="col" class="rest wide">Share of CPU time</th></tr></thead>
    <tbody>${users.toSorted((one, other) => other.cpu_secs - one.cpu_secs).map(it => html`<tr>
      <th scope="row"><a href=${address('jobs', { user: it.user })}>${it.user}</a></th><td class="wide">${it.role}</td><td class="n">${number(it.running)}</td><td class="n">${number(it.pending)}</td>
      <td class="n wide">${it.gpu_secs ? span(it.gpu_secs) : '–'}</td><td class="n">${span(it.cpu_secs)}</td>
      <td class="rest wide"><${Bar} long used=${it.cpu_secs / total} /> ${percent(it.cpu_secs / total)}</td></tr>`)}</tbody></table></div>
    <p class="muted">Allocated time, which halves every 7 days. Within a team, users with less usage come first.</p>`
}

export default function Jobs() {
  const { tab: wanted, user } = Object.fromEntries(useAddress().parameters)
  const tab = Object.hasOwn(tabs, wanted) ? wanted : ''
  const { reply: users } = useApi('/jobs/queue/usage')
  const cluster = useApi(tab === 'timeline' && '/jobs/queue/cluster').reply
  const me = useConnection().account?.principal
  const isList = tab => tab !== 'timeline' && tab !== 'usage'
  const note = user ? `of ${user}` : users && `${number(sum(users, 'running'))} running, ${number(sum(users, 'pending'))} pending`
  const owners = isList(tab) && (user || me) && html`<a class="end" href=${address('jobs', { tab, user: !user && me })}>${user ? 'Show all users' : 'Show only my jobs'}</a>`
  return html`<${Page} title="Jobs" note=${note} actions=${owners} command="mesos ps">
    <${Tabs} label="Queue tabs" at=${tabs[tab]} of=${Object.entries(tabs).map(([tab, name]) => [name, address('jobs', { tab, user: isList(tab) && user })])} />
    ${tab === 'usage' ? users && html`<${Usage} users=${users} />`
    : tab === 'timeline' ? cluster && html`<${Timeline} nodes=${cluster.nodes} />`
    : html`<${JobTable} key=${`${tab} ${user}`} tab=${tab} user=${user} />`}
  <//>`
}
