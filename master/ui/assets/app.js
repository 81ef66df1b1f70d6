// The app shell: routing, navigation and global search.

import { render } from './vendor/preact.mjs'
import { useEffect, useRef, useState } from './vendor/hooks.mjs'
import { ONCE, setMasters, useApi, useConnection, useIsOperator, useModule, useView } from './live.js'
import { Age, Empty, Failures, Page, address, html, showShortcuts, useAddress, useKey, useSetting } from './parts.js'
import { Keys } from './keys.js'
import { number } from './words.js'
import { Overview } from './pages/overview.js'

/** Each page is `[path, name, field of the summary, key]`. */
const everyday = [['', 'Overview', 'problems', 'o'], ['stacks', 'Stacks', '', 'p'], ['jobs', 'Jobs', '', 'q'], ['agents', 'Agents', 'agents', 'a'], ['events', 'Events', '', 'e']]
/** Mesos's own objects, for operators. */
const internals = [
  ['map', 'Map', '', 'm'], ['tasks', 'Tasks', 'tasks', 't'], ['frameworks', 'Frameworks', 'frameworks', 'f'], ['roles', 'Roles', 'roles', 'r'], ['offers', 'Offers', 'offers', 's'],
  ['maintenance', 'Maintenance', 'machines', ''], ['masters', 'Masters', 'masters', ''], ['actors', 'Actors', '', ''], ['flags', 'Flags', '', ''],
]

/** On a phone, these pages are links below the search field. The others are only in the menu. */
const primary = ['', 'stacks', 'jobs']

/** The detail page of each list. */
const details = { agents: 'agent', tasks: 'task', frameworks: 'framework', stacks: 'stack', services: 'service', jobs: 'job' }
const files = new Set([...[...everyday, ...internals].map(([to]) => to), 'log', 'login', 'sandbox'])
/** The route's module in `pages/`, which is loaded lazily. */
const fileOf = ([name = '', id]) => id && details[name] || (files.has(name) ? name : undefined)

/** Maps a URL of the Apache Mesos web UI to its equivalent here. */
function legacyRedirect(path, parameters) {
  const [first, id, second, framework, , executor, , task] = path
  if (first === 'slaves') return address(['agents', ...path.slice(1)].map(encodeURIComponent).join('/'), Object.fromEntries(parameters))
  if (first !== 'agents') return
  const filter = (...ids) => ['agent_id', 'framework_id', 'executor_id', 'id'].flatMap((key, n) => ids[n] ? `${key}:${n < 2 ? ids[n] : `"=${ids[n]}"`}` : []).join(' ')
  if (second === 'frameworks' && framework) return address(executor && path.at(-1) === 'browse' ? 'sandbox' : 'tasks', { filter: filter(id, framework, executor, task) })
  if (second !== 'browse') return
  const found = parameters.get('path')?.match(/\/frameworks\/([^/]+)\/executors\/([^/]+)(?:\/runs\/[^/]+(?:\/tasks\/([^/]+))?\/?(.*))?/)
  return found ? address('sandbox', { filter: filter(id, ...found.slice(1, 4)), path: found[4] }) : address(`agents/${id}`)
}

function useTheme() {
  const root = document.documentElement.style
  const toggleTheme = () => {
    const dark = root.colorScheme ? root.colorScheme === 'dark' : matchMedia('(prefers-color-scheme: dark)').matches
    localStorage.theme = root.colorScheme = dark ? 'light' : 'dark'
  }
  useEffect(() => { if (localStorage.theme) root.colorScheme = localStorage.theme }, [])
  useKey('t', toggleTheme)
  return toggleTheme
}

const signOut = () => fetch('/login', { method: 'DELETE' }).then(response => response.ok, () => false)
  .then(isRevoked => isRevoked ? location.reload() : alert('You are still signed in, because no leading master answered. Try again.'))

/** The signed-in principal, and the control for signing in or out. */
const Account = ({ principal, closed, session }) => html`
  ${principal && html`<span class="muted">${principal}</span>`}
  ${session ? html`<button onClick=${signOut}>Sign out</button>` : !principal && closed.includes('readwrite') && html`<a href=${address('login')}>Sign in</a>`}`

function PageLink({ page: [to, name, count], summary, current }) {
  return html`<a href=${address(to)} class=${primary.includes(to) ? 'primary' : undefined} aria-current=${current === to ? 'page' : undefined} onClick=${() => document.querySelector('#pages:popover-open')?.hidePopover()}>${name}
    ${count && (count !== 'problems' || summary?.problems > 0) && html` <span class=${count === 'problems' ? 'bad' : ''}>${summary ? number(summary[count]?.length ?? summary[count]) : ''}</span>`}</a>`
}

/** Whether the data on the page is current. */
function Freshness() {
  const { live, since, failures } = useConnection()
  if (!live) return html`<span class="state warning">offline <${Age} at=${since} /></span>`
  if (failures.some(error => error.isTransient)) return html`<span class="state warning">stale</span>`
  return html`<span class="state running">live</span>`
}

function Sidebar({ summary, path, isOperator }) {
  const current = path[0] === 'services' ? 'stacks' : path[0] ?? ''
  const links = pages => pages.map(page => html`<${PageLink} page=${page} summary=${summary} current=${current} />`)
  const [isOpen, setOpen] = useSetting('internals')
  const { live, error, account } = useConnection()
  const toggleTheme = useTheme()
  // `version` is the API level. An upgrade of the master reconnects, which changes `live`.
  const version = useApi(live && '/version', { interval: ONCE }).reply?.implementation?.version
  return html`<header class="side">
    <div class="cluster">
      <b>${summary?.cluster ?? 'Mesos'}</b>
      <button class="plain icon i-theme" aria-label="Switch theme" onClick=${toggleTheme}></button>
      <button class="plain icon i-menu" aria-label="Pages" popovertarget="pages"></button>
      <small><span class="leader" title=${summary?.leader}><span>${summary?.leader ?? 'connecting'}</span>${summary && html` <span>(leader)</span>`}</span>
        ${summary && html`<${Freshness} />`}</small>
      ${error && html`<small class="bad">${error}</small>`}
      ${summary?.trusted_networks?.length > 0 && html`<small class="trusted" role="note">Trusts ${summary.trusted_networks.join(', ')} (--trusted_networks).
        Unless authentication is required, anyone there can run tasks. Secure the cluster with mesos init.</small>`}
    </div>
    <${Search} isOperator=${isOperator} />
    <nav class="pages" id="pages" popover aria-label="Pages"><div>${links(everyday)}<a href="/docs/">Docs</a></div>
      ${isOperator && html`<details open=${Boolean(isOpen) || internals.some(([to]) => to === current)}>
        <summary onClick=${event => { event.preventDefault(); setOpen(isOpen ? '' : 'open') }}>Mesos</summary>${links(internals)}</details>`}
      <div class="own"><button onClick=${showShortcuts}>Settings</button>${account && html`<${Account} ...${account} />`}
        ${version && html`<span class="muted">Version ${version}</span>`}</div>
    </nav>
  </header>`
}

const kinds = [
  ['agents', row => [address(`agents/${row.id}`), row.host ?? row.id, row.state]],
  ['tasks', row => [address(`tasks/${row.framework_id}/${encodeURIComponent(row.id)}`), row.name ?? row.id, `${row.state} · ${row.framework}`]],
  ['frameworks', row => [address(`frameworks/${row.id}`), row.name ?? row.id, row.state]],
]

const MAX_RESULTS = 5

/** Ranks name matches before ID matches, because IDs contain many short strings by chance. Prefix matches rank first. */
function topMatches(links, text) {
  const place = ([, name]) => (name.toLowerCase().indexOf(text.toLowerCase()) + 1 || Infinity) + name.length / 1000
  return links.toSorted((one, other) => place(one) - place(other) || 0).slice(0, MAX_RESULTS)
}

/** Returns `{ text, groups, error }` for the latest search that has finished. */
function useWorkloads(text) {
  const [found, set] = useState({ groups: [] })
  useEffect(() => {
    if (!text) return set({ groups: [] })
    let isDone = false
    import('./search.js').then(({ findWorkloads }) => findWorkloads(text)).catch(({ message }) => ({ groups: [], error: message }))
      .then(found => isDone || set({ ...found, text }))
    return () => { isDone = true }
  }, [text])
  return found
}

/** Searches stacks, services, jobs and agents by name and ID. Operators also find tasks and frameworks. */
function Search({ isOperator }) {
  const [typed, type] = useState('')
  const [text, search] = useState('')
  const [picked, pick] = useState(0)
  const [opens, open] = useState(false)
  const field = useRef()
  const list = useRef()
  useEffect(() => {
    const timer = setTimeout(() => { search(typed.trim()); pick(0) }, 100)
    return () => clearTimeout(timer)
  }, [typed])
  const groups = kinds.map(([view, link]) => [view, useView(text && (isOperator || view === 'agents') ? { view, filter: text, rows: 4 * MAX_RESULTS } : undefined), link])
  const workloads = useWorkloads(text)
  const hasExactMatch = ([, links]) => links.some(([to, name]) => name === text || name.endsWith(`/${text}`) || to === `#/jobs/${text}`)
  const found = !text ? [] : [...workloads.groups, ...groups.map(([view, shown, link]) => [view, [...shown?.rows.values() ?? []].map(link)])]
    .sort((one, other) => hasExactMatch(other) - hasExactMatch(one))
    .flatMap(([view, links]) => topMatches(links, text).map(row => [view, ...row]))
  useEffect(() => {
    if (!text) return list.current.hidePopover()
    const box = field.current.getBoundingClientRect()
    Object.assign(list.current.style, { left: `${box.left}px`, top: `${box.bottom + 4}px` })
    list.current.showPopover()
  }, [text])
  // A fast typist can press Enter before the results arrive.
  const isFound = typed.trim() === text && workloads.text === text && groups.every(([view, shown]) => shown?.filter === text || !isOperator && view !== 'agents')
  useEffect(() => {
    if (!opens || !isFound) return
    open(false)
    if (!found[picked]) return
    location.hash = found[picked][1]
    leave()
  }, [opens, isFound])
  useKey('/', () => field.current.focus())
  const leave = () => { type(''); search(''); field.current.blur() }
  const down = event => {
    if (event.key === 'ArrowDown') pick(Math.min(found.length - 1, picked + 1))
    else if (event.key === 'ArrowUp') pick(Math.max(0, picked - 1))
    else if (event.key === 'Enter' && typed.trim()) open(true)
    else if (event.key === 'Escape') leave()
    else return
    event.preventDefault()
  }
  return html`<search class="field icon i-search">
    <input ref=${field} type="search" aria-label="Search everything" placeholder="Find a stack or job" value=${typed} onInput=${event => { type(event.target.value); open(false) }} onKeyDown=${down} />
    <kbd>/</kbd>
    <div ref=${list} class="found" popover="manual">
      ${found.length === 0 && html`<h2>${isFound ? 'No results.' : 'Searching…'}</h2>`}
      ${workloads.error && html`<h2>Some stacks and jobs could not be searched: ${workloads.error}</h2>`}
      ${found.map(([view, to, name, note], n) => html`${found[n - 1]?.[0] !== view && html`<h2>${view}</h2>`}
        <a href=${to} aria-selected=${n === picked ? 'true' : undefined} onClick=${leave}>${name} <span>${note}</span></a>`)}
    </div>
  </search>`
}

const ANNOUNCE_INTERVAL = 5000

/** Announces new problems to screen readers, with a rate limit. */
function Announcer({ summary }) {
  const [text, announce] = useState('')
  const shown = useView(summary?.problems > 0 ? { view: 'problems', rows: 5 } : undefined)
  const known = useRef()
  const news = useRef([])
  useEffect(() => {
    if (!summary || summary.problems > 0 && !shown) return
    const now = summary.problems > 0 ? [...shown.rows.values()].map(({ what }) => what) : []
    if (known.current) news.current.push(...now.filter(what => !known.current.includes(what)))
    known.current = now
  }, [shown, summary?.problems])
  useEffect(() => {
    const timer = setInterval(() => news.current.length && announce(news.current.splice(0).join('. ')), ANNOUNCE_INTERVAL)
    return () => clearInterval(timer)
  }, [])
  return html`<div class="said" role="status">${text}</div>`
}

const NotFound = () => html`<${Page} title="Page not found" command="mesos ui"><${Empty} title="Check the URL."><a href="#/">Overview</a><//><//>`

function App() {
  const { path, parameters } = useAddress()
  const { needsLogin } = useConnection()
  const summary = useView({ view: 'summary' })?.document
  const isOperator = useIsOperator()
  useEffect(() => {
    if (!summary) return
    document.body.dataset.cluster = summary.cluster ?? summary.leader
    setMasters(summary.masters)
  }, [summary])
  const redirect = legacyRedirect(path, parameters)
  const file = needsLogin ? 'login' : fileOf(path)
  // Keep the page mounted when only its tab changes.
  const key = path.slice(0, file === 'task' ? 3 : 2).join('/')
  useEffect(() => {
    if (redirect) location.replace(redirect)
  }, [redirect])
  useEffect(() => { scrollTo(0, 0) }, [key])
  const page = useModule(file && `./pages/${file}.js`)
  let Shown = page?.default
  if (file === undefined) Shown = NotFound
  if (file === '') Shown = Overview
  const content = Shown && !redirect ? html`<${Shown} key=${key} path=${path} summary=${summary} isOperator=${isOperator} />` : html`<${Failures} />`
  const main = html`<main>${content}</main>`
  if (needsLogin) return main
  return html`<${Sidebar} summary=${summary} path=${path} isOperator=${isOperator} />${main}<${Keys} pages=${isOperator ? [...everyday, ...internals] : everyday} /><${Announcer} summary=${summary} />`
}

render(html`<${App} />`, document.body)
