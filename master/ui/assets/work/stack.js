// What the pages of stacks and of services share.

import { Promote, Rollback } from '../actions/service.js'
import { at } from '../api.js'
import { Age, Bar, Empty, Page, address, html, masterFlag } from '../parts.js'
import { day, number } from '../words.js'

const opener = kind => (id, tab) => address(`${kind}/${encodeURIComponent(id)}${tab ? `/${tab}` : ''}`)
export const [openStack, openService] = [opener('stacks'), opener('services')]

/** `web` for `/shop/web` */
export const nameOf = id => id.slice(id.lastIndexOf('/') + 1)

/** Splits a variant of one of the API's enums into its name and its contents. */
export const variant = value => typeof value === 'string' ? [value] : Object.entries(value)[0]

export const Running = ({ running, instances }) => html`<${Bar} used=${instances ? Math.min(1, running / instances) : 0} />${number(running)}/${number(instances)}`

export const Urls = ({ of }) => of.map((url, n) => html`${n > 0 && ', '}<a class="within" href=${url} target="_blank" rel="noreferrer">${url.replace(/^\w+:\/\/|\/$/g, '')}</a>`)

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

function Revision({ stack, revision: { number, at: time, author, cause, state, changes } }) {
  const [kind, restored] = variant(cause)
  const changed = Object.keys(changes).map(nameOf).join(', ')
  const canaries = Object.entries(stack.services).filter(([, it]) => it.phase === 'canary')
  const actions = number !== stack.history.at(-1).number ? html`<${Rollback} plain stack=${stack.id} revision=${number} />`
    : html`${canaries.map(([id, status]) => html`<${Promote} plain id=${id} status=${status} isNamed />`)} current`
  return html`<tr><th scope="row" class="n">${number}</th><td title=${day(at(time))}><${Age} at=${at(time)} /> ago</td><td class="wide">${author}</td>
    <td>${variant(state)[0].replace('_', ' ')}</td><td class="rest wide muted">${restored ? `automatic rollback to ${restored}` : kind.replace('_', ' ')}${changed && `: ${changed}`}</td>
    <td class="n">${actions}</td></tr>`
}

export const Revisions = ({ stack }) => html`<div class="scroll"><table>
  <thead><tr><th scope="col" class="n">Revision</th><th scope="col">Applied</th><th scope="col" class="wide">By</th><th scope="col">Result</th><th scope="col" class="wide">Change</th><td></td></tr></thead>
  <tbody>${stack.history.toReversed().map(it => html`<${Revision} key=${it.number} stack=${stack} revision=${it} />`)}</tbody></table></div>`

const failureReasons = {
  pull: error => `its image cannot be pulled: ${error}`, image: error => `its image does not fit its spec: ${error}`,
  crash_loop: () => 'its instances keep failing', unhealthy: () => 'an instance failed its health check', exited: () => 'an instance failed, and is not restarted',
  deadline: () => 'an instance did not become healthy before the deadline', unplaced: () => 'no agent met its constraints and had room before the deadline',
  dependency: id => `it waited for ${id} until the deadline`, cancelled: () => 'its deployment was cancelled',
}

/** Explains why the last change of a stack failed. */
export function FailedChange({ stack: { history, id } }) {
  const latest = history.at(-1)
  const { number, state } = (latest.cause.automatic_rollback && !latest.state.failed ? history.at(-2) : undefined) ?? latest
  const failure = state.rolled_back ?? state.failed?.[0]
  if (!failure) return
  const { service, reason, fault } = failure
  const [kind, detail] = variant(reason)
  return html`<p class="bad">Revision ${number} of ${id} failed, and was ${state.failed && 'not '}rolled back. ${service}: ${failureReasons[kind]?.(detail) ?? kind}.
    ${' '}${fault && html`<a class="within" href=${openStack(id, 'logs')}>On ${fault.host}: ${fault.message}</a>`}</p>`
}
