// The flags of the masters. They should be the same on all, but for those that name a machine.

import { useEffect, useState } from '../vendor/hooks.mjs'
import { Empty, Page, State, html } from '../parts.js'
import { FlagTable } from '../flags.js'
import { plural } from '../words.js'

const OWN = new Set(['advertise_ip', 'advertise_port', 'domain', 'external_log_file', 'hostname', 'ip', 'log_dir', 'port', 'work_dir'])

/** What each master answers, by its name. Those that do not answer are left out. */
function useFlags({ masters = [], leader } = {}) {
  const [all, set] = useState()
  useEffect(() => {
    if (masters.length === 0) return
    const ask = async master => {
      const answer = await fetch(master === leader ? '/flags' : `/relay/masters/${encodeURIComponent(master)}/flags`)
      return answer.ok ? [master, await answer.json()] : undefined
    }
    Promise.all(masters.map(master => ask(master).catch(() => undefined))).then(all => set(new Map(all.filter(Boolean))))
  }, [masters.join(), leader])
  return all
}

/** The flags that should be the same, and are not. */
function differing(all) {
  const names = new Set([...all.values()].flatMap(({ flags }) => Object.keys(flags)))
  return [...names].filter(name => !OWN.has(name) && new Set([...all.values()].map(({ flags }) => flags[name])).size > 1).sort()
}

export default function Flags({ summary }) {
  const all = useFlags(summary)
  const [chosen, choose] = useState()
  if (!all) return html`<${Page} title="Flags" command="mesos master --help" />`
  const names = [...all.keys()]
  const shown = all.get(chosen) ?? all.get(summary.leader)
  const different = differing(all)
  const silent = summary.masters.filter(master => !all.has(master))
  return html`<${Page} title="Flags" note=${different.length > 0 ? `${plural(different.length, 'flag')} differ${different.length === 1 ? 's' : ''} between masters` : names.length > 1 && 'the same on all masters'} command="mesos master --help">
    ${all.size === 0 && html`<${Empty} title="The masters do not tell their flags.">You need the right <code>view_flags</code>.<//>`}
    ${all.size > 0 && silent.length > 0 && html`<p><${State} of="warning">${silent.join(', ')} ${silent.length === 1 ? 'does' : 'do'} not answer<//></p>`}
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
