// Charts of the usage that agents have recorded.

import { query, useApi } from '../api.js'
import { Plot, Ticks, html } from '../parts.js'
import { number } from '../words.js'

/** The seconds between two samples. */
const INTERVAL = 15
/** A chart has the shortest of these spans that holds the history. */
const SPANS = [300, 900, 3600, 10800]
const resources = { cpus: 'CPUs', mem: 'Memory, MB', gpus: 'GPUs', gpu_mem: 'GPU MB' }

/** `lineOf(samples, resource)` returns the values of a `Plot`. A time without a sample counts as 0. */
export function useUsage(of) {
  const { reply, error } = useApi(`/usage?${query(of)}`, undefined, INTERVAL * 1000 / 3)
  const series = Object.entries(reply?.series ?? {}).filter(([, samples]) => samples.length > 0)
  const until = Math.max(...series.map(([, samples]) => samples.at(-1).time))
  const span = SPANS.find(span => series.every(([, samples]) => until - samples[0].time <= span)) ?? SPANS.at(-1)
  const lineOf = (samples, resource) => {
    const values = new Map(samples.map(it => [Math.round((until - it.time) / INTERVAL), it[resource]]))
    const oldest = Math.min(span / INTERVAL, Math.max(1, ...values.keys()))
    return Array.from({ length: oldest + 1 }, (_, n) => values.get(oldest - n) ?? 0)
  }
  return { series, until, span, points: span / INTERVAL, lineOf, warnings: error ? [error.message] : reply?.warnings ?? [] }
}

/** `of` is the subject of `GET /usage`. `nameOf` shortens the ID of a series. */
export function Usage({ of, nameOf = id => id }) {
  const { series, until, span, points, lineOf, warnings } = useUsage(of)
  if (series.length === 0 && warnings.length === 0) return
  const shown = Object.keys(resources).filter(name => series.some(([, samples]) => samples.some(it => it[name] !== undefined)))
  const chart = (samples, name) => {
    const line = lineOf(samples, name)
    const peak = Math.max(...line)
    return html`<td class="n">${number(line.at(-1))}<br /><span class="muted">peak ${number(peak)}</span></td>
      <td class="chart wide"><${Plot} values=${line} points=${points} most=${Math.max(peak, name.endsWith('mem') ? 1 : 0.1)} /></td>`
  }
  return html`<section><h2>Usage</h2>
    ${warnings.map(it => html`<p class="muted">${it}</p>`)}
    ${series.length > 0 && html`<div class="scroll"><table class="charts">
      <thead><tr><td></td>${shown.map(name => html`<th scope="col" class="n">${resources[name]}</th><th scope="col" class="chart wide"><${Ticks} until=${until} span=${span} /></th>`)}</tr></thead>
      <tbody>${series.map(([id, samples]) => html`<tr key=${id}><th scope="row" class="says">${nameOf(id)}</th>${shown.map(name => chart(samples, name))}</tr>`)}</tbody>
    </table></div>`}
  </section>`
}
