// A task's tabs: log, files, shell and terminal.

import { ONCE, useLoad } from '../live.js'
import { browse, nameOf, sandbox } from '../relay.js'
import { Empty, Tabs, address, html, replaceAddress, useAddress, useKey } from '../parts.js'
import { clock } from '../words.js'
import { useIsAuthorized, usePermissions } from '../actions/change.js'
import { Files } from './files.js'
import { Log } from './log.js'
import { MAY_READ, MAY_RUN } from './permissions.js'
import { Terminal } from './terminal.js'

const STREAMS = ['stdout', 'stderr']
const POLL_INTERVAL = 1000

export const runs = state => ['running', 'killing', 'starting'].includes(state)
const isTerminal = state => !runs(state) && !['staging', 'disconnected', 'unreachable'].includes(state)

/** A task's sandbox path and output files, with the most recently modified file last. */
export async function outputOf(row) {
  const root = await sandbox(row)
  const files = (await browse(row.agent_id, root)).filter(file => STREAMS.includes(nameOf(file)))
  files.sort((one, other) => one.mtime - other.mtime || (nameOf(one) < nameOf(other) ? 1 : -1))
  return { root, files: files.map(file => ({ agent: row.agent_id, name: nameOf(file), path: file.path })) }
}

/** Polls until the task has output files or has terminated. */
function useSandbox(row) {
  const key = row.state !== 'staging' && `${row.agent_id} ${row.framework_id} ${row.id}`
  const hasEnded = isTerminal(row.state)
  const interval = found => hasEnded || found?.files.length > 0 ? ONCE : POLL_INTERVAL
  return useLoad(key, () => outputOf(row), { interval, version: hasEnded, showsError: true })
}

export const commands = { log: 'logs -f', files: 'files', shell: 'exec', terminal: 'attach' }

/** `user` is the task's Unix user, once it is known. `hasTerminal`: the task was launched with a TTY. */
export function Inside({ row, tab, user, hasTerminal }) {
  const may = usePermissions()
  const { reply: found, error } = useSandbox(row)
  const line = useAddress().parameters.get('at') ?? undefined
  const at = `tasks/${row.framework_id}/${encodeURIComponent(row.id)}`
  const mayRun = useIsAuthorized(user === undefined ? undefined : MAY_RUN.map(action => ({ action, object: user, role: row.role })))
  const canRun = runs(row.state) && mayRun
  const tabs = { log: may(MAY_READ) && 'Log', files: may(MAY_READ) && 'Files', shell: canRun && 'Shell', terminal: canRun && hasTerminal && 'Terminal' }
  const shown = Object.entries(tabs).filter(([, name]) => name)
  const go = tab => tabs[tab] && location.replace(address(`${at}/${tab}`))
  useKey('l', () => go('log'))
  useKey('f', () => go('files'))
  useKey('s', () => go('shell'))
  if (mayRun === undefined) return
  if (shown.length === 0) return html`<${Empty} title="The log and the files cannot be shown.">You are not authorized to read sandboxes.<//>`
  const asks = what => size => ({ [what]: { framework_id: row.framework_id, task_id: row.id, ...what === 'run' && { command: ['/bin/sh'], terminal: size } } })
  const end = isTerminal(row.state) && `${row.state}${row.reason ? `, ${row.reason}` : ''}, ${clock(row.since, true)}`
  return html`<section class="fill inside">
    <${Tabs} label="Task tabs" at=${tabs[tab]} of=${shown.map(([tab, name]) => [name, address(`${at}/${tab}`)])} />
    ${!tabs[tab] ? html`<${Empty} title=${runs(row.state) ? `The ${tab} is not available.` : 'The task is not running.'}>${runs(row.state) ? 'The task has none, or you are not authorized to open it.' : `Its ${tab} is not available.`}<//>`
      : tab === 'shell' ? html`<${Terminal} key="shell" agent=${row.agent_id} ask=${asks('run')} label="Shell in ${row.name ?? row.id}" what="the shell" />`
      : tab === 'terminal' ? html`<${Terminal} key="terminal" agent=${row.agent_id} ask=${asks('attach')} label="Terminal of ${row.name ?? row.id}" what="the task" />`
      : row.state === 'staging' ? html`<${Empty} title="The task has not started yet.">The agent is preparing the container.<//>`
      : !found ? error && html`<${Empty} title="The sandbox cannot be read.">${error.message}<//>`
      : tab === 'files' ? html`<${Files} agent=${row.agent_id} root=${found.root} at=${`${at}/files`} />`
      : found.files.length === 0 ? html`<${Empty} title="There is no output." />`
      : html`<${Log} files=${found.files} end=${end} label="Log of ${row.name ?? row.id}" current=${line} mark=${line => replaceAddress(address(`${at}/log`, { at: line }))} />`}
  </section>`
}
