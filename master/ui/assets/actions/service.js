// Actions on stacks and services. The server's plan is the preview of each.

import { useEffect, useState } from '../vendor/hooks.mjs'
import { pathOf, request, useApi, useCanDeploy, useTeam } from '../api.js'
import { ONCE } from '../live.js'
import { html, quoted } from '../parts.js'
import { plural } from '../words.js'
import { Change } from './change.js'

const APPLY = '/services/v1/apply'
/** The milliseconds without typing after which a plan is requested. */
const TYPING_PAUSE = 300

/** Applies a change, and offers to undo it. `if_revisions` refuses it if a stack has changed since. */
async function apply(change, message, if_revisions) {
  const { stacks } = await request(APPLY, 'POST', { change, if_revisions })
  const [stack, { base, revision } = {}] = Object.entries(stacks)[0] ?? []
  const run = async () => {
    await request(APPLY, 'POST', { change: { rollback: { stack, revision: base } }, if_revisions: { [stack]: revision } })
    return `Rolling back ${stack}.`
  }
  return change.remove || change.restart || !base || base === revision ? message : [message, { name: 'Roll back', run }]
}

function Plan({ change }) {
  const [debounced, setDebounced] = useState(change)
  useEffect(() => {
    const timer = setTimeout(() => setDebounced(change), TYPING_PAUSE)
    return () => clearTimeout(timer)
  }, [JSON.stringify(change)])
  const { reply, error } = useApi(APPLY, { change: debounced, dry_run: true }, ONCE)
  if (JSON.stringify(debounced) !== JSON.stringify(change)) return
  if (error) return html`<p class="bad">${error.message}</p>`
  const services = Object.values(reply?.stacks ?? {}).flatMap(it => Object.entries(it.services)).filter(([, it]) => it.action !== 'unchanged')
  return reply && html`<ul class="effects">
    ${services.length === 0 && html`<li>No changes.</li>`}
    ${services.map(([id, it]) => html`<li><b>${id}</b>: ${it.summary}<ul>${it.details.map(line => html`<li class=${it.action === 'remove' ? 'bad' : ''}>${line}</li>`)}</ul></li>`)}
  </ul>
  ${reply.warnings.map(it => html`<p class="bad">${it}</p>`)}`
}

/** A `Change` that applies `change(values)`, which throws while the values are not valid. */
function Apply({ change, done, ifRevisions, ...props }) {
  const preview = values => {
    try {
      return html`<${Plan} change=${change(values)} />`
    } catch ({ message }) {
      return html`<p class="bad">${message}</p>`
    }
  }
  return html`<${Change} ...${props} preview=${preview} run=${values => apply(change(values), done, ifRevisions)} />`
}

function parse(text) {
  try {
    return JSON.parse(text)
  } catch ({ message }) {
    throw new Error(`Invalid JSON: ${message}`)
  }
}

function count(text) {
  if (!/^\d+$/.test(text)) throw new Error('Enter a whole number.')
  return Number(text)
}

const specField = spec => ({ name: 'spec', label: 'Spec', type: 'area', value: JSON.stringify(spec, null, 2) })

const post = (action, id, message, query = '') => () => request(pathOf(action, id) + query, 'POST').then(() => message)

export const Promote = ({ id, status, plain, isNamed }) => useCanDeploy() && html`<${Change} plain=${plain} button=${isNamed ? `Promote ${id.split('/').at(-1)}` : 'Promote'} does="Promote"
  title="Promote ${id}?" run=${post('promote', id, `Promoted ${id}.`, `?revision=${status.revision}`)}
  command=${() => `mesos promote ${quoted(id)} --revision=${status.revision}`}
  describe=${() => `${plural(status.outdated, 'old instance')} will be replaced in a rolling update.`} />`

/** Makes an earlier revision of a stack its next revision. */
export const Rollback = ({ stack, revision, plain }) => useCanDeploy() && html`<${Apply} plain=${plain} button="Roll back" title="Roll back ${stack} to revision ${revision}?"
  change=${() => ({ rollback: { stack, revision } })} done="Rolling back ${stack}." command=${() => `mesos rollback ${quoted(stack)} ${revision}`} />`

const Restart = ({ id }) => html`<${Apply} button="Restart" title="Restart ${id}?" change=${() => ({ restart: [id] })} done="${id} is restarting." command=${() => `mesos restart ${quoted(id)}`} />`

const Remove = ({ id }) => html`<${Apply} isFinal button="Remove" title="Remove ${id}?" confirmText=${id} change=${() => ({ remove: [id] })} done="Removing ${id}." command=${() => `mesos rm ${quoted(id)}`} />`

export function StackActions({ stack: { id, services, last_good } }) {
  const canaries = Object.entries(services).filter(([, it]) => it.phase === 'canary')
  return useCanDeploy() && Object.keys(services).length > 0 && html`<div class="actions end">
    ${canaries.map(([id, status]) => html`<${Promote} key=${id} id=${id} status=${status} isNamed=${canaries.length > 1} />`)}
    ${canaries.length > 0 && last_good && html`<${Rollback} stack=${id} revision=${last_good} />`}
    <${Restart} id=${id} /><${Remove} id=${id} />
  </div>`
}

export function ServiceActions({ row: { id, instances, schedule }, specs, status }) {
  const spec = specs?.services[id]
  return useCanDeploy() && html`<div class="actions end">
    ${status?.phase === 'canary' && html`<${Promote} id=${id} status=${status} />`}
    ${schedule?.next_run_at && !schedule.is_active && html`<${Change} button="Run now" title="Run ${id} now?" run=${post('run', id, `A run of ${id} is starting.`)}
      command=${() => `mesos run ${quoted(id)}`} describe=${() => 'Its schedule does not change.'} />`}
    <${Apply} button="Scale" title="Scale ${id}" fields=${[{ name: 'instances', label: 'Instances', type: 'number', value: String(spec?.instances ?? instances), required: true }]}
      change=${({ instances }) => ({ scale: { [id]: count(instances) } })} done="Scaling ${id}." command=${({ instances }) => `mesos scale ${quoted(id)} ${instances}`} />
    ${spec && html`<${Apply} button="Change" does="Deploy" title="Change ${id}" fields=${[specField(spec)]} ifRevisions=${{ [specs.id]: specs.revision }}
      change=${({ spec }) => ({ update: { service: id, spec: parse(spec) } })} done="Deploying ${id}." />`}
    ${instances > 0 && html`<${Restart} id=${id} />`}
    <${Remove} id=${id} />
  </div>`
}

const example = { template: { process: { command: 'exec sleep 3600' }, resources: { cpus: 0.1, mem: 64 } }, instances: 1 }

export function RunService() {
  const [may, team] = [useCanDeploy(), useTeam()]
  return may && html`<${Apply} button="Run a service" does="Run" title="Run a service" fields=${[{ name: 'id', label: 'ID', value: team ? `/${team}/web` : '/web', required: true }, specField(example)]}
    change=${({ id, spec }) => ({ create: { service: id, spec: parse(spec) } })} done="The service is starting." command=${({ id }) => `mesos run ${quoted(id)} -- COMMAND`}
    describe=${() => 'The service is kept running: instances that exit are replaced.'} />`
}
