// The sandbox browser: lists directories, and views or downloads files.

import { useLoad } from '../live.js'
import { browse, download, nameOf } from '../relay.js'
import { Age, Empty, address, html, replaceAddress, useAddress } from '../parts.js'
import { number } from '../words.js'
import { Log } from './log.js'

const POLL_INTERVAL = 5000

const size = bytes => bytes < 1000 ? number(bytes) : bytes < 1e6 ? `${number(bytes / 1e3)} kB` : bytes < 1e9 ? `${number(bytes / 1e6)} MB` : `${number(bytes / 1e9)} GB`

/** `at` is this page's route, and `root` is the sandbox path. */
export function Files({ agent, root, at }) {
  const { parameters } = useAddress()
  const file = parameters.get('file') ?? ''
  const path = file ? file.split('/').slice(0, -1).join('/') : parameters.get('path') ?? ''
  const parts = path.split('/').filter(Boolean)
  const to = (path, file) => address(at, file ? { file: [path, file].filter(Boolean).join('/') } : { path })
  const directory = [root, ...parts].join('/')
  const name = file.split('/').at(-1)
  return html`
    <nav class="path" aria-label="Directory"><a href=${to('')}>sandbox</a>${parts.map((part, n) => html` / <a href=${to(parts.slice(0, n + 1).join('/'))}>${part}</a>`)}${name && html` / <b>${name}</b>`}</nav>
    ${name ? html`<${Log} key=${file} files=${[{ agent, name, path: `${directory}/${name}` }]} label=${file} current=${parameters.get('at') ?? undefined} mark=${line => replaceAddress(address(at, { file, at: line }))} />`
      : html`<${Directory} agent=${agent} directory=${directory} to=${name => to(path, name)} down=${name => to([...parts, name].join('/'))} />`}`
}

function Directory({ agent, directory, to, down }) {
  const { reply: files, error } = useLoad(`${agent} ${directory}`, () => browse(agent, directory), { interval: POLL_INTERVAL, showsError: true })
  if (error && !files) return html`<${Empty} title="These files cannot be read.">${error.message}<//>`
  if (files?.length === 0) return html`<${Empty} title="This directory is empty." />`
  return files && html`<div class="scroll"><table>
    <thead><tr><th scope="col">Name</th><th scope="col" class="n">Size</th><th scope="col" class="n">Modified</th><th scope="col" class="wide">Mode</th><th scope="col" class="wide">Owner</th><td class="rest"></td></tr></thead>
    <tbody>${files.map(file => {
      const name = nameOf(file)
      const isDirectory = file.mode[0] === 'd'
      return html`<tr key=${name}>
        <th scope="row"><a href=${isDirectory ? down(name) : to(name)}>${name}${isDirectory && '/'}</a></th>
        <td class="n">${isDirectory ? '' : size(file.size)}</td><td class="n muted"><${Age} at=${file.mtime} /></td>
        <td class="wide muted"><code>${file.mode}</code></td><td class="wide muted">${file.uid}</td>
        <td class="rest">${!isDirectory && html`<a class="plain icon i-download" href=${download(agent, file.path)} download=${name} aria-label="Download ${name}"></a>`}</td></tr>`
    })}</tbody>
  </table></div>`
}
