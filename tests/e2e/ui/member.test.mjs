// The web UI of a machine from `mesos init`, as a member of a team sees it.

import assert from 'node:assert/strict'
import { mkdir, writeFile } from 'node:fs/promises'
import { after, before, test } from 'node:test'
import { Cluster, navigate, open, photograph, startBrowser, until, violationsOf } from './cluster.mjs'

const PASSWORD = 'correct horse battery staple'

let browser, cluster

before(async () => {
  await mkdir(process.env.SHOTS, { recursive: true })
  browser = await startBrowser()
  cluster = await Cluster.start()
  await writeFile(`${cluster.dir}/password`, PASSWORD)
  const admin = (...words) => cluster.mesosWith({ person: cluster.admin }, 'admin', ...words)
  await admin('teams', 'add', 'ops')
  for (const [team, account] of [['dev', 'alice'], ['ops', 'bob']]) await admin('accounts', 'add', account, `--team=${team}`, '--password-file=password')
  await admin('accounts', 'add', 'carol', '--team=dev', '--password-file=password')
  await admin('accounts', 'add', 'olga', '--admin', '--password-file=password')
  await admin('accounts', 'add', 'vera', '--team=ops', '--password-file=password')
  await admin('teams', 'set-member', 'dev', 'vera', '--level=viewer')
  await cluster.mesos('login', '--account=alice', '--password-file=password')
  await cluster.mesos('run', 'web', '--cpus=0.1', `--image=${cluster.image}`, '--', 'sh', '-c', 'echo ready $((6 * 7)); exec sleep 3000')
  await mkdir(`${cluster.dir}/study`)
  await cluster.mesosWith({ directory: 'study' }, 'submit', '--name=fit', '--detach', '--ship=always', '--grid=n=5,6,7', '--', 'expr', '{n}', '*', '7')
})

after(async () => {
  await browser?.close()
  await cluster?.stop()
})

async function signIn(account, scheme) {
  const page = await open(browser, cluster, '', { scheme, isAnonymous: true })
  await page.getByLabel('Account').fill(account)
  await page.getByLabel('Password').fill(PASSWORD)
  await page.getByRole('button', { name: 'Sign in' }).click()
  await page.getByText('live', { exact: true }).waitFor()
  page.complaints.length = 0
  return page
}

/** Opens each of `pages` as `account`, and waits for its text. */
async function visit(account, scheme, pages) {
  const page = await signIn(account, scheme)
  for (const [n, [hash, text]] of pages.entries()) {
    await page.evaluate(hash => { location.hash = hash }, hash)
    await page.locator('main').getByText(text).first().waitFor()
    await page.screenshot({ path: `${process.env.SHOTS}/${account}-${n}.png` })
    assert.deepEqual((await violationsOf(page)).map(it => `${hash}: ${it.id} ${it.nodes[0].html}`), [])
    assert.doesNotMatch(await page.locator('body').innerText(), /offer|framework|executor|marathon|\brole\b/i, hash)
  }
  return page
}

test("a member has six pages, with the team's stacks and jobs", async () => {
  const page = await visit('alice', 'light', [
    ['#/', '3 of 3 done'], ['#/stacks', cluster.image], ['#/stacks/%2Fdev%2Fweb', cluster.image], ['#/stacks/%2Fdev%2Fweb/logs', 'ready 42'], ['#/services/%2Fdev%2Fweb', '1 of 1'],
    ['#/jobs', '3 of 3 done'], ['#/jobs/1', /^files$/], ['#/jobs/1/logs', '49'], ['#/agents', 'localhost'],
  ])
  const links = await page.getByRole('navigation', { name: 'Pages' }).locator('a, summary').allInnerTexts()
  assert.deepEqual(links.map(it => it.split(/\s/)[0]), ['Overview', 'Stacks', 'Jobs', 'Agents', 'Events', 'Docs'])
  assert.deepEqual(page.complaints, [])
})

test('a member of another team sees none of them', async () => {
  await visit('bob', 'dark', [
    ['#/', 'You have no jobs.'], ['#/stacks', 'There are no stacks.'], ['#/stacks/%2Fdev%2Fweb/logs', 'No such stack.'], ['#/services/%2Fdev%2Fweb', 'No such service.'],
    ['#/jobs', 'There are no jobs.'], ['#/jobs/1', 'No such job.'],
  ])
})

/** Opens `hash`, and returns the names of its action buttons once `text` is shown and the master has answered every check. */
async function actionsAt(page, hash, text) {
  const pending = new Set()
  const isCheck = request => /\/authorized|\/jobs\/queue\/control/.test(request.url())
  page.on('request', request => isCheck(request) && pending.add(request))
  page.on('requestfinished', request => pending.delete(request))
  await navigate(page, hash)
  await page.locator('main').getByText(text).first().waitFor()
  await until('every check is answered', async () => {
    await page.evaluate(() => new Promise(done => requestAnimationFrame(() => requestAnimationFrame(done))))
    return pending.size === 0
  })
  return page.locator('main').getByRole('button', { name: /…$/ }).allInnerTexts()
}

test('a member of one team has no buttons for a team that it only views, and is told why a tab is closed', async () => {
  await cluster.mesos('scale', 'web', '2')
  const page = await signIn('vera', 'light')
  await navigate(page, '#/stacks')
  await page.getByRole('button', { name: 'Run a service…' }).waitFor()
  assert.deepEqual(await actionsAt(page, '#/stacks/%2Fdev%2Fweb/revisions', 'current'), [])
  assert.deepEqual(await actionsAt(page, '#/services/%2Fdev%2Fweb', '2 of 2'), [])
  await page.getByRole('link', { name: /^web-/ }).first().click()
  await page.getByRole('link', { name: 'Files', exact: true }).waitFor()
  assert.equal(await page.getByRole('link', { name: 'Shell' }).count(), 0)
  assert.deepEqual(await actionsAt(page, new URL(page.url()).hash, 'ready 42'), [])
  assert.deepEqual(page.complaints, [])

  await navigate(page, '#/services/%2Fdev%2Fweb/spec')
  await page.getByText('The spec cannot be shown.').waitFor()
  await photograph(page, 'closed-spec')
  await navigate(page, '#/stacks/%2Fdev%2Fweb/source')
  await page.getByText('The source cannot be shown.').waitFor()
  await page.context().close()
})

test("a member has the buttons of the team's services, but not of a colleague's job", async () => {
  await cluster.mesosWith({ directory: 'study' }, 'submit', '--name=waits', '--ship=always', '--detach', '--cpus=0.1', '--', 'sleep', '3000')
  const colleague = await signIn('carol', 'light')
  assert.deepEqual(await actionsAt(colleague, '#/jobs/2', 'Submitted'), [])
  await navigate(colleague, '#/services/%2Fdev%2Fweb')
  await colleague.getByRole('button', { name: 'Change…' }).waitFor()
  await colleague.getByRole('link', { name: /^web-/ }).first().click()
  await colleague.getByRole('link', { name: 'Shell' }).waitFor()
  await colleague.getByRole('button', { name: 'Kill…' }).waitFor()
  await colleague.context().close()

  const owner = await signIn('alice', 'light')
  await navigate(owner, '#/jobs/2')
  await owner.getByRole('button', { name: 'Stop…' }).click()
  await owner.getByRole('button', { name: 'Stop job' }).click()
  await owner.locator('.head').getByText('cancelled', { exact: true }).waitFor()
  await owner.context().close()
})

test("an agent that runs only other teams' tasks is not shown as unused", async () => {
  const page = await signIn('bob', 'light')
  await navigate(page, '#/agents')
  await page.getByRole('columnheader', { name: 'Your tasks' }).waitFor()
  await page.getByRole('link', { name: 'localhost' }).click()
  await page.getByText('used by tasks that you may not view').waitFor()
  await photograph(page, 'foreign-tasks')
  await navigate(page, `${new URL(page.url()).hash}/executors`)
  await page.getByText('You are not authorized to open it.').waitFor()
  await page.context().close()
})

/** Returns the pairs of texts in the diagram of which one has a character within the other. */
function overlappingLabels() {
  const texts = [...document.querySelectorAll('.traffic text')]
  const covers = (text, other) => Array.from({ length: other.getNumberOfChars() }, (_, n) => other.getExtentOfChar(n)).some(char => {
    const center = new DOMPoint(char.x + char.width / 2, char.y + char.height / 2)
    const { x, y } = center.matrixTransform(other.getCTM()).matrixTransform(text.getCTM().inverse())
    const box = text.getBBox()
    return x > box.x && x < box.x + box.width && y > box.y && y < box.y + box.height
  })
  return texts.flatMap(text => texts.filter(other => other !== text && covers(text, other)).map(other => `${text.textContent} | ${other.textContent}`))
}

test("the labels of the actors' diagram do not overlap on a cluster with services and jobs", async () => {
  const page = await signIn('olga', 'light')
  await navigate(page, '#/actors')
  await page.getByRole('table', { name: 'Actors' }).waitFor()
  await until('the diagram is crowded', async () => {
    await cluster.mesosWith({ directory: 'study', stderr: 'ignore' }, 'submit', '--cpus=0.1', '--ship=always', '--', 'true')
    return await page.locator('.traffic .arrow path').count() >= 16
  })
  await page.getByRole('button', { name: 'Pause' }).click()
  await photograph(page, 'crowded-actors')
  assert.deepEqual(await page.evaluate(overlappingLabels), [])
  assert.ok(await page.locator('.traffic .arrow text').count() >= 8)
  await page.context().close()
})
