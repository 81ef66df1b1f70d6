// The table of batch jobs.

import { useState } from '../vendor/hooks.mjs'
import { Age, Empty, address, html, masterFlag } from '../parts.js'
import { at } from '../api.js'
import { number } from '../words.js'
import { EVER, FAILURES, JobState, STATES, hostsOf, isActive, linkTo, ownerOf, requestOf, resultOf, size, stateOf, stateOfRow, toneOf, useJobs, whyPending } from './jobs.js'

const PAGE_ROWS = 200

function Progress({ indices }) {
  const count = states => number(states.reduce((sum, state) => sum + size(indices[state]), 0))
  const ended = STATES.filter(state => !isActive(state)).reverse()
  return html`<span class="progress">${[...ended, ...STATES.filter(isActive)].map(state => indices[state] && html`<i class=${toneOf(state)} style=${{ flexGrow: size(indices[state]) }}></i>`)}</span>
    ${' '}${count(ended)} of ${count(STATES)} done${FAILURES.some(state => indices[state]) && html`, <span class="bad">${count(FAILURES)} failed</span>`}`
}

function detailOf({ job, rows }, state) {
  if (state === 'pending') return whyPending(rows.find(row => stateOfRow(row) === state) ?? {})
  return !isActive(state) && rows[0] && resultOf(job, rows[0]) || hostsOf(rows)
}

function Row({ view }) {
  const { job, indices } = view
  const state = stateOf(view)
  const detail = detailOf(view, state)
  return html`<tr><th scope="row"><a href=${linkTo(job)} title=${job.spec.name}>${job.id} ${job.spec.name}</a></th><td><${JobState} of=${state} /></td>
    <td class="wide"><a href=${address('jobs', { user: ownerOf(job) })}>${ownerOf(job)}</a></td><td class="wide">${requestOf(job)}</td>
    <td class="n wide"><${Age} at=${at(job.submitted_at)} /></td>
    <td class="rest details">${job.spec.array && html`<${Progress} indices=${indices} />`} <span class="muted">${job.spec.array && detail && '· '}${detail}</span></td></tr>`
}

export const NoJobs = ({ title = 'There are no jobs.' }) => html`<${Empty} title=${title}>Submit one: <code>mesos submit${masterFlag} -- python3 train.py</code><//>`

export const Jobs = ({ views }) => html`<div class="scroll"><table class="stacked">
  <thead><tr><th scope="col">Job</th><th scope="col">State</th><th scope="col" class="wide">User</th><th scope="col" class="wide">Request</th>
    <th scope="col" class="n wide">Age</th><th scope="col" class="rest">Details</th></tr></thead>
  <tbody>${views.map(view => html`<${Row} key=${view.job.id} view=${view} />`)}</tbody></table></div>`

const empty = { '': html`<${NoJobs} />`, active: html`<${NoJobs} title="No job is running or pending." />`, failed: html`<${Empty} title="No job has failed." />` }

/** The tab `active` lists the oldest job first, and the others the newest. */
export function JobTable({ tab, user }) {
  const [cursors, turn] = useState([])
  const { reply } = useJobs({ filter: { users: user ? [user] : [], states: tab === 'failed' ? FAILURES : [] }, is_summary: true, limit: PAGE_ROWS, from: cursors.at(-1), ...tab !== 'active' && { ended_since: EVER, is_newest_first: true } })
  if (!reply) return
  if (reply.jobs.length === 0 && !reply.next && cursors.length === 0) return empty[tab]
  return html`<${Jobs} views=${reply.jobs} />
    <div class="actions">${cursors.length > 0 && html`<button onClick=${() => turn(cursors.slice(0, -1))}>Previous page</button>`}
      ${reply.next && html`<button onClick=${() => turn([...cursors, reply.next])}>Next page</button>`}</div>`
}
