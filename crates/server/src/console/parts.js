// What the pages are made of: tables, buttons, and parts that wait for an answer.
import { el } from './dom.js';
import { perform } from './dialog.js';
import { count, zoned } from './format.js';

/** Rows on one page of a table. */
export const ROWS = 25;
/** What writers may do, for replicas that do not say what the caller may do. */
const OF_WRITERS = ['POST /api/v1/flush', 'POST /api/v1/compaction', 'POST /api/v1/indexes/{name}/restore'];
let caller = {};

/** Notes who the caller is, as `whoami` tells. */
export const know = told => {
  caller = told;
};

export const whoami = () => caller;

/** Whether the caller may make this call, such as `POST /api/v1/flush`. The replicas check it themselves. */
export function may(call) {
  if (caller.allowed?.length > 0) return caller.allowed.includes(call);
  if (call.startsWith('GET ')) return caller.role !== 'node';
  return caller.role === 'operator' || (caller.role === 'writer' && OF_WRITERS.includes(call));
}

let refresh = () => {};
/** Sets what looks again after an action. */
export const afterActions = look => {
  refresh = look;
};

/** A button that leads to a call; for callers who may not make it there is none. */
export const button = (call, label, work, kind = '') =>
  may(call) && el('button', { class: kind, click: () => perform(work, refresh) }, label);

/** A button that opens a menu of those buttons that the caller may use. `id` must be unique on the page. */
export const menu = (id, label, buttons) =>
  buttons.some(Boolean) && [
    el('button', { popovertarget: id, class: 'opener', 'aria-label': `Actions for ${label}` }, 'Actions'),
    el('div', { id, popover: 'auto', class: 'menu' }, buttons),
  ];

/** A row of summary figures. Each has a label, a value and optionally a note and a level. */
export const tiles = list =>
  el(
    'dl',
    { class: 'tiles', key: 'tiles' },
    list
      .filter(Boolean)
      .map(({ label, value, note, level }) =>
        el(
          'div',
          { key: label },
          el('dt', null, label),
          el('dd', { class: `figure ${level ?? ''}` }, value ?? '–'),
          el('dd', { class: 'dim' }, note),
        ),
      ),
  );

/** A short state on a colored background. The level is `ok`, `warn`, `bad` or `dim`. */
export const badge = (level, text) => el('span', { class: `badge ${level}` }, text);

/** A `host:port`. A line may break between the parts of a host name, but not within an IP address or the port. */
export const hostPort = (text, kind) =>
  el(
    'span',
    { class: kind },
    text.split(/(?<=\.)(?=[a-z])/i).map(piece => [el('span', { class: 'whole' }, piece), el('wbr')]),
  );

/** A message of the server, which puts commands in backticks. */
export const withCommands = text => text.split('`').map((piece, i) => (i % 2 ? el('code', null, piece) : piece));

export const bullets = items =>
  el(
    'ul',
    null,
    items.map(item => el('li', null, item)),
  );

/** The list of what a check has skipped. */
export const notChecked = items =>
  items.length > 0 &&
  el('div', { class: 'empty skipped' }, el('b', null, 'Not checked'), bullets(items.map(withCommands)));

/** A bar for a share of the whole. */
export const bar = (value, whole) =>
  el(
    'svg',
    { class: 'bar', viewBox: '0 0 100 10', preserveAspectRatio: 'none', 'aria-hidden': 'true' },
    el('rect', { class: 'fill c0', width: whole > 0 ? (value / whole) * 100 : 0, height: 10 }),
  );

const lastOffset = (list, rows) => Math.max(0, Math.ceil(list.length / rows) - 1) * rows;
const offsetIn = (list, wanted, rows) => Math.min(lastOffset(list, rows), Math.max(0, Math.trunc(Number(wanted)) || 0));

/** The page of a list at an offset from the URL. An invalid offset gives the nearest page. */
export const pageOfList = (list, wanted, rows = ROWS) => list.slice(offsetIn(list, wanted, rows)).slice(0, rows);

/** Draws one page of a list, followed by links to the others. `field` holds the offset in the URL. */
export function paged(list, field, draw, rows = ROWS) {
  const [from, last] = [offsetIn(list, here().query.get(field), rows), lastOffset(list, rows)];
  const step = (label, at) =>
    at === from ? el('span', { class: 'dim' }, label) : el('a', { href: changed({ [field]: at || '' }) }, label);
  return [
    draw(pageOfList(list, from, rows)),
    list.length > rows &&
      el(
        'p',
        { class: 'pager' },
        el('span', null, `${count(from + 1)} to ${count(Math.min(list.length, from + rows))} of ${count(list.length)}`),
        step('First', 0),
        step('Previous', Math.max(0, from - rows)),
        step('Next', Math.min(last, from + rows)),
        step('Last', last),
      ),
  ];
}

/** Why an answer is missing. */
export function why(error) {
  if (error.isMissing) return 'Not available: this replica runs an older version.';
  return error.code === 403 ? `Permission denied: ${error.message}` : `Not available: ${error.message}`;
}

/** A part of a page that needs an answer: drawn from the last one, or the reason why there is none. */
export function part(got, draw) {
  if (got.value === undefined) return el('p', { class: 'dim' }, got.error ? why(got.error) : 'Loading …');
  // The wrapper gives each warning its own parent, within which its key is unique.
  return el(
    'div',
    null,
    got.error && el('p', { class: 'warn', key: 'old' }, `Last updated at ${zoned(got.at, true)}. ${why(got.error)}`),
    draw(got.value),
  );
}

/**
 * A table. Columns are texts; those with a `#` in front hold numbers. A row is a list of cells, with a `key` that tells it
 * from the others.
 */
export function table(name, columns, rows, none) {
  if (rows.length === 0) return el('p', { class: 'empty' }, none);
  const kinds = columns.map(column => (column.startsWith?.('#') ? 'n' : undefined));
  const heads = columns.map(column => column.replace?.(/^#/, '') ?? column);
  return el(
    'div',
    { class: 'scroll', role: 'region', 'aria-label': name, tabindex: 0 },
    el(
      'table',
      null,
      el(
        'thead',
        null,
        el(
          'tr',
          null,
          heads.map((head, i) => el('th', { scope: 'col', class: kinds[i] }, head)),
        ),
      ),
      el(
        'tbody',
        null,
        rows.map(({ key, cells }) =>
          el(
            'tr',
            { key },
            cells.map((cell, i) => el('td', { class: kinds[i], 'data-head': heads[i].textContent ?? heads[i] }, cell)),
          ),
        ),
      ),
    ),
  );
}

/** The state of a view, such as its filters, stands in the address, so that a link to it can be shared. */
export function here() {
  const [path, query = ''] = location.hash.slice(1).split('?');
  const [, page = '', argument = ''] = path.split('/');
  let name = argument;
  try {
    name = decodeURIComponent(argument);
  } catch {
    // It was typed by hand, and is meant as it stands.
  }
  return { page, name, query: new URLSearchParams(query) };
}

/** The address of a view. Fields that are empty are left out. */
export function to(page, name = '', fields = {}) {
  const given = Object.entries(fields).filter(([, value]) => value !== '' && value !== undefined && value !== null);
  const query = new URLSearchParams(given).toString();
  return `#/${page}${name === '' ? '' : `/${encodeURIComponent(name)}`}${query && `?${query}`}`;
}

/** This view with some fields changed. */
export function changed(fields) {
  const { page, name, query } = here();
  return to(page, name, { ...Object.fromEntries(query), ...fields });
}

/** Takes over a field of the view without a step in the history of the tab. */
export function choose(fields) {
  history.replaceState(null, '', changed(fields));
  dispatchEvent(new HashChangeEvent('hashchange'));
}
