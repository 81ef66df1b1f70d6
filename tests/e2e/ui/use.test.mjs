// The map, live lists, task resource usage, and signing in.

import assert from 'node:assert/strict'
import { mkdir } from 'node:fs/promises'
import { after, before, test } from 'node:test'
import { Cluster, open, startBrowser, until, violationsOf } from './cluster.mjs'

const shots = process.env.SHOTS

let browser, cluster

before(async () => {
  await mkdir(shots, { recursive: true })
  browser = await startBrowser()
  cluster = await Cluster.startOpen({ agents: 6 })
})

after(async () => {
  await browser?.close()
  await cluster?.stop()
})

const heading = (page, name) => page.getByRole('heading', { level: 1, name, exact: true }).waitFor()

test('the map draws only cells that have changed, and a selection lists its agents', async () => {
  const page = await open(browser, cluster, '#/map')
  await page.waitForFunction(() => document.querySelector('.map canvas')?.dataset.drawn === '6')
  await page.evaluate(() => {
    const canvas = document.querySelector('.map canvas')
    window.drawn = []
    new MutationObserver(() => window.drawn.push(Number(canvas.dataset.drawn))).observe(canvas, { attributeFilter: ['data-drawn'] })
  })
  cluster.task('fills', `exec sleep 3004.${process.pid}`, '--resources=cpus:16;mem:64')
  await until('one cell is drawn', () => page.evaluate(() => window.drawn.includes(1)))
  assert.ok(Math.max(...await page.evaluate(() => window.drawn)) <= 1)
  await page.screenshot({ path: `${shots}/map-used-dark.png` })

  const { x, y } = await page.locator('.map canvas').boundingBox()
  await page.mouse.move(x + 5, y + 26)
  await page.locator('.tip').waitFor()
  await page.mouse.down()
  await page.mouse.move(x + 250, y + 60, { steps: 3 })
  await page.locator('.band').waitFor()
  await page.mouse.up()
  await heading(page, 'Agents')
  assert.equal(new URL(page.url()).hash, '#/agents?filter=rack:r0')
  await page.getByText('2 of 6').waitFor()
  await page.goBack()
  await page.waitForFunction(() => document.querySelector('.map canvas')?.dataset.drawn)
  await page.mouse.click(x + 5, y + 30)
  await heading(page, 'a3')
  assert.deepEqual(page.complaints, [])
  await page.context().close()
})

test('a filter can be typed while the task list updates', async () => {
  const page = await open(browser, cluster, '#/tasks')
  const ended = cluster.spawn(['pi', `--master=${cluster.address}`, '--tasks=300', '--points=300'], { stderr: 'ignore' })
  await page.getByRole('rowheader').nth(20).waitFor()
  await page.getByLabel('Filter').pressSequentially('state:finished framework:pi', { delay: 30 })
  assert.equal(await page.getByLabel('Filter').inputValue(), 'state:finished framework:pi')
  await until('all have finished', async () => ended.exitCode === 0)
  await page.getByText(/^300 of/).waitFor()
  const { matching } = await cluster.get('/views/tasks?filter=state:finished+framework:pi')
  assert.equal(matching, 300)
  assert.deepEqual(page.complaints, [])
  await page.context().close()
})

test('lists are paginated, and navigable by keyboard', async () => {
  const page = await open(browser, cluster, '#/tasks?filter=state:finished+framework:pi')
  await page.evaluate(() => { localStorage.pages = 'yes' })
  await page.reload()
  await page.getByText('1 to 50 of 300').waitFor()
  assert.equal(await page.getByRole('rowheader').count(), 50)
  await page.keyboard.press(']')
  await page.getByText('51 to 100 of 300').waitFor()
  await page.getByRole('button', { name: 'Previous' }).click()
  await page.getByText('1 to 50 of 300').waitFor()
  await page.context().close()
})

test('task usage is shown against its limits', async () => {
  cluster.task('burns', 'renice -n -5 -p $$; while :; do :; done', '--resources=cpus:2;mem:256')
  let row
  await until('it runs', async () => (row = (await cluster.get('/views/tasks?filter=id:burns+state:running')).rows[0]))
  const page = await open(browser, cluster, `#/tasks/${row.framework_id}/burns`, { scheme: 'light' })
  const cpus = page.getByRole('row', { name: /^cpus/ })
  await until('it is measured', async () => Number((await cpus.innerText()).match(/([\d.]+) of 2/)?.[1]) > 0.2)
  await page.screenshot({ path: `${shots}/usage-light.png` })
  await page.evaluate(agent => { location.hash = `#/agents/${agent}/executors` }, row.agent_id)
  await page.getByRole('rowheader', { name: 'burns' }).waitFor()
  await page.screenshot({ path: `${shots}/executors-light.png` })
  assert.deepEqual(page.complaints, [])
  await page.context().close()
})

test('with authentication, users sign in and see only what they are authorized to see', async () => {
  const acls = { drain_agents: [{ principals: { values: ['alice'] }, agents: { type: 'NONE' } }] }
  const closed = await Cluster.startOpen({ agents: 1, accounts: { admin: 'a', alice: 's' }, flags: [`--acls=${JSON.stringify(acls)}`] })
  try {
    const page = await open(browser, closed, '#/agents', { isAnonymous: true })
    await heading(page, 'Sign in')
    await page.screenshot({ path: `${shots}/login-dark.png` })
    assert.deepEqual((await violationsOf(page)).map(({ id }) => id), [])
    const signIn = async (name, secret) => {
      await page.getByLabel('Account').fill(name)
      await page.getByLabel('Password').fill(secret)
      await page.getByRole('button', { name: 'Sign in' }).click()
    }
    await signIn('alice', 'guessed')
    await page.getByRole('alert').getByText('Invalid principal or secret').waitFor()
    page.complaints.length = 0
    await signIn('alice', 's')
    await page.getByRole('link', { name: 'a1' }).click()
    await page.getByRole('button', { name: 'Deactivate…' }).waitFor()
    assert.equal(await page.getByRole('button', { name: 'Drain…' }).count(), 0)
    const [cookie] = await page.context().cookies()
    assert.ok(cookie.httpOnly && cookie.sameSite === 'Strict')
    await page.getByText('alice', { exact: true }).waitFor()
    await page.getByRole('button', { name: 'Sign out' }).click()
    await heading(page, 'Sign in')
    await signIn('admin', 'a')
    await page.getByRole('button', { name: 'Drain…' }).waitFor()
    assert.deepEqual(page.complaints, [])
    await page.context().close()
  } finally {
    await closed.stop()
  }
})
