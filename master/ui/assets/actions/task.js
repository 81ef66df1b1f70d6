// Kills a task. Only a task's scheduler can kill it, so the button exists only for apps.

import { useDocument } from '../live.js'
import { html } from '../parts.js'
import { request, useCanDeploy } from '../services.js'
import { Change } from './change.js'

function KillInstance({ task: { id, name = id, app, framework_id } }) {
  // Compare IDs, because another framework may have the same name.
  if (useDocument('/services/v2/info')?.frameworkId !== framework_id) return
  const kill = ({ scale }) => request(`/tasks/delete?scale=${scale === true}`, 'POST', { ids: [id] }).then(() => `Killing ${name}.`)
  return html`<${Change} button="Kill" title="Kill this instance of ${app ?? name}?" confirmText=${name} run=${kill} fields=${[{ name: 'scale', label: 'Do not replace it', type: 'checkbox' }]}
    describe=${({ scale }) => scale ? 'The service will be scaled down by one instance.' : 'A new instance will replace it.'} />`
}

export function Kill({ task }) {
  if (!useCanDeploy()) return
  if (task.framework === 'marathon') return html`<${KillInstance} task=${task} />`
}
