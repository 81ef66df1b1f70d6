// Signs somebody in, where masters want accounts.

import { useEffect, useRef, useState } from '../vendor/hooks.mjs'
import { useConnection } from '../live.js'
import { Page, html, readAddress } from '../parts.js'

async function signIn(given) {
  const answer = await fetch('/login', { method: 'POST', headers: { 'Content-Type': 'application/json' }, body: JSON.stringify(given) })
  if (!answer.ok) throw new Error(await answer.text())
}

/** To the page that was asked for. All that was loaded before is of a stranger. */
function goOn() {
  if (readAddress().path[0] === 'login') history.replaceState(null, '', '#/')
  location.reload()
}

export default function Login() {
  const { account } = useConnection()
  const [hasToken, useToken] = useState(false)
  const [refused, refuse] = useState()
  const form = useRef()
  useEffect(() => form.current.querySelector('input').focus(), [hasToken])
  const submit = event => {
    event.preventDefault()
    refuse()
    signIn(Object.fromEntries(new FormData(event.target))).then(goOn, ({ message }) => refuse(message))
  }
  const note = account?.principal && `You are signed in as ${account.principal}.`
  return html`<${Page} title="Sign in" note=${note} keys=${[]}>
    <form class="login" ref=${form} onSubmit=${submit}>
      ${hasToken ? html`<label key="token"><span>Token</span><input name="token" type="password" required autocomplete="off" /></label>` : html`
        <label key="name"><span>Account</span><input name="principal" required autocomplete="username" /></label>
        <label key="secret"><span>Secret</span><input name="secret" type="password" required autocomplete="current-password" /></label>`}
      ${refused && html`<p class="bad" role="alert">${refused}</p>`}
      <div class="actions"><button class="main">Sign in</button>
        <button type="button" class="plain" onClick=${() => useToken(!hasToken)}>${hasToken ? 'With an account' : 'With a token'}</button></div>
      <p class="muted">${hasToken ? html`<code>mesos accounts token</code> makes one.` : 'It is the account that commands have in their context.'}</p>
    </form>
  <//>`
}
