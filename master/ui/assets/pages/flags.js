// The masters' flags, which should be identical except for host-specific flags.

import { useState } from '../vendor/hooks.mjs'
import { request, useLoad } from '../live.js'
import { Page, State, html } from '../parts.js'
import { FlagTable } from '../flags.js'
import { plural } from '../words.js'

const POLL_INTERVAL = 10_000
const HOST_SPECIFIC = new Set(['advertise_ip', 'advertise_port', 'domain', 'external_log_file', 'hostname', 'ip', 'log_dir', 'port', 'work_dir'])

/** Each master's flags, by address. Standby masters that do not respond are omitted. */
async function loadFlags({ masters, leader }) {
  const flagsOf = master => master === leader ? request('/flags') : request(`/relay/masters/${encodeURIComponent(master)}/flags`).catch(() => undefined)
  const all = await Promise.all(masters.map(async master => [master, await flagsOf(master)]))
  return new Map(all.filter(([, flags]) => flags))
}

/** The flags that should be identical but differ. */
function differing(all) {
  const names = new Set([...all.values()].flatMap(({ flags }) => Object.keys(flags)))
  return [...names].filter(name => !HOST_SPECIFIC.has(name) && new Set([...all.values()].map(({ flags }) => flags[name])).size > 1).sort()
}

export default function Flags({ summary }) {
  const { reply: all } = useLoad(summary && `${summary.leader} ${summary.masters}`, () => loadFlags(summary), { interval: POLL_INTERVAL })
  const [chosen, choose] = useState()
  if (!all) return html`<${Page} title="Flags" command="mesos master --help" />`
  const names = [...all.keys()]
  const shown = all.get(chosen) ?? all.get(summary.leader)
  const different = differing(all)
  const unresponsive = summary.masters.filter(master => !all.has(master))
  return html`<${Page} title="Flags" note=${different.length > 0 ? `${plural(different.length, 'flag')} differ${different.length === 1 ? 's' : ''} between masters` : names.length > 1 && 'the same on all masters'} command="mesos master --help">
    ${unresponsive.length > 0 && html`<p><${State} of="warning">${unresponsive.join(', ')} ${unresponsive.length === 1 ? 'is' : 'are'} not responding<//></p>`}
    ${different.length > 0 && html`<section><h2><${State} of="warning">Different between masters<//></h2><div class="scroll"><table class="flags">
      <thead><tr><th scope="col">Flag</th>${names.map(name => html`<th scope="col">${name}</th>`)}</tr></thead>
      <tbody>${different.map(flag => html`<tr><th scope="row"><code>--${flag}</code></th>${names.map(name => html`<td>${all.get(name).flags[flag] ?? html`<span class="muted">–</span>`}</td>`)}</tr>`)}</tbody>
    </table></div></section>`}
    ${shown && html`<section><div class="head-of"><h2>Changed from the default</h2>
      ${names.length > 1 && html`<div class="choice" role="group" aria-label="Master">${names.map(name => html`
        <button aria-pressed=${String(all.get(name) === shown)} onClick=${() => choose(name)}>${name}</button>`)}</div>`}</div>
      <${FlagTable} flags=${shown} /></section>`}
  <//>`
}
