// The batch queue in the web UI: reasons, the grid of a sweep, the timeline, and usage.

import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { mkdir, writeFile } from 'node:fs/promises'
import { after, before, test } from 'node:test'
import { Cluster, open, startBrowser, violationsOf } from './cluster.mjs'


let browser, cluster

before(async () => {
  await mkdir(process.env.SHOTS, { recursive: true })
  browser = await startBrowser()
  cluster = await Cluster.startOpen({ agents: 2 })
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
  queue: ['#/jobs', page => page.locator('main').getByText(/number 1 in the queue.*expected/)],
  sweep: ['#/jobs/1?task=7', page => page.getByText('loss 42')],
  'sweep-log': ['#/jobs/1/logs?search=LOSS+18', page => page.getByRole('listitem').filter({ hasText: /1_30.*loss 180/ })],
  timeline: ['#/jobs?tab=timeline', page => page.getByRole('link', { name: /^1_7 sweep.*failed/ })],
  usage: ['#/jobs?tab=usage', page => page.getByRole('cell', { name: '1,000,001' })],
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
  await page.getByRole('link', { name: 'Jobs', exact: true }).click()
  await page.getByRole('link', { name: '1 sweep' }).click()
  await page.getByText('loss 42').waitFor()
  await page.getByRole('link', { name: 'Task 12: succeeded' }).click()
  await page.getByText('loss 72').waitFor()
  await page.close()
})

test('the search finds a pending job, and a task links to its job', async () => {
  const page = await open(browser, cluster)
  await page.getByLabel('Search everything').fill('larg')
  await page.keyboard.press('Enter')
  await page.getByRole('heading', { name: 'Job 3: large' }).waitFor()
  await page.locator('main').getByText('number 1 in the queue').waitFor()
  await page.evaluate(() => { location.hash = '#/tasks?filter=name:train' })
  await page.getByRole('link', { name: 'train', exact: true }).first().click()
  await page.getByRole('link', { name: 'Files', exact: true }).waitFor()
  assert.equal(await page.getByRole('button', { name: /Tear down/ }).count(), 0)
  await page.getByRole('link', { name: 'Job 2' }).click()
  await page.getByRole('heading', { name: 'Job 2: train' }).waitFor()
  await page.close()
})

test('a large sweep zooms in, and can be stopped', async () => {
  const page = await open(browser, cluster, '#/jobs/4')
  await page.getByRole('link', { name: 'Tasks 2501 to 5000:' }).click()
  await page.getByRole('link', { name: 'Tasks 2501 to 2507:' }).click()
  await page.getByRole('button', { name: 'Stop…' }).click()
  await page.getByRole('button', { name: 'Stop job' }).click()
  await page.getByRole('link', { name: 'Task 2503: cancelled' }).waitFor()
  assert.deepEqual(page.complaints, [])
})

test('a sweep is a table of values, outcomes and files', async () => {
  await cluster.mesos('stop', '2', '3')
  await mkdir(`${cluster.dir}/study`)
  await writeFile(`${cluster.dir}/study/fit`, 'echo fitting $1 with $2; echo $1 >model-$1-$2; test $1 != 0.1 || { echo the loss is NaN >&2; exit 3; }')
  await cluster.mesosWith({ directory: 'study' }, 'submit', '--name=fit', '--detach', '--ship=always', '--grid=rate=0.001,0.01,0.1', '--grid=layers=2,4,8', '--', 'sh', 'fit', '{rate}', '{layers}')
  const page = await open(browser, cluster, '#/jobs/5', { scheme: 'light', width: 1280, height: 800 })
  const row = page.getByRole('row', { name: /5_8 4 0\.1 failed .* exit status 3/ })
  await page.getByText('3 failed', { exact: true }).waitFor()
  await page.getByRole('log').getByText('the loss is NaN').waitFor()
  const [download] = await Promise.all([page.waitForEvent('download'), row.getByRole('button', { name: 'Download 5_8-files.tar' }).click()])
  assert.equal(execFileSync('tar', ['-xOf', await download.path(), 'model-0.1-4']).toString(), '0.1\n')
  await page.screenshot({ path: `${process.env.SHOTS}/pictures/sweep-light.png` })
  assert.deepEqual((await violationsOf(page)).map(it => it.id), [])
  await page.getByRole('link', { name: 'Show only the 3 failed' }).click()
  await page.getByRole('link', { name: '5_1' }).waitFor({ state: 'detached' })
  assert.deepEqual(page.complaints, [])
})
