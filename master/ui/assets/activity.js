// What the actors of one daemon are doing: a diagram of who sends to whom, and tables of the actors and their messages.

import { useState } from './vendor/hooks.mjs'
import { request, useLoad } from './live.js'
import { Empty, State, html } from './parts.js'
import { number } from './words.js'

/** The number of one-second recordings that the rates cover. An arrow stays that long after its last message. */
const WINDOW = 15
const MAX_ROWS = 200
const MAX_BOXES = 14
/** Fixed places on the ring, clockwise from the right, so that the usual actors stay put and their arrows do not cross. */
const SLOTS = {
  master: { 'agent ↗': 0, health: 2, 'detector ↗': 4, contender: 5, 'scheduler ↗': 7, allocator: 9, viewer: 11, registrar: 12, 'registrar ↗': 13 },
  agent: { 'executor ↗': 0, containerizer: 2, container: 4, gc: 5, 'master ↗': 7, 'status-update-manager': 12 },
}
const [WIDTH, HEIGHT, BOX_HEIGHT] = [1040, 480, 28]
/** Upper bounds for the size of a character. */
const CHAR_WIDTH = 7
const LINE_HEIGHT = 15
/** Longer names would make neighboring boxes overlap. */
const KIND_CHARS_MAX = 22
/** A shorter label would say nothing. */
const LABEL_CHARS_MIN = 8
const LABEL_CHARS_MAX = 44
/** Where the middle of a label may be, as a fraction of its arrow, in the order of preference. */
const LABEL_POSITIONS = [0.5, 0.4, 0.6, 0.3, 0.7, 0.2, 0.8]

const truncated = (text, length) => text.length > length ? `${text.slice(0, length - 1)}…` : text

/** Merges actors of one kind, such as all agents or all containers. The kinds on other nodes end with an arrow. */
function kindOf(pid, own) {
  const [id, address = own] = pid.split('@')
  const kind = id.replace(/\(.*\)$|-[0-9a-f-]{36}$/, '').replace(/^slave$/, 'agent') || 'outside'
  return address === own ? kind : `${kind} ↗`
}

const shortName = name => name.split(/\.|::/).at(-1).replace(/(.)Message$/, '$1')

/** Adds up `entries` by `keyOf`. `age` is the number of recordings since the latest event. */
function totals(entries, keyOf) {
  const all = new Map()
  for (const entry of entries) {
    const total = all.get(keyOf(entry)) ?? { ...entry, count: 0, handler_seconds: undefined, parts: [] }
    total.count += entry.count
    if (entry.handler_seconds !== undefined) total.handler_seconds = (total.handler_seconds ?? 0) + entry.handler_seconds
    total.age = Math.min(total.age, entry.age)
    total.parts.push(entry)
    all.set(keyOf(entry), total)
  }
  return all
}

/** The traffic between kinds of actors, by sender, receiver and name. */
function messagesOf(recordings) {
  const entries = recordings.flatMap(({ address, flows, sent = [] }, n) => [...flows, ...sent].filter(({ from }) => from).map(flow =>
    ({ ...flow, from: kindOf(flow.from, address), to: kindOf(flow.to, address), name: shortName(flow.name), age: recordings.length - 1 - n })))
  return [...totals(entries, ({ from, to, name }) => `${from} ${to} ${name}`)].sort(([one], [other]) => one.localeCompare(other)).map(([, total]) => total)
}

/** Puts the master or agent in the middle, and the busiest other kinds around it. */
function layout(arrows) {
  const ends = totals(arrows.flatMap(({ from, to, count }) => [{ kind: from, count }, { kind: to, count }]), ({ kind }) => kind)
  const kinds = [...ends.values()].sort((one, other) => other.count - one.count).slice(0, MAX_BOXES).map(({ kind }) => kind)
  const hub = kinds.find(kind => kind === 'master' || kind === 'agent')
  const box = (kind, x, y) => [kind, { kind, x: WIDTH / 2 + x, y: HEIGHT / 2 + y, width: CHAR_WIDTH * Math.min(kind.length, KIND_CHARS_MAX) + 24 }]
  const fixed = new Map(Object.entries(SLOTS[hub] ?? {}).filter(([kind]) => kinds.includes(kind)))
  // A step of 5 visits every slot, and spreads the first ones.
  const free = Array.from({ length: MAX_BOXES }, (_, n) => 5 * n % MAX_BOXES).filter(slot => ![...fixed.values()].includes(slot))
  const ring = kinds.filter(kind => kind !== hub).sort().map(kind => {
    const angle = 2 * Math.PI * (fixed.get(kind) ?? free.shift()) / MAX_BOXES
    return box(kind, (WIDTH / 2 - 110) * Math.cos(angle), (HEIGHT / 2 - 24) * Math.sin(angle))
  })
  return new Map(hub ? [box(hub, 0, 0), ...ring] : ring)
}

/** The point just outside `box`, in the direction of `point`. */
function edgeOf(box, point) {
  const [dx, dy] = [point.x - box.x, point.y - box.y]
  const part = Math.min((box.width / 2 + 4) / Math.abs(dx), (BOX_HEIGHT / 2 + 4) / Math.abs(dy))
  return `${box.x + dx * part} ${box.y + dy * part}`
}

/** The point at `part` of the way along an arrow, and `distance` to its right. */
function beside({ from, to }, part, distance) {
  const dx = to.x - from.x
  const dy = to.y - from.y
  const length = Math.hypot(dx, dy)
  return { x: from.x + part * dx - distance * dy / length, y: from.y + part * dy + distance * dx / length }
}

/** Returns the longest label for an arrow whose characters are all at `isFree` points, if there is one. */
function fitLabel(arrow, isFree) {
  const length = Math.hypot(arrow.to.x - arrow.from.x, arrow.to.y - arrow.from.y)
  const longest = Math.min(arrow.text.length, LABEL_CHARS_MAX, Math.floor(length / CHAR_WIDTH))
  for (let chars = longest; chars >= Math.min(LABEL_CHARS_MIN, arrow.text.length); chars--) {
    for (const middle of LABEL_POSITIONS) {
      const parts = Array.from({ length: chars + 1 }, (_, n) => middle + (n - chars / 2) * CHAR_WIDTH / length)
      if (parts[0] < 0 || parts.at(-1) > 1) continue
      const points = parts.map(part => beside(arrow, part, 21))
      if (points.every(isFree)) return { text: truncated(arrow.text, chars), center: beside(arrow, middle, 21), points }
    }
  }
}

/** Returns the arrows that have room for a `label` that covers no box and no other label. Short arrows choose first, because they have the least room. */
function withLabels(arrows, boxes) {
  const taken = []
  const margin = LINE_HEIGHT / 2
  const isFree = ({ x, y }) => y > margin && y < HEIGHT - margin
    && boxes.every(box => Math.abs(x - box.x) > box.width / 2 + margin || Math.abs(y - box.y) > BOX_HEIGHT / 2 + margin)
    && taken.every(point => (x - point.x) ** 2 + (y - point.y) ** 2 > LINE_HEIGHT ** 2)
  const lengthOf = ({ from, to }) => Math.hypot(to.x - from.x, to.y - from.y)
  const labeled = []
  for (const arrow of arrows.toSorted((one, other) => lengthOf(one) - lengthOf(other))) {
    const label = fitLabel(arrow, isFree)
    if (!label) continue
    taken.push(...label.points)
    labeled.push({ ...arrow, label })
  }
  return labeled
}

const classOf = ({ age }) => age === 0 ? 'arrow active' : 'arrow'

/** Bends to its right, so that it does not cover the arrow in the opposite direction. */
function Arrow({ arrow }) {
  const { from, to, text } = arrow
  const bend = beside(arrow, 0.5, 24)
  return html`<g class=${classOf(arrow)}>
    <title>${`${from.kind} → ${to.kind}: ${text}`}</title>
    <path d=${`M ${edgeOf(from, bend)} Q ${bend.x} ${bend.y} ${edgeOf(to, bend)}`} marker-end="url(#arrowhead)" />
  </g>`
}

/** Runs along its arrow, and is never upside down. */
function Label({ arrow }) {
  const { from, to, text, label } = arrow
  const degrees = Math.atan((to.y - from.y) / (to.x - from.x)) * 180 / Math.PI
  return html`<g class=${classOf(arrow)}>
    <title>${text}</title>
    <text transform=${`translate(${label.center.x} ${label.center.y}) rotate(${degrees})`}>${label.text}</text>
  </g>`
}

/** Names the messages of an arrow, the latest first. */
const namesOf = ({ parts }) => parts.toSorted((one, other) => one.age - other.age || one.count - other.count).map(({ name }) => name).join(', ')

function Diagram({ messages }) {
  const arrows = [...totals(messages.filter(({ from, to }) => from !== to), ({ from, to }) => `${from} ${to}`).values()]
  const boxes = layout(arrows)
  const drawn = arrows.filter(({ from, to }) => boxes.has(from) && boxes.has(to))
    .map(arrow => ({ from: boxes.get(arrow.from), to: boxes.get(arrow.to), text: namesOf(arrow), age: arrow.age }))
  return html`<div class="scroll" tabindex="0"><svg class="traffic" viewBox=${`0 0 ${WIDTH} ${HEIGHT}`} role="img" aria-label="Who sends to whom. The table of messages has the same data.">
    <marker id="arrowhead" viewBox="0 0 8 8" refX="7" refY="4" markerWidth="9" markerHeight="9" markerUnits="userSpaceOnUse" orient="auto"><polygon points="0 0 8 4 0 8" /></marker>
    ${arrows.length === 0 && html`<text x=${WIDTH / 2} y=${HEIGHT / 2}>No messages yet. Launch a task to watch its offer travel.</text>`}
    ${drawn.map(arrow => html`<${Arrow} key=${`${arrow.from.kind} ${arrow.to.kind}`} arrow=${arrow} />`)}
    ${withLabels(drawn, [...boxes.values()]).map(arrow => html`<${Label} arrow=${arrow} />`)}
    ${[...boxes.values()].map(({ kind, x, y, width }) => html`<g key=${kind} class=${kind.endsWith('↗') ? 'actor remote' : 'actor'}>
      <title>${kind}</title><rect x=${x - width / 2} y=${y - BOX_HEIGHT / 2} width=${width} height=${BOX_HEIGHT} rx="5" /><text x=${x} y=${y}>${truncated(kind, KIND_CHARS_MAX)}</text></g>`)}
  </svg></div>`
}

/** The columns from `firstNumber` on are aligned to the right. */
const Table = ({ title, heads, firstNumber, rows }) => rows.length > 0 && html`<section>
  <h2>${title}${rows.length > MAX_ROWS && ` (${MAX_ROWS} of ${number(rows.length)})`}</h2>
  <div class="scroll" tabindex="0"><table aria-label=${title}>
    <thead><tr>${heads.map((head, n) => html`<th scope="col" class=${n >= firstNumber ? 'n' : ''}>${head}</th>`)}</tr></thead>
    <tbody>${rows.slice(0, MAX_ROWS).map(row => html`<tr>${row.map((cell, n) => html`<td class=${n >= firstNumber ? 'n' : ''}>${cell}</td>`)}</tr>`)}</tbody>
  </table></div></section>`

export function Activity({ path }) {
  const [isPaused, pause] = useState(false)
  const record = async (previous = []) => [...previous, await request(path)].slice(-WINDOW)
  const { reply: recordings = [], error } = useLoad(path, record, { interval: 0, isPaused, showsError: true })
  if (error && recordings.length === 0) return html`<${Empty} title="The actors are not available.">${error.message}<//>`
  const seconds = recordings.reduce((sum, { seconds }) => sum + seconds, 0)
  const messages = messagesOf(recordings)
  const handled = totals(recordings.flatMap(({ flows }) => flows), ({ to }) => to)
  const rates = ({ count = 0, handler_seconds }) => [number(count / seconds), handler_seconds === undefined ? '–' : `${number(Math.round(1e6 * handler_seconds / count))} µs`]
  const actors = (recordings.at(-1)?.processes ?? []).map(process => ({ ...handled.get(process.id), ...process }))
  const weight = ({ blocked_in, handler_seconds = 0 }) => blocked_in ? seconds : handler_seconds
  const actorRow = actor => [
    html`${actor.id} ${actor.blocked_in && html`<${State} of="warning">blocked in ${shortName(actor.blocked_in)}<//>`}`,
    number(actor.queued ?? undefined), ...rates(actor), `${(100 * weight(actor) / seconds).toFixed(1)} %`, number(actor.dropped),
  ]
  return html`<section>
      <div class="head-of"><h2>Who sends to whom</h2><button onClick=${() => pause(!isPaused)}>${isPaused ? 'Resume' : 'Pause'}</button></div>
      <p class="muted">Over the last ${Math.round(seconds)} s. Moving arrows had messages in the last second. ↗ marks actors on other nodes.
        The table below also has the messages whose labels do not fit.
        ${recordings.some(({ omitted }) => omitted > 0) && ' Some events are omitted, because they had too many senders.'}</p>
      <${Diagram} messages=${messages} />
    </section>
    <${Table} title="Actors" heads=${['Actor', 'Queued', 'Events/s', 'Handler time', 'Busy', 'Dropped']} firstNumber=${1}
      rows=${actors.sort((one, other) => weight(other) - weight(one)).map(actorRow)} />
    <${Table} title="Messages" heads=${['From', 'To', 'Message', 'Messages/s', 'Handler time']} firstNumber=${3}
      rows=${messages.map(message => [message.from, message.to, message.name, ...rates(message)])} />`
}
