// Agent detail page: utilization, tasks, executors, reservations, log, actors and flags.

import { ONCE, useApi, useConnection, useView } from '../live.js'
import { Age, Bar, Empty, Facts, TimeLeft, Page, State, Tabs, address, html } from '../parts.js'
import { List } from '../list.js'
import { AgentActions } from '../actions/agent.js'
import { usePermissions } from '../actions/change.js'
import { Schedule } from '../actions/maintenance.js'
import { Resources } from '../actions/resources.js'
import { Activity } from '../activity.js'
import { FlagTable } from '../flags.js'
import { Log } from '../task/log.js'
import { useCanListContainers, useContainers } from '../usage.js'
import { columns as taskColumns, taskList } from './tasks.js'
import { number, percent, plural, unit } from '../words.js'

/** Sums the usage of top-level containers. */
function total(containers) {
  const outer = containers.filter(it => !it.parent)
  const sum = name => outer.every(it => it[name] === undefined) ? undefined : outer.reduce((sum, it) => sum + (it[name] ?? 0), 0)
  return { cpus: sum('cpus'), mem: sum('mem'), disk: sum('disk') }
}

/** Formats measured usage in its own unit, because it is often far below capacity. */
function amount(name, measured) {
  const { by, name: units } = unit(name, measured)
  return html`${number(measured / by)} <span class="muted">${units}</span>`
}

function Use({ row, measured }) {
  const names = ['cpus', 'mem', 'disk', 'gpus'].filter(name => row[name] > 0)
  return names.length > 0 && html`<div class="scroll"><table class="narrow">
    <thead><tr>
      <td></td><td class="use"></td>
      <th scope="col" class="n wide"><span class="key used"></span>Used</th><th scope="col" class="n wide"><span class="key offered"></span>Offered</th><th scope="col" class="n"><span class="key"></span>Free</th>
      <th scope="col" class="n">Actual usage</th>
    </tr></thead>
    <tbody>${names.map(name => {
      const [all, used, offered] = [row[name], row[`${name}_used`], row[`${name}_offered`]]
      const { by, name: units } = unit(name, all)
      return html`<tr><th scope="row">${name} <span class="muted">${units}</span></th>
        <td class="use"><${Bar} used=${used / all} allocated=${(used + offered) / all} />${percent(used / all)}</td>
        <td class="n wide">${number(used / by)}</td><td class="n wide">${offered ? number(offered / by) : '–'}</td><td class="n">${number(Math.max(0, all - used - offered) / by)}</td>
        <td class="n">${measured?.[name] === undefined ? '–' : amount(name, measured[name])}</td></tr>`
    })}</tbody>
  </table></div>`
}

/** Drain progress: the remaining tasks and grace period. */
function Drain({ row }) {
  const agent = useApi(`/slaves?slave_id=${encodeURIComponent(row.id)}`, { interval: ONCE }).reply?.slaves[0]
  const since = agent?.estimated_drain_start_time_seconds
  const grace = agent?.drain_info?.config?.max_grace_period?.nanoseconds
  if (!agent) return
  return html`<p><${State} of="draining">${plural(row.tasks, 'task')} ${row.tasks === 1 ? 'is' : 'are'} left<//>${since && html`<span class="muted">, ${grace
    ? html`for <${TimeLeft} until=${since + grace / 1e9} /> at most` : 'with no deadline'}. The drain started <${Age} at=${since} /> ago.</span>`}</p>`
}

function Executors({ containers, error }) {
  const ids = [...new Set(containers?.map(it => it.framework_id))]
  const frameworks = useView(ids.length ? { view: 'frameworks', filter: `id:${ids.slice(0, 50).map(id => `=${id}`).join()}`, rows: 50 } : undefined)
  const names = new Map([...frameworks?.rows.values() ?? []].map(row => [row.id, row.name]))
  const outer = containers?.filter(it => !it.parent)
  if (!outer) return error && html`<${Empty} title="The executors cannot be shown.">${error.message}<//>`
  if (outer.length === 0) return html`<${Empty} title="No executors are running." />`
  const use = (it, name) => {
    const limit = it.limits[name]
    return it[name] === undefined ? '–' : html`${limit > 0 && html`<${Bar} used=${Math.min(1, it[name] / limit)} />`}${number(it[name])}${limit > 0 && html`<span class="muted">/${number(limit)}</span>`}`
  }
  return html`<div class="scroll"><table>
    <thead><tr><th scope="col">Executor</th><th scope="col" class="wide">Framework</th><th scope="col" class="slim">CPUs</th><th scope="col" class="slim">Mem, MB</th><th scope="col" class="n wide">Nested containers</th><th scope="col" class="wide">Container</th></tr></thead>
    <tbody>${outer.map(it => html`<tr key=${it.id}>
      <th scope="row"><a href=${address('tasks', { filter: `framework_id:=${it.framework_id} executor_id:=${it.executor_id}` })} title=${it.name}>${it.executor_id}</a></th>
      <td class="wide"><a href=${address(`frameworks/${it.framework_id}`)}>${names.get(it.framework_id) ?? it.framework_id}</a></td>
      <td class="use slim">${use(it, 'cpus')}</td><td class="use slim">${use(it, 'mem')}</td>
      <td class="n wide">${number(containers.filter(inner => inner.parent === it.id).length)}</td><td class="rest wide muted">${it.id}</td></tr>`)}</tbody>
  </table></div>`
}

/** The list has only the tasks that the user may view, but the agent's usage includes all tasks. */
function NoTasks({ row, isOperator }) {
  if (row.cpus_used > 0 || row.mem_used > 0) return html`<${Empty} title="None of your tasks run on this agent.">Its resources are used by tasks that you may not view.<//>`
  const title = isOperator ? 'This agent has no recent tasks.' : 'This agent has no recent tasks that you may view.'
  return html`<${Empty} title=${title}>To find out why, run <code>mesos why ${row.host ?? row.id}</code><//>`
}

const LOG = '/slave/log'

/** Whether `since`, the time of registration or of becoming unreachable, is when the current state began. */
const lasts = row => row.state === 'active' || row.state === 'unreachable'

export default function Agent({ path: [, id, tab = 'tasks'], isOperator }) {
  const may = usePermissions()
  const { permissions } = useConnection()
  const shown = useView({ view: 'agents', filter: `id:=${id}`, rows: 1 })
  const row = shown?.rows.get(0)
  const isHere = row && !['unreachable', 'disconnected', 'recovering', 'removed'].includes(row.state)
  const canListContainers = useCanListContainers()
  const { containers, error } = useContainers(isHere && id, {})
  const { reply: flags } = useApi(isHere && may('view_flags') && `/relay/agents/${encodeURIComponent(id)}/flags`, { interval: ONCE })
  const hasLog = flags?.flags?.external_log_file && may('access_mesos_logs')
  if (!row) return html`<${Page} title="Agent" command="mesos agents">${shown && html`<${Empty} title="No such agent.">It may have registered with a new ID: <a href="#/agents">all agents</a>.<//>`}<//>`
  const name = row.host ?? row.id
  const tabs = { tasks: 'Tasks', executors: isHere && canListContainers && 'Executors', reservations: isHere && 'Reservations', log: hasLog && 'Log', actors: flags?.flags && 'Actors', flags: flags?.flags && 'Flags' }
  const isAllowed = { executors: canListContainers, reservations: true, log: may('view_flags'), flags: may('view_flags') }
  const isClosed = permissions && Object.hasOwn(isAllowed, tab) && !(isHere && isAllowed[tab])
  const at = Object.entries(tabs).filter(([, name]) => name)
  return html`<${Page} title=${name} note=${html`<${State} of=${row.state} />${lasts(row) && html` for <${Age} at=${row.since} />`}`} command=${`mesos agents show ${name}`} actions=${html`<${AgentActions} row=${row}><${Schedule} host=${row.host} /><//>`}>
    <${Facts} of=${[['Zone', row.zone], ['Address', row.address], ...Object.entries(row.attributes ?? {}), ['Version', row.version], ['ID', row.id]]} />
    ${row.conditions && html`<p><${State} of="unhealthy">This agent gets no new tasks, because ${row.conditions}.<//></p>`}
    ${row.state === 'draining' && html`<${Drain} row=${row} />`}
    <${Use} row=${row} measured=${containers && total(containers)} />
    <section class=${tab === 'log' ? 'fill inside' : ''}>
      <${Tabs} label="Agent tabs" at=${tabs[tab]} of=${at.map(([tab, name]) => [name, address(`agents/${id}${tab === 'tasks' ? '' : `/${tab}`}`)])} />
      ${isClosed ? html`<${Empty} title="This tab cannot be shown.">${isHere ? 'You are not authorized to open it.' : 'The agent is not connected.'}<//>`
        : tab === 'executors' ? html`<${Executors} containers=${containers} error=${error} />`
        : tab === 'reservations' ? html`<div class="stack"><${Resources} id=${id} name=${name} version=${row.since} /></div>`
        : tab === 'actors' ? html`<div class="stack"><${Activity} path=${`/relay/agents/${encodeURIComponent(id)}/activity`} /></div>`
        : tab === 'flags' ? flags && html`<${FlagTable} flags=${flags} />`
        : tab === 'log' ? hasLog ? html`<${Log} files=${[{ agent: id, name: 'log', path: LOG }]} label="Log of ${name}" />`
          : flags && html`<${Empty} title="The log is not available.">The agent has no <code>--log_dir</code>, or you are not authorized to read its log.<//>`
        : html`<${List} view="tasks" only=${`agent_id:=${id}`} columns=${taskColumns.filter(({ title }) => title !== 'Agent')} sort="-since" ...${taskList}
          empty=${html`<${NoTasks} row=${row} isOperator=${isOperator} />`} />`}
    </section>
  <//>`
}
