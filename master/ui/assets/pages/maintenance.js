// The maintenance calendar: scheduled machines, and the frameworks' responses to inverse offers.

import { useApi, useView } from '../live.js'
import { Empty, State, address, html, useNow } from '../parts.js'
import { ListPage } from '../list.js'
import { MachineActions, Schedule } from '../actions/maintenance.js'
import { day, number } from '../words.js'

const DAY = 86400
const ROWS = 1000
const TICKS_MAX = 7
const POLL_INTERVAL = 10_000

const midnight = at => new Date(at * 1000).setHours(0, 0, 0, 0) / 1000
const short = new Intl.DateTimeFormat('en-GB', { day: 'numeric', month: 'short' })

/** The calendar's time axis. `part` maps a time to its position, in percent. */
function calendar(rows, now) {
  const begins = rows.map(row => row.begins ?? now)
  const from = midnight(Math.min(now, ...begins))
  const until = Math.max(now, ...rows.map((row, n) => row.ends ?? begins[n])) + DAY
  const days = Math.ceil((until - from) / DAY)
  const step = Math.ceil(days / TICKS_MAX)
  const part = at => Math.max(0, Math.min(100, 100 * (at - from) / (days * DAY)))
  return { part, ticks: Array.from({ length: Math.ceil(days / step) }, (_, n) => from + n * step * DAY) }
}

const Days = ({ of }) => html`<span class="days">${of.ticks.map(at => html`<time style=${{ left: `${of.part(at)}%` }}>${short.format(at * 1000)}</time>`)}</span>`

/** Hidden from screen readers, because the adjacent columns show the same times. */
const When = ({ row, of, now }) => row.begins && html`<span class="when" aria-hidden="true">
  ${of.ticks.slice(1).map(at => html`<i class="day" style=${{ left: `${of.part(at)}%` }}></i>`)}
  <i class=${`${row.ends ? '' : 'endless'} ${row.state === 'down' ? 'down' : ''}`} style=${{ left: `${of.part(row.begins)}%`, right: `${row.ends ? 100 - of.part(row.ends) : 0}%` }}></i>
  <i class="now" style=${{ left: `${of.part(now)}%` }}></i></span>`

/** Counts the frameworks that accepted, declined, or have not answered the inverse offer. */
function Answers({ row, machines }) {
  const machine = machines?.find(({ id }) => id.hostname === row.host && id.ip === row.ip)
  const answers = Object.entries(Object.groupBy(machine?.statuses ?? [], ({ status }) => status))
  const words = { ACCEPT: 'accepted', DECLINE: 'declined', UNKNOWN: 'pending' }
  return html`${answers.map(([status, those], n) => html`${n > 0 && ', '}<a href=${address('frameworks', { filter: `id:${those.map(it => `=${it.framework_id.value}`).join()}` })}>${number(those.length)} ${words[status]}</a>`)}
    ${answers.length === 0 && html`<span class="muted">–</span>`}`
}

const columns = (of, now, machines) => [
  { title: 'Host', sort: 'host', cell: row => row.host ?? row.ip },
  { title: 'State', sort: 'state', class: 'wide', cell: row => html`<${State} of=${row.state} />` },
  { title: 'From', sort: 'begins', cell: row => row.begins ? day(row.begins) : '–' },
  { title: 'Until', sort: 'ends', class: 'wide', cell: row => row.ends ? day(row.ends) : 'indefinite' },
  { title: 'Frameworks', class: 'wide', cell: row => html`<${Answers} row=${row} machines=${machines} />` },
  { title: html`<${Days} of=${of} />`, class: 'over wide', cell: row => html`<${When} row=${row} of=${of} now=${now} />` },
  { class: 'n', cell: row => html`<${MachineActions} row=${row} />` },
]

export default function Maintenance() {
  const now = useNow(60)
  const all = useView({ view: 'machines', rows: ROWS })
  const { reply: answers } = useApi('/maintenance/status', { interval: POLL_INTERVAL, version: all?.matching })
  const of = calendar([...all?.rows.values() ?? []], now)
  return html`<${ListPage} view="machines" path="maintenance" title="Maintenance" command="mesos admin maintenance" one="machine" columns=${columns(of, now, answers?.draining_machines)} order="begins" placeholder="state:down"
    actions=${html`<div class="actions end"><${Schedule} /></div>`}
    empty=${html`<${Empty} title="No maintenance is scheduled.">Frameworks are notified of scheduled maintenance in advance, so that they can move their tasks.<//>`} />`
}
