// Formatting and parsing of numbers and times.

const count = new Intl.NumberFormat('en-US', { maximumFractionDigits: 0 })
const short = new Intl.NumberFormat('en-US', { maximumFractionDigits: 1 })
const small = new Intl.NumberFormat('en-US', { maximumFractionDigits: 2 })

/** 4310 → "4,310", 0.05 → "0.05" */
export const number = n => n === undefined ? '–' : (Number.isInteger(n) || Math.abs(n) >= 100 ? count : Math.abs(n) < 1 ? small : short).format(n)

export const percent = part => `${Math.round(part * 100)} %`

const spans = [[86400, 'd'], [3600, 'h'], [60, 'min'], [1, 's']]

/** 360 → "6 min". Minutes start at 90 s, hours at 2 h, and days at 2 d. */
export function span(secs) {
  const [size, unit] = spans.find(([size]) => secs >= (size === 1 ? 0 : size * 2 - (size === 60 ? 30 : 0))) ?? [1, 's']
  return `${Math.max(0, Math.round(secs / size))} ${unit}`
}

const UNIT_SECONDS = { ns: 1e-9, us: 1e-6, ms: 1e-3, s: 1, secs: 1, m: 60, min: 60, mins: 60, h: 3600, hrs: 3600, d: 86400, days: 86400, weeks: 604800 }

/** "4h" or "1.5mins" → seconds. Accepts the same texts as the flags of the CLI, and throws otherwise. */
export function parseDuration(text) {
  const [, amount, unit] = /^(\d+\.?\d*|\.\d+)([a-z]+)$/.exec(text) ?? []
  // `m` follows only whole numbers.
  if (!Object.hasOwn(UNIT_SECONDS, unit) || unit === 'm' && amount.includes('.')) {
    throw new Error(`'${text}' is not a duration: use 90s, 10min or 4h`)
  }
  const seconds = Number(amount) * UNIT_SECONDS[unit]
  if (seconds * 1e9 >= 2 ** 63) throw new Error(`'${text}' is longer than 292 years`)
  return seconds
}

/** Unix time → "14:02" or "14:02:11" */
export const clock = (at, seconds = false) => new Date(at * 1000)
  .toLocaleTimeString('en-GB', { hour: '2-digit', minute: '2-digit', ...seconds && { second: '2-digit' } })

/** Unix time → "Sat 19 Dec 02:00" */
export const day = at => new Date(at * 1000)
  .toLocaleString('en-GB', {
    weekday: 'short', day: 'numeric', month: 'short', hour: '2-digit', minute: '2-digit',
    year: Math.abs(at - Date.now() / 1000) > 180 * 86400 ? 'numeric' : undefined,
  })

/** The display unit for a resource amount, and its divisor. */
export function unit(resource, largest) {
  if (resource !== 'mem' && resource !== 'disk') return { name: '', by: 1 }
  if (largest >= 1e6) return { name: 'TB', by: 1e6 }
  return largest >= 1e4 ? { name: 'GB', by: 1e3 } : { name: 'MB', by: 1 }
}

/** Joins the first `most` names, and counts the rest. */
export const listed = (names, most = 3) => names.slice(0, most).join(', ') + (names.length > most ? ` and ${number(names.length - most)} more` : '')

export const plural = (n, one, many = `${one}s`) => `${number(n)} ${n === 1 ? one : many}`
