// The frame: which page is shown, the list of pages, and the search.

import { render } from './vendor/preact.mjs'
import { useEffect, useRef, useState } from './vendor/hooks.mjs'
import { knowMasters, useConnection, useView } from './live.js'
import { Age, Empty, Page, address, html, showKeys, useAddress, useKey } from './parts.js'
import { Keys } from './keys.js'
import { number } from './words.js'
import { Overview } from './pages/overview.js'

const pages = [
  [['', 'Overview', 'problems', 'o'], ['map', 'Map', '', 'm']],
  [['apps', 'Apps', '', 'p'], ['deployments', 'Deployments', '', 'd'], ['jobs', 'Jobs', '', '']],
  [['agents', 'Agents', 'agents', 'a'], ['tasks', 'Tasks', 'tasks', 't'], ['frameworks', 'Frameworks', 'frameworks', 'f'], ['roles', 'Roles', 'roles', 'r'], ['offers', 'Offers', 'offers', 's']],
  [['maintenance', 'Maintenance', 'machines', ''], ['masters', 'Masters', 'masters', ''], ['events', 'Events', '', 'e'], ['flags', 'Flags', '', '']],
]

/** The pages of one thing. */
const details = { agents: 'agent', tasks: 'task', frameworks: 'framework', apps: 'app', jobs: 'job' }
const files = new Set([...pages.flat().map(([to]) => to), 'log', 'login', 'sandbox'])
/** The file in `pages/`, which is loaded when it is first opened. */
const fileOf = ([name = '', id]) => id && details[name] || (files.has(name) ? name : undefined)

/** The links of Apache Mesos's own page go on working. */
function moved(path, parameters) {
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
  const flip = () => {
    const dark = root.colorScheme ? root.colorScheme === 'dark' : matchMedia('(prefers-color-scheme: dark)').matches
    localStorage.theme = root.colorScheme = dark ? 'light' : 'dark'
  }
  useEffect(() => { if (localStorage.theme) root.colorScheme = localStorage.theme }, [])
  useKey('t', flip)
  return flip
}

const signOut = () => fetch('/login', { method: 'DELETE' }).then(() => location.reload())

/** Who has signed in here. */
const Account = ({ principal, closed, session }) => html`
  ${principal && html`<span class="muted">${principal}</span>`}
  ${session ? html`<button onClick=${signOut}>Sign out</button>` : !principal && closed.includes('readwrite') && html`<a href=${address('login')}>Sign in</a>`}`

function Side({ summary, path }) {
  const { live, since, error, account } = useConnection()
  const flip = useTheme()
  return html`<header class="side">
    <div class="cluster">
      <b>${summary?.cluster ?? 'Mesos'}</b>
      <button class="plain icon i-theme" aria-label="Switch theme" onClick=${flip}></button>
      <button class="plain icon i-menu" aria-label="Pages" popovertarget="pages"></button>
      <small><span class="leader" title=${summary?.leader}><span>${summary?.leader ?? 'connecting'}</span>${summary && html` <span>leads</span>`}</span>
        ${live ? html`<span class="state running">live</span>` : summary && html`<span class="state warning"><${Age} at=${since} /></span>`}</small>
      ${error && html`<small class="bad">${error}</small>`}
    </div>
    <${Search} />
    <nav class="pages" id="pages" popover aria-label="Pages">${pages.map(group => html`<div>${group.map(([to, name, count]) => html`
      <a href=${address(to)} aria-current=${(path[0] ?? '') === to ? 'page' : undefined} onClick=${() => document.querySelector('#pages:popover-open')?.hidePopover()}>${name}
        ${count && (count !== 'problems' || summary?.problems > 0) && html` <span class=${count === 'problems' ? 'bad' : ''}>${summary ? number(summary[count]?.length ?? summary[count]) : ''}</span>`}</a>`)}</div>`)}
      <div class="own"><button onClick=${showKeys}>Settings</button>${account && html`<${Account} ...${account} />`}</div>
    </nav>
  </header>`
}

const kinds = [
  ['agents', row => [address(`agents/${row.id}`), row.host ?? row.id, row.state]],
  ['tasks', row => [address(`tasks/${row.framework_id}/${encodeURIComponent(row.id)}`), row.name ?? row.id, `${row.state} · ${row.framework}`]],
  ['frameworks', row => [address(`frameworks/${row.id}`), row.name ?? row.id, row.state]],
]

const SHOWN = 5

/** Names come before ids, which contain many a short word, and those that begin with the text before others. */
function best(rows, text, link) {
  const place = ([, name]) => (name.toLowerCase().indexOf(text.toLowerCase()) + 1 || Infinity) + name.length / 1000
  return [...rows].map(link).sort((one, other) => place(one) - place(other) || 0).slice(0, SHOWN)
}

/** Finds agents, tasks and frameworks by their names and ids. */
function Search() {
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
  const groups = kinds.map(([view, link]) => [view, useView(text ? { view, filter: text, rows: 4 * SHOWN } : undefined), link])
  const found = text ? groups.flatMap(([view, shown, link]) => best(shown?.rows.values() ?? [], text, link).map(row => [view, ...row])) : []
  useEffect(() => {
    if (!text) return list.current.hidePopover()
    const box = field.current.getBoundingClientRect()
    Object.assign(list.current.style, { left: `${box.left}px`, top: `${box.bottom + 4}px` })
    list.current.showPopover()
  }, [text])
  // Somebody who types fast presses Enter before the masters have answered.
  const isFound = typed.trim() === text && groups.every(([, shown]) => shown?.filter === text)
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
    <input ref=${field} type="search" aria-label="Search everything" placeholder="Search" value=${typed} onInput=${event => { type(event.target.value); open(false) }} onKeyDown=${down} />
    <kbd>/</kbd>
    <div ref=${list} class="found" popover="manual">
      ${found.length === 0 && html`<h2>Nothing is called that.</h2>`}
      ${found.map(([view, to, name, note], n) => html`${found[n - 1]?.[0] !== view && html`<h2>${view}</h2>`}
        <a href=${to} aria-selected=${n === picked ? 'true' : undefined} onClick=${leave}>${name} <span>${note}</span></a>`)}
    </div>
  </search>`
}

const SAID_EVERY = 5000

/** Tells people who cannot see the page of new problems, but not too often. */
function Said({ summary }) {
  const [text, say] = useState('')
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
    const timer = setInterval(() => news.current.length && say(news.current.splice(0).join('. ')), SAID_EVERY)
    return () => clearInterval(timer)
  }, [])
  return html`<div class="said" role="status">${text}</div>`
}

const Nowhere = () => html`<${Page} title="There is no such page" command="mesos ui"><${Empty} title="The address is wrong."><a href="#/">Overview</a><//><//>`

function App() {
  const { path, parameters } = useAddress()
  const { isStranger } = useConnection()
  const summary = useView({ view: 'summary' })?.document
  const [loaded, load] = useState({ '': Overview })
  useEffect(() => {
    if (!summary) return
    document.body.dataset.cluster = summary.cluster ?? summary.leader
    knowMasters(summary.masters)
  }, [summary])
  const elsewhere = moved(path, parameters)
  const file = isStranger ? 'login' : fileOf(path)
  // A page stays while its parts are looked at.
  const key = path.slice(0, file === 'task' ? 3 : 2).join('/')
  useEffect(() => {
    if (elsewhere) return void location.replace(elsewhere)
    if (file && !loaded[file]) import(`./pages/${file}.js`).then(page => load(all => ({ ...all, [file]: page.default })))
  }, [file, elsewhere])
  useEffect(() => { scrollTo(0, 0) }, [key])
  const Shown = file === undefined ? Nowhere : loaded[file]
  const main = html`<main>${Shown && !elsewhere && html`<${Shown} key=${key} path=${path} summary=${summary} />`}</main>`
  if (isStranger) return main
  return html`<${Side} summary=${summary} path=${path} />${main}<${Keys} pages=${pages.flat()} /><${Said} summary=${summary} />`
}

render(html`<${App} />`, document.body)
