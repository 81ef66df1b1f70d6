// All data on screen comes from here. One WebSocket carries the live views as deltas, and `useLoad` polls the rest.

import { useEffect, useRef, useState } from './vendor/hooks.mjs'

const RETRY_MIN = 250
const RETRY_MAX = 8000
const POLL_INTERVAL = 2000
/** After this many milliseconds without a response, the data counts as stale. */
const RESPONSE_TIMEOUT = 10_000
/** The interval of a load that is repeated only after a transient error. */
export const ONCE = Infinity

const subscriptions = new Map()
const watchers = new Set()
let socket
let lastId = 0
let retry = RETRY_MIN
let timer
let hosts = [location.host]
let nextHost = 0
/**
 * - `isUnreachable`: an attempt to reconnect has failed
 * - `needsLogin`: the master requires authentication before it sends any data
 * - `account`: the `principal`, the realms that require authentication (`closed`), and whether there is a login `session`
 * - `permissions`: the `actions` that the `principal` may perform on at least one object
 * - `failures`: the errors of the loads on screen
 */
let state = { live: false, since: Date.now() / 1000, isUnreachable: false, error: '', needsLogin: false, failures: [] }

function setState(change) {
  state = { ...state, ...change }
  for (const watcher of watchers) watcher(state)
}

// ---- Requests

/** An error that may pass when the request is repeated. Any other error is a refusal. */
export const transientError = message => Object.assign(new Error(message), { isTransient: true })

/** Replaces the error of a failed `fetch`, whose text differs between browsers. */
export function noResponse() {
  throw transientError('The master did not respond.')
}

function parseJson(text) {
  try {
    return JSON.parse(text)
  } catch {
    return undefined
  }
}

/** Describes a failed response. A bare status line tells the user nothing. */
function messageOf({ status, statusText }, path, text) {
  const reply = parseJson(text)
  if (status === 401) return 'You are not signed in, or your session has expired. Reload the page to sign in.'
  if (status === 403 && /^(403 Forbidden\.?)?$/.test(text.trim())) return 'You are not authorized to do this.'
  if (status === 404 && !reply && path.startsWith('/services/')) return 'Services are not enabled. Start the masters with --services.'
  const details = (reply?.details ?? []).map(({ path, errors }) => `${path}: ${errors.join(', ')}`)
  return details.join('; ') || reply?.message || text.trim() || `${status} ${statusText}`
}

/** Sends JSON, and returns the JSON of the response. Throws the server's message, with its `status` and `isTransient`. */
export async function request(path, method = 'GET', body = undefined) {
  const options = { method }
  if (method !== 'GET') {
    options.headers = { 'Content-Type': 'application/json', Accept: 'application/json' }
    options.body = JSON.stringify(body)
  }
  const response = await fetch(path, options).catch(noResponse)
  const text = await response.text().catch(noResponse)
  if (response.ok) return parseJson(text)
  const { status } = response
  throw Object.assign(new Error(messageOf(response, path, text)), { status, isTransient: status >= 500 || status === 429 })
}

/** Like `request`, but returns `fallback` if the server refuses. */
async function requestOr(path, fallback) {
  try {
    return await request(path)
  } catch (error) {
    if (error.isTransient) throw error
    return fallback
  }
}

async function loadAccount() {
  try {
    const account = await requestOr('/login', { principal: null, closed: [], session: false })
    setState({ account })
    // The request would trigger the browser's own password prompt.
    const isLockedOut = account.closed.includes('readwrite') && !account.principal
    const nothing = { actions: [] }
    setState({ permissions: isLockedOut ? nothing : await requestOr('/authorized', nothing) })
  } catch {
    setTimeout(loadAccount, POLL_INTERVAL)
  }
}

loadAccount()

// ---- Polling

/** Lists an error on the page for as long as it is passed. */
function useFailureNotice(error) {
  useEffect(() => {
    if (!error) return
    setState({ failures: [...state.failures, error] })
    return () => setState({ failures: state.failures.filter(failure => failure !== error) })
  }, [error?.message])
}

/**
 * Calls `load` with its previous reply, again and again while the browser tab is visible. Returns `{ reply, error }`.
 *
 * A transient error keeps the last reply, and is always retried. A refusal drops the reply. The page lists both kinds.
 *
 * - `key`: names what is loaded. A new key drops the reply, and without a key nothing is loaded
 * - `interval`: the milliseconds between loads, or a function from the reply to them
 * - `version`: a new version loads at once, and keeps the old reply meanwhile
 * - `showsError`: the caller shows the error in place of a missing reply, so the page does not list it
 */
export function useLoad(key, load, { interval = POLL_INTERVAL, version, showsError = false, isPaused = false } = {}) {
  const [loaded, setLoaded] = useState({})
  const current = key && loaded.key === key ? loaded : {}
  const latest = useRef()
  latest.current = { load, interval }
  useEffect(() => {
    if (!key || isPaused) return
    let { reply } = current
    let timer
    let isStopped = false
    const delayAfter = error => {
      if (error?.isTransient) return POLL_INTERVAL
      const { interval } = latest.current
      const delay = typeof interval === 'function' ? interval(reply) : interval
      return error ? Math.max(delay, POLL_INTERVAL) : delay
    }
    const next = async () => {
      if (document.hidden) {
        timer = setTimeout(next, POLL_INTERVAL)
        return
      }
      timer = setTimeout(() => setLoaded({ key, reply, error: transientError('The master is slow to respond.') }), RESPONSE_TIMEOUT)
      let error
      try {
        reply = await latest.current.load(reply)
      } catch (thrown) {
        error = thrown
        if (!error.isTransient) reply = undefined
      }
      if (isStopped) return
      clearTimeout(timer)
      setLoaded({ key, reply, error })
      const delay = delayAfter(error)
      if (delay !== ONCE) timer = setTimeout(next, delay)
    }
    next()
    return () => {
      isStopped = true
      clearTimeout(timer)
    }
  }, [key, version, isPaused])
  useFailureNotice(showsError && current.reply === undefined ? undefined : current.error)
  return { reply: current.reply, error: current.error }
}

/** Polls `path` with the options of `useLoad`. A `body` is POSTed. */
export function useApi(path, { body, ...options } = {}) {
  const key = path && JSON.stringify([path, body])
  return useLoad(key, () => request(path, body ? 'POST' : 'GET', body), options)
}

/** The least milliseconds between two automatic reloads. */
const RELOAD_INTERVAL = 10_000

/** A browser may remember a failed import, and an upgraded master has other URLs. So a reload is the only retry. */
async function importOrReload(path) {
  try {
    return await import(path)
  } catch {
    await request('/version')
    if (Date.now() - (sessionStorage.reloadedAt ?? 0) > RELOAD_INTERVAL) {
      sessionStorage.reloadedAt = Date.now()
      location.reload()
    }
    throw transientError('A script did not load.')
  }
}

/** Lazily imports a module, by its path from this file. Returns undefined until it has loaded. */
export const useModule = path => useLoad(path, () => importOrReload(path), { interval: ONCE }).reply

// ---- Live views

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
    if (!state.live) setState({ live: true, since: Date.now() / 1000, isUnreachable: false, error: '' })
    subscriptions.get(message.id)?.take(message)
  }
  opened.onclose = () => {
    if (socket !== opened) return
    setState(state.live ? { live: false, since: Date.now() / 1000 } : { isUnreachable: true })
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

/** Returns a range of a polled view, in the form of a live view. */
async function loadView({ view, from = 0, ...query }) {
  const parameters = new URLSearchParams(Object.entries({ from, ...query }).filter(([, value]) => value !== undefined))
  try {
    const reply = await request(`${polledViews[view]}?${parameters}`)
    return { ...reply, rows: new Map(reply.rows.map((row, n) => [from + n, row])), filter: query.filter }
  } catch (error) {
    if (error.isTransient) throw error
    const title = error.status === 400 ? undefined : 'This list cannot be shown.'
    return { title, error: error.message, rows: new Map() }
  }
}

/** A range of a list, or a document. Undefined until the first response. When the query changes, the old result stays until the new result arrives. */
export function useView(query) {
  const [watched, show] = useState()
  const key = query && JSON.stringify(query)
  const isPolled = Boolean(query) && query.view in polledViews
  const polled = useLoad(isPolled && query.view, () => loadView(query), { version: key })
  useEffect(() => {
    if (key && !isPolled) return watch(JSON.parse(key), show)
  }, [key])
  return isPolled ? polled.reply : watched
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
  const { account, permissions } = useConnection()
  return account && (!account.principal || permissions?.actions.includes('view_flags'))
}

/** Sets the masters to fail over to. */
export function setMasters(masters) {
  hosts = [location.host, ...masters.filter(master => master !== location.host)]
}
