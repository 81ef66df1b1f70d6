// Client for the APIs of the service scheduler and the batch queue.

import { useEffect, useState } from './vendor/hooks.mjs'
import { messageOf, noResponse, usePermissions } from './actions/change.js'
import { poll, useConnection, useDocument } from './live.js'

const prefixOf = path => path.startsWith('/queue/') ? '/jobs' : path.startsWith('/v1/') ? '/services' : '/services/v2'

/** Sends a request to the scheduler that serves `path`. Throws the scheduler's error message. */
export async function request(path, method = 'GET', body) {
  const headers = { 'Mesos-Extensions': '1', ...body && { 'Content-Type': 'application/json' } }
  const response = await fetch(`${prefixOf(path)}${path}`, { method, headers, body: body && JSON.stringify(body) }).catch(noResponse)
  const text = await response.text()
  const reply = (() => { try { return JSON.parse(text) } catch { return undefined } })()
  if (response.ok) return reply
  const details = (reply?.details ?? []).map(({ path, errors }) => `${path}: ${errors.join(', ')}`).join('; ')
  const none = !reply && response.status === 404 && 'Services are not enabled. Start the masters with --services.'
  throw Object.assign(new Error(none || details || reply?.message || messageOf(response, text)), { status: response.status })
}

/** Polls `path`, and returns `{ reply, error }`. Both are undefined before the first response, or without a path. A `query` is POSTed. */
export function useService(path, query) {
  const [state, set] = useState({})
  useEffect(() => {
    if (!path) return set({})
    let isDone = false
    const stop = poll(() => request(path, query ? 'POST' : 'GET', query).then(reply => isDone || set({ reply }), error => isDone || set(({ reply }) => ({ reply: error.status === 404 ? undefined : reply, error }))))
    return () => { isDone = true; stop() }
  }, [path, JSON.stringify(query)])
  return state
}

/** Whether the user can change any app or job. A viewer cannot. */
export const useCanDeploy = () => usePermissions()('run_tasks')

/** The user's default team, whose name IDs must start with. Only clusters with TLS have teams. */
export function useTeam() {
  const principal = useConnection().account?.principal
  const teams = useDocument(principal && location.protocol === 'https:' && '/teams')
  return teams?.find?.(team => team.is_default)?.name
}

/** The path of an app, or of its `subresource`. */
export const pathOf = ({ id }, subresource) => `/apps${id.split('/').map(encodeURIComponent).join('/')}${subresource ? `/${subresource}` : ''}`

/** Converts a timestamp such as 2015-09-25T15:13:48.343Z to Unix time. */
export const at = time => time ? Date.parse(time) / 1000 : undefined

const statusFields = ['tasks', 'tasksStaged', 'tasksRunning', 'tasksHealthy', 'tasksUnhealthy', 'deployments', 'lastTaskFailure', 'readinessCheckResults', 'version', 'versionInfo']

/** An app's definition, without the status fields that the scheduler adds. */
export const definition = app => Object.fromEntries(Object.entries(app).filter(([name]) => !statusFields.includes(name)))

/** The persistent volumes of an app, as `files (10 MB)`. */
export const volumesOf = service => (service.container?.volumes ?? [])
  .filter(it => it.persistent).map(it => `${it.containerPath} (${it.persistent.size} MB)`)

/** The fields that differ, as `[path, old, new]`. */
export function differences(old, now, path = '') {
  if (JSON.stringify(old) === JSON.stringify(now)) return []
  const isObject = value => value && typeof value === 'object' && !Array.isArray(value)
  const areLists = Array.isArray(old) && Array.isArray(now) && old.length === now.length
  if (!areLists && !(isObject(old) && isObject(now))) return [[path, old, now]]
  const names = [...new Set([...Object.keys(old), ...Object.keys(now)])].sort()
  return names.flatMap(name => differences(old[name], now[name], areLists ? `${path}[${name}]` : path ? `${path}.${name}` : name))
}
