// Deployments in progress.

import { Age, Empty, Page, html } from '../parts.js'
import { DeploymentActions } from '../actions/app.js'
import { at, useService } from '../services.js'
import { number, plural } from '../words.js'
import { openApp } from './apps.js'

const verbs = { Start: 'starting', Stop: 'stopping', Scale: 'scaling', Restart: 'replacing' }

const SHOWN = 5

/** The actions of the current step, such as `replacing /web`. */
const Now = ({ actions }) => html`<span>${actions.slice(0, SHOWN).map(({ action, app }, n) => html`${n > 0 && ', '}${verbs[action.replace('Application', '')] ?? action} <a class="within" href=${openApp({ id: app })}>${app}</a>`)}
  ${actions.length > SHOWN && ` and ${number(actions.length - SHOWN)} more`}</span>`

export default function Deployments() {
  const { reply: all, error } = useService('/deployments')
  return html`<${Page} title="Deployments" note=${all && number(all.length)} command="mesos ps">
    ${error && html`<${Empty} title=${error.status === 404 ? 'Deployments are not available.' : 'The service scheduler is not responding.'}>${error.message}<//>`}
    ${all?.length === 0 && html`<${Empty} title="No deployments in progress.">Each change to an app is listed here until it completes: <a class="within" href="#/apps">all apps</a><//>`}
    ${all?.length > 0 && html`<div class="scroll"><table>
      <thead><tr><th scope="col">Action</th><th scope="col" class="n wide">Step</th><th scope="col" class="n wide">Apps</th><th scope="col" class="n wide">Duration</th><td></td></tr></thead>
      <tbody>${all.map(deployment => html`<tr key=${deployment.id}>
        <th scope="row" class="says wraps"><${Now} actions=${deployment.currentActions} /></th>
        <td class="n wide">${number(deployment.currentStep)} of ${number(deployment.totalSteps)}</td>
        <td class="n wide" title=${deployment.affectedApps.join(', ')}>${plural(deployment.affectedApps.length, 'app')}</td>
        <td class="n wide"><${Age} at=${at(deployment.version)} /></td>
        <td class="n"><${DeploymentActions} deployment=${deployment} /></td></tr>`)}</tbody>
    </table></div>`}
  <//>`
}
