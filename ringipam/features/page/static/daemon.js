// Asks the daemon, and limits how often: an open page should cost it less than 1 % of a core.

const TIMEOUT_MS = 8_000;
/** A source waits this many times as long as its last answer took. */
const PAUSE_FACTOR = 200;
const PAUSE_MS_MAX = 20_000;

/** `status` is 0 if the daemon has not answered. */
export class Failure extends Error {
  constructor(status, message) {
    super(message);
    this.status = status;
  }
}

export async function ask(path, options = {}) {
  let response, text;
  try {
    response = await fetch(path, { cache: "no-store", signal: AbortSignal.timeout(TIMEOUT_MS), ...options });
    text = await response.text();
  } catch {
    throw new Failure(0, "the daemon does not answer");
  }
  if (response.ok) return JSON.parse(text);
  const reason = reasonIn(text, response.headers.get("Content-Type") ?? "");
  throw new Failure(response.status, reason || `HTTP status ${response.status}`);
}

/** The daemon refuses in JSON below /v1, and otherwise in plain text. A proxy may send anything. */
function reasonIn(text, type) {
  if (type.includes("json")) return JSON.parse(text).error?.message;
  return type.startsWith("text/plain") && text.trim();
}

/** How long the daemon took for the latest answer to a path. The clock would also count a busy browser. */
function answerMs(path) {
  const timing = performance.getEntriesByName(new URL(path, location).href).at(-1);
  return timing ? timing.responseStart - timing.requestStart : 0;
}

performance.addEventListener("resourcetimingbufferfull", () => performance.clearResourceTimings());

/** The latest answer to one request. It is asked again after `ageMs`, or after `pauseMs` if something has changed. */
export class Source {
  answer = null;
  answeredAt = null;
  failure = null;
  #path = null;
  #askedAt = -Infinity;
  #restsUntil = 0;
  #isStale = false;
  #loading = null;

  constructor(onAnswer, { pauseMs = 5_000, pauseMsMax = PAUSE_MS_MAX, ageMs = 15_000 } = {}) {
    Object.assign(this, { onAnswer, pauseMs, pauseMsMax, ageMs });
  }

  /** Something has changed. If it is urgent, the next `follow` asks without a pause. */
  outdate(isUrgent) {
    this.#isStale = true;
    if (!isUrgent) return;
    this.#restsUntil = 0;
    this.#loading = null;
  }

  /** Asks if that is due, and at once for another path. Without a path, nothing is needed now. */
  async follow(path, query = "") {
    const now = performance.now();
    const isDue = !this.#loading && now >= this.#restsUntil && (this.#isStale || now >= this.#askedAt + this.ageMs);
    if (!path || (path === this.#path && !isDue)) return;
    if (path !== this.#path) this.failure = null;
    [this.#path, this.#askedAt, this.#isStale] = [path, now, false];
    const loading = (this.#loading = ask(path + query));
    const [answer, failure] = await loading.then(
      (found) => [found, null],
      (error) => [this.answer, error],
    );
    if (this.#loading !== loading) return; // a newer question has replaced it
    const hasTimedOut = failure && performance.now() - now >= TIMEOUT_MS;
    const tookMs = hasTimedOut ? TIMEOUT_MS : answerMs(path + query);
    this.#restsUntil = now + Math.min(this.pauseMsMax, Math.max(this.pauseMs, PAUSE_FACTOR * tookMs));
    this.#loading = null;
    this.#isStale ||= Boolean(failure);
    Object.assign(this, { answer, failure });
    if (!failure) this.answeredAt = new Date();
    this.onAnswer(this);
  }
}
