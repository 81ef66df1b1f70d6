// A terminal in a task's container: either a new shell or the task's own TTY.

import { useEffect, useRef, useState } from '../vendor/hooks.mjs'
import { html } from '../parts.js'

/** Keeps each message below the master's size limit. */
const CHUNK_SIZE = 24 << 10
/** Backpressure: send XOFF when this many bytes are waiting to be rendered. */
const HIGH_WATERMARK = 1 << 20
const [XOFF, XON] = ['\x13', '\x11']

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

/** The terminal colors for the current theme. */
function theme(box) {
  const { color, backgroundColor, borderTopColor } = getComputedStyle(box)
  return { background: backgroundColor, foreground: color, cursor: color, cursorAccent: backgroundColor, selectionBackground: borderTopColor }
}

/** Opens the terminal in `box`. Calls `say` with the exit status or an error. Returns a function that closes the terminal. */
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
  const type = bytes => { for (let at = 0; at < bytes.length; at += CHUNK_SIZE) send({ input: encoded(bytes.subarray(at, at + CHUNK_SIZE)) }) }
  let waiting = 0
  let halted = false
  const halt = is => {
    if (is === halted) return
    halted = is
    type(new TextEncoder().encode(is ? XOFF : XON))
  }
  const show = data => {
    waiting += data.length
    if (waiting > HIGH_WATERMARK) halt(true)
    terminal.write(data, () => {
      waiting -= data.length
      if (waiting < HIGH_WATERMARK / 4) halt(false)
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
  socket.onclose = () => end({ refused: 'Connection lost.' })
  terminal.onData(text => type(new TextEncoder().encode(text)))
  terminal.onBinary(text => type(Uint8Array.from(text, byte => byte.charCodeAt(0))))
  terminal.onResize(({ cols, rows }) => send({ resize: [cols, rows] }))
  // Every key except Ctrl+Alt+Esc goes to the terminal.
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

/** `ask` builds the first message, which specifies what to run or attach to. */
export function Terminal({ agent, ask, label, what }) {
  const box = useRef()
  const [outcome, say] = useState()
  const [n, reopen] = useState(0)
  useEffect(() => {
    let close
    let left = false
    say()
    load().then(library => { if (!left) close = open(library, box.current, { agent, ask, label }, say) }, error => say({ refused: String(error) }))
    return () => { left = true; close?.() }
  }, [n])
  return html`
    <p class="muted screen-says" role="status">${!outcome ? html`Keyboard input goes to ${what}. Press <kbd>Ctrl Alt Esc</kbd> to leave.`
      : html`<span class=${outcome.refused ? 'bad' : ''}>${outcome.refused ?? `Exited with status ${outcome.exit}.`}</span> <button onClick=${() => reopen(n + 1)}>Reopen</button>`}</p>
    <div class="screen" ref=${box} key=${n}></div>`
}
