// Changes of the cluster: what the client may do, the dialog before a change, and the message after it.

import { render } from '../vendor/preact.mjs'
import { useEffect, useLayoutEffect, useRef, useState } from '../vendor/hooks.mjs'
import { account } from '../live.js'
import { Command, html } from '../parts.js'

/** Makes a call of the operator API. Throws the refusal, in the master's words. */
export async function call(type, part) {
  const answer = await fetch('/api/v1', {
    method: 'POST',
    headers: { 'Content-Type': 'application/json', Accept: 'application/json' },
    body: JSON.stringify({ type, ...part && { [type.toLowerCase()]: part } }),
  })
  const text = await answer.text()
  if (!answer.ok) throw new Error(text.trim() || `${answer.status} ${answer.statusText}`)
  // 202 may say what is still missing.
  return text && answer.status !== 202 ? JSON.parse(text) : undefined
}

// ---- Rights

let asked
async function ask() {
  const { closed, principal } = await account
  // The browser would ask for a password by itself.
  if (closed.includes('readwrite') && !principal) return { actions: [] }
  return (await fetch('/authorized')).json()
}
/** Asks once. If there is no answer, the next page asks again. */
const rights = () => asked ??= ask().catch(() => {
  asked = undefined
  return { actions: [] }
})

/** The name of the client's account, if it has one. */
export const principal = async () => (await rights()).principal

/** Tells whether the client may do something, by the names in `--acls`. Nothing is allowed before the master has answered. */
export function useMay() {
  const [actions, set] = useState([])
  useEffect(() => { rights().then(({ actions }) => set(actions)) }, [])
  return (...all) => all.every(action => actions.includes(action))
}

// ---- What was just done

const SHOWN_FOR = 10_000
let floating
let timer

/** Says what was done, perhaps with the way back: `{ name, run }`. */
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
  timer = setTimeout(close, SHOWN_FOR)
  render(html`<output class="toast">${text} ${undo && html`<button onClick=${back}>${undo.name}</button>`}<button class="plain" aria-label="Close" onClick=${close}>✕</button></output>`, floating)
}

// ---- Before a change

/**
 * A button that opens a dialog.
 *
 * - `fields`: what a person fills in: `{ name, label, value, hint, type, required }`; the type `area` has several lines
 * - `says`, `command`: what will happen, and the same for a terminal; from the values of the fields
 * - `warns`: the data that is lost, above the fields
 * - `preview`: what these values do, below the fields
 * - `kills`: the name that has to be typed first
 * - `does`: the button that does it, if it is not called like this one
 * - `run`: does it, and gives the text to show, or `[text, undo]`
 * - `isFinal`: there is no way back
 */
export function Change({ plain, isFinal, ...change }) {
  // As it was when the button was pressed: the row may be another one by now.
  const [opened, open] = useState()
  return html`<button class=${plain ? 'plain' : isFinal ? 'danger' : ''} onClick=${() => open(change)}>${change.button}…</button>
    ${opened && html`<${Dialog} ...${opened} close=${() => open()} />`}`
}

function Dialog({ button, does = button, title, fields = [], says, warns, preview, command, kills, run, close }) {
  const dialog = useRef()
  const [values, set] = useState(Object.fromEntries(fields.map(({ name, value = '' }) => [name, value])))
  const [typed, type] = useState('')
  const [refused, refuse] = useState()
  const [isBusy, work] = useState(false)
  useLayoutEffect(() => dialog.current.showModal(), [])
  const submit = async event => {
    event.preventDefault()
    work(true)
    refuse()
    try {
      const [text, undo] = [await run(values)].flat()
      dialog.current?.close()
      toast(text, undo)
    } catch ({ message }) {
      refuse(message)
      work(false)
    }
  }
  return html`<dialog ref=${dialog} aria-label=${title} onClose=${close}>
    <form onSubmit=${submit}>
      <h2>${title}</h2>
      ${says && html`<p>${says(values)}</p>`}
      ${warns?.()}
      ${fields.map(({ name, label, hint, type = 'text', required, options }, n) => html`<label class=${type === 'checkbox' ? 'check' : ''}><span>${label}</span>
        ${options ? html`<select value=${values[name]} onChange=${event => set({ ...values, [name]: event.target.value })}>${options.map(it => html`<option value=${it}>${it}</option>`)}</select>`
          : type === 'area' ? html`<textarea name=${name} rows="16" spellcheck=${false} autofocus=${n === 0} value=${values[name]} onInput=${event => set({ ...values, [name]: event.target.value })} />`
          : html`<input name=${name} type=${type} placeholder=${hint} required=${required} autocomplete="off" autofocus=${n === 0} value=${type === 'checkbox' ? undefined : values[name]} checked=${values[name] === true}
          onInput=${({ target }) => set({ ...values, [name]: type === 'checkbox' ? target.checked : target.value })} />`}</label>`)}
      ${kills && html`<label><span>To go on, type <b>${kills}</b></span> <input name="kills" autocomplete="off" autofocus=${fields.length === 0} value=${typed} onInput=${event => type(event.target.value)} /></label>`}
      ${preview?.(values)}
      ${command && html`<${Command} text=${command(values)} />`}
      ${refused && html`<p class="bad refused" role="alert">${refused}</p>`}
      <div class="actions">
        <button type="button" onClick=${() => dialog.current.close()}>Cancel</button>
        <button class=${kills ? 'danger' : 'main'} disabled=${isBusy || kills && typed !== kills}>${does}</button>
      </div>
    </form>
  </dialog>`
}
