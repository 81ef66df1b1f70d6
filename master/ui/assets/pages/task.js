// Task detail page: status history, resource usage, log, files and shell.

import { ONCE, useApi, useView } from '../live.js'
import { Age, Bar, Empty, Facts, Page, Plot, State, Ticks, address, html, quoted } from '../parts.js'
import { Teardown } from '../actions/framework.js'
import { Kill } from '../actions/task.js'
import { Inside, commands, runs } from '../task/inside.js'
import { useContainers } from '../usage.js'
import { clock, number } from '../words.js'
import { openService } from '../work/stack.js'
import { useUsage } from '../work/usage.js'

/** Names a state as the lists do. */
const lower = state => state.replace('TASK_', '').replace('_BY_OPERATOR', '').toLowerCase()

/** `31204 → 8080` */
function ports(task) {
  const given = (task.resources.ports ?? '').replace(/[[\]\s]/g, '').replace(/\b(\d+)-\1\b/g, '$1')
  const mapped = task.container?.docker?.port_mappings ?? task.container?.network_infos?.flatMap(it => it.port_mappings ?? []) ?? []
  return mapped.length ? mapped.map(it => `${it.host_port} → ${it.container_port}${it.protocol === 'udp' ? '/udp' : ''}`).join(', ') : given
}

const NEAR_LIMIT = 0.9

/** Usage against limits, for the task's container or else its executor's container. */
function Usage({ row, task }) {
  const inner = task.statuses.at(-1)?.container_status?.container_id?.value
  const { containers } = useContainers(row.agent_id, { framework_id: row.framework_id, executor_id: row.executor_id })
  const { series: [[, samples] = []], until, span, points, lineOf } = useUsage({ task: row.id, framework: row.framework_id })
  if (!containers) return
  const used = containers.find(container => container.id === inner) ?? containers.find(container => !container.parent)
  const limits = { ...used?.limits }
  for (const name of ['cpus', 'mem', 'disk']) limits[name] ||= task.resources[name]
  const shown = ['cpus', 'mem', 'disk'].filter(name => used?.[name] !== undefined)
  return html`<section><h2>Usage against limits</h2>${shown.length === 0 ? html`<p class="muted">Measuring…</p>` : html`<div class="scroll"><table class="limits">
    <thead><tr><td></td><td></td><th scope="col" class="n">Used of limit</th>${samples ? html`<th scope="col" class="over wide"><${Ticks} until=${until} span=${span} /></th>` : html`<td class="over wide"></td>`}</tr></thead>
    <tbody>${shown.map(name => {
      const part = limits[name] > 0 ? used[name] / limits[name] : 0
      const tone = part >= NEAR_LIMIT ? 'warn' : undefined
      const history = samples && name !== 'disk' && lineOf(samples, name)
      return html`<tr><th scope="row">${name}</th>
        <td><${Bar} used=${Math.min(1, part)} tone=${tone} /></td>
        <td class="n">${number(used[name])} <span class="muted">${limits[name] > 0 && `of ${number(limits[name])}`} ${name !== 'cpus' && 'MB'}</span></td>
        <td class="over wide">${history?.length > 0 && html`<${Plot} values=${history} points=${points} most=${limits[name] || Math.max(...history)} tone=${tone} isLimit=${limits[name] > 0} />`}</td></tr>`
    })}</tbody>
  </table></div>`}</section>`
}

function Task({ framework, id, tab = 'log', isOperator }) {
  const row = useView({ view: 'tasks', filter: `framework_id:=${framework} id:${quotes(`=${id}`)}`, rows: 1 })?.rows.get(0)
  const version = `${row?.state} ${row?.since} ${row?.health}`
  const { reply: documents } = useApi(`/tasks?framework_id=${encodeURIComponent(framework)}&task_id=${encodeURIComponent(id)}`, { interval: ONCE, version })
  const frameworks = useView({ view: 'frameworks', filter: `id:=${framework}`, rows: 1 })
  const scheduler = frameworks?.rows.get(0)
  const task = documents?.tasks?.[0]
  if (!task) return html`<${Page} title="Task" command="mesos tasks">${documents && html`<${Empty} title="No such task.">Completed tasks are removed after a while: <a href="#/tasks">all tasks</a>.<//>`}<//>`
  const state = row?.state ?? lower(task.state)
  const batchJob = /^batch\.(\d+)\.\d+\.\d+$/.exec(id)?.[1]
  // The framework of a service or a job also runs all others.
  const offersTeardown = row && !row.service && !batchJob && scheduler && scheduler.state !== 'ended'
  const user = frameworks && (task.user ?? scheduler?.user ?? '')
  // A terminal needs the height, because its prompt is in the last line.
  const showsTerminal = tab === 'shell' || tab === 'terminal'
  const limits = task.limits ?? {}
  const amount = name => `${number(task.resources[name] ?? 0)}${limits[name] ? ` to ${limits[name].value === 'Infinity' ? 'no limit' : number(limits[name].value)}` : ''}`
  return html`<${Page} title=${task.name} note=${html`<${State} of=${state} />${row?.since && html` for <${Age} at=${row.since} />`}`} command=${`mesos ${commands[tab] ?? 'tasks show'} ${quoted(id)}`}
      keys=${[...tab === 'log' ? [['click', 'link a line']] : [], ['l', 'log'], ['f', 'files'], ['s', 'shell']]} actions=${html`<div class="actions end">${row && runs(row.state) && html`<${Kill} task=${row} />`}${offersTeardown && html`<${Teardown} framework=${scheduler} />`}</div>`}>
    <${Facts} of=${[
      ['Service', row?.service && html`<a href=${openService(row.service)}>${row.service}</a>`],
      ['Job', batchJob && html`<a href=${address(`jobs/${batchJob}`)}>Job ${batchJob}, with its output</a>`],
      ['Framework', isOperator && html`<a href=${address(`frameworks/${framework}`)}>${row?.framework ?? framework}</a>`],
      ['Role', isOperator && row?.role],
      ['Agent', html`<a href=${address(`agents/${task.slave_id}`)}>${row?.agent ?? task.slave_id}</a>`],
      ['CPUs', amount('cpus')], ['Mem, MB', amount('mem')], ['Disk, MB', task.resources.disk > 0 && amount('disk')], ['GPUs', task.resources.gpus > 0 && amount('gpus')],
      ['Ports', ports(task)], ['Image', task.container?.docker?.image ?? task.container?.mesos?.image?.docker?.name],
      ...(task.labels ?? []).map(({ key, value }) => [key, value]), ['ID', task.id],
    ]} />
    ${!showsTerminal && html`<div class=${row && runs(row.state) ? 'two' : 'stack'}>
      <section><h2>Status history</h2>
        <ol class="rows timeline">${task.statuses.map(({ state, timestamp, message, reason, healthy }) => html`
          <li><time>${clock(timestamp, true)}</time> <${State} of=${healthy === false ? 'unhealthy' : lower(state)} />
            <span>${message || reason?.replace('REASON_', '').replaceAll('_', ' ').toLowerCase()}</span></li>`)}
          ${task.statuses.length === 0 && html`<li><time></time> <${State} of=${state} /> <span>sent to the agent</span></li>`}
        </ol></section>
      ${row && runs(row.state) && html`<${Usage} row=${row} task=${task} />`}
    </div>`}
    ${row && html`<${Inside} row=${row} tab=${tab} user=${user} hasTerminal=${Boolean(task.container?.tty_info)} />`}
  <//>`
}

const quotes = text => /\s/.test(text) ? `"${text}"` : text

export default ({ path: [, framework, id, tab], isOperator }) => html`<${Task} isOperator=${isOperator} framework=${framework} id=${id} tab=${tab} />`
