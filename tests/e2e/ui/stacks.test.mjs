// Stacks and services in the web UI: their pages, logs and usage, and each change.

import assert from 'node:assert/strict'
import { mkdir } from 'node:fs/promises'
import { after, before, test } from 'node:test'
import { Cluster, open, startBrowser, until, violationsOf } from './cluster.mjs'

const shots = process.env.SHOTS

let browser, cluster

const services = async (path, body, method = 'POST') => {
  const answer = await fetch(`http://${await cluster.leader()}/services/v2${path}`, body && { method, headers: { 'Content-Type': 'application/json' }, body: JSON.stringify(body) })
  const text = await answer.text()
  assert.ok(answer.ok, `${path}: ${text}`)
  return JSON.parse(text)
}
const sleeps = { cmd: `exec sleep 3000.${process.pid}`, cpus: 0.1, mem: 32 }
const running = async (id, n) => until(`${n} instances of ${id} run`, async () => {
  const { app } = await services(`/apps${id}`)
  return app.tasksRunning === n && app.tasks.length === n && app.deployments.length === 0
})
const apps = ['/shop/web', '/shop/db', '/greedy']
const compose = '# The source of the shop.\n'

before(async () => {
  await mkdir(shots, { recursive: true })
  browser = await startBrowser()
  cluster = await Cluster.startOpen({ agents: 3, flags: ['--services', '--services_port=0'] })
  await until('the scheduler of services answers', () => services('/apps'))
  const spec = (shell, more) => ({ template: { process: { command: shell }, resources: { cpus: 0.1, mem: 32 }, ...more?.template }, ...more?.spec })
  const deploy = { stack: '/shop', source: compose, services: {
    '/shop/web': spec('exec python3 -m http.server $PORT0', { template: { network: { ports: [{}] } }, spec: { instances: 3, needs: { '/shop/db': 'started' } } }),
    '/shop/db': spec(`echo needle $((6 * 7)); seq 3000; echo ready $((6 * 7)); ${sleeps.cmd}`),
  } }
  await services('/../v1/apply', { change: { deploy } })
  await services('/apps', { ...sleeps, id: '/greedy', cpus: 1000 })
  await cluster.mesos('run', 'backup', '--cpus=0.1', '--cron=30 6 29 2 *', '--time-zone=Europe/Berlin', '--', 'echo saved $((6 * 7)) files')
  await cluster.mesos('run', 'report', '--cpus=0.1', '--cron=@yearly', '--', 'echo page $((6 * 7)) is missing >&2; exit 1')
  for (const name of ['backup', 'report']) await cluster.mesos('run', name)
  await running('/shop/web', 3)
  await running('/shop/db', 1)
})

after(async () => {
  if (cluster) for (const id of apps) await services(`/apps${id}?force=true`, {}, 'DELETE').catch(() => {})
  await browser?.close()
  await cluster?.stop()
})

const at = (id, tab = '') => `#/services/${encodeURIComponent(id)}${tab}`
const heading = (page, name) => page.getByRole('heading', { level: 1, name, exact: true }).waitFor()

const pages = {
  stacks: ['#/stacks', 'Stacks', 'waiting'], stack: ['#/stacks/%2Fshop', '/shop', 'peak'], 'stack-log': ['#/stacks/%2Fshop/logs', '/shop', 'ready 42'],
  source: ['#/stacks/%2Fshop/source', '/shop', 'The source of the shop'], revisions: ['#/stacks/%2Fshop/revisions', '/shop', 'current'],
  service: [at('/shop/web'), '/shop/web', '3 of 3'], spec: [at('/shop/web', '/spec'), '/shop/web', '"instances": 3'], waiting: [at('/greedy'), '/greedy', 'needs 1000 CPUs'],
  scheduled: [at('/backup'), '/backup', '1 succeeded'], 'failed-run': [at('/report'), '/report', 'page 42 is missing'], 'overview-stacks': ['#/', '2 problems', '/shop'],
}

for (const [scheme, width] of [['light', 1400], ['dark', 1400], ['light', 390], ['dark', 390]]) {
  test(`the pages of stacks are accessible in the ${scheme} theme with ${width} px`, async () => {
    const page = await open(browser, cluster, '', { scheme, width })
    const findings = []
    for (const [name, [hash, title, shown]] of Object.entries(pages)) {
      await page.evaluate(hash => { location.hash = hash }, hash)
      await heading(page, title)
      await page.locator('main').getByText(shown).first().waitFor()
      await page.screenshot({ path: `${shots}/${name}-${scheme}-${width}.png` })
      const wide = await page.evaluate(() => document.documentElement.scrollWidth)
      if (wide > width) findings.push(`${name} is ${wide} px wide`)
      const violations = await violationsOf(page)
      findings.push(...violations.map(({ id, nodes }) => `${name}: ${id}: ${nodes.map(node => node.html.slice(0, 120)).join(' | ')}`))
    }
    assert.deepEqual(findings, [])
    assert.deepEqual(page.complaints, [])
    await page.context().close()
  })
}

for (const width of [1400, 390]) {
  test(`the problem and the log of a service are two clicks from the overview, with ${width} px`, async () => {
    const page = await open(browser, cluster, '', { width })
    for (const [link, shown] of [
      ['greedy', page.locator('.problems').getByText('needs 1000 CPUs')],
      ['Logs of /shop/db', page.getByRole('log').getByText('ready 42')],
      ['report', page.locator('.problems').getByText('page 42 is missing')],
      ['Logs of /report', page.getByRole('log').getByText('page 42 is missing')],
    ]) {
      await page.getByRole('link', { name: /^Overview/ }).click()
      await page.getByRole('heading', { name: 'Resources' }).waitFor()
      await page.getByRole('link', { name: 'Stacks', exact: true }).click()
      await page.getByRole('link', { name: link, exact: true }).click()
      await page.getByRole('navigation', { name: /tabs$/ }).waitFor()
      await shown.waitFor()
      assert.doesNotMatch(await page.locator('main').innerText(), /offer|framework|marathon/i)
    }
    for (const [text, title] of [['greed', '/greedy'], ['backup', '/backup'], ['shop', '/shop']]) {
      await page.getByLabel('Search everything').fill(text)
      await page.keyboard.press('Enter')
      await heading(page, title)
    }
    assert.deepEqual(page.complaints, [])
    await page.context().close()
  })
}

test('a stack shows its dependencies and endpoints, and its search finds a line that is not on the page', async () => {
  const page = await open(browser, cluster, '#/stacks/%2Fshop', { scheme: 'light', width: 1280, height: 660 })
  const web = page.getByRole('row', { name: /^web .*3\/3/ })
  await web.getByRole('link', { name: 'db', exact: true }).waitFor()
  assert.match(await web.locator('a[target]').first().getAttribute('href'), /^http:\/\/[^/]+:\d+/)
  await page.locator('.charts polyline').first().waitFor({ state: 'attached' })
  await page.getByRole('link', { name: 'Logs', exact: true }).click()
  await page.getByText('ready 42').waitFor()
  assert.equal(await page.getByText('needle').count(), 0)
  await page.getByLabel('Search the whole log').fill('NEEDLE')
  await page.keyboard.press('Enter')
  await page.getByRole('listitem').filter({ hasText: /db-\w+\.1 needle 42/ }).waitFor()
  await page.getByText('mesos logs --grep=NEEDLE /shop').waitFor()
  assert.deepEqual(page.complaints, [])
  await page.context().close()
})

test('a service is run, scaled, updated, rolled back and removed', async () => {
  const page = await open(browser, cluster, '#/stacks')
  const dialog = page.getByRole('dialog')
  await page.getByRole('button', { name: 'Run a service…' }).click()
  const example = await dialog.getByLabel('Spec').inputValue()
  await dialog.getByLabel('Spec').fill('{"instances": ')
  await dialog.getByText('Invalid JSON').waitFor()
  await dialog.getByLabel('Spec').fill(example)
  await dialog.getByLabel('ID', { exact: true }).fill('/page')
  await dialog.locator('.effects').getByText('/page', { exact: true }).waitFor()
  await dialog.getByRole('button', { name: 'Run', exact: true }).click()
  await page.getByRole('link', { name: 'page', exact: true }).click()
  await heading(page, '/page')
  await page.getByText('1 of 1', { exact: true }).waitFor()

  await page.getByRole('button', { name: 'Scale…' }).click()
  await dialog.getByLabel('Instances').fill('2')
  await dialog.getByText('1 → 2').waitFor()
  await dialog.getByRole('button', { name: 'Scale' }).click()
  await page.getByText('2 of 2', { exact: true }).waitFor()

  await running('/page', 2)
  await page.getByRole('link', { name: 'Spec' }).click()
  await page.getByText('"instances": 2').waitFor()
  await page.getByRole('button', { name: 'Change…' }).click()
  const spec = JSON.parse(await dialog.getByLabel('Spec').inputValue())
  spec.template.process.env = { MODE: 'fast' }
  await dialog.getByLabel('Spec').fill(JSON.stringify(spec))
  await dialog.getByText('replaces 2 instances').waitFor()
  await page.screenshot({ path: `${shots}/change-app.png` })
  await dialog.getByRole('button', { name: 'Deploy' }).click()
  await until('it has changed', async () => (await services('/apps/page')).app.env.MODE === 'fast')
  await running('/page', 2)

  await page.getByRole('link', { name: 'Revisions' }).click()
  await page.getByRole('rowheader', { name: '3' }).waitFor()
  await page.getByRole('button', { name: 'Roll back…' }).first().click()
  await dialog.getByText('env.MODE').waitFor()
  await dialog.getByRole('button', { name: 'Roll back' }).click()
  await until('it is as before', async () => (await services('/apps/page')).app.env.MODE === undefined)
  await running('/page', 2)

  await page.getByRole('button', { name: 'Remove…' }).click()
  await dialog.getByLabel('To confirm, type').fill('/page')
  await dialog.getByRole('button', { name: 'Remove' }).click()
  await page.getByText('No such service.').waitFor()
  // The browser logs the 404 of a service that is gone.
  assert.deepEqual(page.complaints.filter(it => !it.includes('404')), [])
  await page.context().close()
})

test('dialogs name the persistent volumes whose data is lost', async () => {
  const container = { type: 'MESOS', volumes: [{ containerPath: 'files', mode: 'RW', persistent: { size: 10 } }] }
  await services('/apps', { ...sleeps, id: '/store', container })
  await running('/store', 1)
  const page = await open(browser, cluster)
  const dialog = page.getByRole('dialog')
  const check = async (hash, button, text, shot) => {
    await page.evaluate(hash => { location.hash = hash }, hash)
    await button.click()
    await dialog.getByText(text).waitFor()
    await page.screenshot({ path: `${shots}/${shot}.png` })
    await dialog.getByRole('button', { name: 'Cancel' }).click()
  }
  await check(at('/store'), page.getByRole('button', { name: 'Remove…' }), /persistent volumes will be deleted: files/, 'remove-data')
  const [{ slaveId }] = (await services('/apps/store')).app.tasks
  await check(`#/agents/${slaveId}`, page.getByRole('button', { name: 'Mark gone…' }), /persistent volumes will be lost: .*store/, 'gone-data')
  await services('/apps/store?force=true', {}, 'DELETE')
  assert.deepEqual(page.complaints, [])
  await page.context().close()
})

test('a scheduled service is run manually, and its log is one click away', async () => {
  await cluster.mesos('run', 'count', '--cpus=0.1', '--cron=@yearly', '--', 'echo counted $((6 * 7))')
  const page = await open(browser, cluster, at('/count'))
  await page.getByText('It waits for its next run.').waitFor()
  await page.getByRole('button', { name: 'Run now' }).click()
  await page.getByRole('dialog').getByRole('button', { name: 'Run now' }).click()
  await page.getByText('1 succeeded').waitFor()
  await page.getByRole('link', { name: 'Logs', exact: true }).click()
  await page.getByText('counted 42').waitFor()
  assert.deepEqual(page.complaints, [])
  await page.context().close()
})

test('the page of a stack reports a failed upgrade, and promotes a canary', async () => {
  const update = { canaries: 1, minHealthySeconds: 0, shutdownDelaySeconds: 0 }
  await services('/apps', { ...sleeps, id: '/canary' })
  await running('/canary', 1)
  const page = await open(browser, cluster, '#/stacks/%2Fcanary/revisions')
  await services('/apps/canary', { cpus: 1000, extensions: { update: { ...update, deadlineSeconds: 1 } } }, 'PUT')
  await page.locator('main').getByText('failed, and was rolled back.').waitFor()
  await page.locator('main').getByText('automatic rollback to 1').waitFor()
  await page.screenshot({ path: `${shots}/rolled-back.png` })
  await services('/apps/canary', { env: { MODE: 'new' }, extensions: { update } }, 'PUT')
  await page.locator('.head').getByRole('button', { name: 'Roll back…' }).waitFor()
  await page.screenshot({ path: `${shots}/canary.png` })
  await page.getByRole('button', { name: 'Promote…' }).click()
  await page.getByRole('dialog').getByRole('button', { name: 'Promote' }).click()
  await running('/canary', 1)
  assert.deepEqual(page.complaints, [])
  await page.context().close()
  await services('/apps/canary?force=true', {}, 'DELETE')
})

test('the task page kills an instance of a service', async () => {
  const page = await open(browser, cluster)
  const dialog = page.getByRole('dialog')
  const first = async filter => (await cluster.get(`/views/tasks?filter=${encodeURIComponent(filter)}`)).rows[0]
  const kill = async name => {
    const task = await until(`${name} runs`, () => first(`${name} state:running`))
    await page.evaluate(hash => { location.hash = hash }, `#/tasks/${task.framework_id}/${task.id}`)
    await page.getByText(task.id, { exact: true }).first().waitFor()
    await page.getByRole('button', { name: 'Kill…' }).click()
    await dialog.getByLabel('To confirm, type').fill(name)
    await page.screenshot({ path: `${shots}/kill-${name}.png` })
    await dialog.getByRole('button', { name: 'Kill', exact: true }).click()
    await until(`${name} is killed`, () => first(`id:${task.id} state:killed`))
    await page.getByRole('button', { name: 'Kill…' }).waitFor({ state: 'detached' })
  }
  await services('/apps', { ...sleeps, id: '/worker' })
  await running('/worker', 1)
  await kill('worker')
  await running('/worker', 1)
  assert.deepEqual(page.complaints, [])
  await page.context().close()
})

test('a service links to its logs and past events, and its task page offers no teardown', async () => {
  await services('/apps', { ...sleeps, id: '/greeter', cmd: `echo greeted $((6 * 7)); ${sleeps.cmd}` })
  await running('/greeter', 1)
  const page = await open(browser, cluster, at('/greeter'))
  await page.getByRole('link', { name: 'Logs', exact: true }).click()
  await page.getByText('greeted 42').waitFor()
  // The lines of an instance stay on the screen when another instance starts.
  const line = await page.getByText('greeted 42').elementHandle()
  await services('/apps/greeter', { instances: 2 }, 'PUT')
  await page.getByText('greeted 42').nth(1).waitFor()
  assert.ok(await line.evaluate(it => it.isConnected))
  await page.goBack()
  await page.getByRole('link', { name: 'events', exact: true }).click()
  await page.getByRole('row', { name: /staging/ }).getByRole('link', { name: '/greeter' }).first().click()
  await page.getByRole('button', { name: 'Kill…' }).waitFor()
  assert.equal(await page.getByRole('button', { name: /Tear down/ }).count(), 0)
  await page.screenshot({ path: `${shots}/app-task.png` })
  await page.getByRole('link', { name: '/greeter', exact: true }).click()
  await page.getByRole('link', { name: 'Logs', exact: true }).waitFor()
  assert.deepEqual(page.complaints, [])
  await page.context().close()
})

test('a service that cannot start has a page, where it can be changed', async () => {
  await services('/apps', { ...sleeps, id: '/pair', cpus: 1000 })
  const page = await open(browser, cluster, '#/stacks')
  const dialog = page.getByRole('dialog')
  await page.getByRole('link', { name: 'pair', exact: true }).click()
  await page.locator('.problems').getByText('Service /pair is waiting').waitFor()
  await page.getByRole('button', { name: 'Scale…' }).click()
  await dialog.getByLabel('Instances').fill('0')
  await dialog.getByRole('button', { name: 'Scale' }).click()
  await until('it is scaled', async () => (await services('/apps/pair')).app.instances === 0)
  assert.deepEqual(page.complaints, [])
  await page.context().close()
})

// This takes the README's picture.
test('without its failing services, the cluster is shown as healthy', async () => {
  await cluster.mesos('rm', '--yes', 'greedy', 'report')
  apps.push('/wiki')
  await cluster.mesos('run', 'wiki', '--replicas=2', '--cpus=1', '--mem=8G', '--min-healthy=0secs', '--', sleeps.cmd)
  await cluster.mesos('submit', '--name=train', '--detach', '--array=1-40', '--cpus=4', '--mem=4G', '--', 'test {} -lt 13 || exec sleep 3000')
  for (const scheme of ['light', 'dark']) {
    const page = await open(browser, cluster, '', { scheme, width: 1280, height: 660 })
    await page.getByText('12 of 40 done').waitFor()
    await page.getByRole('heading', { name: /No problems/i }).waitFor()
    await page.screenshot({ path: `${shots}/pictures/overview-${scheme}.png` })
    await page.context().close()
  }
  await cluster.mesos('stop', 'train')
})
