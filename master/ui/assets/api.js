// Client for the API of stacks, jobs and logs, which /openapi.json describes.

import { useEffect, useState } from './vendor/hooks.mjs'
import { messageOf, noResponse, usePermissions } from './actions/change.js'
import { poll, useConnection, useDocument } from './live.js'

/** Throws the server's error message, with its `status`. */
export async function request(path, method = 'GET', body) {
  const response = await fetch(path, { method, headers: body && { 'Content-Type': 'application/json' }, body: body && JSON.stringify(body) }).catch(noResponse)
  const text = await response.text()
  const reply = (() => { try { return JSON.parse(text) } catch { return undefined } })()
  if (response.ok) return reply
  const details = (reply?.details ?? []).map(({ path, errors }) => `${path}: ${errors.join(', ')}`).join('; ')
  const none = !reply && response.status === 404 && path.startsWith('/services/') && 'Services are not enabled. Start the masters with --services.'
  throw Object.assign(new Error(none || details || reply?.message || messageOf(response, text)), { status: response.status })
}

/** Polls `path`, and returns `{ reply, error }`. Both are undefined before the first response, or without a path. A `body` is POSTed. */
export function useApi(path, body, interval) {
  const [state, set] = useState({})
  const key = JSON.stringify([path, body])
  useEffect(() => {
    if (!path) return
    let isDone = false
    // The last reply outlasts a failover, but not a refusal.
    const failed = error => isDone || set(old => ({ key, reply: error.status < 500 || old.key !== key ? undefined : old.reply, error }))
    const stop = poll(() => request(path, body ? 'POST' : 'GET', body).then(reply => isDone || set({ key, reply }), failed), interval)
    return () => { isDone = true; stop() }
  }, [key, interval])
  return state.key === key ? state : {}
}

/** The query string of the parameters that have a value. */
export const query = parameters => new URLSearchParams(Object.entries(parameters).filter(([, value]) => value))

/** The path of a stack's or a service's `resource`, such as `specs`. */
export const pathOf = (resource, id) => `/services/v1/${resource}${id.split('/').map(encodeURIComponent).join('/')}`

/** Whether the user can change any service or job. A viewer cannot. */
export const useCanDeploy = () => usePermissions()('run_tasks')

/** The user's default team, whose name IDs must start with. Only clusters with TLS have teams. */
export function useTeam() {
  const principal = useConnection().account?.principal
  const teams = useDocument(principal && location.protocol === 'https:' && '/teams')
  return teams?.find?.(team => team.is_default)?.name
}

/** Converts a timestamp such as 2015-09-25T15:13:48.343Z to Unix time. */
export const at = time => time ? Date.parse(time) / 1000 : undefined
