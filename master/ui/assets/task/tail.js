// Reads a growing file in pieces of whole lines, from its end on.

import { read } from '../relay.js'

const PIECE = 64 << 10
/** So many lines at a time: with more, the page would stand still. */
const LINES = 2000
/** What grows faster than it can be read is left out. */
const BEHIND = 1 << 20
const NEWLINE = 10

const text = data => new TextDecoder().decode(data)

/** The lines, and where each of them begins. */
function split(data) {
  const starts = [0]
  for (let at = 0; (at = data.indexOf(NEWLINE, at) + 1) > 0 && at < data.length;) starts.push(at)
  return { lines: text(data).replace(/\n$/, '').split('\n'), starts }
}

/** Where the whole lines end, or the first `LINES` of them. */
function end(data) {
  let at = 0
  for (let n = 0; n < LINES; n++) {
    const next = data.indexOf(NEWLINE, at) + 1
    if (next === 0) break
    at = next
  }
  // A line that fills a piece is cut.
  return at || (data.length === PIECE ? PIECE : 0)
}

/** Where the last `LINES` whole lines begin. The first line may have begun earlier. */
function begin(data, isWhole) {
  let at = data.length
  for (let n = 0; n < LINES; n++) {
    const before = at > 1 ? data.lastIndexOf(NEWLINE, at - 2) + 1 : 0
    if (before === 0) return isWhole || at === data.length ? 0 : at
    at = before
  }
  return at
}

let pieces = 0

export class Tail {
  /** Where the shown part of the file begins and ends. */
  from = 0
  to
  size = 0
  /** A line that is not complete yet, and where it ends. */
  open = ''
  seen = 0
  /** How many lines follow, as far as they were counted. */
  fresh = 0
  counted = 0

  /** `task` is the name to show before each line, if there are several tasks, and `hue` its colour. */
  constructor({ agent, name, path, task, hue }) {
    Object.assign(this, { agent, name, path, task, hue })
  }

  #piece(from, data) {
    return { key: ++pieces, tail: this, from, to: from + data.length, ...split(data) }
  }

  #note(from, to, note) {
    return { key: ++pieces, tail: this, from, to, lines: [], note }
  }

  /** Shows the last lines next. */
  async toEnd() {
    await this.look()
    let to = Math.max(0, this.size - PIECE)
    if (to > 0) to += (await read(this.agent, this.path, to)).data.indexOf(NEWLINE) + 1
    this.from = this.to = to
    this.back(to)
  }

  /** Forgets what is after this. */
  back(to) {
    this.to = this.seen = this.counted = Math.min(this.to, to)
    this.open = ''
    this.fresh = 0
  }

  /** Shows the lines from an offset on. */
  async start(offset) {
    this.from = this.to = offset
    this.back(offset)
    return this.#take(await read(this.agent, this.path, offset))
  }

  /** The lines that follow; undefined if there are none yet. */
  async next() {
    if (this.to === undefined) await this.toEnd()
    const found = await read(this.agent, this.path, this.to)
    if (found.size < this.to) {
      this.size = found.size
      this.from = 0
      this.back(0)
      return this.#note(0, 0, `${this.name} is shorter than before, and is read from its beginning`)
    }
    if (found.size - this.to > BEHIND) {
      const from = this.to
      await this.toEnd()
      return this.#note(from, this.to, `${((this.to - from) / 1e6).toFixed(1)} MB of ${this.name} are left out`)
    }
    return this.#take(found)
  }

  #take({ size, data }) {
    this.size = size
    const length = end(data)
    const rest = data.subarray(length)
    this.open = rest.includes(NEWLINE) ? '' : text(rest)
    this.seen = this.to + (this.open ? data.length : length)
    if (length === 0) return
    this.to += length
    this.counted = this.to
    this.fresh = 0
    return this.#piece(this.to - length, data.subarray(0, length))
  }

  /** The lines before the shown part; undefined if there are none. */
  async previous() {
    const start = Math.max(0, this.from - PIECE)
    if (start === this.from) return
    const { data } = await read(this.agent, this.path, start, this.from - start)
    const cut = begin(data, start === 0)
    this.from = start + cut
    return this.#piece(this.from, data.subarray(cut))
  }

  /** Only looks how much there is. */
  async look() {
    this.size = (await read(this.agent, this.path, 0, 0)).size
  }

  /** Counts the lines that follow, but not a flood of them: `fresh` is undefined then. */
  async count() {
    await this.look()
    while (this.counted < this.size) {
      if (this.size - this.to > BEHIND) return void (this.fresh = undefined)
      const { data } = await read(this.agent, this.path, this.counted)
      if (data.length === 0) return
      this.counted += data.length
      for (let at = 0; (at = data.indexOf(NEWLINE, at) + 1) > 0;) this.fresh++
    }
  }
}
