// A terminal in the container of a task: a shell, or the task's own terminal.

import { useEffect, useRef, useState } from '../vendor/hooks.mjs'
import { html } from '../parts.js'

/** So that a message stays below what masters accept. */
const PIECE = 24 << 10
/** A program that writes faster than the page can show is halted in between. */
const MUCH = 1 << 20
const [HALT, GO_ON] = ['\x13', '\x11']

const encoded = bytes => btoa(String.fromCharCode(...bytes))
const decoded = text => Uint8Array.from(atob(text), byte => byte.charCodeAt(0))

async function load() {
  const at = name => new URL(`../vendor/${name}`, import.meta.url).href
  if (!document.querySelector('link[href$="xterm.css"]')) {
    const link = Object.assign(document.createElement('link'), { rel: 'stylesheet', href: at('xterm.css') })
    const loaded = new Promise(done => { link.onload = link.onerror = done })
    document.head.append(link)
    await loaded
  }
  const [{ Terminal }, { FitAddon }] = await Promise.all([import('../vendor/xterm.mjs'), import('../vendor/fit.mjs')])
  return { Terminal, FitAddon }
}

/** The colours of the page, as they are now. */
function theme(box) {
  const { color, backgroundColor, borderTopColor } = getComputedStyle(box)
  return { background: backgroundColor, foreground: color, cursor: color, cursorAccent: backgroundColor, selectionBackground: borderTopColor }
}

/** Opens the terminal in `box`. `say` gets the last word. Returns how to end it. */
function open({ Terminal, FitAddon }, box, { agent, ask, label }, say) {
  const terminal = new Terminal({ theme: theme(box), fontFamily: getComputedStyle(box).fontFamily, fontSize: 12, lineHeight: 1.25, minimumContrastRatio: 4.5, scrollback: 5000, screenReaderMode: false })
  const fit = new FitAddon()
  terminal.loadAddon(fit)
  terminal.open(box)
  terminal.textarea.setAttribute('aria-label', label)
  fit.fit()
  const [{ framework_id, task_id }] = Object.values(ask([terminal.cols, terminal.rows]))
  const task = new URLSearchParams({ framework_id, task_id })
  const socket = new WebSocket(`${location.protocol === 'https:' ? 'wss' : 'ws'}://${location.host}/relay/exec/${encodeURIComponent(agent)}?${task}`)
  const send = message => socket.readyState === WebSocket.OPEN && socket.send(JSON.stringify(message))
  const type = bytes => { for (let at = 0; at < bytes.length; at += PIECE) send({ input: encoded(bytes.subarray(at, at + PIECE)) }) }
  let waiting = 0
  let halted = false
  const halt = is => {
    if (is === halted) return
    halted = is
    type(new TextEncoder().encode(is ? HALT : GO_ON))
  }
  const show = data => {
    waiting += data.length
    if (waiting > MUCH) halt(true)
    terminal.write(data, () => {
      waiting -= data.length
      if (waiting < MUCH / 4) halt(false)
    })
  }
  let ended = false
  const end = text => {
    if (ended) return
    ended = true
    terminal.options.disableStdin = true
    terminal.options.cursorBlink = false
    say(text)
  }
  socket.onopen = () => {
    send(ask([terminal.cols, terminal.rows]))
    terminal.focus()
  }
  socket.onmessage = ({ data }) => {
    const { output, errors, exit, refused } = JSON.parse(data)
    if (output ?? errors) show(decoded(output ?? errors))
    if (exit !== undefined) end({ exit })
    if (refused !== undefined) end({ refused })
  }
  socket.onclose = () => end({ refused: 'The connection is lost.' })
  terminal.onData(text => type(new TextEncoder().encode(text)))
  terminal.onBinary(text => type(Uint8Array.from(text, byte => byte.charCodeAt(0))))
  terminal.onResize(({ cols, rows }) => send({ resize: [cols, rows] }))
  // All keys are for the shell, but one.
  terminal.attachCustomKeyEventHandler(event => {
    if (!(event.ctrlKey && event.altKey && event.key === 'Escape')) return true
    document.querySelector('h1')?.focus()
    return false
  })
  const resized = new ResizeObserver(() => fit.fit())
  resized.observe(box)
  const recolour = () => { terminal.options.theme = theme(box) }
  const themed = new MutationObserver(recolour)
  themed.observe(document.documentElement, { attributeFilter: ['style'] })
  const system = matchMedia('(prefers-color-scheme: dark)')
  system.addEventListener('change', recolour)
  return () => {
    ended = true
    system.removeEventListener('change', recolour)
    themed.disconnect()
    resized.disconnect()
    socket.close()
    terminal.dispose()
  }
}

/** `ask` gives the first message, which says what to run or to attach to. */
export function Terminal({ agent, ask, label, what }) {
  const box = useRef()
  const [said, say] = useState()
  const [n, again] = useState(0)
  useEffect(() => {
    let close
    let left = false
    say()
    load().then(library => { if (!left) close = open(library, box.current, { agent, ask, label }, say) }, error => say({ refused: String(error) }))
    return () => { left = true; close?.() }
  }, [n])
  return html`
    <div class="screen" ref=${box} key=${n}></div>
    <p class="muted screen-says" role="status">${!said ? html`All keys are for ${what}. <kbd>Ctrl Alt Esc</kbd> leaves it.`
      : html`<span class=${said.refused ? 'bad' : ''}>${said.refused ?? `It has ended with status ${said.exit}.`}</span> <button onClick=${() => again(n + 1)}>Open again</button>`}</p>`
}
