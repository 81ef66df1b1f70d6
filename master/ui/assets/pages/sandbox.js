// Redirects to the page of the task that matches a filter, or to the task list unless exactly one does.

import { useEffect } from '../vendor/hooks.mjs'
import { useView } from '../live.js'
import { address, readAddress } from '../parts.js'

export default function Sandbox() {
  const { filter, path, tab = 'files' } = Object.fromEntries(readAddress().parameters)
  const shown = useView({ view: 'tasks', filter, rows: 2 })
  useEffect(() => {
    if (!shown) return
    const task = shown.rows.size === 1 && shown.rows.get(0)
    location.replace(task ? address(`tasks/${task.framework_id}/${encodeURIComponent(task.id)}/${tab}`, { path }) : address('tasks', { filter }))
  }, [shown])
}
