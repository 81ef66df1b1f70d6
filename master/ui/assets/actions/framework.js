// Tears down a framework.

import { html, quoted } from '../parts.js'
import { AffectedTasks } from './agent.js'
import { Change, call, usePermissions } from './change.js'

export function Teardown({ id, name, button = 'Tear down framework' }) {
  const may = usePermissions()
  const run = async () => {
    await call('TEARDOWN', { framework_id: { value: id } })
    return `${name} and its tasks were torn down.`
  }
  return may('teardown_frameworks') && html`<${Change} button=${button} title="Tear down ${name}?" confirmText=${name} run=${run}
    describe=${() => html`The framework ID cannot be reused. <${AffectedTasks} filter="framework_id:=${id}" what="will be killed." />`}
    command=${() => `mesos frameworks teardown ${quoted(name)}`} />`
}
