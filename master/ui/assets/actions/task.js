// Kills a task. Only a task's scheduler can kill it, so the button exists only for services.

import { request, useCanDeploy } from '../api.js'
import { html } from '../parts.js'
import { Change } from './change.js'

export const Kill = ({ task: { id, name = id, service } }) => useCanDeploy() && service && html`<${Change} button="Kill" title="Kill this instance of ${service}?" confirmText=${name}
  run=${() => request(`/services/v1/kill/${encodeURIComponent(id)}`, 'POST').then(() => `Killing ${name}.`)} describe=${() => 'A new instance will replace it.'} />`
