// Global keyboard shortcuts, and the help and settings dialog.

import { useEffect, useRef } from './vendor/hooks.mjs'
import { address, html, press, showShortcuts, useKey, useSetting } from './parts.js'

const help = [
  ['/', 'filter this list'], ['/ /', 'search everything'], ['j k', 'next and previous row'], ['[ ]', 'previous and next page'], ['Enter', 'open the row'],
  ['l f s', 'log, files and shell'], ['w', 'why a framework is waiting'], ['.', 'focus the actions'], ['Esc', 'back'], ['t', 'switch the theme'],
]

const Setting = ({ name, on, off, children }) => {
  const [value, set] = useSetting(name)
  return html`<label class="check"><span>${children}</span><input type="checkbox" checked=${value === on} onChange=${({ target }) => set(target.checked ? on : off)} /></label>`
}

/** The first button of the selected row, or else of the page. */
const actions = () => document.querySelector('main tr[aria-selected=true] button') ?? document.querySelector('.head .actions :is(button, a)')

/** Each entry of `pages` is `[path, name, , key]`. */
export function Keys({ pages }) {
  const going = useRef(0)
  const all = [...help, ...pages.filter(([,,, key]) => key).map(([, name,, key]) => [`g ${key}`, name.toLowerCase()])]
  useKey('?', showShortcuts)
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
  }, [pages.length])
  return html`<dialog id="all-keys" aria-label="Keyboard shortcuts and settings">
    <form method="dialog"><h2>Settings</h2>
      <${Setting} name="keys" on="" off="off">Single-key shortcuts<//>
      <${Setting} name="pages" on="yes" off="">Paginate lists instead of scrolling<//>
      <h2>Keyboard shortcuts</h2>
      <dl class="all-keys">${all.map(([key, does]) => html`<dt>${key.split(' ').map(it => html`<kbd>${it}</kbd> `)}</dt><dd>${does}</dd>`)}</dl>
      <div class="actions"><button class="main">Close</button></div></form>
  </dialog>`
}
