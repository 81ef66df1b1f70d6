// The cluster map: one cell per agent, grouped by zone or attribute. The agent list is the accessible alternative.

import { useEffect, useLayoutEffect, useMemo, useRef, useState } from '../vendor/hooks.mjs'
import { useView } from '../live.js'
import { Empty, Page, address, html, replaceAddress, useAddress } from '../parts.js'
import { toast } from '../actions/change.js'
import { layout, within } from '../map/layout.js'
import { Painter } from '../map/painter.js'
import { number, percent, plural, span } from '../words.js'

const ROWS = 1000
const WINDOWS = 10
/** Attributes with more distinct values are not offered for grouping. */
const GROUPS_MAX = 500
/** The longest filter that masters accept. */
const FILTER_MAX = 4000
/** The drag distance, in pixels, at which a selection rectangle starts. */
const DRAG_THRESHOLD = 5

const colours = { cpus: 'CPUs', mem: 'Mem', tasks: 'Tasks', state: 'State' }
const states = ['unreachable', 'unhealthy', 'draining', 'deactivated', 'staging']
const looks = { disconnected: 'unreachable', drained: 'deactivated', recovering: 'staging', removed: 'deactivated' }

/** Returns all agents, fetched in ranges of 1,000, and their total count. */
function useAgents() {
  const first = useView({ view: 'agents', from: 0, rows: ROWS })
  const others = Array.from({ length: WINDOWS - 1 }, (_, n) =>
    useView(first?.total > (n + 1) * ROWS ? { view: 'agents', from: (n + 1) * ROWS, rows: ROWS } : undefined))
  const windows = [first, ...others]
  const rows = useMemo(() => first && windows.flatMap(shown => [...shown?.rows.entries() ?? []]).sort(([a], [b]) => a - b).map(([, row]) => row), windows)
  return [rows, first?.total]
}

const withoutDomain = host => /^[\d.]+$/.test(host) ? host : host.split('.')[0]

const valueOf = (row, name) => row.attributes?.[name] ?? (name === 'zone' ? row.zone : undefined)

/** The attributes that agents can be grouped by. */
function groupings(rows) {
  const values = new Map()
  for (const row of rows) {
    for (const name of [...row.zone ? ['zone'] : [], ...Object.keys(row.attributes ?? {})]) {
      if (!values.has(name)) values.set(name, new Set())
      values.get(name).add(valueOf(row, name))
    }
  }
  return [...values].filter(([, all]) => all.size <= GROUPS_MAX).map(([name]) => name)
}

/** Maps utilization to a level from 0 to 5. */
const step = part => part <= 0 ? 0 : part < 0.25 ? 1 : part < 0.5 ? 2 : part < 0.75 ? 3 : part < 0.9 ? 4 : 5

/** The shortest filter that matches these agents, or undefined if it is too long. */
function filterFor(picked, groups, group) {
  const ids = new Set(picked.map(({ id }) => id))
  const touched = groups.filter(([, rows]) => rows.some(({ id }) => ids.has(id)))
  const areWhole = group && touched.every(([name, rows]) => name !== undefined && rows.every(({ id }) => ids.has(id)))
  const list = (column, values) => {
    const text = `${column}:${[...new Set(values)].join()}`
    return text.includes(' ') ? `"${text}"` : text
  }
  const filter = areWhole ? list(group, touched.map(([name]) => name)) : list('host', picked.map(row => row.host ?? row.id))
  return filter.length <= FILTER_MAX ? filter : undefined
}

/** A counter that increments on each theme change. */
function useTheme() {
  const [n, changed] = useState(0)
  useEffect(() => {
    const change = () => changed(n => n + 1)
    const system = matchMedia('(prefers-color-scheme: dark)')
    const chosen = new MutationObserver(change)
    chosen.observe(document.documentElement, { attributeFilter: ['style'] })
    system.addEventListener('change', change)
    return () => {
      chosen.disconnect()
      system.removeEventListener('change', change)
    }
  }, [])
  return n
}

function useWidth(box) {
  const [width, set] = useState(0)
  useLayoutEffect(() => {
    const resized = new ResizeObserver(([{ contentRect }]) => set(Math.floor(contentRect.width)))
    resized.observe(box.current)
    return () => resized.disconnect()
  }, [])
  return width
}

/** The tooltip of the hovered agent. */
function Tip({ cell: { row, x, y }, high, width }) {
  const lasts = ['active', 'unreachable'].includes(row.state) && ` for ${span(Date.now() / 1000 - row.since)}`
  const beside = x > width - 240 ? { right: `${width - x}px`, left: 'auto' } : { left: `${x}px` }
  return html`<p class="tip" style=${{ top: `${y + high + 4}px`, ...beside }}><b>${row.host ?? row.id}</b> ${row.state}${lasts}<br />
    ${plural(row.tasks, 'task')}${row.cpus && html`, cpus ${number(row.cpus_used)}/${number(row.cpus)}, mem ${number(row.mem_used / 1000)}/${number(row.mem / 1000)} GB`}</p>`
}

const box = ([x, y, toX, toY]) => [Math.min(x, toX), Math.min(y, toY), Math.max(x, toX), Math.max(y, toY)]

/** The canvas and its overlays. `title` renders a group's heading; `pick` receives the agents in a selection rectangle. */
function Canvas({ groups, show, title, pick }) {
  const around = useRef()
  const canvas = useRef()
  const samples = useRef()
  const painter = useRef()
  const width = useWidth(around)
  const theme = useTheme()
  const [under, point] = useState()
  const [frame, drag] = useState()
  const placed = useMemo(() => width > 0 ? layout(groups, width, innerHeight) : undefined, [groups, width])
  useLayoutEffect(() => painter.current?.forget(), [theme])
  useLayoutEffect(() => {
    if (!placed) return
    painter.current ??= new Painter(canvas.current, samples.current)
    canvas.current.dataset.drawn = painter.current.draw(placed, show)
  }, [placed, show, theme])
  const at = event => {
    const { left, top } = canvas.current.getBoundingClientRect()
    return [event.clientX - left, event.clientY - top]
  }
  const cellAt = ([x, y]) => within(placed, x, y, x, y)[0]
  const move = event => {
    const [x, y] = at(event)
    if (!frame) return point(cellAt([x, y]))
    point()
    drag([frame[0], frame[1], x, y])
  }
  const isFrame = frame && Math.hypot(frame[2] - frame[0], frame[3] - frame[1]) > DRAG_THRESHOLD
  const lift = event => {
    drag()
    if (isFrame) return pick(within(placed, ...box(frame)).map(({ row }) => row))
    const cell = frame && cellAt(at(event))
    if (cell) location.hash = address(`agents/${cell.row.id}`)
  }
  const press = event => {
    if (event.button !== 0 || event.pointerType === 'touch') return
    canvas.current.setPointerCapture(event.pointerId)
    drag([...at(event), ...at(event)])
  }
  const tap = event => {
    const cell = event.pointerType === 'touch' && cellAt(at(event))
    if (cell) location.hash = address(`agents/${cell.row.id}`)
  }
  const [left, top, right, bottom] = isFrame ? box(frame) : []
  return html`<div class="map" ref=${around} style=${{ height: `${placed?.height ?? 0}px` }}>
    <div class="said" ref=${samples} aria-hidden="true">${[0, 1, 2, 3, 4, 5].map(load => html`<i class="cell" data-load=${load}></i>`)}${states.map(state => html`<i class="state ${state}" data-state=${state}></i>`)}</div>
    <canvas ref=${canvas} class=${under ? 'over-cell' : ''} style=${{ width: `${placed?.width ?? 0}px`, height: `${placed?.height ?? 0}px` }} aria-hidden="true"
      onPointerDown=${press} onPointerMove=${move} onPointerUp=${lift} onPointerCancel=${() => drag()} onPointerLeave=${() => point()} onClick=${tap}></canvas>
    ${placed?.blocks.map(({ name, rows, x, y, width }) => html`<h2 key=${name} style=${{ left: `${x}px`, top: `${y}px`, width: `${width}px` }}>${title(name, rows)}</h2>`)}
    ${isFrame && html`<div class="band" style=${{ left: `${left}px`, top: `${top}px`, width: `${right - left}px`, height: `${bottom - top}px` }}></div>`}
    ${under && !frame && html`<${Tip} cell=${under} high=${placed.high} width=${width} />`}
  </div>`
}

export default function AgentMap() {
  const { parameters } = useAddress()
  const [rows, total] = useAgents()
  const by = parameters.get('colour') ?? 'cpus'
  const names = useMemo(() => groupings(rows ?? []), [rows])
  const group = parameters.get('by') ?? ['rack', 'zone'].find(name => names.includes(name)) ?? names[0] ?? ''
  const groups = useMemo(() => [...Map.groupBy(rows ?? [], row => valueOf(row, group))]
    .sort(([a], [b]) => (a === undefined) - (b === undefined) || String(a).localeCompare(b, 'en', { numeric: true })), [rows, group])
  const most = useMemo(() => rows?.reduce((most, row) => Math.max(most, row.tasks), 1), [rows])
  const show = useMemo(() => row => {
    const part = by === 'tasks' ? row.tasks / most : by === 'state' ? 0.3 : row[`${by}_used`] / row[by]
    const name = withoutDomain(row.host ?? row.id)
    if (row.state !== 'active') return { name, detail: row.state, state: looks[row.state] ?? row.state }
    return { name, detail: by === 'tasks' || by === 'state' ? plural(row.tasks, 'task') : `${colours[by]} ${percent(part || 0)}`, load: step(part || 0) }
  }, [by, most])
  const set = change => replaceAddress(address('map', { colour: by, by: group, ...change }))
  const used = rows => {
    const sum = name => rows.reduce((sum, row) => sum + (row[name] ?? 0), 0)
    return by === 'tasks' || by === 'state' ? plural(sum('tasks'), 'task') : percent(sum(`${by}_used`) / (sum(by) || 1))
  }
  const title = (name, rows) => html`${name === undefined ? group ? `no ${group}` : 'all agents'
    : html`<a href=${address('agents', { filter: `${group}:${/\s/.test(name) ? `"${name}"` : name}` })}>${name}</a>`} <span>${used(rows)}</span>`
  const pick = picked => {
    if (picked.length === 0) return
    const filter = filterFor(picked, groups, group)
    if (filter) location.hash = address('agents', { filter })
    else toast(`${number(picked.length)} agents are too many for a filter. Select a smaller area, or whole groups.`)
  }
  const note = rows && html`${plural(rows.length, 'agent')}${total > rows.length ? ` of ${number(total)}` : ''}${group && ` in ${plural(groups.length, group)}`}, also <a class="within" href=${address('agents')}>as a list</a>`
  const actions = html`
    ${by !== 'state' && html`<p class="scale">${by === 'tasks' ? `of ${number(most)} tasks` : 'used'} ${['0 %', '< 25', '< 50', '< 75', '< 90', '≥ 90'].map((text, load) => html`<span class="cell" data-load=${load}>${text}</span>`)}</p>`}
    <div class="actions end">
      <div class="choice" role="group" aria-label="Color by">${Object.entries(colours).map(([name, title]) => html`
        <button aria-pressed=${String(name === by)} onClick=${() => set({ colour: name })}>${title}</button>`)}</div>
      ${names.length > 0 && html`<label class="muted">grouped by <select onChange=${event => set({ by: event.target.value })}>${names.map(name => html`
        <option selected=${name === group}>${name}</option>`)}</select></label>`}
    </div>`
  return html`<${Page} title="Map" note=${note} actions=${rows?.length > 0 && actions} command="mesos agents -o wide" keys=${[['drag', 'list agents']]}>
    ${rows?.length === 0 && html`<${Empty} title="No agents are registered.">The <a href="#/agents">agent list</a> shows how to start one.<//>`}
    ${rows?.length > 0 && html`<${Canvas} groups=${groups} show=${show} title=${title} pick=${pick} />`}
  <//>`
}
