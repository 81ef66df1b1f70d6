// One socket for everything that is on screen. The master sends only what has changed.

import { useEffect, useState } from './vendor/hooks.mjs'

const RETRY_MIN = 250
const RETRY_MAX = 8000

const windows = new Map()
const watchers = new Set()
let socket
let lastId = 0
let retry = RETRY_MIN
let timer
let hosts = [location.host]
let nextHost = 0
/** `isStranger`: the master shows nothing before somebody has signed in. */
let state = { live: false, since: Date.now() / 1000, error: '', isStranger: false }

const nobody = { principal: null, closed: [], session: false }
/** Who we are for this master, for what it wants accounts, and whether we have signed in here. */
export const account = fetch('/login').then(answer => answer.ok ? answer.json() : nobody).catch(() => nobody)

function tell(change) {
  state = { ...state, ...change }
  for (const watcher of watchers) watcher(state)
}

account.then(account => tell({ account }))

/** The page of another master, at the same place. */
function goTo(host) {
  location.replace(`${location.protocol}//${host}/${location.hash}`)
}

function connect() {
  clearTimeout(timer)
  const host = hosts[nextHost++ % hosts.length]
  const opened = new WebSocket(`${location.protocol === 'https:' ? 'wss' : 'ws'}://${host}/live`)
  socket = opened
  opened.onopen = () => {
    for (const [id, { query }] of windows) opened.send(JSON.stringify({ id, ...query }))
  }
  opened.onmessage = ({ data }) => {
    const message = JSON.parse(data)
    // A master on standby names the one that leads, if there is any.
    if ('leader' in message) return message.leader && goTo(message.leader)
    if (host !== location.host) return goTo(host)
    if (message.stranger) return tell({ isStranger: true })
    if (message.id === undefined) return tell({ error: message.error })
    retry = RETRY_MIN
    nextHost = 0
    if (!state.live) tell({ live: true, since: Date.now() / 1000, error: '' })
    windows.get(message.id)?.take(message)
  }
  opened.onclose = () => {
    if (socket !== opened) return
    if (state.live) tell({ live: false, since: Date.now() / 1000 })
    // Once somebody has signed in, the page is loaded again.
    if (document.hidden || state.isStranger) return
    timer = setTimeout(connect, retry * (0.5 + Math.random() / 2))
    retry = Math.min(retry * 2, RETRY_MAX)
  }
}

// A page that nobody sees costs nothing.
document.addEventListener('visibilitychange', () => {
  if (document.hidden) timer = setTimeout(() => socket?.close(), 5000)
  else if (socket?.readyState !== WebSocket.OPEN) connect()
  else clearTimeout(timer)
})

function send(message) {
  if (socket?.readyState === WebSocket.OPEN) socket.send(JSON.stringify(message))
  else if (!socket) connect()
}

/** Opens a window. `show` gets what it shows, now and after each change. Returns how to close it. */
function watch(query, show) {
  const id = ++lastId
  let shown = { rows: new Map() }
  const take = ({ rows, ...message }) => {
    if (rows) {
      const all = new Map(shown.rows)
      for (const [place, row] of Object.entries(rows)) all.set(Number(place), row)
      for (const place of all.keys()) if (place >= message.matching) all.delete(place)
      shown = { ...message, rows: all, filter: query.filter }
    } else {
      shown = { rows: shown.rows, ...message, filter: query.filter }
    }
    show(shown)
  }
  windows.set(id, { query, take })
  send({ id, ...query })
  return () => {
    windows.delete(id)
    send({ id })
  }
}

/** Lists that are not the master's. They are asked for again and again. */
const asked = { apps: '/services/v2/views/apps' }
const ASK_EVERY = 2000

/** Calls `look` now, and every two seconds while somebody sees the page. Returns how to stop. */
export function again(look) {
  let timer
  let isOver = false
  const next = async () => {
    if (!document.hidden) await look()
    if (!isOver) timer = setTimeout(next, ASK_EVERY)
  }
  next()
  return () => { isOver = true; clearTimeout(timer) }
}

/** The same as `watch` for a list that is asked for. */
function ask({ view, from = 0, ...query }, show) {
  const parameters = new URLSearchParams(Object.entries({ from, ...query }).filter(([, value]) => value !== undefined))
  let isOver = false
  const stop = again(async () => {
    const answer = await fetch(`${asked[view]}?${parameters}`).catch(() => undefined)
    const said = await answer?.json().catch(() => ({ message: answer.statusText }))
    if (isOver || !said) return
    if (said.rows) show({ ...said, rows: new Map(said.rows.map((row, n) => [from + n, row])), filter: query.filter })
    else if (answer.status === 404) show({ title: 'The masters keep no services here.', error: 'Start them with --services.', rows: new Map() })
    else show({ error: said.message, rows: new Map() })
  })
  return () => { isOver = true; stop() }
}

/** A window of a list, or a document. Undefined until the first answer. What was shown before stays until then. */
export function useView(query) {
  const [shown, show] = useState()
  const key = query && JSON.stringify(query)
  useEffect(() => {
    if (!key) return
    const query = JSON.parse(key)
    return (query.view in asked ? ask : watch)(query, show)
  }, [key])
  return shown
}

/** Whether this page shows what is true now, and since when or since when not. */
export function useConnection() {
  const [now, set] = useState(state)
  useEffect(() => {
    watchers.add(set)
    return () => watchers.delete(set)
  }, [])
  return now
}

/** Where to ask when this master is gone. */
export function knowMasters(masters) {
  hosts = [location.host, ...masters.filter(master => master !== location.host)]
}

/** A document of the classic API, read again when `version` changes. Without a path there is none. */
export function useDocument(path, version) {
  const [document, set] = useState()
  useEffect(() => {
    if (!path) return set()
    const stop = new AbortController()
    fetch(path, { signal: stop.signal })
      .then(async answer => answer.ok ? set(await answer.json()) : set({ error: await answer.text() }))
      .catch(() => {})
    return () => stop.abort()
  }, [path, version])
  return document
}
