// Map layout: one block per group, one cell per agent.

const GAP = 24
const HEAD = 24
const BLOCK = 200
/** Cell sizes as `[width, height]`. The larger sizes fit a name, and the largest also a line of detail. */
const SIZES = [[140, 48], [96, 44], [64, 28], [40, 28], [24, 24], [14, 14], [8, 8]]
/** The maximum height of the map, in viewport heights. */
const SCREENS = 2.5

/** `groups` are `[name, rows]` pairs. Uses the largest cell size that fits. */
export function layout(groups, width, screen) {
  let placed
  for (const size of SIZES) {
    placed = place(groups, width, size)
    if (placed.height <= SCREENS * screen) break
  }
  return placed
}

function place(groups, width, [least, high]) {
  const largest = Math.max(1, ...groups.map(([, rows]) => rows.length))
  // Few large groups get wide blocks.
  const wanted = Math.max(BLOCK, Math.ceil(Math.sqrt(largest)) * least)
  const columns = Math.max(1, Math.min(groups.length, Math.floor((width + GAP) / (wanted + GAP))))
  const block = Math.floor((width - (columns - 1) * GAP) / columns)
  const across = Math.max(1, Math.floor((block + 1) / (least + 1)))
  const wide = Math.floor((block + 1) / across) - 1
  const blocks = []
  const cells = []
  let top = 0
  for (let n = 0; n < groups.length; n += columns) {
    const beside = groups.slice(n, n + columns)
    beside.forEach(([name, rows], column) => {
      const left = column * (block + GAP)
      blocks.push({ name, rows, x: left, y: top, width: block })
      rows.forEach((row, at) => cells.push({ row, x: left + at % across * (wide + 1), y: top + HEAD + Math.floor(at / across) * (high + 1) }))
    })
    top += HEAD + Math.max(...beside.map(([, rows]) => Math.ceil(rows.length / across))) * (high + 1) + GAP
  }
  // Changes whenever any cell moves.
  const key = [width, wide, high, ...groups.map(([, rows]) => rows.length)].join()
  return { blocks, cells, wide, high, width, height: Math.max(0, top - GAP), key }
}

/** The cells that intersect a rectangle. */
export const within = ({ cells, wide, high }, left, top, right, bottom) =>
  cells.filter(({ x, y }) => x < right && x + wide > left && y < bottom && y + high > top)
