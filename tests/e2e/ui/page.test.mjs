import assert from 'node:assert/strict'
import { mkdir } from 'node:fs/promises'
import { after, before, test } from 'node:test'
import { Cluster, open, startBrowser, until, violationsOf } from './cluster.mjs'

const shots = process.env.SHOTS

let browser, cluster, framework, agent

before(async () => {
  await mkdir(shots, { recursive: true })
  browser = await startBrowser()
  cluster = await Cluster.startOpen({ agents: 6 })
  const sleep = `sleep 3000.${process.pid}`
  const tasks = [['web', 'cpus:6;mem:9000'], ['web', 'cpus:4;mem:6000'], ['spark', 'cpus:12;mem:24000'], ['search', 'cpus:5;mem:12000'], ['ray', 'cpus:2;mem:2048']]
  for (const [name, resources] of tasks) cluster.task(name, sleep, `--resources=${resources}`)
  await Promise.all([cluster.task('backup', 'exit 1'), cluster.task('backup', 'exit 1'), cluster.task('import', 'exit 17')])
  await until('the tasks run', async () => (await cluster.get('/views/summary')).states.running === tasks.length)
  framework = (await cluster.get('/views/frameworks?filter=name:spark')).rows[0]
  agent = (await cluster.get('/views/agents?filter=host:a2')).rows[0]
})

after(async () => {
  await browser?.close()
  await cluster?.stop()
})

const pages = () => ({
  overview: ['', '2 problems'], map: ['#/map', 'Map'], agents: ['#/agents', 'Agents'], agent: [`#/agents/${agent.id}`, 'a2'],
  executors: [`#/agents/${agent.id}/executors`, 'a2'], reservations: [`#/agents/${agent.id}/reservations`, 'a2'], 'agent-flags': [`#/agents/${agent.id}/flags`, 'a2'],
  tasks: ['#/tasks', 'Tasks'], task: [`#/tasks/${framework.id}/spark`, 'spark'], frameworks: ['#/frameworks', 'Frameworks'],
  framework: [`#/frameworks/${framework.id}`, 'spark'], why: [`#/frameworks/${framework.id}/why`, 'spark'], roles: ['#/roles', 'Roles'],
  offers: ['#/offers', 'Offers'], maintenance: ['#/maintenance', 'Maintenance'], masters: ['#/masters', 'Masters'], events: ['#/events', 'Events'], flags: ['#/flags', 'Flags'],
  actors: ['#/actors', 'Actors'], 'no-stacks': ['#/stacks', 'Stacks'], 'no-jobs': ['#/jobs', 'Jobs'],
})

const heading = (page, name) => page.getByRole('heading', { level: 1, name, exact: true }).waitFor()

for (const scheme of ['light', 'dark']) {
  test(`every page is accessible in the ${scheme} theme, and no error is logged`, async () => {
    const page = await open(browser, cluster, '', { scheme })
    const findings = []
    for (const [name, [hash, title]] of Object.entries(pages())) {
      await page.evaluate(hash => { location.hash = hash }, hash || '#/')
      await heading(page, title)
      await page.waitForFunction(() => !document.querySelector('main table') || document.querySelector('main tbody tr:not(.space)'))
      await page.screenshot({ path: `${shots}/${name}-${scheme}.png` })
      const violations = await violationsOf(page)
      findings.push(...violations.map(({ id, nodes }) => `${name}: ${id}: ${nodes.map(node => node.html.slice(0, 120)).join(' | ')}`))
    }
    assert.deepEqual(findings, [])
    assert.deepEqual(page.complaints, [])
    await page.context().close()
  })
}

for (const scheme of ['light', 'dark']) {
  test(`the pages fit on a phone in the ${scheme} theme`, async () => {
    const page = await open(browser, cluster, '', { scheme, width: 380, height: 844 })
    for (const [name, [hash, title]] of Object.entries(pages())) {
      await page.evaluate(hash => { location.hash = hash }, hash || '#/')
      await heading(page, title)
      await page.waitForFunction(() => !document.querySelector('main table') || document.querySelector('main tbody tr:not(.space)'))
      await page.screenshot({ path: `${shots}/${name}-phone-${scheme}.png` })
      const width = await page.evaluate(() => document.documentElement.scrollWidth)
      assert.ok(width <= 380, `${name} is ${width} px wide`)
    }
    assert.deepEqual(page.complaints, [])
    await page.context().close()
  })
}

test('numbers match /state', async () => {
  const state = await cluster.get('/state')
  const page = await open(browser, cluster, '#/agents')
  const running = state.frameworks.flatMap(framework => framework.tasks)
  await page.getByRole('link', { name: `Agents ${state.slaves.length}` }).waitFor()
  await page.locator('summary', { hasText: 'Mesos' }).click()
  await page.getByRole('link', { name: `Tasks ${running.length}` }).waitFor()
  for (const slave of state.slaves) {
    const row = page.getByRole('row').filter({ has: page.getByRole('rowheader', { name: slave.hostname, exact: true }) })
    await row.getByText(`${slave.used_resources.cpus}/${slave.resources.cpus}`, { exact: true }).waitFor()
  }
  await page.context().close()
})

// To renew them: tests/e2e/ui/run target/debug/mesos shots && cp shots/pictures/* docs/pictures
test('screenshots for the README and the book', async () => {
  const shown = { agents: 'tbody tr:nth-child(6)', why: 'main table tbody tr' }
  for (const [name, drawn] of Object.entries(shown)) {
    const page = await open(browser, cluster, pages()[name][0], { scheme: 'light', width: 1280, height: 660 })
    await page.waitForSelector(drawn, { state: 'attached' })
    await page.screenshot({ path: `${shots}/pictures/${name}-light.png` })
    await page.context().close()
  }
})

test('pages are reachable by keyboard', async () => {
  const page = await open(browser, cluster)
  await page.locator('summary', { hasText: 'Mesos' }).waitFor()
  // The second key of a shortcut has a deadline.
  await page.evaluate(() => { const now = Date.now(); Date.now = () => now })
  for (const [key, title] of [['a', 'Agents'], ['t', 'Tasks'], ['f', 'Frameworks'], ['r', 'Roles'], ['s', 'Offers'], ['e', 'Events'], ['m', 'Map']]) {
    await page.keyboard.press('g')
    await page.keyboard.press(key)
    await heading(page, title)
  }
  await page.keyboard.press('g')
  await page.keyboard.press('t')
  await heading(page, 'Tasks')
  await page.getByRole('rowheader').first().waitFor()
  await page.keyboard.press('/')
  await page.keyboard.type('name:spark')
  await page.getByText('1 of 8').waitFor()
  await page.keyboard.press('Escape')
  await page.keyboard.press('j')
  await page.keyboard.press('Enter')
  await heading(page, 'spark')
  await page.keyboard.press('Escape')
  // Back at the row.
  await until('the row has the focus', () => page.evaluate(() => document.activeElement.closest('tr') && document.activeElement.innerText === 'spark'))
  await page.keyboard.press('l')
  await page.getByRole('log', { name: 'Log of spark' }).waitFor()
  await page.keyboard.press('g')
  await page.keyboard.press('f')
  await page.getByRole('rowheader').first().waitFor()
  await page.keyboard.press('j')
  await page.keyboard.press('w')
  await page.getByRole('heading', { name: 'Check a specific agent' }).waitFor()
  await page.keyboard.press('/')
  await page.keyboard.type('a3')
  await page.keyboard.press('Enter')
  await heading(page, 'a3')
  await page.keyboard.press('?')
  const settings = page.getByRole('dialog', { name: 'Keyboard shortcuts and settings' })
  await settings.getByLabel('Single-key shortcuts').uncheck()
  await settings.getByLabel('Paginate lists').check()
  await page.keyboard.press('Escape')
  await page.keyboard.press('?')
  await page.keyboard.press('g')
  await page.keyboard.press('t')
  await heading(page, 'a3')
  assert.ok(await settings.isHidden())
  assert.deepEqual(page.complaints, [])
  await page.context().close()
})

test("links to the Apache Mesos web UI keep working", async () => {
  const page = await open(browser, cluster)
  for (const [hash, title, at] of [
    [`#/slaves/${agent.id}`, 'a2', `#/agents/${agent.id}`],
    [`#/agents/${agent.id}/browse?path=/`, 'a2', `#/agents/${agent.id}`],
    [`#/agents/${agent.id}/frameworks/${framework.id}`, 'Tasks', '#/tasks?filter='],
    [`#/agents/${agent.id}/frameworks/${framework.id}/executors/spark`, 'Tasks', '#/tasks?filter='],
  ]) {
    await page.evaluate(hash => { location.hash = hash }, hash)
    await heading(page, title)
    assert.ok((await page.evaluate(() => location.hash)).startsWith(at), hash)
  }
  const { agent_id } = (await cluster.get('/views/tasks?filter=name:spark')).rows[0]
  const executors = `frameworks/${framework.id}/executors`
  const files = `#/tasks/${framework.id}/spark/files`
  for (const [hash, at, text] of [
    [`#/agents/${agent_id}/${executors}/spark/browse`, files, 'stdout'],
    [`#/slaves/${agent_id}/browse?path=${encodeURIComponent(`/var/lib/mesos/slaves/${agent_id}/${executors}/spark/runs/latest/logs`)}`, `${files}?path=logs`, 'logs'],
    [`#/agents/${agent_id}/${executors}/spark/tasks/spark/browse`, files, 'stdout'],
    [`#/agents/${agent_id}/${executors}/other/browse`, 'executor_id:%22%3Dother%22', 'Tasks'],
  ]) {
    await page.evaluate(hash => { location.hash = hash }, hash)
    await page.waitForFunction(at => location.hash.endsWith(at), at)
    await page.locator('main').getByText(text, { exact: true }).first().waitFor()
  }
  await page.context().close()
})

test('a failed task appears under problems without a reload, and names are escaped', async () => {
  const page = await open(browser, cluster)
  const name = '<img src=x onerror=console.error(1)>'
  await cluster.task(name, 'exit 4')
  // Outside `main`, a live region repeats each new problem for screen readers.
  await page.locator('main').getByText(`1 task of ${name} failed`).waitFor()
  await page.getByRole('link', { name: `Tasks: 1 task of ${name} failed` }).click()
  await heading(page, 'Tasks')
  assert.deepEqual(page.complaints, [])
  await page.context().close()
})

test('many tabs show the same state, and none is rejected below the limit', async () => {
  const all = await Promise.all(Array.from({ length: 10 }, () => open(browser, cluster, '#/tasks')))
  const done = cluster.task('everywhere', 'true')
  await Promise.all(all.map(page => page.getByRole('link', { name: 'everywhere' }).first().waitFor()))
  await done
  await Promise.all(all.map(page => page.context().close()))
})

test('the web UI follows the leader after a transfer and after a crash', async () => {
  const group = await Cluster.startOpen({ masters: 3, agents: 1, name: 'group' })
  try {
    await group.leader()
    // Every master redirects to the leader's web UI.
    const page = await open(browser, group, '#/agents')
    let leader
    await until('it shows the leader', async () => new URL(page.url()).host === (leader = await group.leader()))
    await page.getByRole('rowheader', { name: 'a1' }).waitFor()
    await page.evaluate(() => { location.hash = '#/flags' })
    await page.getByText('the same on all masters').waitFor()
    await page.evaluate(() => { location.hash = '#/masters' })
    const next = group.masters.find(master => master !== leader)
    await page.getByRole('row', { name: next }).getByRole('button', { name: 'Make leader…' }).click()
    await page.getByRole('dialog').getByRole('button', { name: 'Make leader' }).click()
    await until('the page is that of the new leader', () => new URL(page.url()).host === next)
    await page.getByRole('row', { name: next }).getByText('leader', { exact: true }).waitFor()
    await group.ask('signal', 'master', group.masters.indexOf(next), 'KILL')
    await until('the page is that of another master', () => new URL(page.url()).host !== next)
    await page.getByRole('row', { name: next }).getByText('standby').waitFor()
    await page.getByText('live', { exact: true }).waitFor()
    assert.equal(new URL(page.url()).hash, '#/masters')
    await page.context().close()
  } finally {
    await group.stop()
  }
})

test('the actors pages show how an offer and a task travel', async () => {
  const small = await Cluster.startOpen({ agents: 1 })
  try {
    const { id } = (await small.get('/views/agents')).rows[0]
    const journeys = {
      actors: [/allocator → master: .*Allocation/, /master → scheduler ↗: .*ResourceOffers/, /scheduler ↗ → master: .*Call/, /master → agent ↗: .*RunTask/],
      [`agents/${id}/actors`]: [/master ↗ → agent: .*RunTask/, /agent → containerizer/, /containerizer → agent: .*Report/, /agent → master ↗: .*StatusUpdate/],
    }
    for (const [n, [path, hops]] of Object.entries(journeys).entries()) {
      const page = await open(browser, small, `#/${path}`, { scheme: 'light', width: 1280, height: 900 })
      await page.getByRole('table', { name: 'Actors' }).waitFor()
      // A message can fall between two recordings, so tasks run until every hop was seen.
      await until('every hop is drawn', async () => {
        await small.task('hello', 'true')
        const arrows = await page.locator('.traffic .arrow title').allTextContents()
        return hops.every(hop => arrows.some(arrow => hop.test(arrow)))
      })
      await page.screenshot({ path: `${shots}/${n === 0 ? 'pictures/actors' : 'agent-actors'}-light.png` })
      const violations = await violationsOf(page)
      assert.deepEqual(violations.map(({ id }) => id), [])
      assert.deepEqual(page.complaints, [])
      await page.context().close()
    }
  } finally {
    await small.stop()
  }
})

test('a notice names the trusted networks, and only if there are any', async () => {
  const trusting = await Cluster.startOpen({ agents: 0, flags: ['--trusted_networks=192.0.2.0/24'] })
  try {
    const [page, other] = [await open(browser, trusting), await open(browser, cluster)]
    const notice = of => of.getByRole('note').filter({ hasText: '--trusted_networks' })
    assert.match(await notice(page).textContent(), /192\.0\.2\.0\/24.*mesos init/s)
    assert.equal(await notice(other).count(), 0)
    for (const opened of [page, other]) await opened.context().close()
  } finally {
    await trusting.stop()
  }
})
