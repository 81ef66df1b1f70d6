// Task logs, files and shells, and cluster actions. The browser connects only to the master.

import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { mkdir, readFile, writeFile } from 'node:fs/promises'
import { after, before, test } from 'node:test'
import { Cluster, open, startBrowser, until, violationsOf } from './cluster.mjs'

const shots = process.env.SHOTS

let browser, cluster

const task = async name => {
  let row
  await until(`${name} runs`, async () => (row = (await cluster.get(`/views/tasks?filter=id:${name}`)).rows.find(row => row.id === name && row.state === 'running')))
  return row
}
const at = (row, tab) => `#/tasks/${row.framework_id}/${row.id}/${tab}`
const processes = words => { try { return execFileSync('pgrep', ['-f', words], { encoding: 'utf8' }).trim() } catch { return '' } }

before(async () => {
  await mkdir(shots, { recursive: true })
  browser = await startBrowser()
  cluster = await Cluster.startOpen({ agents: 3 })
  cluster.task('talks', `printf '<b>not bold</b>\\n\\033[33mwarning\\033[0m: \\377 low\\n'; n=0; while :; do n=$((n+1)); echo "line $n"; [ $((n % 10)) = 0 ] && echo "trouble $n" >&2; sleep 0.05; done`)
  cluster.task('floods', `seq 1 400000; mkdir -p data/deep; echo in a file > data/deep/notes.txt; exec sleep 3001.${process.pid}`)
})

after(async () => {
  await browser?.close()
  await cluster?.stop()
})

test('a log can be followed and searched, and resumes at the last read position', async () => {
  const page = await open(browser, cluster, at(await task('talks'), 'log'))
  const log = page.getByRole('log', { name: 'Log of talks' })
  await log.getByText('<b>not bold</b>', { exact: true }).waitFor()
  await log.locator('.warn', { hasText: 'warning' }).waitFor()
  const last = async () => Number((await log.innerText()).match(/line (\d+)/g).at(-1).slice(5))
  const seen = await last()
  await until('more lines', async () => await last() > seen + 30)
  await page.getByLabel('Find in the log').fill('TROUBLE 10')
  await log.locator('mark', { hasText: 'trouble 10' }).first().waitFor()
  await page.getByLabel('Find in the log').fill('')
  await page.getByRole('button', { name: 'stderr' }).click()
  // The lines of both files have `trouble 10`, too, and stay until the next frame.
  await until('only the lines of stderr', async () => {
    const text = await log.innerText()
    return /^trouble 10$/m.test(text) && !/line/.test(text)
  })
  await page.getByRole('button', { name: 'Both' }).click()
  await until('enough to scroll', () => log.evaluate(box => box.scrollHeight > 2 * box.clientHeight))
  await log.evaluate(box => { box.scrollTop = -box.scrollHeight })
  await page.getByRole('button', { name: /new lines?$/ }).click()
  await page.getByText('following', { exact: true }).waitFor()
  assert.deepEqual(page.complaints, [])
  await page.context().close()
})

test('a log line has a permalink, and a truncated file is reloaded', async () => {
  cluster.task('cuts', 'seq 1 3000; sleep 1; while [ ! -e cut ]; do sleep 0.05; done; : > stdout; echo anew; exec sleep 3003')
  const row = await task('cuts')
  const page = await open(browser, cluster, at(row, 'log'))
  const log = page.getByRole('log', { name: 'Log of cuts' })
  await log.getByText('2990', { exact: true }).click()
  await until('the address has the line', () => /[?&]at=stdout:\d+$/.test(page.url()))
  const linked = await open(browser, cluster, new URL(page.url()).hash)
  await linked.locator('.lines [aria-current=true]', { hasText: '2990' }).waitFor()
  await linked.context().close()
  const sandbox = execFileSync('sh', ['-c', `find ${cluster.dir} -path '*/${row.id}/runs/*' -name stdout`], { encoding: 'utf8' }).trim().split('\n')[0]
  await writeFile(sandbox.replace(/stdout$/, 'cut'), '')
  await log.getByText(/was truncated/).waitFor()
  await log.getByText('anew', { exact: true }).waitFor()
  assert.deepEqual(page.complaints, [])
  await page.context().close()
})

test('a long log renders a bounded number of lines, and its start is reachable', async () => {
  const page = await open(browser, cluster, at(await task('floods'), 'log'))
  const log = page.getByRole('log', { name: 'Log of floods' })
  await log.getByText('400000', { exact: true }).waitFor()
  // A click during a read is ignored.
  const showEarlier = () => log.getByRole('button', { name: 'Show earlier lines' }).evaluate(button => button.click())
  await until('earlier lines', async () => { await showEarlier(); return log.evaluate(box => box.querySelectorAll('li').length > 15_000) })
  for (let n = 0; n < 5; n++) await showEarlier()
  assert.ok(await log.evaluate(box => box.querySelectorAll('li').length <= 20_100))
  await page.context().close()
})

test('the logs of several tasks are merged', async () => {
  const page = await open(browser, cluster, '#/tasks?filter=state:running')
  await page.getByRole('link', { name: 'Combined log' }).click()
  const log = page.getByRole('log')
  await log.getByText(/^talks line \d+/).first().waitFor()
  await log.getByText('floods 400000', { exact: true }).waitFor()
  await page.screenshot({ path: `${shots}/merged-dark.png` })
  assert.deepEqual(page.complaints, [])
  await page.context().close()
})

test('files are listed, shown and downloaded', async () => {
  const page = await open(browser, cluster, at(await task('floods'), 'files'))
  await page.getByRole('link', { name: 'data/' }).click()
  await page.getByRole('link', { name: 'deep/' }).click()
  await page.getByRole('link', { name: 'notes.txt', exact: true }).click()
  await page.getByRole('log').getByText('in a file', { exact: true }).waitFor()
  const [download] = await Promise.all([page.waitForEvent('download'), page.getByRole('link', { name: 'Download notes.txt' }).click()])
  assert.equal(await readFile(await download.path(), 'utf8'), 'in a file\n')
  await page.getByRole('link', { name: 'sandbox' }).click()
  await page.getByRole('link', { name: 'stdout', exact: true }).waitFor()
  assert.deepEqual(page.complaints, [])
  await page.context().close()
})

test('a shell runs in a task, and exits when its page closes', async () => {
  const page = await open(browser, cluster, at(await task('floods'), 'shell'))
  const screen = page.locator('.xterm-rows')
  await screen.getByText(/[#$]/).first().waitFor()
  await page.keyboard.type('tty; echo $((6 * 7)); stty size\n')
  await screen.getByText('/dev/pts/').waitFor()
  await screen.getByText('42', { exact: true }).waitFor()
  await page.keyboard.type('yes | head -c 30000000 | tail -n 1; echo through\n')
  await screen.getByText('through', { exact: true }).waitFor()
  await page.keyboard.type('sleep 4002\n')
  await until('it sleeps', () => processes('^sleep 4002'))
  await page.keyboard.press('Control+c')
  await page.setViewportSize({ width: 1000, height: 700 })
  await page.keyboard.type('until [ $(stty size | cut -d" " -f2) -lt 130 ]; do sleep 0.1; done; echo narrow\n')
  await screen.getByText('narrow', { exact: true }).waitFor()
  const sleep = `sleep 4001.${process.pid}`
  await page.keyboard.type(`${sleep}\n`)
  await until('it runs', () => processes(`^${sleep}`))
  await page.screenshot({ path: `${shots}/shell-dark.png` })
  assert.deepEqual(page.complaints, [])
  await page.context().close()
  await until('it has ended', () => !processes(`^${sleep}`))
})

test('cross-origin pages cannot run commands', async () => {
  const { agent_id } = await task('floods')
  const ask = origin => fetch(`http://${cluster.masters[0]}/relay/exec/${agent_id}`, { headers: origin && { Origin: origin } })
  assert.equal((await ask('http://evil.example')).status, 403)
  assert.equal((await ask()).status, 426)
})

const dialog = (page, name) => page.getByRole('dialog', { name })
const toast = (page, text) => page.locator('.toast', { hasText: text }).waitFor()

test('an agent is drained after typing its name, and reactivated', async () => {
  const { agent_id, agent } = await task('floods')
  const page = await open(browser, cluster, `#/agents/${agent_id}`)
  // Keeps the toast open, however long the drain takes.
  await page.evaluate(() => { const later = setTimeout; window.setTimeout = (f, ms, ...rest) => ms === 10_000 ? 0 : later(f, ms, ...rest) })
  await page.getByRole('button', { name: 'Drain…' }).click()
  const asks = dialog(page, `Drain ${agent}?`)
  await asks.getByText('will be killed').waitFor()
  await asks.getByText(`mesos agents drain ${agent}`).waitFor()
  await page.screenshot({ path: `${shots}/drain-dark.png` })
  const drain = asks.getByRole('button', { name: 'Drain' })
  assert.ok(await drain.isDisabled())
  await asks.getByLabel('Maximum grace period').fill('soon')
  await asks.getByLabel('To confirm').fill(agent)
  await drain.click()
  await asks.getByRole('alert').getByText("'soon' is not a duration").waitFor()
  await asks.getByLabel('Maximum grace period').fill('1s')
  await drain.click()
  await toast(page, `${agent} is draining.`)
  await until('it is drained', async () => (await cluster.get(`/views/agents?filter=id:${agent_id}`)).rows[0].state === 'drained')
  await page.locator('.toast').getByRole('button', { name: 'Reactivate' }).click()
  await toast(page, `${agent} is reactivated.`)
  await page.locator('.head').getByText('active', { exact: true }).waitFor()
  assert.deepEqual(page.complaints, [])
  await page.context().close()
})

test('several agents are deactivated and reactivated together', async () => {
  const page = await open(browser, cluster, '#/agents')
  for (const name of ['a1', 'a2']) await page.getByRole('checkbox', { name: `Select ${name}` }).check()
  await page.getByRole('button', { name: 'Deactivate…' }).click()
  await dialog(page, 'Deactivate 2 agents?').getByText('a1, a2').waitFor()
  await page.screenshot({ path: `${shots}/picked-dark.png` })
  await dialog(page, 'Deactivate 2 agents?').getByRole('button', { name: 'Deactivate' }).click()
  await toast(page, '2 agents are deactivated.')
  await until('both are', async () => await page.getByText('deactivated', { exact: true }).count() === 2)
  for (const name of ['a1', 'a2']) await page.getByRole('checkbox', { name: `Select ${name}` }).check()
  await page.getByRole('button', { name: 'Reactivate…' }).click()
  await dialog(page, 'Reactivate 2 agents?').getByRole('button', { name: 'Reactivate' }).click()
  await toast(page, '2 agents are reactivated.')
  assert.deepEqual(page.complaints, [])
  await page.context().close()
})

test('reservations, volumes, quotas, weights and maintenance are changed, and errors from the master are shown verbatim', async () => {
  const agent = (await cluster.get('/views/agents?filter=host:a1')).rows[0]
  const page = await open(browser, cluster, `#/agents/${agent.id}/reservations`, { scheme: 'light' })
  const fill = async (name, values, button) => {
    for (const [label, value] of Object.entries(values)) await dialog(page, name).getByLabel(label).fill(value)
    await dialog(page, name).getByRole('button', { name: button }).click()
  }
  await page.getByRole('button', { name: 'Reserve…' }).click()
  await fill('Reserve resources on a1', { 'Role': 'eng', Resources: 'cpus:9999' }, 'Reserve')
  await dialog(page, 'Reserve resources on a1').getByRole('alert').getByText(/cpus/).waitFor()
  page.complaints.length = 0
  await fill('Reserve resources on a1', { Resources: 'cpus:2;disk:5000' }, 'Reserve')
  await toast(page, 'reserved for eng')
  await page.getByRole('button', { name: 'Create volume…' }).click()
  await fill('Create a volume on a1', { Name: 'data1', 'Size, MB': '1000' }, 'Create volume')
  await page.getByRole('rowheader', { name: 'data1' }).waitFor()
  await page.getByRole('button', { name: 'Resize…' }).click()
  await fill('Resize volume data1', { 'Size, MB': '1500' }, 'Resize')
  await page.getByRole('cell', { name: '1,500' }).waitFor()
  await page.screenshot({ path: `${shots}/reserved-light.png` })
  await page.getByRole('button', { name: 'Destroy…' }).click()
  await fill('Destroy volume data1?', { 'To confirm': 'data1' }, 'Destroy')
  await toast(page, 'data1 destroyed')
  await page.getByRole('button', { name: 'Unreserve…' }).click()
  await fill('Unreserve resources of eng?', {}, 'Unreserve')
  await toast(page, 'on a1 unreserved')

  await page.evaluate(() => { location.hash = '#/roles' })
  await page.getByRole('button', { name: 'Set up a role…' }).click()
  await fill('Role weight and quota', { 'Role name': 'web', Priority: '7', Weight: '3', Guaranteed: 'cpus:4', Limit: 'cpus:8' }, 'Set up a role')
  const web = page.getByRole('row', { name: /web.*7.*3.*cpus:4.*cpus:8/ })
  await web.getByRole('button', { name: 'Change…' }).click()
  await dialog(page, 'Role web').getByText('No framework has this role now.').waitFor()
  await dialog(page, 'Role web').getByLabel('Guaranteed').fill('cpus:4000')
  await dialog(page, 'Role web').getByText(/4,000 cpus would be guaranteed in total, but the agents have/).waitFor()
  await page.screenshot({ path: `${shots}/role-light.png` })
  await dialog(page, 'Role web').getByRole('button', { name: 'Cancel' }).click()

  await page.evaluate(() => { location.hash = '#/maintenance' })
  await page.getByRole('button', { name: 'Schedule…' }).click()
  await fill('Schedule maintenance', { Hosts: 'a1' }, 'Schedule')
  await page.getByRole('row', { name: /a1/ }).getByRole('button', { name: 'Start…' }).waitFor()
  await page.screenshot({ path: `${shots}/calendar-light.png` })
  await page.getByRole('row', { name: /a1/ }).getByRole('button', { name: 'Cancel…' }).click()
  await fill('Cancel maintenance of a1?', {}, 'Cancel maintenance')
  await toast(page, 'Maintenance of a1 cancelled')
  assert.deepEqual(page.complaints, [])
  await page.context().close()
})

test('a framework is torn down, and the log shows the terminal state of its task', async () => {
  cluster.task('ends', `echo hello; exec sleep 3005.${process.pid}`)
  const row = await task('ends')
  const page = await open(browser, cluster, at(row, 'log'))
  await page.getByRole('button', { name: 'Tear down framework…' }).click()
  const asks = dialog(page, `Tear down ${row.framework}?`)
  await asks.getByLabel('To confirm').fill(row.framework)
  await asks.getByRole('button', { name: 'Tear down framework' }).click()
  await toast(page, 'were torn down')
  await page.getByRole('log').getByText(/— killed.* —/).waitFor()
  await page.getByText('complete', { exact: true }).waitFor()
  await page.context().close()
})

test('task pages are accessible in both themes, and fit on a phone', async () => {
  cluster.task('again', `echo hello; echo oops >&2; exec sleep 3002.${process.pid}`)
  const row = await task('again')
  const findings = []
  for (const [scheme, width] of [['light', 1400], ['dark', 1400], ['light', 390], ['dark', 390]]) {
    const page = await open(browser, cluster, at(row, 'log'), { scheme, width })
    const looks = { log: () => page.getByRole('log').getByText('oops'), files: () => page.getByRole('link', { name: 'stdout', exact: true }), shell: () => page.locator('.xterm-rows').getByText(/[#$]/).first() }
    for (const [tab, shown] of Object.entries(looks)) {
      await page.evaluate(hash => { location.hash = hash }, at(row, tab))
      await shown().waitFor()
      await page.screenshot({ path: `${shots}/task-${tab}-${scheme}-${width}.png` })
      assert.ok(await page.evaluate(() => document.documentElement.scrollWidth) <= width, `${tab} at ${width}`)
      const violations = await violationsOf(page, { exclude: ['.xterm'] })
      findings.push(...violations.map(({ id, nodes }) => `${tab}: ${id}: ${nodes.map(node => node.html.slice(0, 120)).join(' | ')}`))
    }
    await page.evaluate(hash => { location.hash = hash }, `#/agents/${row.agent_id}`)
    await page.getByRole('button', { name: 'Drain…' }).click()
    await page.getByRole('dialog').getByText('will be killed').waitFor()
    await page.screenshot({ path: `${shots}/drain-${scheme}-${width}.png` })
    await page.context().close()
  }
  assert.deepEqual(findings, [])
})

test('unauthorized actions have no button', async () => {
  const nobody = objects => [{ principals: { type: 'ANY' }, [objects]: { type: 'NONE' } }]
  const acls = { drain_agents: nobody('agents'), access_sandboxes: nobody('users'), launch_nested_container_sessions_as_user: nobody('users') }
  const closed = await Cluster.startOpen({ agents: 1, flags: [`--acls=${JSON.stringify(acls)}`] })
  try {
    const agent = (await closed.get('/views/agents')).rows[0]
    const page = await open(browser, closed, `#/agents/${agent.id}`)
    await page.getByRole('button', { name: 'Deactivate…' }).waitFor()
    assert.equal(await page.getByRole('button', { name: 'Drain…' }).count(), 0)
    const refused = async path => (await fetch(`http://${closed.masters[0]}/relay/${path}`)).status
    assert.equal(await refused(`files/${agent.id}/browse?path=/frameworks/f/executors/e/runs/latest`), 403)
    assert.equal(await refused(`exec/${agent.id}`), 403)
    await page.context().close()
  } finally {
    await closed.stop()
  }
})
