// Client for the API of stacks, jobs and logs, which /openapi.json describes.

import { ONCE, useApi, useConnection } from './live.js'

/** The query string of the parameters that have a value. */
export const query = parameters => new URLSearchParams(Object.entries(parameters).filter(([, value]) => value))

/** The path of a stack's or a service's `resource`, such as `specs`. */
export const pathOf = (resource, id) => `/services/v1/${resource}${id.split('/').map(encodeURIComponent).join('/')}`

/** The user's default team, whose name IDs must start with. Only clusters with TLS have teams. */
export function useTeam() {
  const principal = useConnection().account?.principal
  // A cluster without teams refuses.
  const { reply: teams } = useApi(principal && location.protocol === 'https:' && '/teams', { interval: ONCE, showsError: true })
  return teams?.find(team => team.is_default)?.name
}

/** Converts a timestamp such as 2015-09-25T15:13:48.343Z to Unix time. */
export const at = time => time ? Date.parse(time) / 1000 : undefined
