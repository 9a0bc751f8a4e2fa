// Brings the page up to date, copies commands, and knows a few keys. Links and forms work without it.
const $ = (s, e = document) => e.querySelector(s), $$ = (s, e = document) => [...e.querySelectorAll(s)]
const root = document.documentElement, say = t => $('#say').textContent = t
const keep = (k, v) => document.cookie = `${k}=${encodeURIComponent(v)};path=/;max-age=31536000;samesite=strict`

// The times are those of whoever looks.
const zone = Intl.DateTimeFormat().resolvedOptions().timeZone || 'UTC'
const isNewZone = !document.cookie.includes(`vtq_zone=${encodeURIComponent(zone)}`)
if (isNewZone) keep('vtq_zone', zone)
const theme = localStorage.getItem('vtq-theme')
if (theme) root.dataset.theme = theme

// What a node stands for. A control is identified by what it acts on, and a row by its first link or form.
function identity(node) {
  if (node.nodeType != 1) return node.nodeName
  const target = e => e.matches('form')
    ? [e.getAttribute('action'), ...$$('[type=hidden]', e).map(i => `${i.name}=${i.value}`)]
    : [e.getAttribute('href'), e.getAttribute('name'), e.matches('button, [type=checkbox], [type=radio]') && e.value, e.matches('.cmd') && e.textContent]
  const subject = node.matches('li, tr') && $('a[href], form, time', node) || node
  return JSON.stringify([node.nodeName, node.getAttribute('id'), subject.getAttribute('datetime'), target(subject)])
}

// Makes an element like another with the same identity, and keeps what has not changed: the focus, an open fold, a choice.
function morph(old, now) {
  if (old.nodeType != 1) { if (old.data != now.data) old.data = now.data; return }
  for (const { name } of [...old.attributes]) if (!now.hasAttribute(name) && name != 'open') old.removeAttribute(name)
  for (const { name, value } of [...now.attributes]) if (old.getAttribute(name) != value && name != 'open') old.setAttribute(name, value)
  if (old.matches('select, input, .read')) return
  const spare = new Map()
  for (const child of old.childNodes) {
    const key = identity(child)
    spare.has(key) ? spare.get(key).push(child) : spare.set(key, [child])
  }
  const pairs = [...now.childNodes].map(child => [spare.get(identity(child))?.shift(), child])
  for (const rest of spare.values()) rest.forEach(child => child.remove())
  let next = old.firstChild
  for (const [kept, child] of pairs) {
    if (kept && kept == next) next = next.nextSibling
    else old.insertBefore(kept ?? child, next)
    if (kept) morph(kept, child)
  }
}

// Shows why an action failed, until the next action. The alert is outside #main, so a refresh keeps it.
function showFailure(reason) {
  $('#failure')?.remove()
  if (!reason) return
  const alert = Object.assign(document.createElement('p'), { id: 'failure', textContent: reason })
  alert.setAttribute('role', 'alert')
  $('#main').before(alert)
}
function reasonOf(answer, page) {
  if (answer.headers.get('content-type')?.startsWith('text/plain')) return page.body.textContent
  return $$('h1, h1 + .lead', page).map(e => e.textContent).join(' ') || `The request failed with HTTP status ${answer.status}.`
}

let wait = 2000, timer, asking
async function look(url = location.href, options = { signal: AbortSignal.timeout(90000) }) {
  clearTimeout(timer)
  const began = performance.now(), turn = asking = {}
  try {
    const answer = await fetch(url, { ...options, headers: { accept: 'text/html' } })
    const page = new DOMParser().parseFromString(await answer.text(), 'text/html')
    // The answer to a poll may come after that to a later form, and show what was before.
    if (turn != asking && !options.body) return
    if (options.body && !answer.ok) throw { reason: reasonOf(answer, page) }
    const main = $('#main', page), focused = document.activeElement
    // A proxy responds like this while the server restarts.
    if (!main && !answer.ok && ![401, 403].includes(answer.status)) throw {}
    // Another page than ours: the token is not good any more.
    if (!main) return location.reload()
    if (answer.url != location.href.split('#')[0]) history.pushState(null, '', answer.url)
    // An error can be temporary, so a live page keeps refreshing.
    if (!answer.ok && $('#main').matches('[data-live]')) main.dataset.live = ''
    morph($('#main'), main)
    // An element loses the focus when it is moved.
    if (focused.isConnected && focused != document.activeElement) focused.focus({ preventScroll: true })
    // The panel of a retry moves when its cause leaves the list.
    if (!focused.isConnected && focused.matches('[data-turn]')) $('[data-turn]')?.focus()
    $('#clock').textContent = $('#clock', page).textContent
    document.title = page.title
    wait = Math.min(30000, Math.max(2000, 10 * (performance.now() - began)))
  } catch ({ reason }) {
    if (options.body) showFailure(reason ?? 'The server did not respond. Check whether the action took effect before you repeat it.')
    else if (turn == asking) {
      $('#clock').textContent = `no response, retrying in ${Math.round(wait / 1000)} s`
      $('#main').classList.add('away')
      wait = Math.min(30000, 2 * wait)
    }
    if (turn != asking) return
  }
  if (turn == asking) asking = null
  again()
}
function again() {
  clearTimeout(timer)
  timer = setTimeout(() => asking || document.hidden || !$('#main').matches('[data-live]') || look(), wait)
}
document.addEventListener('visibilitychange', () => document.hidden || again())
addEventListener('popstate', () => look())
isNewZone ? look() : again()

// The second half of a double click or tap would hit whichever button has taken the place of the first. So the page
// ignores submissions during an action, and for a moment after an action or a link has changed it.
const DOUBLE_CLICK_MS = 500
async function ignoreSubmissions(action) {
  root.dataset.busy = ''
  await action
  setTimeout(() => delete root.dataset.busy, DOUBLE_CLICK_MS)
}
if (document.referrer) ignoreSubmissions()

// Returns the address and the body of a form. "All matches" means the filters as they are typed, even before a search.
function submission(form, submitter) {
  const body = new URLSearchParams(new FormData(form, submitter)), filters = $('#filters')
  if (!form.matches('#rows') || body.get('scope') != 'all') return [form.action, body]
  for (const { name } of $$('[type=hidden]', form)) body.delete(name)
  for (const [name, value] of new FormData(filters)) body.append(name, value)
  return [body.has('queue') ? `${filters.action}/bulk` : form.action, body]
}

// Brings the result of an action into view. It gets the focus, not the next button, so that a stray Enter sends nothing.
function showResult(isStep, isNewPage) {
  if (isNewPage) scrollTo(0, 0)
  const result = isStep ? $('[data-turn]') : $('#notice')
  result?.focus()
  if (result && isStep) say(result.textContent)
}

async function send(form, submitter) {
  const [url, body] = submission(form, submitter), path = location.pathname
  showFailure(null)
  await look(url, { method: 'POST', body })
  if (!$('#failure')) showResult(form.matches('[data-step]'), location.pathname != path)
}

document.addEventListener('submit', e => {
  if (e.target.method != 'post') return
  e.preventDefault()
  if (!('busy' in root.dataset)) ignoreSubmissions(send(e.target, e.submitter))
})

document.addEventListener('click', e => {
  const b = e.target.closest('button')
  if (!b) return
  if (b.matches('.cmd')) {
    navigator.clipboard?.writeText(b.textContent)
    b.classList.add('ok')
    setTimeout(() => b.classList.remove('ok'), 1500)
  }
  if (b.id == 'select-page') {
    const boxes = $$('[name=row]', b.form), isAll = boxes.every(box => box.checked)
    boxes.forEach(box => box.checked = !isAll)
    b.form.elements.scope.value = 'selected'
  }
  if (b.id == 'theme') {
    const isDark = root.dataset.theme ? root.dataset.theme == 'dark' : matchMedia('(prefers-color-scheme: dark)').matches
    localStorage.setItem('vtq-theme', root.dataset.theme = isDark ? 'light' : 'dark')
  }
})

// Choosing a row means that the buttons apply to the chosen rows.
document.addEventListener('change', e => { if (e.target.name == 'row') e.target.form.elements.scope.value = 'selected' })

// A chart reads a minute aloud, by pointer or by arrow keys.
function read(chart, minute) {
  const all = chart.dataset.minutes.split(' '), at = Math.min(all.length - 1, Math.max(0, minute)), [retried, died, done] = all[at].split(',')
  const time = new Date((+chart.dataset.from + 60 * at) * 1000).toLocaleTimeString('en-GB', { hour: '2-digit', minute: '2-digit' })
  chart.dataset.at = at
  $('.read', chart.closest('figure')).textContent = `${time}: ${done} completed, ${retried} to be retried, ${died} dead-lettered`
}
document.addEventListener('pointermove', e => {
  const chart = e.target.closest?.('.chart'), plot = chart && $('.plot', chart).getBoundingClientRect()
  if (chart) read(chart, Math.floor((e.clientX - plot.left) / plot.width * 60))
})

document.addEventListener('keydown', e => {
  if (e.target.matches('input, select, textarea')) return e.key == 'Escape' && e.target.blur()
  if (e.metaKey || e.ctrlKey || e.altKey) return
  const chart = e.target.closest('.chart'), turn = { ArrowLeft: -1, ArrowRight: 1 }[e.key]
  if (chart && turn) { e.preventDefault(); read(chart, +(chart.dataset.at ?? 59) + turn) }
  const rows = $$('td a.m, [data-row]'), row = rows.indexOf(document.activeElement)
  const act = {
    '/': () => $('#j').focus(),
    h: () => location.href = $('.brand').href,
    j: () => rows[row + 1]?.focus(),
    k: () => rows[Math.max(0, row - 1)]?.focus(),
    // Only the focus: whoever means it presses Enter.
    t: () => $('[data-key=t]')?.focus(),
    u: () => $('[data-key=u]')?.click(),
  }[e.key]
  if (act) { e.preventDefault(); act() }
})
