// The part of the global search that asks the schedulers. It is loaded on first use.

import { EVER, linkTo, nameOfState, ownerOf, stateOf } from './queue/jobs.js'
import { request } from './live.js'
import { openService, openStack } from './work/stack.js'

const ROWS = 20
/** The queue matches only whole names, so parts of names are searched among this many of the newest jobs. */
const RECENT_JOBS = 200

async function stacks(text, matches) {
  const filter = text.toLowerCase().replaceAll(':', '')
  const { rows } = await request(`/services/v1/services?rows=${ROWS}&filter=${encodeURIComponent(filter)}`)
  const ids = new Set(rows.filter(row => row.stack !== row.id).map(row => row.stack).filter(matches))
  return [...[...ids].map(id => [openStack(id), id, 'stack']), ...rows.map(row => [openService(row.id), row.id, row.state])]
}

async function jobs(text, matches) {
  const query = async (filter, limit) => (await request('/jobs/queue/query', 'POST', { filter, limit, ended_since: EVER, is_summary: true, is_newest_first: true })).jobs
  const [exact, recent] = await Promise.all([query(/^\d{1,9}$/.test(text) ? { jobs: [{ id: Number(text) }] } : { names: [text] }, ROWS), query({}, RECENT_JOBS)])
  const byId = new Map([...exact, ...recent.filter(({ job }) => matches(job.spec.name))].map(view => [view.job.id, view]))
  return [...byId.values()]
    .map(view => [linkTo(view.job), view.job.spec.name, `job ${view.job.id} · ${nameOfState(stateOf(view))} · ${ownerOf(view.job)}`])
}

/** Returns `groups` as `[title, [[href, name, note]]]`, and the first `error`. A scheduler that is not enabled has no matches. */
export async function findWorkloads(text) {
  const matches = name => name.toLowerCase().includes(text.toLowerCase())
  const sources = Object.entries({ stacks, jobs })
  const results = await Promise.allSettled(sources.map(([, find]) => find(text, matches)))
  return { groups: sources.map(([title], n) => [title, results[n].value ?? []]), error: results.find(({ reason }) => reason && reason.status !== 404)?.reason.message }
}
