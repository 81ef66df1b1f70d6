// Framework detail page: tasks, offers, and why the framework gets no offers.

import { useState } from '../vendor/hooks.mjs'
import { ONCE, useApi, useView } from '../live.js'
import { Age, Bar, Empty, Facts, TimeLeft, Page, State, Tabs, address, html, quoted, useKey } from '../parts.js'
import { List } from '../list.js'
import { Teardown } from '../actions/framework.js'
import { RoleChange } from '../actions/role.js'
import { columns as taskColumns, taskList } from './tasks.js'
import { columns as offerColumns } from './offers.js'
import { clock, number, percent } from '../words.js'

const POLL_INTERVAL = 5000

/** A button that edits the role that blocks offers. */
function Remedy({ role }) {
  const row = useView({ view: 'roles', filter: `name:"=${role}"`, rows: 1 })?.rows.get(0)
  return row && html`<${RoleChange} row=${row} button="Change ${role}" />`
}

function Why({ id, name, row }) {
  const [agent, ask] = useState('')
  const { reply: why, error } = useApi(`/views/why?of=${id}`, { interval: POLL_INTERVAL, showsError: true })
  const { reply: one, error: agentError } = useApi(agent && `/views/why?of=${id}&on=${encodeURIComponent(agent)}`, { interval: ONCE, showsError: true })
  if (!why) return error && html`<${Empty} title="No explanation is available.">${error.message}<//>`
  return html`
    <section>
      <h2>${why.answer}</h2>
      <div class="scroll"><table>
        <thead><tr><th scope="col" class="n">Agents</th><td class="wide"></td><th scope="col">Reason</th><td class="wide"></td></tr></thead>
        <tbody>${why.reasons.map(({ agents, because, detail }) => html`<tr>
          <td class="n">${number(agents)}</td><td class="wide"><${Bar} long used=${agents / why.n_agents} /></td>
          <th scope="row" class="says">${because}</th><td class="rest wide muted">${detail}</td></tr>`)}</tbody>
      </table></div>
    </section>
    ${why.help.length > 0 && html`<section><h2>Suggested fixes</h2>
      <ol class="rows help">${why.help.map(({ what, effect, role }) => html`<li><p><b>${what}</b><br /><span class="muted">${effect}</span></p>${role && html`<${Remedy} role=${role} />`}</li>`)}</ol></section>`}
    <div class="two">
      ${why.turns.length > 0 && html`<section><h2>Allocation order</h2><div class="scroll"><table>
        <thead><tr><td class="n"></td><th scope="col">Role</th><th scope="col" class="n">Priority</th><th scope="col" class="n">Share</th><th scope="col" class="n">Weight</th><th scope="col" class="n">Share / weight</th></tr></thead>
        <tbody>${why.turns.map(({ role, priority, share, weight, weighted }, n) => html`<tr aria-selected=${role === why.role?.split('/')[0] ? 'true' : undefined}>
          <td class="n muted">${n + 1}</td><th scope="row"><a href=${address('roles', { filter: `name:${role}` })}>${role}</a></th>
          <td class="n">${number(priority)}</td><td class="n">${(share * 100).toFixed(1)} %</td><td class="n">${number(weight)}</td><td class="n">${(weighted * 100).toFixed(1)} %</td></tr>`)}</tbody>
      </table></div></section>`}
      <div class="stack">
        <section><h2>Check a specific agent</h2>
          <search class="field filter icon i-search"><input type="search" aria-label="Agent" placeholder="host or ID" value=${agent} onChange=${event => ask(event.target.value)} /></search>
          ${agentError && html`<p>${agentError.message}</p>`}
          ${one && html`<p>${name}: ${one.reasons[0]?.because ?? one.answer}${one.reasons[0]?.detail && `, ${one.reasons[0].detail}`}</p>`}</section>
        <section><h2>Outstanding offers</h2>
          <p class="empty"><b>${row.offers ? `${name} has ${number(row.offers)}.` : `${name} has no offers.`}</b> ${row.offered && html`The last offer was <${Age} at=${row.offered} /> ago.`}</p></section>
      </div>
    </div>`
}

/** Task counts by state, such as `12 running, 3 failed`, each linked to its tasks. */
function States({ id }) {
  const shown = useView({ view: 'tasks', filter: `framework_id:${id}`, rows: 1 })
  const several = shown?.facets?.filter(({ term }) => term.startsWith('state:')) ?? []
  // There are no state facets if all tasks are in the same state.
  const all = several.length ? several : [...shown?.rows.values() ?? []].map(({ state }) => ({ term: `state:${state}`, rows: shown.matching }))
  return html`${all.map(({ term, rows }, n) => html`${n > 0 && ', '}<a href=${address('tasks', { filter: `framework_id:${id} ${term}` })}>${number(rows)} ${term.slice(6)}</a>`)}${all.length === 0 && 'none'}`
}

export default function Framework({ path: [, id, tab = 'tasks'] }) {
  const shown = useView({ view: 'frameworks', filter: `id:=${id}`, rows: 1 })
  const row = shown?.rows.get(0)
  useKey('w', () => { location.hash = address(`frameworks/${id}/why`) })
  if (!row) return html`<${Page} title="Framework" command="mesos frameworks">${shown && html`<${Empty} title="No such framework.">It completed a while ago, or never registered: <a href="#/frameworks">all frameworks</a>.<//>`}<//>`
  const name = row.name ?? row.id
  const tabs = [['Tasks', `frameworks/${id}`], ['Offers', `frameworks/${id}/offers`], ['Why no offers', `frameworks/${id}/why`]]
  const at = { tasks: 'Tasks', offers: 'Offers', why: 'Why no offers' }[tab]
  return html`<${Page} title=${name} note=${html`<${State} of=${row.state} /> for <${Age} at=${row.since} />`} keys=${[['w', 'why']]}
      actions=${row.state !== 'ended' && html`<div class="actions end"><${Teardown} framework=${row} /></div>`}
      command=${tab === 'why' ? `mesos why ${quoted(name)}` : `mesos ${tab} framework_id:${id}`}>
    <${Facts} of=${[['Tasks', html`<${States} id=${id} />`], ['Failover timeout expires', row.ends && html`in <${TimeLeft} until=${row.ends} />, at ${clock(row.ends)}`], ['Roles', row.roles.join(', ')], ['User', row.user], ['Principal', row.principal], ['Host', row.host], ['CPUs', number(row.cpus)], ['Mem, MB', number(row.mem)],
      ['Share', percent(row.share)], ['Web UI', /^https?:/.test(row.url) && html`<a href=${row.url} rel="noreferrer">${row.url}</a>`], ['ID', row.id]]} />
    <${Tabs} label="Framework tabs" at=${at} of=${tabs.filter(([name]) => row.state !== 'ended' || name === 'Tasks').map(([name, to]) => [name, address(to)])} />
    ${tab === 'why' ? html`<${Why} id=${id} name=${name} row=${row} />` : html`<section>${tab === 'offers'
      ? html`<${List} view="offers" only=${`framework_id:=${id}`} columns=${offerColumns} sort="since" empty=${html`<${Empty} title="${name} has no offers."><a href=${address(`frameworks/${id}/why`)}>Why?</a><//>`} />`
      : html`<${List} view="tasks" only=${`framework_id:=${id}`} columns=${taskColumns.filter(({ title }) => title !== 'Framework')} sort="-since" ...${taskList}
        empty=${html`<${Empty} title="${name} has not run any tasks."><a href=${address(`frameworks/${id}/why`)}>Does it get offers?</a><//>`} />`}</section>`}
  <//>`
}
