// Formatting of numbers and times.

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
