// Actions on a job of the batch queue.

import { ONCE, request, useLoad } from '../live.js'
import { html } from '../parts.js'
import { FAILURES, isActive, stateOf } from '../queue/jobs.js'
import { Change, usePermissions } from './change.js'

const actions = {
  hold: { button: 'Hold', verb: 'stop --hold', done: 'held', effect: 'Nothing more starts until you release it.' },
  release: { button: 'Release', verb: 'promote', done: 'released', effect: 'It returns to the queue, and will start when its turn comes.' },
  cancel: { button: 'Stop', verb: 'stop', done: 'cancelled', effect: 'It will be cancelled, and its processes will be terminated.' },
  retry: { button: 'Retry', verb: 'retry', done: 'requeued', effect: 'What has failed or was cancelled will run again from the start.' },
}

const refusals = {
  unknown: 'The job no longer exists.',
  forbidden: 'The job belongs to another user.',
  ended: 'The job has ended.',
  no_requeue: 'The job cannot run again; submit it again.',
  dependency_failed: 'A job that it depends on has failed; retry that one first.',
}

/** Returns why the queue has refused the action, if it has. */
async function control(id, action, isDryRun) {
  const { refused } = await request('/jobs/queue/control', 'POST', { filter: { jobs: [{ id }] }, action, dry_run: isDryRun })
  return refused[0]?.[1]
}

/** Only the queue knows who may change a job, so this asks it with a dry run. */
function useCanChange(id) {
  const may = usePermissions()
  const ask = async () => await control(id, 'cancel', true) !== 'forbidden'
  return useLoad(may('run_tasks') && `${id}`, ask, { interval: ONCE }).reply
}

function JobChange({ id, action }) {
  const { button, verb, done, effect } = actions[action]
  const send = async isDryRun => {
    const refusal = await control(id, action, isDryRun)
    if (refusal) throw new Error(refusals[refusal] ?? 'The state of the job has changed.')
    return `Job ${id} was ${done}.`
  }
  return html`<${Change} button=${button} does="${button} job" title="${button} job ${id}?" describe=${() => effect}
    plan=${() => send(true)} run=${() => send(false)} command=${() => `mesos ${verb} ${id}`} />`
}

export function JobActions({ view }) {
  const { id, spec } = view.job
  if (!useCanChange(id)) return
  const has = state => stateOf(view) === state || Boolean(view.indices[state])
  const available = []
  if (has('pending')) available.push(spec.is_held ? 'release' : 'hold')
  if ([...FAILURES, 'cancelled'].some(has)) available.push('retry')
  if (isActive(stateOf(view))) available.push('cancel')
  return html`<div class="actions end">${available.map(action => html`<${JobChange} key=${action} id=${id} action=${action} />`)}</div>`
}
