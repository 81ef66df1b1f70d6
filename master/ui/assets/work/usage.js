// Charts of the usage that agents have recorded.

import { query } from '../api.js'
import { useApi } from '../live.js'
import { Plot, Ticks, html } from '../parts.js'
import { number } from '../words.js'

/** The seconds between two samples. */
const INTERVAL = 15
/** A chart has the shortest of these spans that holds the history. */
const SPANS = [300, 900, 3600, 10800]
const resources = { cpus: 'CPUs', mem: 'Memory, MB', gpus: 'GPUs', gpu_mem: 'GPU MB' }

/** `lineOf(samples, resource)` returns the values of a `Plot`. */
export function useUsage(of) {
  const { reply, error } = useApi(`/usage?${query(of)}`, { interval: INTERVAL * 1000 / 3, showsError: true })
  const series = Object.entries(reply?.series ?? {}).filter(([, samples]) => samples.length > 0)
  const until = Math.max(...series.map(([, samples]) => samples.at(-1).time))
  const span = SPANS.find(span => series.every(([, samples]) => until - samples[0].time <= span)) ?? SPANS.at(-1)
  const lineOf = (samples, resource) => {
    // CPU usage is the difference between two readings, so the 0 in the first sample is not a measurement.
    const measured = resource === 'cpus' && samples[0].cpus === 0 ? samples.slice(1) : samples
    if (measured.length === 0) return []
    const values = new Map(measured.map(sample => [Math.round((until - sample.time) / INTERVAL), sample[resource]]))
    const oldest = Math.min(span / INTERVAL, Math.max(...values.keys()))
    // Nothing ran at a time without a sample.
    return Array.from({ length: oldest + 1 }, (_, n) => values.get(oldest - n) ?? 0)
  }
  return { series, until, span, points: span / INTERVAL, lineOf, warnings: reply?.warnings ?? (error ? [error.message] : []) }
}

/** `of` is the subject of `GET /usage`. `nameOf` shortens the ID of a series, and only a series that `isRunning` has a current value. */
export function Usage({ of, nameOf, isRunning }) {
  const { series, until, span, points, lineOf, warnings } = useUsage(of)
  if (series.length === 0 && warnings.length === 0) return
  const shown = Object.keys(resources).filter(name => series.some(([, samples]) => samples.some(it => it[name] !== undefined)))
  const chart = (id, samples, name) => {
    const line = lineOf(samples, name)
    if (line.length === 0) return html`<td class="n muted">${isRunning(id) ? 'measuring…' : 'not measured'}</td><td class="chart wide"></td>`
    const peak = Math.max(...line)
    const isCurrent = isRunning(id) && until - samples.at(-1).time <= INTERVAL
    // One agent may have taken the latest sample before another.
    const current = isCurrent ? samples.at(-1)[name] : undefined
    return html`<td class="n">${number(current)}<br /><span class="muted">peak ${number(peak)}</span></td>
      <td class="chart wide"><${Plot} values=${line} points=${points} most=${Math.max(peak, name.endsWith('mem') ? 1 : 0.1)} /></td>`
  }
  return html`<section><h2>Usage</h2>
    ${warnings.map(it => html`<p class="muted">${it}</p>`)}
    ${series.length > 0 && html`<div class="scroll"><table class="charts">
      <thead><tr><td></td>${shown.map(name => html`<th scope="col" class="n">${resources[name]}</th><th scope="col" class="chart wide"><${Ticks} until=${until} span=${span} /></th>`)}</tr></thead>
      <tbody>${series.map(([id, samples]) => html`<tr key=${id}><th scope="row" class="says">${nameOf(id)}${!isRunning(id) && html`<br /><span class="muted">not running</span>`}</th>
        ${shown.map(name => chart(id, samples, name))}</tr>`)}</tbody>
    </table></div>`}
  </section>`
}
