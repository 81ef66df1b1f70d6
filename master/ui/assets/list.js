// Virtualized lists: only the visible rows are rendered, and the scroll bar spans all rows. A setting switches to pagination.

import { useEffect, useLayoutEffect, useRef, useState } from './vendor/hooks.mjs'
import { useConnection, useView } from './live.js'
import { Empty, Page, address, html, quoted, replaceAddress, useAddress, useKey, useSetting } from './parts.js'
import { number, plural } from './words.js'

const STEP = 20
const PAGE = 50

/** The last opened row of each list, by URL, so that navigating back restores the position. */
const opened = new Map()

/** The range of rows to render, as `[first, count]`, and the row height. */
function useRows(body, total) {
  const [range, set] = useState([0, 60])
  const [height, setHeight] = useState(28)
  useLayoutEffect(() => {
    const measure = () => {
      if (!body.current) return
      const row = parseFloat(getComputedStyle(document.documentElement).getPropertyValue('--row')) || 28
      const hidden = Math.max(0, -body.current.getBoundingClientRect().top / row - STEP)
      const from = Math.min(Math.floor(hidden / STEP) * STEP, Math.max(0, Math.floor((total - 1) / STEP) * STEP))
      const rows = Math.ceil(innerHeight / row / STEP) * STEP + 3 * STEP
      setHeight(row)
      set(old => old[0] === from && old[1] === rows ? old : [from, rows])
    }
    measure()
    addEventListener('scroll', measure, { passive: true })
    addEventListener('resize', measure)
    return () => {
      removeEventListener('scroll', measure)
      removeEventListener('resize', measure)
    }
  }, [total])
  return [range, height]
}

/** Keyboard navigation. Returns the selected row's index. `keyLinks` maps each key to a function from a row to a URL. */
function useSelectedRow({ body, shown, matching, height, page, turn, keyLinks }) {
  const [picked, pick] = useState(-1)
  const [at] = useState(location.hash)
  const returned = useRef()
  const go = to => {
    if (matching === 0) return
    const place = Math.max(0, Math.min(matching - 1, to))
    pick(place)
    if (page !== undefined) return turn(Math.floor(place / PAGE))
    const top = body.current.getBoundingClientRect().top + place * height
    if (top < 80 || top > innerHeight - 100) scrollBy({ top: top - innerHeight / 2 })
  }
  const follow = linkOf => linkOf && (() => {
    const row = shown?.rows.get(picked)
    const to = row && linkOf(row)
    if (!to) return
    opened.set(location.hash, picked)
    location.hash = to
  })
  const turnPage = by => page === undefined ? scrollBy({ top: by * (innerHeight - 120) }) : go((page + by) * PAGE)
  useKey('j', () => go(picked + 1))
  useKey('ArrowDown', () => go(picked + 1))
  useKey('k', () => go(picked - 1))
  useKey('ArrowUp', () => go(picked - 1))
  useKey('[', () => turnPage(-1))
  useKey(']', () => turnPage(1))
  for (const key of ['Enter', 'l', 'f', 's', 'w']) useKey(key, follow(keyLinks[key]))
  useEffect(() => {
    if (matching === 0 || !opened.has(at)) return
    returned.current = opened.get(at)
    opened.delete(at)
    go(returned.current)
  }, [matching > 0])
  useEffect(() => {
    // The keys act on the selected row, so the focus must not come first.
    const link = returned.current === picked && body.current?.querySelector(`[aria-rowindex="${returned.current + 2}"] a`)
    if (!link) return
    returned.current = undefined
    link.focus({ preventScroll: true })
  })
  return picked
}

function remember({ target }) {
  const row = target.closest('a') && target.closest('tr')
  if (row) opened.set(location.hash, row.getAttribute('aria-rowindex') - 2)
}

const Spacer = ({ height }) => height > 0 && html`<tr class="space" aria-hidden="true"><td colspan="99" style=${{ '--height': `${height}px` }}></td></tr>`

/**
 * Renders a list view as a table.
 *
 * - `columns`: `{ title, sort, cell, class, head }`, where `head` marks the row header column
 * - `only`: a filter that is always applied
 * - `open`: returns a row's URL; `keyLinks`: the same for the keys `l`, `f`, `s` and `w`
 * - `paused`: stops live updates; `seen.current` receives the loaded rows
 */
export function List({ view, columns, only = '', filter = '', sort, onSort, open, keyLinks, empty, narrow, paused, seen }) {
  const body = useRef()
  const [total, setTotal] = useState(0)
  const [hasPages] = useSetting('pages')
  const [turned, turn] = useState(0)
  const [onScreen, height] = useRows(body, total)
  const { live } = useConnection()
  const page = hasPages ? Math.min(turned, Math.max(0, Math.ceil(total / PAGE) - 1)) : undefined
  const [from, rows] = hasPages ? [page * PAGE, PAGE] : onScreen
  const shown = useView(paused ? undefined : { view, filter: `${only} ${filter}`.trim(), sort, from, rows })
  if (seen) seen.current = shown?.rows
  const matching = shown?.matching ?? 0
  useEffect(() => setTotal(matching), [matching])
  const picked = useSelectedRow({ body, shown, matching, height, page, turn, keyLinks: { Enter: open, ...keyLinks } })
  if (shown?.error) return html`<${Empty} title=${shown.title ?? 'Invalid filter.'}>${shown.error}<//>`
  const order = sort ?? ''
  const direction = column => order.replace('-', '') === column ? order[0] === '-' ? 'descending' : 'ascending' : undefined
  const last = Math.min(from + rows, matching)
  const head = Math.max(0, columns.findIndex(column => column.head))
  return html`
    ${shown?.facets.length > 0 && narrow && html`<p class="facets">${shown.facets.map(({ term, rows }) => html`
      <a href=${narrow(term)}>${term} <span>${number(rows)}</span></a>`)}</p>`}
    ${shown && matching === 0 ? empty : html`
    <div class="scroll"><table aria-rowcount=${matching + 1} class=${live ? '' : 'stale'}>
      <thead><tr aria-rowindex="1">${columns.map(({ title, sort, class: kind = '' }) => title === undefined ? html`<td class=${kind}></td>` : html`
        <th scope="col" class=${kind.replace(/rest|use/, '')} aria-sort=${direction(sort?.replace('-', ''))}>${sort && onSort
          ? html`<button onClick=${() => onSort(order === sort ? flipped(sort) : sort)}>${title}</button>` : title}</th>`)}
      </tr></thead>
      <tbody ref=${body} onClick=${remember}>
        ${!hasPages && html`<${Spacer} height=${from * height} />`}
        ${Array.from({ length: Math.max(0, last - from) }, (_, n) => {
          const row = shown?.rows.get(from + n)
          return html`<tr key=${from + n} aria-rowindex=${from + n + 2} aria-selected=${picked === from + n ? 'true' : undefined}>${columns.map((column, at) => html`
            <${at === head ? 'th' : 'td'} scope=${at === head ? 'row' : undefined} class=${column.class}>${row ? column.cell(row) : ''}<//>`)}</tr>`
        })}
        ${!hasPages && html`<${Spacer} height=${(matching - last) * height} />`}
      </tbody>
    </table></div>
    ${hasPages && matching > PAGE && html`<nav class="actions" aria-label="Pagination">
      <button disabled=${page === 0} onClick=${() => turn(page - 1)}>Previous</button>
      <button disabled=${last === matching} onClick=${() => turn(page + 1)}>Next</button>
      <span class="muted">${number(from + 1)} to ${number(last)} of ${number(matching)}</span></nav>`}`}`
}

const flipped = sort => sort[0] === '-' ? sort.slice(1) : `-${sort}`

/** A page with a single list, whose filter is stored in the URL. `before` is rendered above the list. */
export function ListPage({ view, title, path = view, columns, order, open, keyLinks, placeholder, empty, actions, one, command, paused, seen, keys = [], before }) {
  const { parameters } = useAddress()
  const filter = parameters.get('filter') ?? ''
  const sort = parameters.get('sort') ?? undefined
  const [typed, type] = useState(filter)
  const field = useRef()
  const count = useView({ view, filter, rows: 0 })
  useEffect(() => { if (document.activeElement !== field.current) type(filter) }, [filter])
  useEffect(() => {
    const timer = setTimeout(() => typed !== filter && replaceAddress(address(path, { filter: typed, sort })), 100)
    return () => clearTimeout(timer)
  }, [typed])
  useKey('/', () => field.current.focus())
  const down = event => {
    if (event.key !== '/' || typed) return
    event.preventDefault()
    document.querySelector('.side input').focus()
  }
  const narrow = term => address(path, { filter: `${filter} ${term}`.trim(), sort })
  const counted = count?.matching === undefined ? '' : filter ? `${number(count.matching)} of ${number(count.total)}` : number(count.total)
  const nothing = filter
    ? html`<${Empty} title="Nothing matches this filter."><a href=${address(path)}>Show all ${plural(count?.total ?? 0, one ?? 'row')}</a><//>` : empty
  return html`<${Page} title=${title} note=${counted} actions=${actions} command=${command ?? `mesos ${{ services: 'ps', masters: 'admin masters' }[view] ?? view}${filter && ` ${filter.split(/\s+/).map(quoted).join(' ')}`}`}
      keys=${[['j', 'next'], ...keys]}>
    ${before}
    <section>
      <search class="field filter icon i-search">
        <input ref=${field} type="search" aria-label="Filter" placeholder=${placeholder} value=${typed} onInput=${event => type(event.target.value)} onKeyDown=${down} />
        <kbd>/</kbd>
      </search>
      <${List} view=${view} columns=${columns} filter=${filter} sort=${sort ?? order} open=${open} keyLinks=${keyLinks} narrow=${narrow} empty=${nothing} paused=${paused} seen=${seen}
        onSort=${sort => replaceAddress(address(path, { filter, sort }))} />
    </section>
  <//>`
}
