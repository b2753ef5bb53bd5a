// The pages of a segment and of a channel: why they are as they are. A segment's also says where its rows come from and
// where they went.
import { read } from './api.js';
import { collectionLink, namesFeeds, segments } from './data.js';
import { el } from './dom.js';
import { feed } from './feeds.js';
import { count, moment, size, span } from './format.js';
import { part, table, to } from './parts.js';

/** When a segment was dropped is told as Milvus does, in nanoseconds since 1970. */
const NS_PER_MS = 1e6;
/** Most relatives of a segment that are shown. */
const RELATIVES_MAX = 50;

function measure({ name, value, limit }) {
  const shown = name.endsWith('_permille') ? permille => `${permille / 10} %` : count;
  return `${name.replace(/_permille$/, '').replaceAll('_', ' ')}: ${shown(value)} of ${shown(limit)}`;
}

/** Steps that have not happened yet, and why. */
function reasons({ reasons: list, more }) {
  const rows = list.map(({ not_yet: step, of, text, rules, measures, next_look_ms: next }, i) => ({
    key: i,
    cells: [
      `not ${step}${of && `: ${of}`}`,
      text,
      measures.map(measure).join(', '),
      rules.map(rule => [el('a', { href: `console-rules.html#${rule}` }, rule), ' ']),
      next !== undefined && `within ${span(Math.max(1000, next))}`,
    ],
  }));
  return [
    table('Reasons', ['pending', 'reason', 'value and threshold', 'rule', 'next check'], rows, 'No pending work.'),
    more && el('p', null, 'The list is truncated.'),
  ];
}

/** Segments by their ids, dropped ones included. */
async function named(ids) {
  if (ids.length === 0) return [];
  const { segments: found } = await read('segments', {
    segment_ids: ids.slice(0, RELATIVES_MAX).join(),
    include_dropped: true,
  });
  return found;
}

/** A segment with those that it was made from, and those that were made from it. */
async function family(id) {
  const [segment] = await named([id]);
  if (!segment) return {};
  const { compactions } = await read('compactions', {
    collection_id: segment.info.collection_id,
    include_ended: true,
    limit: 1000,
  });
  const after = compactions.filter(
    ({ inputs, state }) => state !== 'failed' && inputs.some(input => String(input) === id),
  );
  const made = [...new Set(after.flatMap(({ outputs }) => outputs.map(String)))];
  const from = segment.info.compaction_from.map(String);
  const known = new Map((await named([...from, ...made])).map(relative => [String(relative.info.id), relative]));
  return { segment, from, made, known, running: after.find(({ state }) => state !== 'completed') };
}

function relatives(title, ids, known) {
  if (ids.length === 0) return null;
  const box = id => {
    const relative = known.get(id);
    return el(
      'li',
      { key: id },
      el('a', { href: to('segment', id) }, id),
      ' ',
      el(
        'span',
        { class: 'dim' },
        relative ? `${relative.state}, ${count(relative.info.num_of_rows)} rows` : 'deleted',
      ),
    );
  };
  return el(
    'section',
    { key: title },
    el('h3', null, title),
    el('ul', null, ids.slice(0, RELATIVES_MAX).map(box)),
    ids.length > RELATIVES_MAX && `and ${ids.length - RELATIVES_MAX} more`,
  );
}

function ancestry({ segment, from, made, known, running }, id, got) {
  if (!segment) return el('p', null, 'Segment not found. It may have been deleted.');
  const { info } = segment;
  return [
    el('p', null, 'Collection ', collectionLink(got, info.collection_id)),
    segments([segment]),
    Number(info.dropped_at) > 0 &&
      el(
        'p',
        null,
        'Dropped at ',
        moment(Number(info.dropped_at) / NS_PER_MS),
        ': its rows are in other segments or are no longer needed.',
      ),
    running &&
      el(
        'p',
        null,
        `Input of compaction ${running.plan_id} (${running.kind}): ${running.state}. ${running.fail_reason}`,
      ),
    el('h2', null, 'Lineage'),
    el(
      'div',
      { class: 'family' },
      relatives('Compacted from', from, known) ??
        el('section', { key: 'written' }, el('h3', null, 'Written'), `by a data node, from ${info.insert_channel}`),
      el(
        'section',
        { key: 'own' },
        el('h3', null, 'This segment'),
        `${id}: ${count(info.num_of_rows)} rows, ${size(segment.size_bytes)}`,
      ),
      relatives('Compacted into', made, known),
    ),
  ];
}

export const segment = {
  title: 'Segment',
  feeds: ({ name }) => ({
    why: feed('reasons', { segment_id: name }, 10),
    family: { key: `family of ${name}`, seconds: 30, load: () => family(name) },
    ...namesFeeds(),
  }),
  draw: ({ why, family, ...got }, { name }) => [
    part(family, told => ancestry(told, name, got)),
    el('h2', null, 'Pending work'),
    part(why, reasons),
  ],
};

export const channel = {
  title: 'Channel',
  feeds: ({ name }) => ({ why: feed('reasons', { channel: name }, 10), channels: feed('channels', { name }, 10) }),
  draw: ({ why, channels }) => [
    part(channels, ({ channels: [found] }) =>
      found
        ? el(
            'p',
            null,
            found.dropped ? 'dropped' : found.state,
            Number(found.node_id) > 0 && [
              ', on ',
              el('a', { href: to('node', found.node_id) }, `data node ${found.node_id}`),
              ` (${found.node_address})`,
            ],
            `. ${found.fail_reason}`,
          )
        : el('p', null, 'Channel not found.'),
    ),
    part(why, reasons),
  ],
};
