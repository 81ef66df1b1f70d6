// One WebSocket carries all live views on screen. The master sends only deltas.

import { useEffect, useState } from './vendor/hooks.mjs'

const RETRY_MIN = 250
const RETRY_MAX = 8000

const subscriptions = new Map()
const watchers = new Set()
let socket
let lastId = 0
let retry = RETRY_MIN
let timer
let hosts = [location.host]
let nextHost = 0
/** `needsLogin`: the master requires authentication before it sends any data. */
let state = { live: false, since: Date.now() / 1000, error: '', needsLogin: false }

const anonymous = { principal: null, closed: [], session: false }
/** The current principal, the realms that require authentication (`closed`), and whether there is a login session. */
export const account = fetch('/login').then(response => response.ok ? response.json() : anonymous).catch(() => anonymous)

function setState(change) {
  state = { ...state, ...change }
  for (const watcher of watchers) watcher(state)
}

account.then(account => setState({ account }))

/** Redirects to the same page on another master. */
function redirectTo(host) {
  location.replace(`${location.protocol}//${host}/${location.hash}`)
}

function connect() {
  clearTimeout(timer)
  const host = hosts[nextHost++ % hosts.length]
  const opened = new WebSocket(`${location.protocol === 'https:' ? 'wss' : 'ws'}://${host}/live`)
  socket = opened
  opened.onopen = () => {
    for (const [id, { query }] of subscriptions) opened.send(JSON.stringify({ id, ...query }))
  }
  opened.onmessage = ({ data }) => {
    const message = JSON.parse(data)
    // A standby master reports the leader, if there is one.
    if ('leader' in message) return message.leader && redirectTo(message.leader)
    if (host !== location.host) return redirectTo(host)
    if (message.unauthenticated) return setState({ needsLogin: true })
    if (message.id === undefined) return setState({ error: message.error })
    retry = RETRY_MIN
    nextHost = 0
    if (!state.live) setState({ live: true, since: Date.now() / 1000, error: '' })
    subscriptions.get(message.id)?.take(message)
  }
  opened.onclose = () => {
    if (socket !== opened) return
    if (state.live) setState({ live: false, since: Date.now() / 1000 })
    // Signing in reloads the page, so there is no need to reconnect.
    if (document.hidden || state.needsLogin) return
    timer = setTimeout(connect, retry * (0.5 + Math.random() / 2))
    retry = Math.min(retry * 2, RETRY_MAX)
  }
}

// Disconnect while the browser tab is hidden.
document.addEventListener('visibilitychange', () => {
  if (document.hidden) timer = setTimeout(() => socket?.close(), 5000)
  else if (socket?.readyState !== WebSocket.OPEN) connect()
  else clearTimeout(timer)
})

function send(message) {
  if (socket?.readyState === WebSocket.OPEN) socket.send(JSON.stringify(message))
  else if (!socket) connect()
}

/** Subscribes to a view. Calls `show` with the initial result and after each change. Returns a function that unsubscribes. */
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
  subscriptions.set(id, { query, take })
  send({ id, ...query })
  return () => {
    subscriptions.delete(id)
    send({ id })
  }
}

/** Views that the master does not serve itself. They are polled. */
const polledViews = { services: '/services/v1/services' }
const POLL_INTERVAL = 2000

/** The interval of a request that is not repeated. */
export const ONCE = Infinity

/** Calls `look` now, and then every `interval` ms while the browser tab is visible. Returns a function that stops polling. */
export function poll(look, interval = POLL_INTERVAL) {
  let timer
  let isDone = false
  const next = async () => {
    const delay = document.hidden ? POLL_INTERVAL : interval
    if (!document.hidden) await look()
    if (!isDone && delay !== ONCE) timer = setTimeout(next, delay)
  }
  next()
  return () => { isDone = true; clearTimeout(timer) }
}

/** Like `watch`, but for a polled view. */
function pollView({ view, from = 0, ...query }, show) {
  const parameters = new URLSearchParams(Object.entries({ from, ...query }).filter(([, value]) => value !== undefined))
  let isDone = false
  const stop = poll(async () => {
    const response = await fetch(`${polledViews[view]}?${parameters}`).catch(() => undefined)
    const reply = await response?.json().catch(() => ({ message: response.statusText }))
    if (isDone || !reply) return
    if (reply.rows) show({ ...reply, rows: new Map(reply.rows.map((row, n) => [from + n, row])), filter: query.filter })
    else if (response.status === 404) show({ title: 'Services are not enabled.', error: 'Start the masters with --services.', rows: new Map() })
    else show({ error: reply.message, rows: new Map() })
  })
  return () => { isDone = true; stop() }
}

/** A range of a list, or a document. Undefined until the first response. When the query changes, the old result stays until the new result arrives. */
export function useView(query) {
  const [shown, show] = useState()
  const key = query && JSON.stringify(query)
  useEffect(() => {
    if (!key) return
    const query = JSON.parse(key)
    return (query.view in polledViews ? pollView : watch)(query, show)
  }, [key])
  return shown
}

/** The connection state: whether the data is live, and when that last changed. */
export function useConnection() {
  const [now, set] = useState(state)
  useEffect(() => {
    watchers.add(set)
    set(state)
    return () => watchers.delete(set)
  }, [])
  return now
}

/** Whether the user may see Mesos's own objects, such as frameworks and offers. Without a principal, the lists decide. */
export function useIsOperator() {
  const { account } = useConnection()
  const permissions = useDocument(account?.principal && '/authorized')
  return account && (!account.principal || permissions?.actions?.includes('view_flags'))
}

/** Sets the masters to fail over to. */
export function setMasters(masters) {
  hosts = [location.host, ...masters.filter(master => master !== location.host)]
}

/** Fetches a JSON endpoint, and refetches it when `version` changes. Returns undefined without a path. */
export function useDocument(path, version) {
  const [document, set] = useState()
  useEffect(() => {
    if (!path) return set()
    const stop = new AbortController()
    fetch(path, { signal: stop.signal })
      .then(async response => response.ok ? set(await response.json()) : set({ error: await response.text() }))
      .catch(() => {})
    return () => stop.abort()
  }, [path, version])
  return document
}
