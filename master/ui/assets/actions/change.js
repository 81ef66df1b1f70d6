// Shared code for actions: permissions, the confirmation dialog, and the toast that reports the result.

import { render } from '../vendor/preact.mjs'
import { useEffect, useLayoutEffect, useRef, useState } from '../vendor/hooks.mjs'
import { account } from '../live.js'
import { Command, html } from '../parts.js'

/** The error that a failed response stands for. A bare status line tells the user nothing. */
export function messageOf({ status, statusText }, text) {
  if (status === 401) return 'You are not signed in, or your session has expired. Reload the page to sign in.'
  if (status === 403 && /^(403 Forbidden\.?)?$/.test(text.trim())) return 'You are not authorized to do this.'
  return text.trim() || `${status} ${statusText}`
}

/** Replaces the error of a failed `fetch`, whose text differs between browsers. */
export function noResponse() {
  throw new Error('The master did not respond.')
}

/** Calls the operator API. Throws the master's error message. */
export function call(type, part) {
  return send('POST', '/api/v1', { type, ...part && { [type.toLowerCase()]: part } })
}

/** Sends JSON to the master. Throws its error message. */
export async function send(method, path, body) {
  const response = await fetch(path, {
    method,
    headers: { 'Content-Type': 'application/json', Accept: 'application/json' },
    body: JSON.stringify(body),
  }).catch(noResponse)
  const text = await response.text()
  if (!response.ok) throw new Error(messageOf(response, text))
  // The body of a 202 response may describe what is still pending.
  return text && response.status !== 202 ? JSON.parse(text) : undefined
}

// ---- Permissions

let cachedPermissions
async function fetchPermissions() {
  const { closed, principal } = await account
  // The request would trigger the browser's own password prompt.
  if (closed.includes('readwrite') && !principal) return { actions: [] }
  return (await fetch('/authorized')).json()
}
/** Fetches the permissions once. After a failure, the next page retries. */
const permissions = () => cachedPermissions ??= fetchPermissions().catch(() => {
  cachedPermissions = undefined
  return { actions: [] }
})

/** The client's principal, if it is authenticated. */
export const principal = async () => (await permissions()).principal

/** Returns a predicate that checks actions by their names in `--acls`. It denies everything until the master has responded. */
export function usePermissions() {
  const [actions, set] = useState([])
  useEffect(() => { permissions().then(({ actions }) => set(actions)) }, [])
  return (...all) => all.every(action => actions.includes(action))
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

/**
 * A button that opens a dialog.
 *
 * - `fields`: the form's inputs: `{ name, label, value, hint, type, required }`; the type `area` is a textarea
 * - `describe`, `command`: functions from the field values to a description and to the equivalent CLI command
 * - `warning`: a data loss warning, shown above the fields
 * - `preview`: the effect of the current values, shown below the fields. Not while the action runs, which changes that effect
 * - `confirmText`: the name that the user must type to confirm
 * - `does`: the label of the submit button, if it differs from `button`
 * - `run`: performs the action, and returns the toast's text or `[text, undo]`
 * - `isFinal`: the action is irreversible
 */
export function Change({ plain, isFinal, ...change }) {
  // Capture the props on click, because a live update may put another row in this position.
  const [opened, open] = useState()
  return html`<button class=${plain ? 'plain' : isFinal ? 'danger' : ''} onClick=${() => open(change)}>${change.button}…</button>
    ${opened && html`<${Dialog} ...${opened} close=${() => open()} />`}`
}

function Dialog({ button, does = button, title, fields = [], describe, warning, preview, command, confirmText, run, close }) {
  const dialog = useRef()
  const [values, set] = useState(Object.fromEntries(fields.map(({ name, value = '' }) => [name, value])))
  const [typed, type] = useState('')
  const [error, setError] = useState()
  const [isBusy, setBusy] = useState(false)
  useLayoutEffect(() => dialog.current.showModal(), [])
  useLayoutEffect(() => { if (error) dialog.current.scrollTop = dialog.current.scrollHeight }, [error])
  const submit = async event => {
    event.preventDefault()
    setBusy(true)
    setError()
    try {
      const [text, undo] = [await run(values)].flat()
      dialog.current?.close()
      toast(text, undo)
    } catch ({ message }) {
      setError(message)
      setBusy(false)
    }
  }
  return html`<dialog ref=${dialog} aria-label=${title} onClose=${close}>
    <form onSubmit=${submit}>
      <h2>${title}</h2>
      ${describe && html`<p>${describe(values)}</p>`}
      ${warning?.()}
      ${fields.map(({ name, label, hint, type = 'text', required, options }, n) => html`<label class=${type === 'checkbox' ? 'check' : ''}><span>${label}</span>
        ${options ? html`<select value=${values[name]} onChange=${event => set({ ...values, [name]: event.target.value })}>${options.map(it => html`<option value=${it}>${it}</option>`)}</select>`
          : type === 'area' ? html`<textarea name=${name} rows="16" spellcheck=${false} autofocus=${n === 0} value=${values[name]} onInput=${event => set({ ...values, [name]: event.target.value })} />`
          : html`<input name=${name} type=${type} min=${type === 'number' ? 0 : undefined} placeholder=${hint} required=${required} autocomplete="off" autocapitalize="off" autofocus=${n === 0} value=${type === 'checkbox' ? undefined : values[name]} checked=${values[name] === true}
          onInput=${({ target }) => set({ ...values, [name]: type === 'checkbox' ? target.checked : target.value })} />`}</label>`)}
      ${confirmText && html`<label><span>To confirm, type <b>${confirmText}</b></span> <input name="kills" autocomplete="off" autocapitalize="off" autofocus=${fields.length === 0} value=${typed} onInput=${event => type(event.target.value)} /></label>`}
      ${!isBusy && preview?.(values)}
      ${command && html`<${Command} text=${command(values)} />`}
      ${error && html`<p class="bad refused" role="alert">${error}</p>`}
      <div class="actions">
        <button type="button" onClick=${() => dialog.current.close()}>${does.startsWith('Cancel') ? 'Back' : 'Cancel'}</button>
        <button class=${confirmText ? 'danger' : 'main'} disabled=${isBusy || confirmText && typed !== confirmText}>${does}</button>
      </div>
    </form>
  </dialog>`
}
