// Asks again for what is on the screen, while somebody can see it.

const INTERVAL_MS = 2_000
const INTERVAL_MS_MAX = 30_000
/** After an answer that took a second, this many pass: viewers must not load the broker. */
const PAUSE_PER_ANSWER = 9

/** @typedef {{ answeredAt: number, error: string | null }} State */

/** @type {(() => Promise<void>) | null} */
let refresh = null
/** @type {number | undefined} */
let timer
let isAsking = false
let failures = 0
/** Whether to ask again at once after the answer that is awaited. */
let isHurried = false
let answeredAt = Date.now()
/** @type {(state: State) => void} */
let report = () => {}

/** @param {(state: State) => void} callback told after each answer, and when there is none */
export function whenAsked(callback) {
  report = callback
}

/**
 * From now on `next` gets what is on the screen.
 * @param {(() => Promise<void>) | null} next
 */
export function show(next) {
  refresh = next
  failures = 0
  answeredAt = Date.now()
  refreshNow()
}

export function refreshNow() {
  isHurried = isAsking
  if (!isAsking) {
    clearTimeout(timer)
    void ask()
  }
}

async function ask() {
  const asked = refresh
  if (!asked || document.hidden) return
  isAsking = true
  const started = performance.now()
  /** @type {string | null} */
  let error = null
  try {
    await asked()
  } catch (failure) {
    error = failure instanceof Error ? failure.message : String(failure)
  }
  isAsking = false
  // Another page may have been opened meanwhile.
  if (asked === refresh) {
    failures = error === null ? 0 : failures + 1
    if (error === null) answeredAt = Date.now()
    report({ answeredAt, error })
  }
  const pause = Math.max(INTERVAL_MS * 2 ** Math.min(failures, 4),
    PAUSE_PER_ANSWER * (performance.now() - started))
  const isNext = isHurried || asked !== refresh
  isHurried = false
  timer = setTimeout(unlessSelecting, isNext ? 0 : Math.min(pause, INTERVAL_MS_MAX))
}

/** Text that somebody is about to copy must not change. */
function unlessSelecting() {
  if (getSelection()?.type === 'Range') timer = setTimeout(unlessSelecting, INTERVAL_MS)
  else void ask()
}

document.addEventListener('visibilitychange', () => {
  if (!document.hidden) refreshNow()
})
