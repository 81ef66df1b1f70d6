// Ends a framework.

import { html, quoted } from '../parts.js'
import { Hit } from './agent.js'
import { Change, call, useMay } from './change.js'

export function Teardown({ id, name, button = 'End framework' }) {
  const may = useMay()
  const run = async () => {
    await call('TEARDOWN', { framework_id: { value: id } })
    return `${name} is ended, with its tasks.`
  }
  return may('teardown_frameworks') && html`<${Change} button=${button} title="End ${name}?" kills=${name} run=${run}
    says=${() => html`Its id cannot be used again. <${Hit} filter="framework_id:=${id}" what="will be killed." />`}
    command=${() => `mesos frameworks teardown ${quoted(name)}`} />`
}
