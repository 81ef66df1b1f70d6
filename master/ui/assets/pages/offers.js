// The outstanding offers, and the dominant shares that decide who gets the next offer.

import { request, useLoad } from '../live.js'
import { Age, Empty, Plot, Ticks, address, html } from '../parts.js'
import { ListPage } from '../list.js'
import { number, percent } from '../words.js'

export const columns = [
  { title: 'Framework', sort: 'framework', cell: row => html`<a href=${address(`frameworks/${row.framework_id}`)}>${row.framework}</a>` },
  { title: 'Age', sort: 'since', class: 'n muted', cell: row => html`<${Age} at=${row.since} />` },
  { title: 'Role', sort: 'role', class: 'wide', cell: row => row.role },
  { title: 'Agent', sort: 'agent', cell: row => html`<a href=${address(`agents/${row.agent_id}`)}>${row.agent}</a>` },
  { title: 'CPUs', sort: '-cpus', class: 'n', cell: row => number(row.cpus) },
  { title: 'Mem, MB', sort: '-mem', class: 'n', cell: row => number(row.mem) },
  { title: 'Disk, MB', sort: '-disk', class: 'n wide', cell: row => number(row.disk) },
  { title: 'GPUs', sort: '-gpus', class: 'n wide', cell: row => number(row.gpus) },
]

/** The seconds between two samples of the shares. */
const INTERVAL = 1
/** A chart has the shortest of these spans that holds the samples. */
const SPANS = [60, 180, 900]
const FRAMEWORKS_MAX = 20
/** After this many seconds without a sample, as in a hidden tab, the charts start over. */
const GAP_MAX = 10

/** Adds a sample to `history`. A framework stays in `rows` for as long as it is in one of the `samples`. */
async function sampleShares(history) {
  const { rows } = await request(`/views/frameworks?filter=not:state:ended&sort=-share&rows=${FRAMEWORKS_MAX}`)
  const time = Date.now() / 1000
  const isContinued = history && time - history.samples.at(-1).time <= GAP_MAX
  const earlier = isContinued ? history.samples.filter(sample => time - sample.time < SPANS.at(-1)) : []
  const samples = [...earlier, { time, shares: new Map(rows.map(row => [row.id, row.share])) }]
  const known = new Map([...history?.rows ?? [], ...rows].map(row => [row.id, row]))
  return { samples, rows: [...known.values()].filter(row => samples.some(sample => sample.shares.has(row.id))) }
}

/** Returns a framework's share for each interval since the first sample. Slow responses make the samples uneven. */
function lineOf(samples, id) {
  const line = []
  for (const { time, shares } of samples) {
    while (line.length * INTERVAL <= time - samples[0].time) line.push(shares.get(id) ?? 0)
  }
  return line
}

function Shares() {
  const { reply: history } = useLoad('shares', sampleShares, { interval: INTERVAL * 1000 })
  if (!history || history.rows.length === 0) return
  const { samples, rows } = history
  const latest = samples.at(-1)
  const span = SPANS.find(span => latest.time - samples[0].time <= span) ?? SPANS.at(-1)
  const framework = row => {
    const line = lineOf(samples, row.id)
    return html`<tr key=${row.id}><th scope="row"><a href=${address(`frameworks/${row.id}`)}>${row.name ?? row.id}</a></th>
      <td class="n wide muted">${row.offered ? html`<${Age} at=${row.offered} /> ago` : 'never'}</td>
      <td class="n">${latest.shares.has(row.id) ? percent(row.share) : '–'}<br /><span class="muted">peak ${percent(Math.max(...line))}</span></td>
      <td class="over"><${Plot} values=${line} points=${span / INTERVAL} most=${1} isLimit /></td></tr>`
  }
  return html`<section><h2>Dominant shares</h2>
    <p class="muted">A framework's dominant share is its largest fraction of any resource. Within a role, the lowest share gets the next offer. The charts start when this page opens.</p>
    <div class="scroll"><table class="shares" aria-label="Dominant shares">
      <thead><tr><th scope="col">Framework</th><th scope="col" class="n wide">Last offer</th><th scope="col" class="n">Share</th>
        <th scope="col" class="over"><${Ticks} until=${latest.time} span=${span} /></th></tr></thead>
      <tbody>${rows.map(framework)}</tbody></table></div>
  </section>`
}

export default () => html`<${ListPage} view="offers" title="Offers" one="offer" columns=${columns} order="since" placeholder="framework:spark"
  keyLinks=${{ w: row => address(`frameworks/${row.framework_id}/why`) }} before=${html`<${Shares} />`}
  empty=${html`<${Empty} title="No outstanding offers.">Frameworks accept or decline most offers immediately. If a framework gets no offers, run <code>mesos why FRAMEWORK</code>.<//>`} />`
