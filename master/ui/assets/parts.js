// Shared components and hooks.

import { h } from './vendor/preact.mjs'
import { useEffect, useLayoutEffect, useRef, useState } from './vendor/hooks.mjs'
import htm from './vendor/htm.mjs'
import { useConnection } from './live.js'
import { clock, span } from './words.js'

export const html = htm.bind(h)

// ---- Routing: #/tasks?filter=state:failed&sort=-since

export function readAddress() {
  const [path, query = ''] = location.hash.replace(/^#\/?/, '').split(/\?(.*)/s)
  return { path: path.split('/').filter(Boolean).map(decoded), parameters: new URLSearchParams(query) }
}

/** A hand-written URL may contain a `%` that is not a valid escape. */
function decoded(text) {
  try {
    return decodeURIComponent(text)
  } catch {
    return text
  }
}

/** Builds a hash URL. Colons and slashes are not escaped, so the URL is easy to edit by hand. */
export function address(path, parameters = {}) {
  const encode = text => encodeURIComponent(text).replace(/%(3A|2F|2C|22|3E|3C|20)/g, code => code === '%20' ? '+' : decodeURIComponent(code))
  const set = Object.entries(parameters).filter(([, value]) => value)
  return `#/${path}${set.length ? '?' : ''}${set.map(([name, value]) => `${name}=${encode(value)}`).join('&')}`
}

export function useAddress() {
  const [at, set] = useState(readAddress)
  useEffect(() => {
    const changed = () => set(readAddress())
    addEventListener('hashchange', changed)
    return () => removeEventListener('hashchange', changed)
  }, [])
  return at
}

/** Changes the URL without adding a history entry, for example while the user types. */
export function replaceAddress(to) {
  history.replaceState(null, '', to)
  dispatchEvent(new HashChangeEvent('hashchange'))
}

// ---- Time

/** The current Unix time, refreshed every `every` seconds. */
export function useNow(every = 5) {
  const [now, set] = useState(() => Date.now() / 1000)
  useEffect(() => {
    const timer = setInterval(() => document.hidden || set(Date.now() / 1000), every * 1000)
    return () => clearInterval(timer)
  }, [every])
  return now
}

export const Age = ({ at }) => {
  const now = useNow()
  return at ? html`<time datetime=${new Date(at * 1000).toISOString()} title=${new Date(at * 1000).toLocaleString()}>${span(now - at)}</time>` : '–'
}

/** The time remaining until `until`, such as `5 min`. */
export const TimeLeft = ({ until }) => {
  const now = useNow()
  return html`<time datetime=${new Date(until * 1000).toISOString()} title=${new Date(until * 1000).toLocaleString()}>${span(Math.max(0, until - now))}</time>`
}

// ---- Settings, persisted in localStorage

export function useSetting(name) {
  const [value, set] = useState(localStorage[name] ?? '')
  useEffect(() => {
    const read = () => set(localStorage[name] ?? '')
    addEventListener('setting', read)
    return () => removeEventListener('setting', read)
  }, [name])
  const change = value => {
    localStorage[name] = value
    dispatchEvent(new Event('setting'))
  }
  return [value, change]
}

// ---- Keyboard shortcuts

const keys = new Map()

/** Calls `act` when the key is pressed outside a form field. Without `act`, the key keeps its default behavior. */
export function useKey(key, act) {
  const latest = useRef()
  latest.current = act
  // An ordinary effect runs after the paint, so a key that is pressed at once would miss the new page.
  useLayoutEffect(() => {
    if (!latest.current) return
    const call = event => latest.current(event)
    keys.set(key, [...keys.get(key) ?? [], call])
    return () => keys.set(key, keys.get(key).filter(it => it !== call))
  }, [key, !act])
}

export const showShortcuts = () => document.getElementById('all-keys').showModal()

export function press(event) {
  const typing = event.target.closest?.('input, select, textarea, dialog')
  if (event.ctrlKey || event.metaKey || event.altKey || typing && event.key !== 'Escape') return
  if (typing) return typing.blur()
  // Speech input can trigger single-key shortcuts by accident (WCAG 2.1.4).
  if (event.key.length === 1 && localStorage.keys === 'off') return
  // Let Enter activate the focused link or button.
  if (event.key === 'Enter' && event.target.closest?.('a, button, summary')) return
  const act = keys.get(event.key)?.at(-1)
  if (!act) return
  event.preventDefault()
  act(event)
}

// ---- State: always an icon and a word

const icons = {
  connected: 'running', leader: 'running', elected: 'running', killing: 'draining', starting: 'staging', standby: 'staging', recovering: 'staging', joining: 'staging',
  disconnected: 'unreachable', lost: 'failed', error: 'failed', dropped: 'failed', gone: 'unreachable', ended: 'finished', drained: 'deactivated',
  planned: 'draining', down: 'deactivated', up: 'running', unknown: 'staging', waiting: 'staging', deploying: 'staging', canary: 'staging', paused: 'warning', blocked: 'warning', stopped: 'deactivated', scheduled: 'deactivated', crashing: 'failed',
  succeeded: 'finished', new: 'deactivated', past: 'deactivated', notice: 'deactivated', removed: 'deactivated',
  pending: 'staging', completing: 'draining', completed: 'finished', cancelled: 'killed', timeout: 'failed', node_fail: 'unreachable', out_of_memory: 'failed', preempted: 'killed',
}
export const State = ({ of, children }) => html`<span class="state ${icons[of] ?? of}">${children ?? of}</span>`

// ---- Numbers

export function Bar({ used, allocated = 0, long, tone }) {
  const style = { '--used': `${(used * 100).toFixed(1)}%`, '--allocated': `${(allocated * 100).toFixed(1)}%`, ...tone && { '--tone': `var(--${tone})` } }
  return html`<span class="bar ${long ? 'long' : ''}" style=${style}></span>`
}

/** A sparkline of `points` intervals. The last of `values` is the current value. `most` is the top of the y axis, and may be a limit. */
export function Plot({ values, points, most, tone, isLimit }) {
  const from = points - values.length + 1
  const y = value => (35 - 32 * Math.min(1, most > 0 ? value / most : 0)).toFixed(1)
  const vertices = values.map((value, n) => `${(60 * (from + n) / points).toFixed(2)},${y(value)}`)
  // A single value is drawn as a dot.
  const line = (vertices.length === 1 ? [...vertices, ...vertices] : vertices).join(' ')
  return html`<svg class="plot" viewBox="0 0 60 36" preserveAspectRatio="none" aria-hidden="true" style=${tone && { '--tone': `var(--${tone})` }}>
    <line x1="20" x2="20" y2="36" /><line x1="40" x2="40" y2="36" />${isLimit && html`<line class="limit" x2="60" y1="3" y2="3" />`}<polyline points=${line} />
  </svg>`
}

export const Ticks = ({ until, span }) => html`<span class="ticks">${[3, 2, 1, 0].map(part => html`<time>${clock(until - part * span / 3, span < 900)}</time>`)}</span>`

// ---- Page layout

/** Says which data on the page is stale or missing, and why. */
export function Failures() {
  const { failures, isUnreachable, needsLogin } = useConnection()
  if (needsLogin) return
  const messagesOf = errors => [...new Set(errors.map(error => error.message))].join(' ')
  const outage = isUnreachable ? 'The master did not respond.' : messagesOf(failures.filter(error => error.isTransient))
  const refusal = messagesOf(failures.filter(error => !error.isTransient))
  return html`${outage && html`<p class="failure" role="alert"><b>This page is incomplete or stale, and keeps trying.</b> ${outage}</p>`}
    ${refusal && html`<p class="failure" role="alert"><b>A part of this page cannot be shown.</b> ${refusal}</p>`}`
}

/** A page with a heading, and a footer that shows the equivalent CLI command and the page's shortcuts. */
export function Page({ title, note, actions, command, keys = [['g', 'go to']], children }) {
  const heading = useRef()
  useEffect(() => { document.title = `${title} · ${document.body.dataset.cluster ?? 'Mesos'}` }, [title])
  // Focus synchronously, because a list then restores focus to the previously opened row.
  useLayoutEffect(() => heading.current.focus({ preventScroll: true }), [])
  return html`
    <div class="head"><h1 tabindex="-1" ref=${heading}>${title}</h1>${note && html`<p class="muted">${note}</p>`}${actions}</div>
    <${Failures} />
    ${children}
    <footer class="same">
      ${command && html`<${Command} text=${command} />`}
      <span class="keys">${keys.map(([key, does]) => html`<span><kbd>${key}</kbd> ${does}</span>`)}<button class="plain" onClick=${showShortcuts}><kbd>?</kbd> shortcuts</button></span>
    </footer>`
}

/** Returns `[copied, copy]`. `copied` is true for two seconds after copying. */
export function useCopy() {
  const [copied, set] = useState(false)
  const copy = async text => {
    if (navigator.clipboard) await navigator.clipboard.writeText(text)
    else copyWithoutTls(text)
    set(true)
    setTimeout(() => set(false), 2000)
  }
  return [copied, copy]
}

/** Fallback for plain HTTP, where `navigator.clipboard` is unavailable. */
function copyWithoutTls(text) {
  const field = document.createElement('textarea')
  field.value = text
  document.body.append(field)
  field.select()
  document.execCommand('copy')
  field.remove()
}

export function Command({ text }) {
  const [copied, copy] = useCopy()
  return html`<span class="command"><code>${text}</code> <button class="plain icon i-copy" aria-label="Copy the command" onClick=${() => copy(text)}>${copied && 'copied'}</button></span>`
}

export const Facts = ({ of }) => html`<dl class="facts">${of.filter(([, value]) => value || value === 0).map(([name, value]) => html`
  <div><dt>${name}</dt><dd>${value}</dd></div>`)}</dl>`

export const Tabs = ({ label, of, at }) => html`<nav class="tabs" aria-label=${label}>${of.map(([name, to]) => html`
  <a href=${to} aria-current=${name === at ? 'page' : undefined}>${name}</a>`)}</nav>`

export const Empty = ({ title, children }) => html`<p class="empty"><b>${title}</b> ${children}</p>`

/** The flag that points an example command at this master. With TLS, it would bypass the context that has the keys. */
export const masterFlag = location.protocol === 'https:' ? '' : ` --master=${location.host}`

export const NoAgents = () => html`<${Empty} title="No agents are registered.">In a cluster from <code>mesos init</code>, add a machine with <code>mesos join</code>. Otherwise, run <code>mesos agent --master=${location.host} --work_dir=/var/lib/mesos</code><//>`

/** Quotes a word for a shell. */
export const quoted = text => /^[\w:/.,=@%+-]*$/.test(text) ? text : `'${text.replaceAll("'", `'\\''`)}'`

/** The filter for the tasks and events of a service, including its terminated tasks. */
export const ownerFilter = id => `service:${/\s/.test(id) ? `"${id}"` : id}`

export function OwnerLinks({ filter }) {
  const link = (page, text) => html`<a class="within" href=${address(page, { filter })}>${text}</a>`
  return html`${link('tasks', 'Tasks')}, ${link('events', 'events')}`
}

/** The link from a row of a list to its logs. */
export const LogLink = ({ to, of }) => html`<a href=${to} aria-label="Logs of ${of}">Logs</a>`
