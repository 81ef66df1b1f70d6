// The files of tasks. Their agents have them, and the master passes requests on.

const address = (agent, what, parameters) =>
  `/relay/files/${encodeURIComponent(agent)}/${what}?${Object.entries(parameters).map(([name, value]) => `${name}=${encodeURIComponent(value)}`).join('&')}`

/** Throws what the agent or the master says. */
async function ask(agent, what, parameters) {
  const answer = await fetch(address(agent, what, parameters))
  if (!answer.ok) throw new Error((await answer.text()).trim() || `${answer.status} ${answer.statusText}`)
  return answer.json()
}

export const download = (agent, path) => address(agent, 'download', { path })

/** The files in a directory, sorted by name. */
export const browse = (agent, path) => ask(agent, 'browse', { path })

/** The size of a file, and at most 64 KiB of it. */
export async function read(agent, path, offset, length) {
  const { read_file: { size, data = '' } } = await ask(agent, 'read', { path, offset, ...length !== undefined && { length } })
  return { size, data: Uint8Array.from(atob(data), byte => byte.charCodeAt(0)) }
}

export const nameOf = file => file.path.slice(file.path.lastIndexOf('/') + 1)

/** The directory of a task. Those of a group have their own, in that of their executor. */
export async function sandbox({ id, agent_id, executor_id, framework_id }) {
  const run = `/frameworks/${framework_id}/executors/${executor_id}/runs/latest`
  const has = async (path, name) => (await browse(agent_id, path)).some(file => nameOf(file) === name)
  return executor_id !== id && await has(run, 'tasks') && await has(`${run}/tasks`, id) ? `${run}/tasks/${id}` : run
}
