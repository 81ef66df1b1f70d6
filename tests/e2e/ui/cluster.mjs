// The client of `tests/testkit/scripts/cluster.rs`, and a browser that records every error.

import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { readFile, writeFile } from 'node:fs/promises'
import { createRequire } from 'node:module'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import { text } from 'node:stream/consumers'
import { chromium } from 'playwright-core'

export const SOON = 30_000

/** Polls `look` until it returns a truthy value, and returns that value. */
export async function until(what, look) {
  const deadline = Date.now() + SOON
  let last
  while (Date.now() < deadline) {
    try { if (last = await look()) return last } catch (error) { last = error }
    await new Promise(done => setTimeout(done, 20))
  }
  throw new Error(`not within ${SOON / 1000} s: ${what} (${last})`)
}

export class Cluster {
  #process
  #answers
  #commands = []

  /** Starts a machine with `mesos init`. `mesos` is signed in as a member of the team `dev`. */
  static async start(...options) {
    const cluster = new Cluster()
    if (process.env.WEBUI_DIR) options.push(`--master-flag=--webui_dir=${process.env.WEBUI_DIR}`)
    cluster.#process = spawn(process.env.CLUSTER, [process.env.MESOS, ...options], { stdio: ['pipe', 'pipe', 'inherit'] })
    cluster.#answers = createInterface({ input: cluster.#process.stdout })[Symbol.asyncIterator]()
    Object.assign(cluster, await cluster.#answer())
    return Object.assign(cluster, { masters: cluster.address.split(','), protocol: cluster.ca ? 'https' : 'http' })
  }

  /** Starts daemons with flags. `accounts` maps principals to secrets, and makes all HTTP access require authentication. */
  static async startOpen({ masters = 1, agents = 3, name = 'prod', flags = [], accounts } = {}) {
    const cluster = await Cluster.start('--open', `--masters=${masters}`, `--workers=${agents}`)
    if (accounts) {
      const credentials = Object.entries(accounts).map(([principal, secret]) => ({ principal, secret }))
      await writeFile(`${cluster.dir}/accounts`, JSON.stringify({ credentials }))
      flags = [...flags, `--credentials=${cluster.dir}/accounts`, '--authenticate_http_readonly=true', '--authenticate_http_readwrite=true']
      cluster.headers = { Authorization: `Basic ${btoa(Object.entries(accounts)[0].join(':'))}` }
    }
    for (let n = 0; n < masters; n++) await cluster.ask('start', 'master', n, `--cluster=${name}`, ...flags)
    for (let n = 1; n <= agents; n++) {
      await cluster.ask('start', 'agent', masters + n - 1, `--hostname=a${n}`, `--attributes=rack:r${n % 3};kernel:6.12`,
        `--resources=cpus:${8 * (1 + n % 2)};mem:${16384 * (1 + n % 2)};disk:200000;ports:[31000-31100]`,
        // On a nearly full disk, the default deletes the logs that the tests read.
        '--gc_disk_headroom=0')
    }
    try {
      await until('all agents are registered', async () => (await cluster.get('/views/summary')).agents === agents)
    } catch (error) {
      await cluster.ask('logs')
      // Otherwise the cluster would keep the test process alive.
      await cluster.stop()
      throw error
    }
    return cluster
  }

  async #answer() {
    const { value, done } = await this.#answers.next()
    if (done) throw new Error('the cluster has failed')
    return JSON.parse(value)
  }

  ask(...request) {
    this.#process.stdin.write(`${request.join('\t')}\n`)
    return this.#answer()
  }

  /** Starts a `mesos` subcommand, which ends with the cluster at the latest. */
  spawn(words, { directory = '', person = this.member, stdout = 'ignore', stderr = 'inherit' } = {}) {
    const env = person ? { XDG_CONFIG_HOME: person.XDG_CONFIG_HOME, MESOS_MASTER: undefined } : { MESOS_MASTER: this.address }
    const child = spawn(process.env.MESOS, words, { cwd: join(this.dir, directory), env: { ...process.env, ...env }, stdio: ['ignore', stdout, stderr] })
    this.#commands.push(child)
    return child
  }

  /** Runs a `mesos` subcommand with the options of `spawn`, and throws if it fails. */
  async mesosWith(options, ...words) {
    const [status] = await once(this.spawn(words, options), 'exit')
    if (status !== 0) throw new Error(`mesos ${words.join(' ')} exits with ${status}`)
  }

  mesos = (...words) => this.mesosWith({}, ...words)

  /** Returns what a `mesos` subcommand prints with `--json`. */
  json = async (...words) => JSON.parse(await text(this.spawn([...words, '--json'], { stdout: 'pipe' }).stdout))

  /** Runs a command as a task. */
  task = (name, command, ...flags) => once(this.spawn(['execute', `--name=${name}`, `--command=${command}`, ...flags], { stderr: 'ignore' }), 'exit')

  async get(path) {
    for (const master of this.masters) {
      const answer = await fetch(`http://${master}${path}`, { headers: this.headers }).catch(() => undefined)
      if (answer?.ok) return answer.json()
    }
  }

  /** POSTs JSON to the leader, and throws if it refuses. */
  async post(path, body) {
    const headers = { ...this.headers, 'Content-Type': 'application/json' }
    const answer = await fetch(`http://${await this.leader()}${path}`, { method: 'POST', headers, body: JSON.stringify(body) })
    if (!answer.ok) throw new Error(`${path}: ${await answer.text()}`)
  }

  /** Applies a change to stacks, as soon as the scheduler of services accepts it. */
  apply = change => until('the change is applied', () => this.post('/services/v1/apply', { change }).then(() => true))

  leader = async () => (await this.get('/views/summary'))?.leader

  async stop() {
    for (const child of this.#commands) child.kill('SIGKILL')
    this.#process.stdin.end()
    const status = this.#process.exitCode ?? (await once(this.#process, 'exit'))[0]
    if (status !== 0) throw new Error('the cluster did not shut down')
  }
}

/** Background traffic of the browser itself would be refused, and reported as errors. */
const quiet = ['--disable-background-networking', '--disable-component-update', '--disable-sync', '--disable-quic']

export const startBrowser = () => chromium.launch({ executablePath: process.env.CHROMIUM, args: quiet })

/** Opens a page, and collects browser errors in `page.complaints`. With `isAnonymous`, does not wait for live data. */
export async function open(browser, cluster, hash = '', { scheme = 'dark', width = 1400, height = 900, isAnonymous = false } = {}) {
  const context = await browser.newContext({ viewport: { width, height }, colorScheme: scheme, reducedMotion: 'reduce', ignoreHTTPSErrors: true })
  const page = await context.newPage()
  page.setDefaultTimeout(SOON)
  page.complaints = []
  // This is how the overview learns that a cluster has no services.
  const isProbe = message => message.text().includes('404') && message.location().url.includes('/services/v1/services?')
  page.on('console', message => message.type() === 'error' && !isProbe(message) && page.complaints.push(message.text()))
  page.on('pageerror', error => page.complaints.push(String(error.stack)))
  page.on('request', request => {
    const { host, pathname, protocol } = new URL(request.url())
    if (protocol !== 'blob:' && !cluster.masters.includes(host) || pathname.startsWith('/services/v2')) page.complaints.push(`asked ${request.url()}`)
  })
  await page.goto(`${cluster.protocol}://${cluster.masters[0]}/${hash}`)
  if (!isAnonymous) await page.getByText('live', { exact: true }).waitFor()
  return page
}

/** Takes screenshots in both themes, at the sizes of a laptop and a phone, and checks that the page fits. */
export async function photograph(page, name) {
  const original = page.viewportSize()
  for (const [width, height] of [[390, 844], [1280, 800]]) {
    await page.setViewportSize({ width, height })
    for (const colorScheme of ['light', 'dark']) {
      await page.emulateMedia({ colorScheme })
      await page.screenshot({ path: `${process.env.SHOTS}/${name}-${colorScheme}-${width}.png` })
    }
    await until(`${name} fits in ${width} px`, () => page.evaluate(() => document.documentElement.scrollWidth <= innerWidth))
  }
  await page.setViewportSize(original)
}

export const navigate = (page, hash) => page.evaluate(hash => { location.hash = hash }, hash)

/** Returns the accessibility rules that the page violates. `context` is axe-core's selection of elements. */
export async function violationsOf(page, context) {
  if (!await page.evaluate(() => 'axe' in window)) {
    await page.evaluate(await readFile(createRequire(import.meta.url).resolve('axe-core/axe.min.js'), 'utf8'))
  }
  // The passed rules stay in the browser, because transferring them takes long.
  return page.evaluate(async context => (await window.axe.run(context ?? document, { resultTypes: ['violations'] })).violations, context)
}
