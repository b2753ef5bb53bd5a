// Calls over HTTP, and which replica answers them.
//
// The page asks the replica that it came from. When that one gives no answer, the page stays where it is and asks the
// others, which let it in because it is another replica's. The token of this tab goes along.

const TOKEN = 'quorate-token';
const READ_MS_MAX = 5000;
/** Routes that work for longer. Failing over early would start the same scan on every replica. */
const SLOW_READ_MS_MAX = { 'keys/usage': 35_000, 'doctor/milvus': 15_000 };
const CHANGE_MS_MAX = 60_000;
/** Time between two searches for a replica that knows a leader. */
const SEARCH_MS = 15_000;
/** Routes that a replica serves without a leader. Their responses never have the stale headers. */
const LOCAL_ROUTES = ['whoami', 'status', 'replicas', 'history', 'keys/activity'];
const HOST_HINT = 'A reverse proxy must forward the Host header unchanged (nginx: proxy_set_header Host $http_host;).';

/** A response that is not from a replica, such as a proxy's error page. Its body is never shown. */
class ForeignResponse extends Error {}

/** What a replica refuses, with the code of HTTP. */
class Refusal extends Error {
  constructor(code, text) {
    super(text);
    this.code = code;
  }

  /** The replica is of a release without this call. Then it says so only to operators. */
  get isMissing() {
    return (
      this.code === 501 ||
      (this.code === 404 && this.message.startsWith('there is nothing at')) ||
      (this.code === 403 && this.message.startsWith('/api/v1/') && this.message.includes('is for the role operator,'))
    );
  }
}

/** `quorate console` has sent this page. It says who the caller is, and finds another replica by itself. */
export const isHandedOn = document.documentElement.dataset.through === 'command';
const home = new URL('.', document.baseURI).href;

/** Who answers. `stale`: for how many ms no leader has been known there, null while there is one. */
export const link = { base: home, home, others: [], stale: null, isLost: false };
let searched = 0;

/** The other replicas by their addresses for clients. */
export function learn(addresses) {
  if (isHandedOn) return;
  const bases = addresses
    .filter(Boolean)
    .map(address => `${location.protocol}//${address}/`)
    .filter(base => URL.canParse(base));
  link.others = [...new Set([home, ...bases])];
}

// A token stays with the tab. New tabs get it from those that are open.
const tabs = new BroadcastChannel(TOKEN);
let token = sessionStorage.getItem(TOKEN);
let told = () => {};
export const hasToken = () => token !== null;

/** Keeps a token for this tab; null forgets it. */
export function sign(given) {
  token = given;
  if (given === null) sessionStorage.removeItem(TOKEN);
  else sessionStorage.setItem(TOKEN, given);
}

/** Discards the token in all tabs. A tab that kept it would pass it back after a reload. */
export function signOut() {
  sign(null);
  tabs.postMessage(false);
  told();
}

/** Calls `then` when a token arrives from another tab, and after a sign-out. */
export function awaitToken(then) {
  told = then;
  if (token === null) tabs.postMessage(null);
}

tabs.addEventListener('message', ({ data }) => {
  if (data === null && token !== null) tabs.postMessage(token);
  if (data === null || (data !== false && token !== null)) return;
  sign(data || null);
  told();
});

// The key in the link works once, and gives this tab another one.
if (isHandedOn && location.hash.startsWith('#key=')) {
  const answer = await fetch(new URL('key', home), { method: 'POST', body: location.hash.slice(5) });
  if (answer.ok) sign(await answer.text());
  history.replaceState(null, '', '#/');
}

/** JSON whose long numbers stay text: as numbers they would be rounded. */
const parse = text =>
  JSON.parse(
    text.replace(/"(?:[^"\\]|\\.)*"|-?\d[\d.eE+-]*/g, part => (/^-?\d{16,}$/.test(part) ? `"${part}"` : part)),
  );

async function send(base, method, path, fields, ms) {
  const url = new URL(`api/v1/${path}`, base);
  const request = { method, headers: {}, signal: AbortSignal.timeout(ms), cache: 'no-store' };
  if (token !== null) request.headers.authorization = `Bearer ${token}`;
  if (method === 'GET') {
    url.search = new URLSearchParams(fields);
  } else {
    request.headers['content-type'] = 'application/json';
    request.body = JSON.stringify(fields);
  }
  const answer = await fetch(url, request);
  const text = await answer.text();
  let value;
  try {
    value = parse(text);
  } catch {
    value = null;
  }
  if (!value || (!answer.ok && typeof value.error !== 'string'))
    throw new ForeignResponse(`${url.host} returned HTTP ${answer.status} without a response from a replica`);
  if (!answer.ok) {
    const isCrossOrigin = answer.status === 403 && value.error.startsWith('cross-origin request');
    throw new Refusal(answer.status, isCrossOrigin ? `${value.error}. ${HOST_HINT}` : value.error);
  }
  return { value, stale: answer.headers.get('quorate-stale-age-ms') };
}

/** The same without fields that an older replica does not know. */
async function attempt(base, path, fields) {
  try {
    return await send(base, 'GET', path, fields, SLOW_READ_MS_MAX[path] ?? READ_MS_MAX);
  } catch (error) {
    const unknown = error.code === 400 && /unknown field "(\w+)"/.exec(error.message)?.[1];
    if (!unknown || !(unknown in fields)) throw error;
    const { [unknown]: _, ...known } = fields;
    return attempt(base, path, known);
  }
}

/** Reads something from the first replica that answers. */
export async function read(path, fields = {}) {
  const first = link.base;
  let refusal;
  let foreign;
  for (const base of [first, ...link.others.filter(other => other !== first)]) {
    try {
      const { value, stale } = await attempt(base, path, fields);
      if (link.base === first) link.base = base;
      if (!LOCAL_ROUTES.includes(path)) link.stale = stale;
      link.isLost = false;
      if (stale !== null || value.verdict?.state === 'cut-off') search(base);
      return value;
    } catch (error) {
      if (error instanceof Refusal && error.code !== 503) {
        // It answers, and asks for a certificate that only a visit shows.
        if (error.code === 401 && base !== home && token === null) location.assign(base + location.hash);
        link.isLost = false;
        throw error;
      }
      if (error instanceof ForeignResponse) foreign ??= error;
      if (error instanceof Refusal) refusal ??= error;
    }
  }
  link.isLost = refusal === undefined;
  throw refusal ?? foreign ?? new Error('no replica is reachable');
}

/** Lets the next call go to another replica: this one knows no leader, and may be cut off from the others. */
function search(base) {
  if (Date.now() - searched < SEARCH_MS || link.others.length < 2) return;
  searched = Date.now();
  link.base = link.others[(link.others.indexOf(base) + 1) % link.others.length];
}

/** Changes something. The call is made once: without an answer, nobody knows whether it was carried out. */
export async function change(method, path, fields = {}) {
  // Finds a replica that answers.
  await read('whoami');
  try {
    return (await send(link.base, method, path, fields, CHANGE_MS_MAX)).value;
  } catch (error) {
    if (error instanceof Refusal) throw error;
    const cause = error instanceof ForeignResponse ? error.message : 'No response';
    throw new Error(`${cause}. The change may have been applied; check before you retry.`);
  }
}
