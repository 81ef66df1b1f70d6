// What the keys do, and settings.

import { useEffect, useRef } from './vendor/hooks.mjs'
import { address, html, press, showKeys, useKey, useSetting } from './parts.js'

const help = [
  ['/', 'filter this list'], ['/ /', 'search everything'], ['j k', 'next and previous row'], ['[ ]', 'earlier and later part'], ['Enter', 'open the row'],
  ['l f s', 'log, files and shell of the task'], ['w', 'why a framework gets no offers'], ['.', 'to what can be done'], ['Esc', 'back'], ['t', 'switch the theme'],
]

const Setting = ({ name, on, off, children }) => {
  const [value, set] = useSetting(name)
  return html`<label class="check"><span>${children}</span><input type="checkbox" checked=${value === on} onChange=${({ target }) => set(target.checked ? on : off)} /></label>`
}

/** The first button of the picked row, or else of the page. */
const actions = () => document.querySelector('main tr[aria-selected=true] button') ?? document.querySelector('.head .actions :is(button, a)')

/** `pages` are `[address, name, , key]`. */
export function Keys({ pages }) {
  const going = useRef(0)
  const all = [...help, ...pages.filter(([,,, key]) => key).map(([, name,, key]) => [`g ${key}`, name.toLowerCase()])]
  useKey('?', showKeys)
  useKey('g', () => { going.current = Date.now() })
  useKey('.', () => actions()?.focus())
  useKey('Escape', () => history.back())
  useEffect(() => {
    const down = event => {
      const page = Date.now() - going.current < 1500 && pages.find(([,,, key]) => key === event.key)
      going.current = 0
      if (!page) return press(event)
      event.preventDefault()
      location.hash = address(page[0])
    }
    addEventListener('keydown', down)
    return () => removeEventListener('keydown', down)
  }, [])
  return html`<dialog id="all-keys" aria-label="Keys and settings">
    <form method="dialog"><h2>Keys</h2>
      <dl class="all-keys">${all.map(([key, does]) => html`<dt>${key.split(' ').map(it => html`<kbd>${it}</kbd> `)}</dt><dd>${does}</dd>`)}</dl>
      <h2>Settings</h2>
      <${Setting} name="keys" on="" off="off">Keys of one character<//>
      <${Setting} name="pages" on="yes" off="">Lists have pages instead of scrolling<//>
      <div class="actions"><button class="main">Close</button></div></form>
  </dialog>`
}
