// The sign-in page, for masters that require authentication.

import { useEffect, useRef, useState } from '../vendor/hooks.mjs'
import { noResponse, useConnection } from '../live.js'
import { Page, html, readAddress } from '../parts.js'

async function signIn(credentials) {
  const response = await fetch('/login', { method: 'POST', headers: { 'Content-Type': 'application/json' }, body: JSON.stringify(credentials) }).catch(noResponse)
  if (!response.ok) throw new Error(await response.text())
}

/** Reloads the requested page, because everything so far was loaded unauthenticated. */
function reloadRequestedPage() {
  if (readAddress().path[0] === 'login') history.replaceState(null, '', '#/')
  location.reload()
}

export default function Login() {
  const { account, needsLogin } = useConnection()
  const [hasToken, useToken] = useState(false)
  const [error, setError] = useState()
  const form = useRef()
  useEffect(() => form.current.querySelector('input').focus(), [hasToken])
  const submit = event => {
    event.preventDefault()
    setError()
    signIn(Object.fromEntries(new FormData(event.target))).then(reloadRequestedPage, ({ message }) => setError(message))
  }
  const note = account?.principal && (needsLogin ? 'Your session has ended.' : `You are signed in as ${account.principal}.`)
  return html`<${Page} title="Sign in" note=${note} keys=${[]}>
    <form class="login" ref=${form} onSubmit=${submit}>
      ${hasToken ? html`<label key="token"><span>Token</span><input name="token" type="password" required autocomplete="off" /></label>` : html`
        <label key="name"><span>Account</span><input name="principal" required autocomplete="username" autocapitalize="off" /></label>
        <label key="secret"><span>Password</span><input name="secret" type="password" required autocomplete="current-password" /></label>`}
      ${error && html`<p class="bad" role="alert">${error}</p>`}
      <div class="actions"><button class="main">Sign in</button>
        <button type="button" class="plain" onClick=${() => { useToken(!hasToken); setError() }}>${hasToken ? 'Use an account' : 'Use a token'}</button></div>
      <p class="muted">${hasToken ? html`<code>mesos admin accounts token</code> creates a token.` : html`Use the same account as for <code>mesos login</code>. <code>mesos admin accounts password</code> sets its password.`}</p>
    </form>
  <//>`
}
