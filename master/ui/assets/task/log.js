// The log viewer. It opens at the end of the files, and follows them while scrolled to the bottom.

import { useEffect, useMemo, useRef, useState } from '../vendor/hooks.mjs'
import { download } from '../relay.js'
import { Empty, html } from '../parts.js'
import { number, plural } from '../words.js'
import { Tail } from './tail.js'

const POLL_INTERVAL = 500
const RETRY_INTERVAL = 3000
/** Excess lines are dropped from the opposite end, and reloaded when the user scrolls back to them. */
const LINES_MAX = 20_000
/** Earlier lines are loaded when the user scrolls within this many pixels of the top. */
const PRELOAD_MARGIN = 100

/** CSS classes for ANSI foreground colors. */
const tones = { 30: '', 31: 'bad', 32: 'green', 33: 'warn', 34: 'blue', 35: 'purple', 36: 'cyan', 37: '', 39: '', 90: 'muted' }
/** All other escape sequences and control characters, which are stripped. */
const controlSequences = /\x1b(?:\[[0-?]*[ -/]*[@-ln-~]|\][^\x07\x1b]*(?:\x07|\x1b\\)|[@-Z\\^_])|[\x00-\x08\x0b-\x1a\x1c-\x1f]/g

/** Applies the codes of an SGR sequence (`ESC [ … m`). Background, 256-color and RGB codes are ignored. */
function styled({ tone, isStrong }, codes) {
  const all = codes.split(';').map(Number)
  for (let n = 0; n < all.length; n++) {
    const code = all[n]
    if (code === 38 || code === 48) n += all[n + 1] === 5 ? 2 : 4
    else if (code === 0) [tone, isStrong] = ['', false]
    else if (code === 1 || code === 22) isStrong = code === 1
    else if (code === 2) tone = 'muted'
    else tone = tones[code >= 91 && code <= 97 ? code - 60 : code] ?? tone
  }
  return { tone, isStrong }
}

/** Highlights search matches. */
function marked(text, find) {
  if (!find) return text
  // Lower case may have another length, as for `İ`, so the offsets must come from the text itself.
  const pattern = new RegExp(`(${find.replace(/[\\^$.*+?()[\]{}|/]/g, '\\$&')})`, 'iu')
  return text.split(pattern).map((part, n) => n % 2 === 1 ? html`<mark>${part}</mark>` : part)
}

/** Renders a line as a terminal would, after carriage returns and color codes. */
export function shown(line, find) {
  const last = line.replace(/\r+$/, '')
  const [plain, ...coloured] = last.slice(last.lastIndexOf('\r') + 1).replace(controlSequences, '').split('\x1b[')
  let look = { tone: '', isStrong: false }
  return [marked(plain, find), ...coloured.map(part => {
    const [, codes, text] = /^([\d;]*)m?([^]*)$/.exec(part)
    look = styled(look, codes)
    return look.tone || look.isStrong ? html`<span class="${look.tone} ${look.isStrong ? 'strong' : ''}">${marked(text, find)}</span>` : marked(text, find)
  })]
}

/** `at` identifies the line by file and byte offset: `stdout:1024`. */
const Line = (line, { name, task, hue }, find, at, isCurrent) => html`<li class=${name === 'stderr' ? 'err' : ''} data-at=${at} aria-current=${isCurrent ? 'true' : undefined}>${task && html`<span class="who" style=${{ '--hue': hue }}>${task}</span> `}${shown(line, find)}</li>`

const Lines = ({ piece: { tail, from, lines, starts, note }, find, current }) => useMemo(() => note ? html`<li class="muted">— ${note} —</li>` : lines.map((line, n) => {
  const at = `${tail.name}:${from + starts[n]}`
  return Line(line, tail, find, at, at === current)
}), [lines, find, current])

/** The linked line, if it is in this chunk. */
function currentIn({ tail, from, to }, current) {
  const [name, offset] = current?.split(/:(?=\d+$)/) ?? []
  return name === tail.name && Number(offset) >= from && Number(offset) < to ? current : undefined
}

/** Returns the successful results and the first error, so that one unreadable file does not block the others. */
async function gather(all) {
  const results = await Promise.allSettled(all)
  return [results.map(({ value }) => value).filter(Boolean), results.find(({ reason }) => reason)?.reason.message]
}

const keyOf = file => file.agent + file.path

/**
 * Tails the files, or reads one file from offset `start`, and polls while `follows`. Once `isDone`, stops after two empty polls.
 * Starts over when `source` changes.
 */
function usePieces(files, source, isDone, start) {
  const nothing = { pieces: [], open: [], behind: 0 }
  const [state, set] = useState(nothing)
  const [follows, setFollows] = useState(start === undefined)
  const known = useMemo(() => new Map(), [source])
  const tails = files.map(file => known.get(keyOf(file)) ?? known.set(keyOf(file), new Tail(file)).get(keyOf(file)))
  const now = useRef({ start })
  Object.assign(now.current, { isDone, follows, tails })
  /** Adds chunks, and drops excess lines from the opposite end. */
  const add = (change, added, atEnd) => set(old => {
    const { tails } = now.current
    const all = atEnd ? [...old.pieces, ...added].reverse() : [...added, ...old.pieces]
    let n = 0
    const kept = all.filter(piece => (n += piece.lines.length + 1) <= LINES_MAX || piece === all[0])
    for (const { tail, from, to } of all.slice(kept.length)) {
      if (atEnd) tail.from = Math.max(tail.from, to)
      else tail.back(from)
    }
    const pieces = added.length === 0 ? old.pieces : atEnd ? kept.reverse() : kept
    const behind = tails.reduce((sum, tail) => sum + Math.max(0, tail.size - tail.seen), 0)
    const fresh = tails.some(tail => tail.fresh === undefined) ? undefined : tails.reduce((sum, tail) => sum + tail.fresh, 0)
    return { ...old, pieces, open: tails.filter(tail => tail.open).map(tail => [tail, tail.open]), behind, fresh, ...change }
  })
  useEffect(() => {
    let stopped = false
    const { start } = now.current
    now.current.start = undefined
    const follow = async () => {
      let quiet = 0
      if (start !== undefined) {
        const [added, error] = await gather(tails.map(tail => tail.start(start)))
        if (!stopped) add({ error, read: true }, added, true)
      }
      while (!stopped) {
        let added = []
        let error
        const { isDone, follows, jumps, tails } = now.current
        if (jumps) {
          now.current.jumps = false
          await gather(tails.map(tail => tail.toEnd()))
          if (!stopped) set(nothing)
        }
        // Do not poll while the browser tab is hidden.
        if (!document.hidden) [added, error] = await gather(tails.map(tail => follows ? tail.next() : tail.count()))
        if (stopped) return
        quiet = isDone && follows && !error && !document.hidden && added.length === 0 ? Math.min(quiet + 1, 2) : 0
        add({ error, read: true, ended: quiet === 2 }, added, true)
        const pause = added.length ? 0 : error ? RETRY_INTERVAL : POLL_INTERVAL * Math.max(1, tails.length / 4)
        await new Promise(done => {
          now.current.wake = done
          if (quiet < 2) setTimeout(done, pause)
        })
      }
    }
    set(nothing)
    setFollows(start === undefined)
    now.current.follows = start === undefined
    follow()
    return () => { stopped = true }
  }, [known])
  const follow = (follows, jumps = false) => {
    setFollows(follows)
    Object.assign(now.current, { follows, jumps })
    now.current.wake?.()
  }
  const earlier = async () => {
    if (now.current.isReading) return
    now.current.isReading = true
    const [added, error] = await gather(tails.map(tail => tail.previous()))
    now.current.isReading = false
    add({ error }, added, false)
  }
  return { ...state, hasEarlier: tails.some(tail => tail.from > 0), follows, follow, earlier }
}

/**
 * Each of `files` has an agent, a name and a path. `end` is shown after the last line once the output is complete. `current` is the
 * line that the URL links to, and `mark` is called with the line that the user clicks.
 */
export function Log({ files, end, label, current, mark }) {
  const [start] = useState(current?.split(/:(?=\d+$)/))
  const [only, choose] = useState(start?.[0])
  const [find, look] = useState('')
  const [found, setFound] = useState([0, 0])
  const [wraps, wrap] = useState(localStorage.wrap ? localStorage.wrap === 'true' : matchMedia('(max-width: 800px)').matches)
  const box = useRef()
  // stdout first.
  const names = [...new Set(files.map(file => file.name))].sort().reverse()
  const streams = files.filter(file => !only || file.name === only)
  const downloads = files[0].task ? [] : names.map(name => streams.find(file => file.name === name)).filter(Boolean)
  // A combined log keeps its lines when tasks come and go, as they do in a crash loop.
  const source = files[0].task ? only : streams.map(keyOf).join()
  const { pieces, open, behind, fresh, error, read, ended, hasEarlier, follows, follow, earlier } = usePieces(streams, source, Boolean(end), start && Number(start[1]))
  const marks = () => [...box.current?.querySelectorAll('mark') ?? []]
  useEffect(() => setFound(([at]) => [Math.min(at, marks().length), marks().length]), [find, pieces])
  const go = by => {
    const all = marks()
    if (all.length === 0) return
    const at = (found[0] - 1 + by + all.length) % all.length
    all.forEach((mark, n) => mark.toggleAttribute('aria-current', n === at))
    all[at].scrollIntoView({ block: 'center' })
    setFound([at + 1, all.length])
  }
  // The scroll origin is at the bottom, so `scrollTop` is 0 at the end and negative elsewhere.
  const scrolled = () => {
    const { scrollTop, scrollHeight, clientHeight } = box.current
    if (scrollTop > -24 !== follows) follow(scrollTop > -24)
    if (hasEarlier && scrollHeight - clientHeight + scrollTop < PRELOAD_MARGIN) earlier()
  }
  const clicked = ({ target }) => {
    const line = target.closest('[data-at]')
    if (line && mark && getSelection().isCollapsed) mark(line.dataset.at)
  }
  const isRead = pieces.length > 0
  useEffect(() => { if (start && isRead) box.current?.querySelector('[aria-current=true]')?.scrollIntoView({ block: 'center' }) }, [isRead])
  const jump = () => {
    follow(true, behind > 0)
    box.current.scrollTop = 0
  }
  const bytes = behind > 2e6 ? `${number(behind / 1e6)} MB` : behind > 2000 ? `${number(behind / 1000)} kB` : `${number(behind)} bytes`
  return html`<div class="log">
    <header>
      ${names.length > 1 && html`<div class="choice" role="group" aria-label="Stream">${[undefined, ...names].map(name => html`
        <button aria-pressed=${String(only === name)} onClick=${() => choose(name)}>${name === 'stderr' && html`<span class="key err"></span>`}${name ?? 'Both'}</button>`)}</div>`}
      <search class="field icon i-search">
        <input type="search" aria-label="Find in the log" placeholder="Find" value=${find} onInput=${event => look(event.target.value)}
          onKeyDown=${event => { if (event.key === 'Enter') { event.preventDefault(); go(event.shiftKey ? 1 : -1) } }} />
        ${find && html`<small class="count" role="status">${found[1] ? found[0] ? `${found[0]} of ${found[1]}` : number(found[1]) : 'none'}</small>`}
      </search>
      <span class="end">${error && read && pieces.length ? html`<span class="state warning">${error}</span>`
        : !follows ? html`<button class="icon i-down" onClick=${jump}>${fresh > 0 ? plural(fresh, 'new line') : behind > 0 ? `${bytes} more` : 'Jump to end'}</button>`
        : html`<span class="state ${ended ? 'finished' : 'running'}">${ended ? 'complete' : 'following'}</span>`}</span>
      <button aria-pressed=${String(wraps)} onClick=${() => wrap(localStorage.wrap = !wraps)}>Wrap</button>
      ${downloads.map(({ agent, name, path }) => html`<a class="button icon i-download ${downloads.length > 1 ? 'wide' : ''}" href=${download(agent, path)} download=${name} aria-label="Download ${name}">${downloads.length > 1 ? name : 'Download'}</a>`)}
    </header>
    ${error && !pieces.length ? html`<${Empty} title="The log cannot be read.">${error}<//>` : html`
    <div class="lines ${wraps ? 'wraps' : ''}" ref=${box} tabindex="0" role="log" aria-live="off" aria-label=${label} onScroll=${scrolled}><ol onClick=${clicked}>
      ${hasEarlier && html`<li><button class="plain" onClick=${earlier}>Show earlier lines</button></li>`}
      ${pieces.map(piece => html`<${Lines} key=${piece.key} piece=${piece} find=${find} current=${currentIn(piece, current)} />`)}
      ${open.map(([tail, line]) => Line(line, tail, find))}
      ${!pieces.length && !open.length && html`<li class="muted">${read ? 'No output yet.' : 'Loading…'}</li>`}
      ${ended && end && html`<li class="muted">— ${end} —</li>`}
    </ol></div>`}
  </div>`
}
