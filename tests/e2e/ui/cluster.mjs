// Starts real masters and agents, and a browser that records every error.

import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { chmod, mkdtemp, readFile, rm, writeFile } from 'node:fs/promises'
import { createRequire } from 'node:module'
import { createServer } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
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

/** Ports already handed out, which their daemons may not have bound yet. */
const given = new Set()

/** Picks a port below the ephemeral range, so that an outgoing connection cannot take it before the daemon binds it. */
async function freePort() {
  for (;;) {
    const port = 10_000 + Math.floor(20_000 * Math.random())
    if (given.has(port)) continue
    given.add(port)
    const server = createServer().listen(port, '127.0.0.1')
    const isFree = await once(server, 'listening').then(() => true, () => false)
    if (!isFree) continue
    server.close()
    await once(server, 'close')
    return port
  }
}

export class Cluster {
  #processes = new Map()

  /** `accounts` maps principals to secrets, and makes all HTTP access require authentication. */
  static async start({ masters = 1, agents = 3, name = 'prod', flags = [], accounts } = {}) {
    const cluster = new Cluster()
    cluster.dir = await mkdtemp(join(tmpdir(), 'mesos-ui-'))
    if (process.env.WEBUI_DIR) flags = [...flags, `--webui_dir=${process.env.WEBUI_DIR}`]
    if (accounts) {
      const credentials = Object.entries(accounts).map(([principal, secret]) => ({ principal, secret }))
      await writeFile(`${cluster.dir}/accounts`, JSON.stringify({ credentials }))
      flags = [...flags, `--credentials=${cluster.dir}/accounts`, '--authenticate_http_readonly=true', '--authenticate_http_readwrite=true']
      cluster.headers = { Authorization: `Basic ${btoa(Object.entries(accounts)[0].join(':'))}` }
    }
    cluster.masters = await Promise.all(Array.from({ length: masters }, async () => `127.0.0.1:${await freePort()}`))
    const list = cluster.masters.join(',')
    for (const master of cluster.masters) {
      cluster.run(master, ['master', '--ip=127.0.0.1', `--port=${master.split(':')[1]}`, `--work_dir=${cluster.dir}/${master}`, `--cluster=${name}`,
        ...masters > 1 ? [`--masters=${list}`] : [], ...flags])
    }
    for (let n = 1; n <= agents; n++) {
      cluster.run(`a${n}`, ['agent', '--ip=127.0.0.1', `--port=${await freePort()}`, `--master=${list}`, `--work_dir=${cluster.dir}/a${n}`, `--hostname=a${n}`,
        `--attributes=rack:r${n % 3};kernel:6.12`, `--resources=cpus:${8 * (1 + n % 2)};mem:${16384 * (1 + n % 2)};disk:200000;ports:[31000-31100]`, '--registration_backoff_factor=10ms',
        // On a nearly full disk, the default deletes the logs that the tests read.
        '--gc_disk_headroom=0'])
    }
    try {
      await until('all agents are registered', async () => (await cluster.get('/views/summary')).agents === agents)
    } catch (error) {
      // Otherwise the running daemons would keep the test process alive.
      await cluster.stop()
      throw error
    }
    return cluster
  }

  /** A cluster with TLS and teams, in one process. `mesos` is signed in as its admin. */
  static async startSecure() {
    const cluster = new Cluster()
    cluster.dir = await mkdtemp(join(tmpdir(), 'mesos-ui-'))
    await chmod(cluster.dir, 0o755)
    const port = await freePort()
    Object.assign(cluster, { masters: [`127.0.0.1:${port}`], protocol: 'https', env: { HOME: cluster.dir, MESOS_MASTER: undefined } })
    cluster.run('local', ['local', '--secure', `--port=${port}`, '--services-port=0', `--work-dir=${cluster.dir}/cluster`, '--resources=cpus:4;mem:4096'])
    const keys = `${cluster.dir}/cluster/master-keys`
    await until('the admin has a token', () => readFile(`${keys}/admin.token`))
    await cluster.mesos('login', cluster.masters[0], `--ca=${keys}/authority.crt`, `--token-file=${keys}/admin.token`)
    return cluster
  }

  run(name, words) {
    const child = spawn(process.env.MESOS, [...words, '--logging_level=ERROR'], { stdio: ['ignore', 'ignore', 'inherit'] })
    this.#processes.set(name, child)
    return child
  }

  kill(name) {
    this.#processes.get(name).kill('SIGKILL')
    this.#processes.delete(name)
  }

  /** Runs a `mesos` subcommand, and throws if it fails. */
  mesos = (...words) => this.mesosIn('', ...words)

  /** Like `mesos`, in a subdirectory. */
  async mesosIn(directory, ...words) {
    const [status] = await once(spawn(process.env.MESOS, words, { cwd: join(this.dir, directory), env: { ...process.env, MESOS_MASTER: this.masters.join(','), ...this.env }, stdio: ['ignore', 'ignore', 'inherit'] }), 'exit')
    if (status !== 0) throw new Error(`mesos ${words.join(' ')} exits with ${status}`)
  }

  /** Runs a command as a task. */
  task(name, command, ...flags) {
    const child = spawn(process.env.MESOS, ['execute', `--master=${this.masters.join(',')}`, `--name=${name}`, `--command=${command}`, ...flags], { stdio: 'ignore' })
    this.#processes.set(`task ${name} ${Math.random()}`, child)
    return once(child, 'exit')
  }

  async get(path) {
    for (const master of this.masters) {
      const answer = await fetch(`http://${master}${path}`, { headers: this.headers }).catch(() => undefined)
      if (answer?.ok) return answer.json()
    }
  }

  leader = async () => (await this.get('/views/summary'))?.leader

  async stop() {
    const ends = [...this.#processes.values()].filter(child => child.exitCode === null).map(child => once(child, 'exit'))
    // An agent that gets SIGTERM leaves its tasks running.
    for (const [name, child] of this.#processes) child.kill(/^a\d/.test(name) ? 'SIGUSR1' : 'SIGTERM')
    const all = Promise.all(ends)
    const timer = setTimeout(() => { for (const child of this.#processes.values()) child.kill('SIGKILL') }, 10_000)
    await all
    clearTimeout(timer)
    await rm(this.dir, { recursive: true, force: true })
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
  await page.goto(`${cluster.protocol ?? 'http'}://${cluster.masters[0]}/${hash}`)
  if (!isAnonymous) await page.getByText('live', { exact: true }).waitFor()
  return page
}

/** Returns the accessibility rules that the page violates. `context` is axe-core's selection of elements. */
export async function violationsOf(page, context) {
  if (!await page.evaluate(() => 'axe' in window)) {
    await page.evaluate(await readFile(createRequire(import.meta.url).resolve('axe-core/axe.min.js'), 'utf8'))
  }
  // The passed rules stay in the browser, because transferring them takes long.
  return page.evaluate(async context => (await window.axe.run(context ?? document, { resultTypes: ['violations'] })).violations, context)
}
