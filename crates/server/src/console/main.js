// Shows the page that the address names, and keeps it up to date. A hidden tab asks for nothing.
import { awaitToken, hasToken, isHandedOn, learn, link, sign, signOut } from './api.js';
import { outcome } from './dialog.js';
import { el, update } from './dom.js';
import { answers, expire, feed, forget, look, peek } from './feeds.js';
import { data } from './data.js';
import { happened } from './happened.js';
import { span } from './format.js';
import { banner, health, usesData, usesKeys, verdict, vitals } from './health.js';
import { afterActions, here, know, may, to } from './parts.js';
import { probe } from './pictures.js';
import { channel, segment } from './segment.js';
import { node, work } from './work.js';

const PAGES = { '': health, keys: keysPage, data, work, doctor: doctorPage, events: happened };
const BELOW = {
  key: ['keys', keyPage],
  segment: ['data', segment],
  channel: ['data', channel],
  node: ['work', node],
};
const WHO = feed('whoami', {}, 120);
/** Time between two looks for feeds whose time has come. */
const LOOK_MS = 500;
const main = document.getElementById('main');
const live = document.getElementById('live');
const nav = document.querySelector('nav');
const session = document.getElementById('session');
const toast = document.getElementById('toast');
const age = document.getElementById('age');
/** The verdict in the header. */
let drawnVerdict = '';
let shown = '';
let leader;

/** The page of a place, and the name of its entry in the header. */
const pageOf = ({ page }) =>
  Object.hasOwn(BELOW, page) ? BELOW[page] : Object.hasOwn(PAGES, page) ? [page, PAGES[page]] : ['', health];

/** Whether the caller's role is limited to key prefixes, and so can read only those keys. */
const isRestricted = () => peek(WHO)?.key_prefixes?.length > 0;

const feedsOf = place => ({ who: WHO, ...pageOf(place)[1].feeds(place), ...(!isRestricted() && vitals()) });

/** The responses for a place. A restricted role has none about the cluster. */
const responsesOf = feeds => ({ replicas: {}, status: {}, firstKey: {}, ...answers(feeds) });

/** A box whose children become those of an element that is there. */
const fill = (there, ...content) => update(there, el('div', null, content));

function signIn(refusal) {
  if (isHandedOn)
    return [
      el('h1', null, 'Authentication required'),
      el('p', null, 'Open the link that quorate console printed. It works once; run the command again for a new link.'),
    ];
  const submit = event => {
    sign(event.target.closest('form').token.value.trim() || null);
    restart();
  };
  return [
    el('h1', null, 'Sign in'),
    el('p', null, 'This cluster requires a token. An operator can create one with quorate tokens create.'),
    el(
      'form',
      { submit, class: 'sign' },
      el(
        'label',
        null,
        'Token ',
        el('input', {
          name: 'token',
          type: 'password',
          autocomplete: 'off',
          pattern: '[ -~]+',
          required: true,
          autofocus: true,
        }),
      ),
      el('button', { class: 'main' }, 'Sign in'),
    ),
    hasToken() && el('p', { class: 'bad', role: 'alert' }, refusal.message),
    el('p', { class: 'dim' }, 'The token is shared among your open console tabs and discarded when you close them.'),
  ];
}

/** Remembers where the replicas are. When another one leads, everything is looked at again. */
function heed(replicas) {
  learn(replicas.map(replica => replica.client_address));
  const leads = replicas.find(replica => replica.leading)?.node_id;
  if (leads !== undefined && leads !== leader) {
    if (leader !== undefined) expire();
    leader = leads;
  }
}

/** Says which replica responds, if that is unusual. */
function connection() {
  const others = link.others.filter(base => base !== link.home);
  const text = link.isLost
    ? others.length > 0 && [
        'No replica is reachable. Try one directly: ',
        others.map(base => [el('a', { href: base + location.hash }, new URL(base).host), ' ']),
      ]
    : link.stale !== null
      ? `No leader is reachable from this replica. Showing data from ${span(Number(link.stale))} ago.`
      : link.base !== link.home &&
        `Connected to ${new URL(link.base).host} because ${new URL(link.home).host} was unavailable.`;
  return text && el('p', { class: 'connection', key: 'connection' }, text);
}

/** The error that calls for another token, if there is one. */
const rejection = ({ who, replicas, level, revisions }) =>
  [who, replicas, level, revisions].map(got => got?.error).find(error => error?.code === 401) ??
  (who.error?.code === 403 && !who.error.isMissing ? who.error : undefined);

function identity(got) {
  const [who, id] = [rejection(got) ? undefined : got.who.value, got.status.value?.cluster_id];
  return [
    id &&
      el(
        'span',
        { title: id, key: 'cluster' },
        el('span', { class: 'dim' }, 'Cluster '),
        el('code', null, id.slice(0, 8)),
      ),
    who &&
      (who.held_by === 'roles off'
        ? el('span', { class: 'dim', key: 'user' }, 'Roles disabled')
        : el('span', { key: 'user', title: who.name }, el('b', null, who.name), el('span', { class: 'dim' }, ` ${who.role}`))),
    hasToken() && !isHandedOn && el('button', { click: signOut, key: 'out' }, 'Sign out'),
  ];
}

function content(got, place) {
  const page = pageOf(place)[1];
  if (rejection(got)) return el('div', { class: 'gate', key: 'gate' }, signIn(rejection(got)));
  const current = verdict(got);
  const isUnused = page.isForData && usesData(got) === false;
  return [
    el('h1', null, titleOf(place)),
    connection(),
    isRestricted() &&
      el(
        'p',
        { class: 'dim', key: 'bounds' },
        `Your role is limited to keys under ${got.who.value.key_prefixes.join(', ')}`,
      ),
    page !== health && current.isUnknown && banner(current),
    isUnused
      ? el('p', { class: 'empty' }, 'Not in use. This page appears when the cluster has collections or data nodes.')
      : (!page.isForData || got.status.value || got.status.error) && page.draw(got, place),
  ];
}

function titleOf(place) {
  const { title } = pageOf(place)[1];
  return place.name ? `${title}: ${place.name}` : title;
}

/** Updates what changes with time alone. */
function drawClocks(got) {
  const { at } = got.replicas;
  const elapsed = Math.max(0, Math.floor((Date.now() - at) / 1000));
  fill(age, at && !rejection(got) && `updated ${elapsed === 0 ? '0 s' : span(elapsed * 1000)} ago`);
  fill(toast, outcome() && el('p', null, outcome()));
}

function draw() {
  if (isRestricted() && pageOf(here())[0] !== 'keys') history.replaceState(null, '', to('keys'));
  const place = here();
  const [entry] = pageOf(place);
  const got = responsesOf(feedsOf(place));
  know(got.who.value ?? {});
  if (got.replicas.value) heed(got.replicas.value.replicas);
  const hours = place.query.get('hours');
  const isAdmitted = !rejection(got);
  const isOffered = ({ needs, isForData, isForKeys }) =>
    isRestricted()
      ? isForKeys
      : (!needs || may(needs)) && (!isForData || usesData(got)) && (!isForKeys || usesKeys(got));
  const open = Object.entries(PAGES).filter(([, page]) => isAdmitted && isOffered(page));
  fill(
    nav,
    open.map(([name, { title }]) =>
      el('a', { href: to(name, '', { hours }), 'aria-current': name === entry && 'page', key: name }, title),
    ),
  );
  const { level, text, label: short = text } = verdict(got);
  drawnVerdict = text;
  // Doctor checks more than the verdict does, so "Healthy" could contradict it.
  const label = entry === 'doctor' && level === 'ok' ? 'Replicas ready' : short;
  fill(live, isAdmitted && !isRestricted() && el('a', { href: to(''), class: `badge ${level}` }, label));
  fill(session, identity(got));
  drawClocks(got);
  document.title = `${titleOf(place)} – Quorate`;
  fill(main, content(got, place));
}

function keepUp() {
  if (document.hidden) return;
  const feeds = feedsOf(here());
  look(feeds, draw);
  // The verdict expires even while a request hangs.
  const got = responsesOf(feeds);
  if (verdict(got).text === drawnVerdict) drawClocks(got);
  else draw();
}

/** Shows what is known of this place, and what is new soon after. */
function show() {
  draw();
  keepUp();
}

function again() {
  expire();
  show();
}

/** Starts over after the token has changed. */
function restart() {
  forget();
  concealValue();
  show();
}

/** What the page is about, without its filters. */
function subject() {
  const { page, name, query } = here();
  return JSON.stringify([page, name, query.get('prefix'), query.get('key')]);
}

/** Functions of elements are called for events within them. */
function pass(event) {
  for (let at = event.target; at; at = at.parentNode) {
    const then = at.own?.[event.type];
    if (!then) continue;
    if (event.type === 'submit' && at.method !== 'dialog') event.preventDefault();
    then(event);
    return;
  }
}

for (const type of ['click', 'input', 'submit']) document.addEventListener(type, pass);
main.addEventListener('pointermove', ({ target, clientX }) => {
  const picture = target.closest?.('svg');
  const box = picture?.getBoundingClientRect();
  if (box) probe(picture.closest('figure'), (clientX - box.left) / box.width);
});
main.addEventListener('pointerout', ({ target }) => target.closest?.('svg') && probe(target.closest('figure'), null));
document.addEventListener('visibilitychange', keepUp);
addEventListener('hashchange', () => {
  // Another page begins at its top; a filter leaves everything in its place.
  if (shown !== subject()) {
    concealValue();
    main.focus({ preventScroll: true });
    scrollTo(0, 0);
  }
  shown = subject();
  show();
});
afterActions(again);
awaitToken(restart);
shown = subject();
show();
setInterval(keepUp, LOOK_MS);
