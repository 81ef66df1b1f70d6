// The overview page: problems, the user's stacks and jobs, and the cluster's utilization.

import { useState } from '../vendor/hooks.mjs'
import { useLoad, useModule, useView } from '../live.js'
import { Bar, NoAgents, Page, Plot, State, Ticks, html } from '../parts.js'
import { Problems, rowsOf } from '../problems.js'
import { number, percent, plural, unit } from '../words.js'

const RECENT = 300
const ROLLBACKS_INTERVAL = 5000
/** How many problems are shown at first, and on request. */
const [PROBLEMS, PROBLEMS_MAX] = [10, 1000]

function Resource({ name, of, line, points }) {
  const { by, name: units } = unit(name, of.total)
  const free = Math.max(0, of.total - of.used)
  const piece = unit(name, of.largest ?? 0)
  const used = of.used / of.total
  return html`<tr>
    <th scope="row">${name} <span class="muted">${units}</span></th>
    <td class="use"><${Bar} used=${used} />${percent(used)}</td>
    <td class="n wide">${number(of.used / by)}</td>
    <td class="n">${number(free / by)}</td>
    <td class="n broad">${of.largest ? html`${number(of.largest / piece.by)} ${piece.name} <span class="wide"><span class="muted">on</span> <a class="within" href="#/agents/${of.on_id}">${of.on}</a></span>` : '–'}</td>
    <td class="over wide">${line.length > 0 && html`<${Plot} values=${line} points=${points} most=${1} />`}</td>
  </tr>`
}

function Count({ state, filter = state, line, points, now, each = '', tone }) {
  const [least, most] = [Math.min(...line, now), Math.max(...line, now)]
  return html`<tr>
    <th scope="row"><a class="plain-state" href="#/tasks?filter=state:${filter}"><${State} of=${state} /></a></th>
    <td class="n">${number(now)}${each}</td>
    ${line.length > 0 && html`<td class="n wide">${number(least)}${each}</td><td class="n broad wide">${number(most)}${each}</td>`}
    <td class="over">${line.length > 0 && html`<${Plot} values=${line} points=${points} most=${most * 1.1} tone=${most > 0 ? tone : undefined} />`}</td>
  </tr>`
}

export function Overview({ summary, isOperator }) {
  // Loaded after the first paint, which shows the problems.
  const mine = useModule('./work/mine.js')
  const { reply: rollbacks, error } = useLoad(mine && 'rollbacks', mine?.loadRollbacks, { interval: ROLLBACKS_INTERVAL, showsError: true })
  const [limit, show] = useState(PROBLEMS)
  const problems = useView({ view: 'problems', rows: limit })
  const history = useView({ view: 'history' })?.document
  if (!summary || !problems || !history) return html`<${Page} title="Overview" command="mesos status" />`
  const rows = [...rollbacks ?? [], ...rowsOf(problems)]
  const hidden = problems.matching - problems.rows.size
  const count = summary.problems + (rollbacks?.length ?? 0)
  // Whoever may not list the stacks has no rollbacks to see.
  const isChecked = rollbacks !== undefined || error !== undefined && !error.isTransient
  const titleWithoutProblems = isChecked ? 'No problems' : 'Overview'
  const fresh = hidden > 0 ? 0 : rows.filter(({ since, state }) => state !== 'notice' && since > Date.now() / 1000 - RECENT).length
  const until = history.until ?? Date.now() / 1000
  // After startup, the plots grow from 1 to 3 to 15 minutes.
  const points = [12, 36, 180].find(points => history.running.length <= points + 1) ?? 180
  const span = points * history.interval
  // The history covers all teams, so it is empty for a team member.
  const hasHistory = history.running.length > 0
  const ticks = kind => hasHistory ? html`<th scope="col" class=${kind}><${Ticks} until=${until} span=${span} /></th>` : html`<td class=${kind}></td>`
  const { states, resources } = summary
  const shown = ['cpus', 'mem', 'disk', 'gpus'].filter(name => resources[name].total > 0)
  return html`<${Page} title=${count > 0 ? plural(count, 'problem') : titleWithoutProblems} command="mesos status"
      note=${fresh > 0 ? `${fresh === rows.length ? 'new' : `${fresh} of them new`} in the last 5 min` : plural(summary.agents, 'agent')}>
    ${rows.length === 0 && isChecked && summary.agents > 0 && html`<p class="problem-free">Nothing needs attention.</p>`}
    <${Problems} rows=${rows} />
    ${hidden > 0 && html`<p>${limit < PROBLEMS_MAX ? html`<button onClick=${() => show(PROBLEMS_MAX)}>Show ${number(hidden)} more</button>` : `${number(hidden)} more are not shown.`}</p>`}
    ${mine && html`<${mine.default} />`}
    <section>
      <h2>Resources</h2>
      ${shown.length === 0 ? html`<${NoAgents} />` : html`
      <div class="scroll"><table class="aligned">
        <thead><tr>
          <td class="name"></td><td class="use"></td>
          <th scope="col" class="n wide"><span class="key used"></span>Used</th>
          <th scope="col" class="n"><span class="key"></span>Free</th>
          <th scope="col" class="n broad">Most on one agent</th>
          ${ticks('over wide')}
        </tr></thead>
        <tbody>${shown.map(name => html`<${Resource} name=${name} of=${resources[name]} line=${history[name]} points=${points} />`)}</tbody>
      </table></div>`}
    </section>
    ${isOperator && html`<section>
      <h2>Tasks</h2>
      <div class="scroll"><table class="aligned">
        <thead><tr>
          <td></td><th scope="col" class="n">Now</th>${hasHistory && html`<th scope="col" class="n wide">Lowest</th><th scope="col" class="n broad wide">Highest</th>`}
          ${ticks('over')}
        </tr></thead>
        <tbody>
          <${Count} state="running" line=${history.running} points=${points} now=${states.running ?? 0} />
          <${Count} state="staging" line=${history.staging} points=${points} now=${(states.staging ?? 0) + (states.starting ?? 0)} />
          <${Count} state="unreachable" filter="unreachable,disconnected" line=${history.unreachable} points=${points} now=${states.unreachable + (states.disconnected ?? 0)} tone="bad" />
          ${hasHistory && html`<${Count} state="failed" line=${history.failed_per_minute} points=${points} now=${history.failed_per_minute.at(-1) ?? 0} each=" / min" tone="bad" />`}
        </tbody>
      </table></div>
    </section>`}
  <//>`
}
