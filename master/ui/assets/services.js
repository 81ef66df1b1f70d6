// The schedulers of services and of jobs.

import { useEffect, useState } from './vendor/hooks.mjs'
import { account, again } from './live.js'

/** Asks the one that has this path. Throws what it refuses, in its words. */
export async function ask(path, method = 'GET', body) {
  const answer = await fetch(`${path.startsWith('/jobs') ? '/jobs/v1' : '/services/v2'}${path}`, { method, ...body && { headers: { 'Content-Type': 'application/json' }, body: JSON.stringify(body) } })
  const text = await answer.text()
  const said = (() => { try { return JSON.parse(text) } catch { return undefined } })()
  if (answer.ok) return said
  const details = (said?.details ?? []).map(({ path, errors }) => `${path}: ${errors.join(', ')}`).join('; ')
  const none = !said && answer.status === 404 && 'The masters keep no services here. Start them with --services.'
  throw Object.assign(new Error(none || details || said?.message || text.trim() || answer.statusText), { status: answer.status })
}

/** What it answers now. `error` if it refuses. Nothing before the first answer, or without a path. */
export function useService(path) {
  const [state, set] = useState({})
  useEffect(() => {
    if (!path) return set({})
    let isOver = false
    const stop = again(() => ask(path).then(said => isOver || set({ said }), error => isOver || set(({ said }) => ({ said: error.status === 404 ? undefined : said, error }))))
    return () => { isOver = true; stop() }
  }, [path])
  return state
}

/** Whether somebody who is not signed in could change anything. */
export function useMayDeploy() {
  const [may, set] = useState(false)
  useEffect(() => { account.then(({ closed, principal }) => set(!closed.includes('readwrite') || Boolean(principal))) }, [])
  return may
}

export const pathOf = id => `/apps${id.split('/').map(encodeURIComponent).join('/')}`

/** Seconds since 1970, from a time such as 2015-09-25T15:13:48.343Z. */
export const at = time => time ? Date.parse(time) / 1000 : undefined

const own = ['tasks', 'tasksStaged', 'tasksRunning', 'tasksHealthy', 'tasksUnhealthy', 'deployments', 'lastTaskFailure', 'readinessCheckResults', 'version', 'versionInfo']

/** What a person has defined, without what the scheduler says about it. */
export const definition = app => Object.fromEntries(Object.entries(app).filter(([name]) => !own.includes(name)))

/** The persistent volumes of an app or a pod, as `files (10 MB)`. */
export const volumesOf = service => ((service.containers ? service.volumes : service.container?.volumes) ?? [])
  .filter(it => it.persistent).map(it => `${it.containerPath ?? it.name} (${it.persistent.size} MB)`)

/** The fields that differ, as `[path, old, new]`. */
export function differences(old, now, path = '') {
  if (JSON.stringify(old) === JSON.stringify(now)) return []
  const isObject = value => value && typeof value === 'object' && !Array.isArray(value)
  const areLists = Array.isArray(old) && Array.isArray(now) && old.length === now.length
  if (!areLists && !(isObject(old) && isObject(now))) return [[path, old, now]]
  const names = [...new Set([...Object.keys(old), ...Object.keys(now)])].sort()
  return names.flatMap(name => differences(old[name], now[name], areLists ? `${path}[${name}]` : path ? `${path}.${name}` : name))
}
