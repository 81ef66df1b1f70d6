// The actors of a master. An agent's actors are a tab of its own page.

import { useState } from '../vendor/hooks.mjs'
import { Activity } from '../activity.js'
import { Page, html } from '../parts.js'

export default function Actors({ summary }) {
  const [chosen, choose] = useState()
  const master = summary?.masters.includes(chosen) ? chosen : summary?.leader
  const isLeader = master === summary?.leader
  const path = isLeader ? '/__processes__/activity' : `/relay/masters/${encodeURIComponent(master)}/activity`
  return html`<${Page} title="Actors" note=${master && `of the ${isLeader ? 'leading' : 'standby'} master ${master}`} command=${isLeader ? 'mesos actors' : `mesos actors ${master}`}>
    ${summary?.masters.length > 1 && html`<div class="head-of"><div class="choice" role="group" aria-label="Master">${summary.masters.map(name => html`
      <button aria-pressed=${String(name === master)} onClick=${() => choose(name)}>${name}</button>`)}</div></div>`}
    <${Activity} key=${path} path=${path} />
  <//>`
}
