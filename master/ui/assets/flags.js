// A daemon's flags. Only the non-default flags are shown at first.

import { useState } from './vendor/hooks.mjs'
import { html } from './parts.js'
import { plural } from './words.js'

/** `flags` is the response of `/flags`. Apache's daemons do not report which flags were changed. */
export function FlagTable({ flags: { flags, changed } }) {
  const [shows, show] = useState(false)
  const names = Object.keys(flags)
  const own = names.filter(name => !changed || name in changed)
  return html`<div class="scroll"><table class="flags">
    <thead><tr><th scope="col">Flag</th><th scope="col">Value</th><th scope="col" class="wide">Default</th></tr></thead>
    <tbody>${(shows ? names : own).map(name => html`<tr key=${name}><th scope="row"><code>--${name}</code></th>
      <td class=${own.includes(name) ? 'value' : 'value muted'}>${flags[name]}</td><td class="muted wide">${changed && name in changed ? changed[name] ?? '–' : ''}</td></tr>`)}</tbody>
  </table></div>
  ${own.length < names.length && html`<div class="actions"><button onClick=${() => show(!shows)}>${shows ? 'Show only changed flags' : `Show ${plural(names.length - own.length, 'default flag')}`}</button></div>`}`
}
