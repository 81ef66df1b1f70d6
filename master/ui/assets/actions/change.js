// Shared code for actions: permissions, the confirmation dialog, and the toast that reports the result.

import { render } from '../vendor/preact.mjs'
import { useEffect, useLayoutEffect, useRef, useState } from '../vendor/hooks.mjs'
import { query } from '../api.js'
import { ONCE, request, useConnection, useLoad } from '../live.js'
import { Command, html } from '../parts.js'

/** Calls the operator API. Throws the master's error message. */
export function call(type, part) {
  return request('/api/v1', 'POST', { type, ...part && { [type.toLowerCase()]: part } })
}

/** Returns the rows of a view that match `filter` now, and their number in `matching`. */
export const loadRows = (view, filter) => request(`/views/${view}?${query({ filter, rows: 1000 })}`)

// ---- Permissions

/** Returns a predicate: whether the user may perform actions on some object. Actions have their names in `--acls`. */
export function usePermissions() {
  const actions = useConnection().permissions?.actions ?? []
  return (...all) => all.every(action => actions.includes(action))
}

/** Whether the master grants each of `needs`, which are `{ action, object, role }`. Undefined until that is known. */
export function useIsAuthorized(needs) {
  const { permissions } = useConnection()
  const isPossible = needs?.every(({ action }) => permissions?.actions.includes(action))
  const ask = async () => {
    const answers = await Promise.all(needs.map(need => request(`/authorized?${query(need)}`)))
    return answers.every(answer => answer.authorized)
  }
  const { reply } = useLoad(isPossible && JSON.stringify(needs), ask, { interval: ONCE })
  if (!permissions || !needs) return undefined
  return isPossible && reply
}

// ---- Toasts

const TOAST_DURATION = 10_000
let floating
let timer

/** Shows a toast, with an optional undo action: `{ name, run }`. */
export function toast(text, undo) {
  floating ??= document.body.appendChild(Object.assign(document.createElement('div'), { className: 'floating' }))
  const close = () => render(null, floating)
  const back = async () => {
    try {
      toast(await undo.run())
    } catch ({ message }) {
      toast(message)
    }
  }
  clearTimeout(timer)
  timer = setTimeout(close, TOAST_DURATION)
  render(html`<output class="toast">${text} ${undo && html`<button onClick=${back}>${undo.name}</button>`}<button class="plain" aria-label="Close" onClick=${close}>✕</button></output>`, floating)
}

// ---- Confirmation dialogs

/** The milliseconds without typing after which a plan is loaded. */
const TYPING_PAUSE = 300
const OUTDATED = 'Nothing was changed, because the cluster has changed meanwhile. Check the new plan, and confirm again.'

/** Opens a dialog outside the page, so that no update of the page closes it or changes what it sends. */
function openDialog(change) {
  const root = document.body.appendChild(Object.assign(document.createElement('div'), { className: 'floating' }))
  const close = () => {
    removeEventListener('hashchange', close)
    render(null, root)
    root.remove()
  }
  addEventListener('hashchange', close)
  render(html`<${Dialog} ...${change} close=${close} />`, root)
}

/**
 * A button that opens a dialog. The dialog keeps the props that the button had when it was clicked.
 *
 * - `needs`: the permissions without which there is no button, as for `useIsAuthorized`
 * - `fields`: the form's inputs: `{ name, label, value, hint, type, required }`; the type `area` is a textarea
 * - `describe(values)`: the text above the fields
 * - `plan(values)`: asks the server what the action would do. Throws if the action would fail
 * - `terms(plan)`: the list of what the user agrees to, by default the whole plan. The plan is loaded again on
 *   confirmation, and the action runs only if that plan has no new term
 * - `preview(plan, values)`: shows the plan below the fields
 * - `command(values, plan)`: the equivalent CLI command
 * - `confirmText`: the name that the user must type to confirm, or a function from the plan to it
 * - `does`: the label of the submit button, if it differs from `button`
 * - `run(values, plan)`: performs the action with the plan that was shown, and returns the toast's text or `[text, undo]`
 * - `isFinal`: the action is irreversible
 */
export function Change({ plain, isFinal, needs, ...change }) {
  const isAuthorized = useIsAuthorized(needs)
  if (needs && !isAuthorized) return
  return html`<button class=${plain ? 'plain' : isFinal ? 'danger' : ''} onClick=${() => openDialog(change)}>${change.button}…</button>`
}

/** Loads the plan for `values` when the user pauses. `isCurrent` is false while `plan` is that of earlier values. */
function usePlan(load, values) {
  const [settled, settle] = useState(values)
  const [version, setVersion] = useState(0)
  const reload = () => setVersion(version => version + 1)
  useEffect(() => {
    if (settled === values) return
    const timer = setTimeout(() => {
      settle(values)
      reload()
    }, TYPING_PAUSE)
    return () => clearTimeout(timer)
  }, [values])
  const loadPlan = async () => ({ version, plan: await load(settled) })
  const { reply, error } = useLoad(load && 'plan', loadPlan, { interval: ONCE, version, showsError: true })
  const isSettled = settled === values
  return { plan: reply?.plan, isCurrent: isSettled && reply?.version === version, error: isSettled ? error : undefined, reload }
}

function Field({ field: { name, label, hint, type = 'text', required, options }, value, isFirst, set }) {
  let input
  if (options) {
    input = html`<select value=${value} onChange=${event => set(event.target.value)}>${options.map(option => html`<option value=${option}>${option}</option>`)}</select>`
  } else if (type === 'area') {
    input = html`<textarea name=${name} rows="16" spellcheck=${false} autofocus=${isFirst} value=${value} onInput=${event => set(event.target.value)} />`
  } else if (type === 'checkbox') {
    input = html`<input name=${name} type="checkbox" checked=${value} onInput=${event => set(event.target.checked)} />`
  } else {
    input = html`<input name=${name} type=${type} min=${type === 'number' ? 0 : undefined} placeholder=${hint} required=${required}
      autocomplete="off" autocapitalize="off" autofocus=${isFirst} value=${value} onInput=${event => set(event.target.value)} />`
  }
  return html`<label class=${type === 'checkbox' ? 'check' : ''}><span>${label}</span>${input}</label>`
}

function Confirmation({ text, typed, type, takesFocus }) {
  const input = useRef()
  // It may appear with the plan, which is too late for `autofocus`.
  useEffect(() => { if (takesFocus) input.current.focus() }, [])
  return html`<label><span>To confirm, type <b>${text}</b></span>
    <input ref=${input} name="kills" autocomplete="off" autocapitalize="off" value=${typed} onInput=${event => type(event.target.value)} /></label>`
}

const wholePlan = plan => [JSON.stringify(plan)]

function Dialog({ button, does = button, title, fields = [], describe, plan: loadPlan, terms = wholePlan, preview, command, confirmText, run, close }) {
  const dialog = useRef()
  const [values, setValues] = useState(() => Object.fromEntries(fields.map(({ name, value = '' }) => [name, value])))
  const [typed, type] = useState('')
  const [failure, setFailure] = useState()
  const [isBusy, setBusy] = useState(false)
  const isComplete = values => fields.every(({ name, required }) => !required || values[name] !== '')
  const loadIfComplete = values => isComplete(values) ? loadPlan(values) : undefined
  const { plan, isCurrent, error, reload } = usePlan(loadPlan && loadIfComplete, values)
  const message = failure ?? error?.message
  useLayoutEffect(() => dialog.current.showModal(), [])
  useLayoutEffect(() => { if (message) dialog.current.scrollTop = dialog.current.scrollHeight }, [message])

  const set = name => value => {
    setFailure()
    setValues(values => ({ ...values, [name]: value }))
  }
  const checkPlan = async () => {
    const agreed = terms(plan)
    const required = terms(await loadPlan(values))
    if (!required.every(term => agreed.includes(term))) throw new Error(OUTDATED)
  }
  const submit = async event => {
    event.preventDefault()
    setBusy(true)
    setFailure()
    let isSent = false
    try {
      if (loadPlan) await checkPlan()
      isSent = true
      const [text, undo] = [await run(values, plan)].flat()
      dialog.current?.close()
      toast(text, undo)
    } catch (error) {
      const isUncertain = isSent && error.isTransient
      setFailure(isUncertain ? `${error.message} The change may have been applied.` : error.message)
      setBusy(false)
      reload()
    }
  }

  const nameToType = typeof confirmText === 'function' ? plan && confirmText(plan) : confirmText
  const isPlanned = !loadPlan || isCurrent && plan !== undefined
  const isConfirmed = !nameToType || typed === nameToType
  return html`<dialog ref=${dialog} aria-label=${title} onClose=${close}>
    <form onSubmit=${submit}>
      <h2>${title}</h2>
      ${describe && html`<p>${describe(values)}</p>`}
      ${fields.map((field, n) => html`<${Field} field=${field} value=${values[field.name]} isFirst=${n === 0} set=${set(field.name)} />`)}
      ${plan && preview && html`<div class="plan" aria-busy=${!isCurrent}>${preview(plan, values)}</div>`}
      ${nameToType && html`<${Confirmation} text=${nameToType} typed=${typed} type=${type} takesFocus=${fields.length === 0} />`}
      ${command && html`<${Command} text=${command(values, plan)} />`}
      ${message && html`<p class="bad refused" role="alert">${message}</p>`}
      <div class="actions">
        <button type="button" onClick=${() => dialog.current.close()}>${does.startsWith('Cancel') ? 'Back' : 'Cancel'}</button>
        <button class=${nameToType ? 'danger' : 'main'} disabled=${isBusy || !isPlanned || !isConfirmed}>${does}</button>
      </div>
    </form>
  </dialog>`
}
