// The log of a stack, a service or a job. The server merges and searches it.

import { useRef, useState } from '../vendor/hooks.mjs'
import { query } from '../api.js'
import { ONCE, useApi } from '../live.js'
import { Empty, address, html, quoted, replaceAddress, useAddress, useKey } from '../parts.js'
import { shown } from '../task/log.js'
import { clock, number } from '../words.js'

const [LINES, LINES_MAX] = [200, 1000]
/** The hue step between sources, in degrees. It keeps the first few colors far apart. */
const HUE = 137

/** The command that prints the same lines as the page with these URL parameters. */
export const logsCommand = (name, parameters) => `mesos logs ${parameters.get('search') ? `--grep=${quoted(parameters.get('search'))}` : '-f'} ${quoted(name)}`

function Lines({ lines, search }) {
  const hues = useRef(new Map()).current
  const repeats = new Map()
  return lines.map(({ time, source, stream, text }) => {
    if (!hues.has(source)) hues.set(source, hues.size * HUE % 360)
    // A line keeps its element, and so its selection, while others arrive.
    const key = `${source} ${stream} ${time}`
    repeats.set(key, (repeats.get(key) ?? 0) + 1)
    return html`<li key=${`${key} ${repeats.get(key)}`} class=${stream === 'stderr' ? 'err' : ''}>${time && html`<time>${clock(time, true)}</time> `}<span class="who" style=${{ '--hue': hues.get(source) }}>${source}</span> ${shown(text, search)}</li>`
  })
}

/** `of` is the subject of `GET /logs`, such as `{ stack: '/shop' }`. */
export function Logs({ of }) {
  const { path, parameters } = useAddress()
  const { search, stream, limit = `${LINES}` } = Object.fromEntries(parameters)
  const to = change => address(path.map(encodeURIComponent).join('/'), { ...Object.fromEntries(parameters), ...change })
  // A search reads every file from its start, so it is repeated only on request.
  const [searchedAt, setSearchedAt] = useState(() => Date.now() / 1000)
  const options = { interval: search ? ONCE : undefined, version: searchedAt, showsError: true }
  const { reply, error } = useApi(`/logs?${query({ ...of, search, stream, limit })}`, options)
  const field = useRef()
  useKey('/', () => field.current.focus())
  const submit = event => {
    event.preventDefault()
    setSearchedAt(Date.now() / 1000)
    replaceAddress(to({ search: field.current.value }))
  }
  const more = reply?.has_more && (limit < LINES_MAX ? html`<a class="within" href=${to({ limit: `${LINES_MAX}` })}>Show earlier lines</a>` : `These are the last ${number(LINES_MAX)} lines. Search finds earlier ones.`)
  return html`<section class="fill inside"><div class="log">
    <header>
      <form class="field filter icon i-search" role="search" aria-label="Log" onSubmit=${submit}>
        <input ref=${field} type="search" aria-label="Search the whole log" placeholder="Search, then Enter" defaultValue=${search} onInput=${event => event.target.value || submit(event)} /><kbd>/</kbd></form>
      <div class="choice" role="group" aria-label="Stream">${[undefined, 'stdout', 'stderr'].map(it => html`<button aria-pressed=${it === stream} onClick=${() => replaceAddress(to({ stream: it }))}>${it ?? 'both'}</button>`)}</div>
      ${search && html`<button onClick=${submit}>Search again</button><span class="muted">Searched at ${clock(searchedAt, true)}</span>`}
      <span class="end muted">${more}</span>
    </header>
    ${!reply && error && html`<${Empty} title="The log cannot be read.">${error.message}<//>`}
    ${reply?.errors.map(message => html`<p class="bad">${message}</p>`)}
    ${reply?.warnings.map(it => html`<p class="muted">${it}</p>`)}
    ${reply?.lines.length === 0 ? html`<${Empty} title=${search ? 'No line matches.' : 'There is no output.'} />`
    : reply && html`<div class="lines" role="log" aria-live="off" aria-label="Log" tabindex="0"><ol><${Lines} lines=${reply.lines} search=${search} /></ol></div>`}
  </div></section>`
}
