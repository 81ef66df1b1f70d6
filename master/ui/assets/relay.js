// Access to sandbox files. The master proxies these requests to the agent.

import { request } from './live.js'

const address = (agent, what, parameters) =>
  `/relay/files/${encodeURIComponent(agent)}/${what}?${Object.entries(parameters).map(([name, value]) => `${name}=${encodeURIComponent(value)}`).join('&')}`

export const download = (agent, path) => address(agent, 'download', { path })

/** The files in a directory, sorted by name. */
export const browse = (agent, path) => request(address(agent, 'browse', { path }))

/** Returns a file's size and up to 64 KiB of its content. */
export async function read(agent, path, offset, length) {
  const { read_file: { size, data = '' } } = await request(address(agent, 'read', { path, offset, ...length !== undefined && { length } }))
  return { size, data: Uint8Array.from(atob(data), byte => byte.charCodeAt(0)) }
}

export const nameOf = file => file.path.slice(file.path.lastIndexOf('/') + 1)

/** The path of a task's sandbox. In a task group, each task has its own directory inside the executor's sandbox. */
export async function sandbox({ id, agent_id, executor_id, framework_id }) {
  const run = `/frameworks/${framework_id}/executors/${executor_id}/runs/latest`
  const has = async (path, name) => (await browse(agent_id, path)).some(file => nameOf(file) === name)
  return executor_id !== id && await has(run, 'tasks') && await has(`${run}/tasks`, id) ? `${run}/tasks/${id}` : run
}
