// The page *Events*: events and what operators did, in one list.
import { el } from './dom.js';
import { events, feed } from './feeds.js';
import { moment, msOf } from './format.js';
import { select } from './data.js';
import { badge, changed, choose, part, table } from './parts.js';

const KINDS = ['leader', 'replica', 'data-node', 'alarm', 'job', 'drop', 'ttl', 'expiry', 'keys', 'release', 'action'];
const SINCE = [
  ['', 'any time'],
  ['1', 'the last hour'],
  ['12', 'the last 12 hours'],
  ['24', 'the last 24 hours'],
  ['168', 'the last week'],
];
/** Events on a page. */
const PAGE_ROWS = 50;
const HOURS_MS = 3_600_000;
/** What wants to be seen at once. */
const BAD = ['alarm-raised', 'outage', 'replica-silent', 'node-lost', 'compaction-failed', 'index-build-failed'];

function listedEvents({ list, more }, query) {
  const [find, since] = [(query.get('find') ?? '').toLowerCase(), Number(query.get('since')) * HOURS_MS];
  const wanted = list.filter(
    event =>
      `${event.text} ${event.who} ${event.name}`.toLowerCase().includes(find) &&
      (since === 0 || msOf(event.at) > Date.now() - since),
  );
  const shown = wanted.slice(0, PAGE_ROWS);
  const rows = shown.map(event => ({
    key: event.number,
    cells: [
      moment(msOf(event.at)),
      badge(BAD.includes(event.event) ? 'bad' : 'dim', event.kind),
      [event.text, event.outcome && event.outcome !== 'done' && el('span', { class: 'warn' }, ` – ${event.outcome}`)],
      event.who,
    ],
  }));
  const last = shown.at(-1)?.number ?? list.at(-1)?.number;
  return [
    table('Events', ['time', 'kind', 'description', 'caller'], rows, 'No matching events.'),
    el(
      'p',
      { class: 'pager' },
      query.get('before') && [el('a', { href: changed({ before: '' }) }, 'Newest events'), ' '],
      (more || wanted.length > shown.length) &&
        el('a', { href: changed({ before: last }) }, 'Older events'),
    ),
  ];
}

const kindsOf = query => KINDS.filter(kind => query.get('kinds')?.split(',').includes(kind));

export const happened = {
  title: 'Events',
  needs: 'GET /api/v1/events',
  feeds: ({ query }) => {
    const before = query.get('before');
    const older = before && feed('events', { kinds: kindsOf(query).join(), before, limit: 1000 }, 3600);
    return {
      told: older
        ? {
            ...older,
            load: async () => {
              const { events: list, more } = await older.load();
              return { list, more };
            },
          }
        : events(kindsOf(query), 5),
    };
  },
  draw: ({ told }, { query }) => {
    const kinds = kindsOf(query);
    const toggle = kind =>
      choose({ kinds: KINDS.filter(other => kinds.includes(other) !== (other === kind)).join(), before: '' });
    return [
      el(
        'form',
        { class: 'filters', role: 'search' },
        el(
          'fieldset',
          null,
          el('legend', null, 'Kinds'),
          KINDS.map(kind =>
            el(
              'label',
              null,
              el('input', { type: 'checkbox', checked: kinds.includes(kind), input: () => toggle(kind) }),
              ` ${kind}`,
            ),
          ),
        ),
        el(
          'label',
          null,
          'Period ',
          select(query.get('since') ?? '', SINCE, since => choose({ since, before: '' })),
        ),
        el(
          'label',
          null,
          'Search ',
          el('input', {
            type: 'search',
            value: query.get('find') ?? '',
            placeholder: 'name or caller',
            input: ({ target }) => choose({ find: target.value }),
          }),
        ),
      ),
      part(told, answer => listedEvents(answer, query)),
    ];
  },
};
