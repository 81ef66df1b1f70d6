// The batch queue in the web UI: reasons, the grid of a sweep, the timeline, and usage.

import assert from 'node:assert/strict'
import { mkdir } from 'node:fs/promises'
import { after, before, test } from 'node:test'
import { Cluster, open, startBrowser, violationsOf } from './cluster.mjs'


let browser, cluster

before(async () => {
  await mkdir(process.env.SHOTS, { recursive: true })
  browser = await startBrowser()
  cluster = await Cluster.start({ agents: 2 })
  const submit = (name, command, ...flags) => cluster.mesos('submit', `--name=${name}`, ...flags, '--', command)
  await assert.rejects(submit('sweep', 'echo loss $(({} * 6)); sleep 0.{}; test {} != 7', '--array=1-30', '--cpus=4'), /exits with 1$/)
  await submit('train', 'exec sleep 3000', '--detach', '--nodes=2', '--cpus=8', '--time=1hrs')
  await submit('large', 'true', '--detach', '--nodes=2', '--cpus=8')
  await submit('million', 'true', '--detach', '--array=1-1000000', '--after=2')
})

after(async () => {
  await browser?.close()
  await cluster?.stop()
})

const pages = {
  queue: ['#/queue', page => page.getByText(/number 1 in line.*expected/)],
  sweep: ['#/queue/1?task=7', page => page.getByText('loss 42')],
  timeline: ['#/queue?tab=timeline', page => page.getByRole('link', { name: /^1_7 sweep.*failed/ })],
  usage: ['#/queue?tab=usage', page => page.getByRole('cell', { name: '1,000,001' })],
}

for (const [scheme, width] of [['light', 1280], ['dark', 390]]) {
  test(`the pages of the queue are accessible in the ${scheme} theme with ${width} px`, async () => {
    const page = await open(browser, cluster, '', { scheme, width, height: 660 })
    for (const [name, [hash, content]] of Object.entries(pages)) {
      await page.evaluate(hash => { location.hash = hash }, hash)
      await content(page).waitFor()
      await page.screenshot({ path: `${process.env.SHOTS}/${name}-${scheme}.png` })
      const violations = await violationsOf(page)
      assert.deepEqual(violations.map(it => `${name}: ${it.id} ${it.nodes[0].html}`), [])
      assert.ok(await page.evaluate(() => document.documentElement.scrollWidth <= innerWidth), `${name} fits`)
    }
    assert.deepEqual(page.complaints, [])
    await page.close()
  })
}

test('the log of a failed array task is two clicks from the overview, and other tasks one more', async () => {
  const page = await open(browser, cluster, '', { width: 390 })
  await page.getByRole('link', { name: 'Batch jobs' }).click()
  await page.getByRole('link', { name: '1 sweep' }).click()
  await page.getByText('loss 42').waitFor()
  await page.getByRole('link', { name: 'Task 12: completed' }).click()
  await page.getByText('loss 72').waitFor()
  await page.close()
})

test('the search finds a pending job, and a task links to its job', async () => {
  const page = await open(browser, cluster)
  await page.getByLabel('Search everything').fill('larg')
  await page.keyboard.press('Enter')
  await page.getByRole('heading', { name: 'Job 3: large' }).waitFor()
  await page.getByText('number 1 in line').waitFor()
  await page.evaluate(() => { location.hash = '#/tasks?filter=name:train' })
  await page.getByRole('link', { name: 'train', exact: true }).first().click()
  await page.getByRole('link', { name: 'Files', exact: true }).waitFor()
  assert.equal(await page.getByRole('button', { name: /Tear down/ }).count(), 0)
  await page.getByRole('link', { name: 'Job 2' }).click()
  await page.getByRole('heading', { name: 'Job 2: train' }).waitFor()
  await page.close()
})

test('a large sweep zooms in, and can be cancelled', async () => {
  const page = await open(browser, cluster, '#/queue/4')
  await page.getByRole('link', { name: 'Tasks 2501 to 5000:' }).click()
  await page.getByRole('link', { name: 'Tasks 2501 to 2507:' }).click()
  await page.getByRole('button', { name: 'Cancel…' }).click()
  await page.getByRole('button', { name: 'Cancel job' }).click()
  await page.getByRole('link', { name: 'Task 2503: cancelled' }).waitFor()
  assert.deepEqual(page.complaints, [])
})
