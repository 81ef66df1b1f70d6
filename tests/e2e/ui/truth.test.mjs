// A page shows what people look for. What it shows is true, or it says that it is stale.

import assert from 'node:assert/strict'
import { mkdir, writeFile } from 'node:fs/promises'
import { after, afterEach, before, test } from 'node:test'
import { Cluster, navigate, open, photograph, startBrowser, until, violationsOf } from './cluster.mjs'

let browser, cluster, page

const visit = async hash => { page = await open(browser, cluster, hash, { width: 1280, height: 800 }) }
const main = text => page.locator('main').getByText(text)

/** Submits a job, and returns the address of its page. */
async function submit(name, ...words) {
  await mkdir(`${cluster.dir}/${name}`)
  await cluster.mesosWith({ directory: name }, 'submit', `--name=${name}`, '--detach', ...words)
  const [{ id }] = await cluster.json('ps', 'kind:job', name)
  return `#/jobs/${id}`
}

before(async () => {
  await mkdir(process.env.SHOTS, { recursive: true })
  browser = await startBrowser()
  cluster = await Cluster.startOpen({ agents: 1, flags: ['--services', '--services_port=0'] })
})

afterEach(async () => {
  // The browser logs each failed request.
  const errors = page.complaints.filter(complaint => !/Failed to load resource|WebSocket connection/.test(complaint))
  await page.context().close()
  assert.deepEqual(errors, [])
})

after(async () => {
  await browser?.close()
  await cluster?.stop()
})

test('the overview reports a release that was rolled back', async () => {
  await cluster.mesos('run', 'web', '--cpus=0.1', '--min-healthy=0s', '--', 'exec sleep 3000')
  await visit('#/')
  await page.getByRole('heading', { name: 'No problems' }).waitFor()
  await assert.rejects(cluster.mesosWith({ stderr: 'ignore' }, 'run', 'web', '--update', '--cpus=1000', '--deadline=1s'))
  await main('Revision 2 of /web was rolled back').waitFor()
  await page.getByRole('heading', { name: '1 problem' }).waitFor()
  await photograph(page, 'overview-rollback')
  await cluster.mesos('rm', '--yes', 'web')
  await page.getByRole('heading', { name: 'No problems' }).waitFor()
})

test('a chart does not start at a false 0, and an ended job has no current usage', async () => {
  const job = await submit('burns', '--', 'while :; do head -c 200000 /dev/urandom | cksum; sleep 0.05; done >/dev/null')
  await visit(job)
  const cpus = page.locator('.charts tbody td').first()
  await cpus.getByText(/measuring|peak/).waitFor()
  await cpus.getByText('peak').waitFor()
  const points = await page.locator('.charts polyline').first().getAttribute('points')
  const yOfZero = 35
  assert.ok(Number(points.split(/[ ,]/)[1]) < yOfZero, points)

  await cluster.mesosWith({ directory: 'burns' }, 'stop', 'burns')
  await page.locator('.charts').getByText('not running').waitFor()
  assert.match(await cpus.innerText(), /^–\npeak [\d.]+$/)
  await photograph(page, 'ended-usage')
})

test("a task's panel has its values and files on any page of the table, also after a failed request", async () => {
  const job = await submit('grid', '--ship=always', '--grid=rate=rate1,rate2,rate3', '--', 'echo {rate} >model')
  await visit('#/')
  await page.route('**/jobs/queue/values', route => route.abort())
  await navigate(page, `${job}?zoom=1-2&task=3`)
  await page.getByRole('alert').getByText('This page is incomplete or stale').waitFor()
  await page.locator('.cluster').getByText('stale', { exact: true }).waitFor()
  assert.deepEqual((await violationsOf(page)).map(({ id }) => id), [])
  await photograph(page, 'stale')
  await page.unrouteAll()
  await page.getByRole('cell', { name: 'rate1', exact: true }).waitFor()
  await page.getByText('live', { exact: true }).waitFor()

  const panel = page.getByRole('region', { name: 'Task 3' })
  await panel.getByText('rate3', { exact: true }).waitFor()
  await panel.getByRole('button', { name: /Download \d+_3-files.tar/ }).waitFor()
  assert.equal(await page.getByRole('cell', { name: 'rate3' }).count(), 0)
  await panel.scrollIntoViewIfNeeded()
  await photograph(page, 'task-panel')
})

test('a job has the same state as in the CLI', async () => {
  await submit('succeeds', '--', 'true')
  await visit('#/jobs')
  const { id, state } = await until('it has ended', async () => (await cluster.json('ps', 'succeeds')).find(job => job.ended))
  await page.getByRole('row', { name: `${id} succeeds` }).getByText(state, { exact: true }).waitFor()
})

test('UDP and loopback ports are listed', async () => {
  const port = await cluster.ask('port')
  const ports = [{ protocol: 'both', published: [{ port, loopback_only: true }] }]
  const spec = { template: { process: { command: 'exec sleep 3000' }, network: { ports } }, instances: 0 }
  await cluster.post('/services/v1/apply', { change: { create: { service: '/dns', spec } } })
  await visit('#/')
  for (const kind of ['stacks', 'services']) {
    await navigate(page, `#/${kind}/%2Fdns`)
    await page.getByRole('navigation', { name: kind === 'stacks' ? 'Stack tabs' : 'Service tabs' }).waitFor()
    await main(`127.0.0.1:${port}/udp`).waitFor()
    await main(`127.0.0.1:${port}/tcp`).waitFor()
    await photograph(page, `ports-of-${kind}`)
  }
})

test('a search of a log is repeated on request', async () => {
  const job = await submit('writes', '--', `echo needle 1; until [ -e ${cluster.dir}/more ]; do sleep 0.1; done; echo needle 2`)
  await visit(`${job}/logs`)
  const log = page.getByRole('log')
  await log.getByText('needle 1').waitFor()
  await page.getByLabel('Search the whole log').fill('needle')
  await page.keyboard.press('Enter')
  await log.locator('mark').waitFor()
  await writeFile(`${cluster.dir}/more`, '')
  await page.locator('.head').getByText('succeeded').waitFor()
  await page.keyboard.press('Enter')
  await log.getByText('needle 2').waitFor()
  await photograph(page, 'repeated-search')
})

test("the shell's prompt is above the footer on a laptop, and Find ignores case beyond ASCII", async () => {
  cluster.task('host', 'echo İİ Überlauf; exec sleep 3000')
  const task = await until('it runs', async () => (await cluster.get('/views/tasks?filter=id:host+state:running')).rows[0])
  await visit(`#/tasks/${task.framework_id}/host/log`)
  await page.getByLabel('Find in the log').fill('überlauf')
  assert.equal(await page.locator('mark').innerText(), 'Überlauf')

  await page.getByRole('link', { name: 'Shell' }).click()
  const rows = page.locator('.xterm-rows')
  await rows.getByText(/[#$]/).first().waitFor()
  await page.keyboard.type('seq 200\n')
  await rows.getByText('200', { exact: true }).waitFor()
  const bottomOf = async locator => locator.evaluate(element => element.getBoundingClientRect().bottom)
  const prompt = await bottomOf(rows.locator('> div').last())
  assert.ok(prompt <= await bottomOf(page.locator('.screen')), 'the prompt is within the terminal')
  assert.ok(prompt <= (await page.locator('footer').boundingBox()).y, 'the prompt is above the footer')
  await photograph(page, 'shell-prompt')
})

test("the page of offers charts each framework's dominant share", async () => {
  await visit('#/offers')
  const shares = page.getByRole('table', { name: 'Dominant shares' })
  await shares.waitFor()
  // The agent has 16 CPUs.
  const done = cluster.task('half', `until [ -e ${cluster.dir}/done ]; do sleep 0.1; done`, '--resources=cpus:8;mem:64')
  const half = shares.getByRole('row', { name: /^half/ })
  await half.getByRole('cell', { name: /^5\d % peak/ }).waitFor()
  await writeFile(`${cluster.dir}/done`, '')
  await done
  await half.getByRole('cell', { name: /^– peak 5\d %/ }).waitFor()
  await photograph(page, 'shares')
})

test('a page that is first opened during an outage says so, and appears when the master is back', async () => {
  await visit('#/agents')
  await cluster.ask('signal', 'master', 0, 'KILL')
  await page.locator('.cluster').getByText('offline').waitFor()
  await navigate(page, '#/jobs')
  await page.getByRole('heading', { name: 'Agents' }).waitFor({ state: 'detached' })
  await page.getByRole('alert').getByText('The master did not respond.').waitFor()
  await photograph(page, 'outage')
  await cluster.ask('start', 'master', 0, '--services', '--services_port=0')
  await page.getByRole('navigation', { name: 'Queue tabs' }).waitFor()
  await page.getByText('live', { exact: true }).waitFor()
})
