// Actions on a job of the batch queue.

import { html } from '../parts.js'
import { isActive, stateOf } from '../queue/jobs.js'
import { request, useCanDeploy } from '../api.js'
import { Change } from './change.js'

const verbs = { cancel: 'stop', hold: 'stop --hold', release: 'promote', retry: 'retry' }
const refusals = { unknown: 'The job no longer exists.', forbidden: 'The job belongs to another user.', ended: 'The job has ended.', no_requeue: 'The job cannot run again; submit it again.', dependency_failed: 'A job that it depends on has failed; retry that one first.' }

export function JobActions({ view }) {
  if (!useCanDeploy()) return
  const { id, spec } = view.job
  const state = stateOf(view)
  const change = (button, done, effect) => {
    const action = button.toLowerCase()
    const run = async () => {
      const { refused: [refusal] } = await request('/jobs/queue/control', 'POST', { filter: { jobs: [{ id }] }, action })
      if (refusal) throw new Error(refusals[refusal[1]] ?? 'The state of the job has changed.')
      return `Job ${id} was ${done}.`
    }
    return html`<${Change} key=${action} button=${button} does="${button} job" title="${button} job ${id}?" run=${run} command=${() => `mesos ${verbs[action]} ${id}`} describe=${() => effect} />`
  }
  return html`<div class="actions end">
    ${(state === 'pending' || view.indices.pending) && (spec.is_held ? change('Release', 'released', 'It returns to the queue, and will start when its turn comes.') : change('Hold', 'held', 'Nothing more starts until you release it.'))}
    ${isActive(state) ? change('Cancel', 'cancelled', 'Its processes will be terminated.') : state !== 'completed' && change('Retry', 'requeued', spec.array ? 'The tasks that did not complete will run again.' : 'It will run again from the start.')}
  </div>`
}
