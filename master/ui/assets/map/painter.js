// Draws the map on a canvas. A cell is redrawn only when its content changes.

const FONT = 11
const PADDING = 3
const ICON = 14
/** The cell height from which a line of detail fits below the name. */
const TWO_LINES = 44
/** Some browsers cannot render larger canvases. */
const PIXELS_MAX = 16_000

/** Reads the current theme's colors from sample elements. */
function colours(samples) {
  const loads = [...samples.querySelectorAll('[data-load]')].map(sample => getComputedStyle(sample)).map(({ backgroundColor, color }) => ({ fill: backgroundColor, text: color }))
  const states = {}
  for (const sample of samples.querySelectorAll('[data-state]')) {
    const { backgroundColor, clipPath } = getComputedStyle(sample, '::before')
    const [, rule, path] = /path\((evenodd, *)?"(.*)"\)/.exec(clipPath) ?? []
    states[sample.dataset.state] = { tone: backgroundColor, text: getComputedStyle(sample).color, icon: path && new Path2D(path), rule: rule ? 'evenodd' : 'nonzero' }
  }
  return { loads, states, family: getComputedStyle(samples).fontFamily }
}

export class Painter {
  #key
  #colours
  #shown = []

  constructor(canvas, samples) {
    this.canvas = canvas
    this.samples = samples
    this.context = canvas.getContext('2d')
  }

  /** Forces a full redraw after a theme change. */
  forget() {
    this.#key = undefined
  }

  /** `show` maps a row to `{ name, detail, load }` or `{ name, detail, state }`. Returns the number of cells drawn. */
  draw(placed, show) {
    const { canvas, context } = this
    const whole = placed.key !== this.#key
    if (whole) {
      const scale = Math.min(devicePixelRatio, PIXELS_MAX / Math.max(placed.height, placed.width))
      Object.assign(canvas, { width: Math.round(placed.width * scale), height: Math.round(placed.height * scale) })
      context.setTransform(scale, 0, 0, scale, 0, 0)
      this.#colours = colours(this.samples)
      Object.assign(context, { font: `${FONT}px ${this.#colours.family}`, textAlign: 'center', textBaseline: 'middle' })
      this.#key = placed.key
      this.#shown = []
    }
    let drawn = 0
    placed.cells.forEach(({ row, x, y }, n) => {
      const now = show(row)
      const shown = `${now.state ?? now.load} ${now.name} ${placed.high >= TWO_LINES ? now.detail : ''}`
      if (shown === this.#shown[n]) return
      this.#shown[n] = shown
      this.#cell(now, x, y, placed.wide, placed.high)
      drawn++
    })
    return drawn
  }

  #cell({ name, detail, load, state }, x, y, wide, high) {
    const { context } = this
    context.clearRect(x - 0.5, y - 0.5, wide + 1, high + 1)
    const lines = high >= TWO_LINES ? [name, detail] : [name]
    const has = state && this.#colours.states[state]
    if (!has) {
      const { fill, text } = this.#colours.loads[load]
      context.fillStyle = fill
      context.fillRect(x, y, wide, high)
      context.fillStyle = text
      return this.#label(lines, x + wide / 2, y + high / 2, wide)
    }
    context.strokeStyle = has.tone
    context.strokeRect(x + 0.5, y + 0.5, wide - 1, high - 1)
    const hasIcon = has.icon && high >= 2 * ICON
    if (hasIcon) {
      context.save()
      context.translate(x + wide / 2 - ICON * 0.4, y + high / 2 - (lines.length + 1) * ICON / 2 + 1)
      context.scale(0.8, 0.8)
      context.fillStyle = has.tone
      context.fill(has.icon, has.rule)
      context.restore()
    } else if (wide < 2 * ICON) {
      context.fillStyle = has.tone
      context.fillRect(x + 3, y + 3, wide - 6, high - 6)
    }
    context.fillStyle = has.text
    this.#label(lines, x + wide / 2, y + high / 2 + (hasIcon ? ICON / 2 : 0), wide)
  }

  /** Draws centered lines. A long line loses its beginning, because hostnames usually differ at the end. */
  #label(lines, x, y, wide) {
    if (wide < 24) return
    const fits = text => this.context.measureText(text).width <= wide - 2 * PADDING
    lines.forEach((line, n) => {
      let text = line
      for (let cut = 1; cut < line.length && !fits(text); cut++) text = `…${line.slice(cut)}`
      // One or two characters do not identify a host.
      if (text === line || text.length > 3) this.context.fillText(text, x, y + (n - (lines.length - 1) / 2) * ICON)
    })
  }
}
