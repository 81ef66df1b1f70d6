// Measures page load latency and the cost of an open page. Run it against a cluster that changes constantly.

import { startBrowser } from './cluster.mjs'

const [master, seconds] = process.argv.slice(2)
const browser = await startBrowser()
const median = times => times.sort((a, b) => a - b)[Math.floor(times.length / 2)]
const pause = ms => new Promise(done => setTimeout(done, ms))

async function open(hash) {
  const context = await browser.newContext({ viewport: { width: 1400, height: 900 } })
  const page = await context.newPage()
  await page.addInitScript(() => {
    window.blocked = []
    new PerformanceObserver(list => window.blocked.push(...list.getEntries().map(it => it.duration))).observe({ type: 'longtask' })
    // How old the oldest new event is when it has been drawn.
    window.late = []
    const Socket = window.WebSocket
    window.WebSocket = class extends Socket {
      constructor(...all) {
        super(...all)
        setTimeout(() => this.addEventListener('message', ({ data }) => {
          const oldest = Math.min(...Object.values(JSON.parse(data).rows ?? {}).map(row => row.at ?? Infinity))
          if (oldest < Infinity) requestAnimationFrame(() => setTimeout(() => window.late.push(Date.now() - 1000 * oldest)))
        }))
      }
    }
  })
  const start = performance.now()
  await page.goto(`http://${master}/${hash}`)
  await page.waitForFunction(() => document.querySelector('.state.running') && document.querySelector('main h1') && document.querySelector('main').innerText.length > 100, null, { polling: 5 })
  return { page, context, took: performance.now() - start }
}

const first = []
for (let n = 0; n < 10; n++) {
  const { context, took } = await open('')
  first.push(took)
  await context.close()
}

// Every page is opened from another one. The browser has loaded its code by the second time.
const { page, context } = await open('')
const pages = {}
for (const name of ['agents', 'tasks', 'frameworks', 'roles', 'map']) {
  const times = []
  for (let n = 0; n < 10; n++) {
    await page.evaluate(() => { location.hash = '#/masters' })
    await page.waitForFunction(() => document.querySelector('h1')?.innerText === 'Masters' && document.querySelector('tbody tr'))
    times.push(await page.evaluate(name => new Promise((done, fail) => {
      const start = performance.now()
      location.hash = `#/${name}`
      const look = () => document.querySelector('h1')?.innerText.toLowerCase() === name && document.querySelector(name === 'map' ? '.map [data-drawn]' : 'tbody tr:not(.space)')
        ? done(performance.now() - start)
        : performance.now() - start > 20_000 ? fail(new Error(`the page ${name} does not come`)) : setTimeout(look, 2)
      look()
    }), name))
  }
  pages[name] = median(times)
}

await page.evaluate(() => { location.hash = '#/events' })
await page.waitForFunction(() => document.querySelector('tbody tr'))
await page.evaluate(() => { window.late = [] })
await pause(10_000)
const late = median(await page.evaluate(() => window.late))

const session = await context.newCDPSession(page)
await session.send('Performance.enable')
const look = async () => {
  await session.send('HeapProfiler.collectGarbage')
  const { metrics } = await session.send('Performance.getMetrics')
  const value = name => metrics.find(it => it.name === name).value
  return { heap: value('JSHeapUsedSize') / 1e6, busy: value('TaskDuration'), at: value('Timestamp') }
}
await page.evaluate(() => { location.hash = '#/tasks' })
await pause(5000)
const before = await look()
await page.evaluate(() => { window.blocked = [] })
await pause(seconds * 1000)
const blocked = await page.evaluate(() => window.blocked)
const after = await look()
await browser.close()

console.log(JSON.stringify({
  first: median(first), pages, late, heap_before: before.heap, heap_after: after.heap,
  busy: 100 * (after.busy - before.busy) / (after.at - before.at), blocked: Math.max(0, ...blocked),
}))
