// Tails a growing file in chunks of whole lines.

import { read } from '../relay.js'

const CHUNK_SIZE = 64 << 10
/** The maximum number of lines per chunk. More would freeze the page. */
const LINES = 2000
/** Skip ahead when the reader falls this many bytes behind. */
const MAX_LAG = 1 << 20
const NEWLINE = 10

const text = data => new TextDecoder().decode(data)

/** Splits data into lines, with the byte offset of each line. */
function split(data) {
  const starts = [0]
  for (let at = 0; (at = data.indexOf(NEWLINE, at) + 1) > 0 && at < data.length;) starts.push(at)
  return { lines: text(data).replace(/\n$/, '').split('\n'), starts }
}

/** The offset after the last complete line, limited to `LINES` lines. */
function end(data) {
  let at = 0
  for (let n = 0; n < LINES; n++) {
    const next = data.indexOf(NEWLINE, at) + 1
    if (next === 0) break
    at = next
  }
  // A line that fills a whole chunk is split.
  return at || (data.length === CHUNK_SIZE ? CHUNK_SIZE : 0)
}

/** The offset of the last `LINES` complete lines. Unless `isWhole`, the first line may be partial. */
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
  /** The byte range of the file that is displayed. */
  from = 0
  to
  size = 0
  /** The trailing incomplete line, and its end offset. */
  open = ''
  seen = 0
  /** The number of lines after the displayed range, counted up to offset `counted`. */
  fresh = 0
  counted = 0

  /** In a combined log, `task` is the name that prefixes each line, and `hue` is its color. */
  constructor({ agent, name, path, task, hue }) {
    Object.assign(this, { agent, name, path, task, hue })
  }

  #piece(from, data) {
    return { key: ++pieces, tail: this, from, to: from + data.length, ...split(data) }
  }

  #note(from, to, note) {
    return { key: ++pieces, tail: this, from, to, lines: [], note }
  }

  /** Seeks to the last chunk of the file. */
  async toEnd() {
    await this.look()
    let to = Math.max(0, this.size - CHUNK_SIZE)
    if (to > 0) to += (await read(this.agent, this.path, to)).data.indexOf(NEWLINE) + 1
    this.from = this.to = to
    this.back(to)
  }

  /** Discards everything after offset `to`. */
  back(to) {
    this.to = this.seen = this.counted = Math.min(this.to, to)
    this.open = ''
    this.fresh = 0
  }

  /** Seeks to an offset, and reads the first chunk. */
  async start(offset) {
    this.from = this.to = offset
    this.back(offset)
    return this.#take(await read(this.agent, this.path, offset))
  }

  /** Reads the next chunk. Returns undefined if there is no new complete line. */
  async next() {
    if (this.to === undefined) await this.toEnd()
    const found = await read(this.agent, this.path, this.to)
    if (found.size < this.to) {
      this.size = found.size
      this.from = 0
      this.back(0)
      return this.#note(0, 0, `${this.name} was truncated; reading from the beginning`)
    }
    if (found.size - this.to > MAX_LAG) {
      const from = this.to
      await this.toEnd()
      return this.#note(from, this.to, `${((this.to - from) / 1e6).toFixed(1)} MB of ${this.name} skipped`)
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

  /** Reads the chunk before the displayed range. Returns undefined at the start of the file. */
  async previous() {
    const start = Math.max(0, this.from - CHUNK_SIZE)
    if (start === this.from) return
    const { data } = await read(this.agent, this.path, start, this.from - start)
    const cut = begin(data, start === 0)
    this.from = start + cut
    return this.#piece(this.from, data.subarray(cut))
  }

  /** Refreshes the file size without reading data. */
  async look() {
    this.size = (await read(this.agent, this.path, 0, 0)).size
  }

  /** Counts the new lines. Sets `fresh` to undefined if there is too much data to count. */
  async count() {
    await this.look()
    while (this.counted < this.size) {
      if (this.size - this.to > MAX_LAG) return void (this.fresh = undefined)
      const { data } = await read(this.agent, this.path, this.counted)
      if (data.length === 0) return
      this.counted += data.length
      for (let at = 0; (at = data.indexOf(NEWLINE, at) + 1) > 0;) this.fresh++
    }
  }
}
