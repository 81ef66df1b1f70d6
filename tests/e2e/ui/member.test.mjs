// The web UI of a machine from `mesos init`, as a member of a team sees it.

import assert from 'node:assert/strict'
import { mkdir, writeFile } from 'node:fs/promises'
import { after, before, test } from 'node:test'
import { Cluster, open, startBrowser, violationsOf } from './cluster.mjs'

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
  await cluster.mesos('login', '--account=alice', '--password-file=password')
  await cluster.mesos('run', 'web', '--cpus=0.1', `--image=${cluster.image}`, '--', 'sh', '-c', 'echo ready $((6 * 7)); exec sleep 3000')
  await mkdir(`${cluster.dir}/study`)
  await cluster.mesosWith({ directory: 'study' }, 'submit', '--name=fit', '--detach', '--ship=always', '--grid=n=5,6,7', '--', 'expr', '{n}', '*', '7')
})

after(async () => {
  await browser?.close()
  await cluster?.stop()
})

/** Opens each of `pages` as `account`, and waits for its text. */
async function visit(account, scheme, pages) {
  const page = await open(browser, cluster, '', { scheme, isAnonymous: true })
  await page.getByLabel('Account').fill(account)
  await page.getByLabel('Password').fill(PASSWORD)
  await page.getByRole('button', { name: 'Sign in' }).click()
  await page.getByText('live', { exact: true }).waitFor()
  page.complaints.length = 0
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
