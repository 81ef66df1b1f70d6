// Tears down a framework.

import { html, quoted } from '../parts.js'
import { killsTasks, loadTasks } from './agent.js'
import { Change, call } from './change.js'

/** The principals of the built-in schedulers. They serve the whole cluster, so no team may tear them down. */
const BUILT_IN = ['services', 'jobs']

function needsOf({ principal, roles }) {
  const need = { action: 'teardown_frameworks', object: principal }
  return BUILT_IN.includes(principal) || roles.length === 0 ? [need] : roles.map(role => ({ ...need, role }))
}

/** `framework` is a row of the frameworks view. */
export function Teardown({ framework }) {
  const { id, name = id } = framework
  const run = async () => {
    await call('TEARDOWN', { framework_id: { value: id } })
    return `${name} and its tasks were torn down.`
  }
  return html`<${Change} button="Tear down framework" title="Tear down ${name}?" needs=${needsOf(framework)} confirmText=${name} run=${run}
    describe=${() => 'The framework ID cannot be reused.'} plan=${() => loadTasks([`framework_id:=${id}`])} ...${killsTasks('will be killed')}
    command=${() => `mesos frameworks teardown ${quoted(name)}`} />`
}
