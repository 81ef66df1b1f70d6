// What the pages of stacks and of services share.

import { Promote, Rollback, useCanDeploy } from '../actions/service.js'
import { at, pathOf } from '../api.js'
import { ONCE, request, useApi, useLoad } from '../live.js'
import { Age, Bar, Empty, Page, address, html, masterFlag } from '../parts.js'
import { day, number } from '../words.js'

const opener = kind => (id, tab) => address(`${kind}/${encodeURIComponent(id)}${tab ? `/${tab}` : ''}`)
export const [openStack, openService] = [opener('stacks'), opener('services')]

/** `web` for `/shop/web` */
export const nameOf = id => id.slice(id.lastIndexOf('/') + 1)

/** Splits a variant of one of the API's enums into its name and its contents. */
export const variant = value => typeof value === 'string' ? [value] : Object.entries(value)[0]

/** Loads the specs of a stack's latest revision, if there is a `stack`. The server refuses a user who may not change it. */
export const useSpecs = stack => useApi(stack && pathOf('specs', stack.id), { interval: ONCE, version: stack?.history?.at(-1).number, showsError: true })

/** The server words its refusal for a change, not for a read. */
export const whyNoSpecs = error => error.status === 403 ? 'Only users who may change a stack can read its specs and its source.' : error.message

export const Running = ({ running, instances }) => html`<${Bar} used=${instances ? Math.min(1, running / instances) : 0} />${number(running)}/${number(instances)}`

/** A service's URLs, and its published ports that have no URL, as `{ text, url }`. The ports read as in `mesos show`. */
export function endpointsOf({ urls, addresses }) {
  const endpoints = urls.map(url => ({ url, text: url.replace(/^\w+:\/\/|\/$/g, '') }))
  for (const { port, protocol, loopback_only } of addresses?.ports ?? []) {
    const hasUrl = protocol === 'tcp' && !loopback_only && urls.some(url => url.endsWith(`:${port}`))
    if (!hasUrl) endpoints.push({ text: `${loopback_only ? '127.0.0.1:' : ''}${port}/${protocol}` })
  }
  return endpoints
}

export const Endpoints = ({ of }) => endpointsOf(of).map(({ text, url }, n) => html`${n > 0 && ', '}${url
  ? html`<a class="within" href=${url} target="_blank" rel="noreferrer">${text}</a>` : text}`)

/** The first of `conditions` that is about a service, or else `children`. */
export function Trouble({ id, conditions, children }) {
  const problem = conditions.find(it => it.service === id && it.state !== 'past')
  if (!problem) return children
  const text = `${problem.what.replace(/^\S+ \S+ (is )?/, '')}${problem.detail ? `: ${problem.detail}` : ''}`
  return html`<span class=${problem.state === 'warning' ? 'warn' : 'bad'} title=${text}>${text}</span>`
}

export const NoStacks = () => html`<${Empty} title="There are no stacks.">Deploy a Compose file: <code>mesos deploy${masterFlag} compose.yaml</code><//>`

/** The page of a stack or a service that has not loaded. As a component, it would make the loaded page take the focus again. */
export const absent = (id, kind, error) => html`<${Page} title=${id} command="mesos ps">${error && html`
  <${Empty} title=${error.status === 404 ? `No such ${kind}.` : `This ${kind} cannot be shown.`}>${error.message} <a class="within" href="#/stacks">All stacks</a><//>`}<//>`

/** Returns `2 → 3` for each service that a revision has scaled, by ID. Only the specs have these numbers. */
async function loadScaling({ id, history }, { number, changes }) {
  const specsOf = async revision => (await request(`${pathOf('specs', id)}?revision=${revision}`)).services
  const isPreviousKept = history.some(revision => revision.number === number - 1)
  const [before, after] = await Promise.all([isPreviousKept ? specsOf(number - 1) : {}, specsOf(number)])
  const scaling = {}
  for (const service of Object.keys(changes)) {
    if (changes[service] === 'scale') scaling[service] = `${before[service]?.instances ?? '?'} → ${after[service].instances}`
  }
  return scaling
}

function Revision({ stack, revision, canDeploy }) {
  const { number, at: time, author, cause, state, changes } = revision
  const hasScaled = Object.values(changes).includes('scale')
  const { reply: scaling = {} } = useLoad(canDeploy && hasScaled && `${stack.id} ${time}`, () => loadScaling(stack, revision), { interval: ONCE })
  const [kind, restored] = variant(cause)
  const changed = Object.keys(changes).map(id => scaling[id] ? `${nameOf(id)} ${scaling[id]}` : nameOf(id)).join(', ')
  const canaries = Object.entries(stack.services).filter(([, it]) => it.phase === 'canary')
  const isCurrent = number === stack.history.at(-1).number
  const actions = isCurrent ? canaries.map(([id, status]) => html`<${Promote} plain id=${id} status=${status} isNamed />`)
    : html`<${Rollback} plain stack=${stack.id} revision=${number} />`
  return html`<tr><th scope="row" class="n">${number}</th><td class="wide" title=${day(at(time))}><${Age} at=${at(time)} /> ago</td><td class="wide">${author}</td>
    <td>${variant(state)[0].replace('_', ' ')}</td><td class="rest details muted">${restored ? `automatic rollback to ${restored}` : kind.replace('_', ' ')}${changed && `: ${changed}`}</td>
    <td class="n wraps">${canDeploy && actions}${isCurrent && ' current'}</td></tr>`
}

export function Revisions({ stack }) {
  const canDeploy = useCanDeploy(stack.id)
  return html`<div class="scroll"><table>
    <thead><tr><th scope="col" class="n">Revision</th><th scope="col" class="wide">Applied</th><th scope="col" class="wide">By</th><th scope="col">Result</th><th scope="col">Change</th><td></td></tr></thead>
    <tbody>${stack.history.toReversed().map(revision => html`<${Revision} key=${revision.number} stack=${stack} revision=${revision} canDeploy=${canDeploy} />`)}</tbody></table></div>`
}

const failureReasons = {
  pull: error => `its image cannot be pulled: ${error}`, image: error => `its image does not fit its spec: ${error}`,
  crash_loop: () => 'its instances keep failing', unhealthy: () => 'an instance failed its health check', exited: () => 'an instance failed, and is not restarted',
  deadline: () => 'an instance did not become healthy before the deadline', unplaced: () => 'no agent met its constraints and had room before the deadline',
  dependency: id => `it waited for ${id} until the deadline`, dependency_stopped: id => `it needs ${id} to complete, which was stopped`,
  cancelled: () => 'its deployment was cancelled',
}

/** Describes the last change of a stack if it has failed: its `number`, the `failure` and its `cause`, and whether it `isRolledBack`. */
export function failedChangeOf({ history }) {
  const latest = history.at(-1)
  const { number, state } = (latest.cause.automatic_rollback && !latest.state.failed ? history.at(-2) : undefined) ?? latest
  const failure = state.rolled_back ?? state.failed?.[0]
  if (!failure) return
  const [kind, detail] = variant(failure.reason)
  return { number, failure, cause: `${failure.service}: ${failureReasons[kind]?.(detail) ?? kind}`, isRolledBack: !state.failed }
}

/** Explains why the last change of a stack failed. */
export function FailedChange({ stack }) {
  const change = failedChangeOf(stack)
  if (!change) return
  const { id } = stack
  const { fault } = change.failure
  return html`<p class="bad">Revision ${change.number} of ${id} failed, and was ${!change.isRolledBack && 'not '}rolled back. ${change.cause}.
    ${' '}${fault && html`<a class="within" href=${openStack(id, 'logs')}>On ${fault.host}: ${fault.message}</a>`}</p>`
}
