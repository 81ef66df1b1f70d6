// Downloads the files that a job has shipped back to the masters. See docs/shipping.md.

import { toast } from '../actions/change.js'
import { ONCE, request, transientError, useLoad } from '../live.js'
import { html } from '../parts.js'

const HASH_BYTES = 32
const NAMES_MAX = 4096
/** An archive is assembled in memory. This is about 1 GB. */
const CHUNKS_MAX = 4000

async function call(job, operation) {
  const reply = await request('/jobs/queue/files', 'POST', { shipment: job.spec.shipment.id, operation })
  if (reply.failed) throw transientError('The masters cannot read the files now.')
  return reply
}

async function read(job, operation) {
  const { data } = await call(job, operation)
  if (data === undefined) throw new Error('The masters no longer have these files.')
  return Uint8Array.from(atob(data), byte => byte.charCodeAt(0))
}

/** The latest archive of each task, kind and node, by the task's index. */
async function listArchives(job) {
  const all = []
  for (let after = ''; after !== undefined;) {
    const { names = [] } = await call(job, { list_after: after })
    all.push(...names)
    after = names[NAMES_MAX - 1]
  }
  const archives = all.filter(name => /^(result|save)-/.test(name)).map(name => {
    const [kind, , ...numbers] = name.split('-')
    const [sequence, index, node, restarts] = numbers.map(Number)
    return { name, kind, sequence, index, node, restarts }
  }).sort((one, other) => one.restarts - other.restarts || one.sequence - other.sequence)
  return Map.groupBy(new Map(archives.map(it => [`${it.kind} ${it.index} ${it.node}`, it])).values(), it => it.index)
}

/** Lists the archives again when `version` changes. Only the submitter knows the ID of the shipment. */
export function useArchives(job, version) {
  const key = job?.spec.shipment?.id && `${job.id}`
  return useLoad(key, () => listArchives(job), { interval: ONCE, version }).reply ?? new Map()
}

/** The byte that precedes the tar data. */
const ARCHIVE_VERSION = 1

async function download(job, record, file) {
  const hashes = await read(job, { get_record: record })
  if (hashes.length > CHUNKS_MAX * HASH_BYTES) throw new Error(`These files are too large for the browser. Run: mesos cp ${job.id}`)
  const chunks = []
  for (let at = 0; at < hashes.length; at += HASH_BYTES) chunks.push(new Blob([await read(job, { get_chunk: [...hashes.subarray(at, at + HASH_BYTES)] })]))
  const archive = new Blob(chunks)
  const [version] = new Uint8Array(await archive.slice(0, 1).arrayBuffer())
  if (version < 1 || version > ARCHIVE_VERSION) throw new Error(`These files have format version ${version}, which this page cannot read. Run: mesos cp ${job.id}`)
  const href = URL.createObjectURL(archive.slice(1, archive.size, 'application/x-tar'))
  Object.assign(document.createElement('a'), { href, download: file }).click()
  URL.revokeObjectURL(href)
}

/** A button for each of a task's archives. */
export const Downloads = ({ job, archives = [] }) => archives.map(({ name, kind, index, node }) => {
  const what = `${kind === 'save' ? 'outputs' : 'files'}${node > 0 ? `-${node}` : ''}`
  const file = `${job.id}${job.spec.array ? `_${index}` : ''}-${what}.tar`
  return html`<button key=${name} class="plain icon i-download" aria-label="Download ${file}" onClick=${() => download(job, name, file).catch(({ message }) => toast(message))}>${what}</button>`
})
