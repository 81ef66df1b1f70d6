// Kills a task. Only a task's scheduler can kill it, so the button exists only for services.

import { request } from '../live.js'
import { html } from '../parts.js'
import { Change } from './change.js'
import { needsToDeploy } from './service.js'

export const Kill = ({ task: { id, name = id, service } }) => service && html`<${Change} button="Kill" title="Kill this instance of ${service}?" needs=${needsToDeploy(service)} confirmText=${name}
  run=${() => request(`/services/v1/kill/${encodeURIComponent(id)}`, 'POST').then(() => `Killing ${name}.`)} describe=${() => 'A new instance will replace it.'} />`
