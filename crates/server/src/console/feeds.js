// What a page reads again and again. Only the feeds of the page that is shown are kept, and each is bounded, so a tab
// that stays open does not grow.
import { link, read } from './api.js';
import { msOf } from './format.js';

/** Most events that are kept. */
const EVENTS_MAX = 1000;
/** How long the outcome of an action is awaited. */
const ACTION_MS_MAX = 10 * 60_000;
/** Most entries of a listing that are read as a whole. */
const LISTED_MAX = 5000;
const PAGE = 500;
/** After this time without input, the page looks for news more rarely. */
const IDLE_MS = 5 * 60_000;
const IDLE_FACTOR = 6;
/** An answer that takes long is not asked for all the time: there is this much time between two, in units of its own. */
const PAUSE_FACTOR = 20;
const WAIT_MS_MAX = 60_000;
/** How long after its next poll is due a response still counts as current. */
const GRACE_MS = 5000;

/** A feed that the verdict depends on. It keeps its interval when the user is idle and after slow or failed requests. */
export const steady = source => ({ ...source, isSteady: true });

/** Whether a steady feed's last request succeeded, and recently enough. */
export const isCurrent = got =>
  got.value !== undefined && !got.error && Math.abs(Date.now() - got.at) < got.seconds * 1000 + GRACE_MS;

/** Reads a path every so many seconds. */
export const feed = (path, fields, seconds) => ({
  key: `${path} ${JSON.stringify(fields)}`,
  seconds,
  load: () => read(path, fields),
});

/** Events of these kinds, or all, the newest first. After the first time only new ones are read. */
export const events = (kinds, seconds) => ({ key: `events of ${kinds}`, seconds, load: last => follow(kinds, last) });

async function follow(kinds, last) {
  const fields = { kinds: kinds.join(), limit: EVENTS_MAX, with_leaders: kinds.includes('leader') };
  // An action's event gets its outcome later, so unfinished ones are read again.
  const unfinished = last?.list.findLast(
    ({ outcome, at }) => outcome === 'started' && Date.now() - msOf(at) < ACTION_MS_MAX,
  );
  const from = unfinished?.number ?? last?.next;
  const { events: list, more, next, leaders = [] } = await read('events', last ? { ...fields, from } : fields);
  // The state is a restored one, or more has happened than fits into an answer.
  if (last && ((Number(next) < last.next && link.stale === null) || more)) return follow(kinds);
  const all = [...list, ...(last?.list ?? []).filter(({ number }) => number < from)];
  return {
    list: all.slice(0, EVENTS_MAX),
    leaders,
    next: Math.max(Number(next), last?.next ?? 0),
    more: more || (last?.more ?? false),
  };
}

/** All entries of a listing that comes in pages; `is_cut` if they are too many. */
export const whole = (path, name, fields, seconds) => ({
  key: `all ${path} ${JSON.stringify(fields)}`,
  seconds,
  async load() {
    const all = [];
    for (let more = true; more && all.length < LISTED_MAX;) {
      const last = all.at(-1);
      const after = path === 'channels' ? { after: last?.name ?? '' } : { after_id: last?.id ?? 0 };
      const page = await read(path, { ...fields, limit: PAGE, ...after });
      all.push(...page[name]);
      more = page.more && page[name].length > 0;
      if (more && all.length >= LISTED_MAX) return { all, is_cut: true };
    }
    return { all, is_cut: false };
  },
});

const known = new Map();
let used = Date.now();
for (const type of ['pointerdown', 'keydown', 'wheel'])
  addEventListener(
    type,
    () => {
      used = Date.now();
    },
    { passive: true },
  );

/** The last answers of these feeds by their names. All others are forgotten. */
export function answers(feeds) {
  const keys = new Set(Object.values(feeds).map(({ key }) => key));
  for (const key of known.keys()) if (!keys.has(key)) known.delete(key);
  return Object.fromEntries(Object.entries(feeds).map(([name, { key }]) => [name, known.get(key) ?? {}]));
}

/** The last response of a feed, if there is one. */
export const peek = ({ key }) => known.get(key)?.value;

/** Discards all responses, so that one user does not see what another one loaded. */
export const forget = () => known.clear();

/** Has everything read again at the next look. */
export function expire() {
  for (const got of known.values()) Object.assign(got, { next: 0, isExpired: true });
}

/** Reads the feeds whose time has come, and calls `then` after each. */
export function look(feeds, then) {
  for (const feed of Object.values(feeds)) {
    const got = known.get(feed.key);
    if (!got || (!got.isAsked && got.next <= Date.now())) renew(feed).then(then);
  }
}

/** `seconds` is a number, or a function of the last response. */
async function renew({ key, seconds: interval, load, isSteady }) {
  const got = known.get(key) ?? { failures: 0 };
  known.set(key, got);
  Object.assign(got, { isAsked: true, isExpired: false });
  const began = Date.now();
  try {
    got.value = await load(got.value);
    got.at = Date.now();
    got.error = undefined;
    got.failures = 0;
  } catch (error) {
    if (error.code === 404) got.value = undefined;
    got.error = error;
    got.failures += 1;
  }
  const seconds = typeof interval === 'function' ? interval(got.value) : interval;
  Object.assign(got, { isAsked: false, seconds });
  const pace = Date.now() - used > IDLE_MS ? IDLE_FACTOR : 1;
  const backoff = Math.min(WAIT_MS_MAX, (Date.now() - began) * PAUSE_FACTOR);
  const pause = isSteady ? seconds * 1000 : Math.max(seconds * 1000 * pace, backoff);
  const retry = Math.min(isSteady ? pause : Infinity, WAIT_MS_MAX, 1000 * 2 ** got.failures);
  // Not all pages that were opened at the same time ask at the same time.
  got.next = Date.now() + (got.error ? retry : pause) * (0.8 + Math.random() / 5);
  // A response that was under way during a change may not include it.
  if (got.isExpired) got.next = 0;
}
