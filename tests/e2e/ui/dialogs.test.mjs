// A dialog does what it has shown, wholly or not at all, while others change the cluster.

import assert from 'node:assert/strict'
import { mkdir } from 'node:fs/promises'
import { after, afterEach, before, test } from 'node:test'
import { Cluster, navigate, open, photograph, startBrowser, until } from './cluster.mjs'

let browser, cluster, page, dialog

const sleeper = (cpus = 0.1) => ({ template: { process: { command: 'exec sleep 3000' }, resources: { cpus, mem: 32 } }, instances: 1 })
const service = async id => (await cluster.get(`/services/v1/services${id}`)).service
const agent = async host => (await cluster.get(`/views/agents?filter=host:${host}`)).rows[0]
const role = async name => (await cluster.get(`/views/roles?filter=name:=${name}`)).rows[0]

const button = name => page.getByRole('button', { name: `${name}…`, exact: true })
const confirm = name => dialog.getByRole('button', { name, exact: true })
const toast = text => page.locator('.toast', { hasText: text })

async function visit(hash) {
  page = await open(browser, cluster, hash)
  dialog = page.getByRole('dialog')
}

before(async () => {
  await mkdir(process.env.SHOTS, { recursive: true })
  browser = await startBrowser()
  // Without priorities, the master refuses the second call of a role's dialog.
  cluster = await Cluster.startOpen({ agents: 2, flags: ['--services', '--services_port=0', '--role_sorter=random', '--framework_sorter=random'] })
})

afterEach(async () => {
  // The browser logs each refusal.
  const errors = page.complaints.filter(complaint => !/status of 4\d\d/.test(complaint))
  await page.context().close()
  assert.deepEqual(errors, [])
})

after(async () => {
  await browser?.close()
  await cluster?.stop()
})

test('a bulk drain shows the tasks that run now, and does not kill a job that starts later', async () => {
  await visit('#/agents')
  for (const host of ['a1', 'a2']) await page.getByRole('checkbox', { name: `Select ${host}` }).check()
  const start = async name => {
    await cluster.mesos('submit', `--name=${name}`, '--detach', '--', 'exec sleep 3000')
    await until(`${name} runs`, async () => (await cluster.get(`/views/tasks?filter=name:${name}+state:running`)).matching === 1)
  }
  await start('early')
  await button('Drain').click()
  await dialog.getByText('1 task will be killed: job 1.').waitFor()
  await dialog.getByLabel('To confirm').fill('a1 a2')
  await start('late')
  await confirm('Drain').click()
  await dialog.getByRole('alert').getByText('Nothing was changed').waitFor()
  await dialog.getByText('2 tasks will be killed: job 1, job 2.').waitFor()
  await photograph(page, 'outdated-drain')
  assert.deepEqual([(await agent('a1')).state, (await agent('a2')).state], ['active', 'active'])
  await cluster.mesos('stop', '1', '2')
})

test('a bulk drain changes no agent if one has maintenance, which is scheduled for 4h', async () => {
  await visit('#/maintenance')
  await button('Schedule').click()
  await dialog.getByLabel('Hosts').fill('a2')
  await dialog.getByLabel('Duration').fill('4h')
  await confirm('Schedule').click()
  const machine = await until('it is scheduled', async () => (await cluster.get('/views/machines')).rows[0])
  assert.equal(Math.round(machine.ends - machine.begins), 4 * 3600)

  await navigate(page, '#/agents')
  for (const host of ['a1', 'a2']) await page.getByRole('checkbox', { name: `Select ${host}` }).check()
  await button('Drain').click()
  await dialog.getByText('a2 cannot be drained while it has a maintenance window').waitFor()
  assert.ok(await confirm('Drain').isDisabled())
  await cluster.mesos('admin', 'maintenance', 'cancel', 'a2')
})

test('a dialog accepts the same durations as the CLI', async () => {
  await visit('#/')
  const texts = ['4h', '90s', '5m', '5min', '1.5mins', '.5secs', '2.d', '250ms', '1weeks', '1.5m', '4 h', '4', 'h', '1.2.3s', '4H', '99999weeks']
  const acceptedByPage = await page.evaluate(async texts => {
    const { parseDuration } = await import(new URL('words.js', document.querySelector('script').src))
    const results = await Promise.allSettled(texts.map(async text => parseDuration(text)))
    return texts.filter((_, n) => results[n].status === 'fulfilled')
  }, texts)
  const acceptedByCli = []
  for (const text of texts) {
    const run = cluster.mesosWith({ stderr: 'ignore' }, 'agents', '--until=state:active', `--timeout=${text}`)
    // 2 is the exit code of a usage error.
    const isRefused = await run.then(() => false, error => error.message.endsWith('exits with 2'))
    if (!isRefused) acceptedByCli.push(text)
  }
  assert.deepEqual(acceptedByPage, acceptedByCli)
})

test('a drain is cancelled by Reactivate, and by its undo', async () => {
  // Only a1 has room for this instance, so the drain waits for it to move.
  await cluster.apply({ create: { service: '/stays', spec: sleeper(12) } })
  await until('it runs', async () => (await service('/stays')).running === 1)
  await visit(`#/agents/${(await agent('a1')).id}`)
  const drain = async () => {
    await button('Drain').click()
    await dialog.getByLabel('Maximum grace period').fill('4h')
    await dialog.getByLabel('To confirm').fill('a1')
    await confirm('Drain').click()
    await page.locator('.head').getByText('draining', { exact: true }).waitFor()
  }
  const active = page.locator('.head').getByText('active', { exact: true })
  await drain()
  await toast('a1 is draining.').getByRole('button', { name: 'Reactivate' }).click()
  await active.waitFor()
  await drain()
  await button('Reactivate').click()
  await confirm('Reactivate').click()
  await active.waitFor()
})

test("a role's dialog saves all of its settings or none", async () => {
  await cluster.mesos('admin', 'quota', 'set', 'eng', '--guarantee=cpus:2')
  await visit('#/roles')
  await page.getByRole('row', { name: /^eng/ }).getByRole('button', { name: 'Change…' }).click()
  await dialog.getByLabel('Limit').fill('cpus:8')
  await dialog.getByLabel('Weight').fill('0')
  await dialog.getByText('A weight is a number above 0').waitFor()
  assert.ok(await confirm('Change').isDisabled())

  await dialog.getByLabel('Weight').fill('2')
  await dialog.getByLabel('Priority').fill('5')
  await confirm('Change').click()
  await dialog.getByRole('alert').getByText('priorities need masters with').waitFor()
  const [quota] = await cluster.json('admin', 'quota')
  assert.deepEqual([quota.guaranteed, quota.limits, (await role('eng')).weight], [{ cpus: 2 }, {}, 1])
})

test('setting up a role with only a limit keeps its guarantee', async () => {
  await cluster.mesos('admin', 'quota', 'set', 'ops', '--guarantee=cpus:3')
  await visit('#/roles')
  await button('Set up a role').click()
  await dialog.getByLabel('Role name').fill('ops')
  await dialog.getByLabel('Limit').fill('cpus:8')
  await dialog.getByText('limit: none → cpus:8').waitFor()
  await dialog.getByText('guarantee: stays cpus:3').waitFor()
  await photograph(page, 'role-plan')
  await confirm('Set up a role').click()
  await until('it has the limit', async () => (await role('ops')).limits.cpus === 8)
  assert.deepEqual((await role('ops')).guaranteed, { cpus: 3 })
})

test('Promote does not promote a revision that was deployed after it was opened', async () => {
  const release = version => cluster.mesos('run', 'canary', '--update', '--no-wait', '--canaries=1', `--env=VERSION=${version}`)
  const awaitsPromotion = revision => until(`revision ${revision} awaits promotion`, async () => {
    const { outcome, history } = await cluster.get('/services/v1/stacks/canary')
    return outcome === 'awaiting_promotion' && history.at(-1).number === revision
  })
  await cluster.mesos('run', 'canary', '--cpus=0.1', '--min-healthy=0s', '--shutdown-delay=0s', '--', 'exec sleep 3000')
  await release(2)
  await awaitsPromotion(2)
  await visit('#/services/%2Fcanary')
  await button('Promote').click()
  await release(3)
  await awaitsPromotion(3)
  await page.getByRole('dialog', { name: 'Promote revision 2 of /canary?' }).getByRole('button', { name: 'Promote' }).click()
  await dialog.getByRole('alert').getByText(/revision 2/).waitFor()
  assert.equal((await service('/canary')).state, 'canary')
})

test('the Change dialog keeps the typed spec while others change the stack', async () => {
  await cluster.apply({ deploy: { stack: '/shop', services: { '/shop/web': sleeper(), '/shop/db': sleeper() } } })
  await visit('#/services/%2Fshop%2Fweb/revisions')
  await button('Change').click()
  const spec = JSON.parse(await dialog.getByLabel('Spec').inputValue())
  spec.template.process.env = { MODE: 'fast' }
  await dialog.getByLabel('Spec').fill(JSON.stringify(spec))
  await dialog.locator('.plan[aria-busy=false]').getByText('env.MODE').waitFor()

  await cluster.apply({ scale: { '/shop/db': 2 } })
  await page.getByText('scale: db 1 → 2').waitFor()
  assert.equal(await dialog.getByLabel('Spec').inputValue(), JSON.stringify(spec))

  await cluster.apply({ scale: { '/shop/web': 3 } })
  await confirm('Deploy').click()
  await dialog.getByRole('alert').getByText('Nothing was changed').waitFor()
  await dialog.getByText('Someone has changed /shop/web').waitFor()
  await photograph(page, 'outdated-change')
  assert.equal((await service('/shop/web')).instances, 3)

  const sent = page.waitForRequest(request => request.url().endsWith('/apply') && !request.postDataJSON().dry_run)
  await confirm('Deploy').click()
  assert.deepEqual((await sent).postDataJSON().if_revisions, { '/shop': 3 })
  await toast('Deploying /shop/web.').getByRole('button', { name: 'Close' }).click()
  await page.getByRole('rowheader', { name: '4' }).waitFor()
  await photograph(page, 'scaled-history')
})

test('a stack is restarted and stopped', async () => {
  await cluster.apply({ deploy: { stack: '/wiki', services: { '/wiki/web': sleeper(), '/wiki/db': sleeper() } } })
  await visit('#/stacks/%2Fwiki')
  await button('Restart').click()
  await dialog.getByText('/wiki/db', { exact: true }).waitFor()
  await confirm('Restart').click()
  await toast('/wiki is restarting.').waitFor()
  await button('Stop').click()
  await dialog.getByText('mesos stop /wiki').waitFor()
  await confirm('Stop').click()
  await until('both have stopped', async () => await page.getByRole('cell', { name: 'stopped' }).count() === 2)
})

test('the failed tasks of a sweep are retried while others run', async () => {
  const failsOnce = `test {} = 1 && exec sleep 3000; mkdir ${cluster.dir}/attempted && exit 1; true`
  await cluster.mesos('submit', '--name=sweep', '--detach', '--array=1-2', '--', failsOnce)
  await visit('#/jobs')
  await page.getByRole('link', { name: /\d sweep/ }).click()
  await page.getByRole('link', { name: 'Task 1: running' }).waitFor()
  await button('Retry').click()
  await confirm('Retry job').click()
  await page.getByRole('link', { name: 'Task 2: succeeded' }).waitFor()
  await page.getByRole('link', { name: 'Task 1: running' }).waitFor()
})
