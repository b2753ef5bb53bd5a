// The page *Work*: what data nodes do, what waits for them, and what is thrown away.
import { change, read } from './api.js';
import { collectionLink, namesFeeds } from './data.js';
import { ask } from './dialog.js';
import { el } from './dom.js';
import { feed, isCurrent, steady, whole } from './feeds.js';
import { capitalized, count, many, moment, msOf, seconds, size, span } from './format.js';
import { charts, hoursOf, linesOf, past, times } from './health.js';
import { badge, bar, button, hostPort, menu, pageOfList, paged, part, table, tiles, to } from './parts.js';

/** Most compactions that one request returns. */
const JOBS_MAX = 1000;

const drain = node => async () => {
  const text = node.lostAt
    ? 'The cluster stops counting it as missing. It can join again later.'
    : 'Moves its channels and jobs to the other nodes, one at a time. It gets no new work until it is undrained or restarted.';
  if (!(await ask({ title: `Drain ${nodeName(node)} at ${node.address}?`, text, verb: 'Drain' }))) return null;
  await change('POST', `nodes/${node.id}/drain`);
  return `${capitalized(nodeName(node))} is being drained`;
};

const undrain = node => async () => {
  const text = 'Channels and jobs will be assigned to it again.';
  if (!(await ask({ title: `Undrain ${nodeName(node)} at ${node.address}?`, text, verb: 'Undrain' }))) return null;
  await change('POST', `nodes/${node.id}/undrain`);
  return `${capitalized(nodeName(node))} is back in service`;
};

/** How long one piece of a data node's work takes, if it has done any of late. */
const took = speed => (Number(speed?.count) > 0 ? span(Number(speed.latency_us) / 1000) : '–');

const lostRow = node => ({
  key: node.id,
  cells: [
    [nodeName(node), el('br'), hostPort(node.address, 'dim')],
    badge('bad', 'lost'),
    ...Array(5).fill(null),
    ['Its lease expired at ', moment(node.lostAt)],
    menu(`actions-${node.id}`, nodeName(node), [
      button('POST /api/v1/nodes/{node_id}/drain', 'Drain …', drain(node)),
    ]),
  ],
});

function nodeState(node) {
  if (node.problem) return badge('bad', 'failing');
  if (Number(node.drained_at) > 0) return badge('dim', 'drained');
  return node.slow ? badge('warn', 'slow') : badge('ok', 'working');
}

const NODE_COLUMNS = [
  'node',
  'state',
  '#channels',
  '#jobs',
  '#buffered',
  '#insert latency',
  '#store write latency',
  'problem',
  '#actions',
];

function nodes({ all, is_cut: isCut }, lost, got) {
  const isFresh = isCurrent(got.nodes) && isCurrent(got.replicas);
  const most = Math.max(...all.map(node => node.channels));
  const rows = all.map(node => ({
    key: node.id,
    cells: [
      [el('a', { href: to('node', node.id) }, nodeName(node)), el('br'), hostPort(node.address, 'dim')],
      isFresh ? nodeState(node) : badge('dim', 'unknown'),
      [count(node.channels), bar(node.channels, most)],
      count(node.jobs),
      size(node.buffered_bytes),
      took(node.speeds?.insert),
      took(node.speeds?.store_write),
      [
        node.problem && el('span', { class: 'warn' }, `${node.problem} `),
        node.slow && el('span', { class: 'warn' }, `slow: ${node.slow}`),
      ],
      menu(`actions-${node.id}`, nodeName(node), [
        Number(node.drained_at) > 0
          ? button('POST /api/v1/nodes/{node_id}/undrain', 'Undrain …', undrain(node))
          : button('POST /api/v1/nodes/{node_id}/drain', 'Drain …', drain(node)),
      ]),
    ],
  }));
  return [
    paged([...lost.map(lostRow), ...rows], 'nodes-from', page =>
      table('Data nodes', NODE_COLUMNS, page, `No data nodes. ${nodeAdvice(got)}`),
    ),
    isCut && el('p', null, 'The list is truncated.'),
  ];
}

const ids = list =>
  list
    .slice(0, 5)
    .map(id => [el('a', { href: to('segment', id), class: 'whole' }, id), ' '])
    .concat(list.length > 5 ? `and ${list.length - 5} more` : []);

/** Compactions that wait, run or have ended, the newest first. */
function compactions(list, got, field, none) {
  const row = job => ({
    key: job.plan_id,
    cells: [
      collectionLink(got, job.collection_id),
      job.kind,
      [job.state, Number(job.node_id) > 0 && ` on data node ${job.node_id}`],
      Number(job.started_at) > 0 && moment(msOf(job.started_at)),
      Number(job.started_at) > 0 &&
        span(Math.max(1000, (Number(job.ended_at) > 0 ? msOf(job.ended_at) : Date.now()) - msOf(job.started_at))),
      ids(job.inputs),
      ids(job.outputs),
      job.fail_reason,
    ],
  });
  const columns = ['collection', 'kind', 'state', 'started', '#duration', 'inputs', 'outputs', 'problem'];
  return paged(list.toReversed(), field, page => table('Compactions', columns, page.map(row), none));
}

function planned({ candidates }, got) {
  const row = (job, i) => ({
    key: i,
    cells: [
      collectionLink(got, job.collection_id),
      job.kind,
      job.channel,
      `${many(job.rows, 'row')} in ${many(job.inputs.length, 'segment')}`,
      job.benefit_permille === undefined
        ? '–'
        : `${job.benefit_permille / 10} % (minimum ${job.benefit_permille_min / 10} %)`,
      job.due ? 'ready to start' : job.reasons.map(({ text }) => text).join('; '),
    ],
  });
  const columns = ['collection', 'kind', 'channel', 'input', '#benefit', 'status'];
  return paged(candidates, 'planned-from', page =>
    table('Planned compactions', columns, page.map(row), 'There is nothing to compact.'),
  );
}

/** When the debt will be paid, if it goes on as in the time that is shown. */
function estimate(history) {
  const values = linesOf(history, 'compaction_debt_bytes')[0]?.values ?? [];
  const known = values.map((value, i) => [Number(history.time_ms[i]), value]).filter(([, value]) => value !== null);
  if (known.length === 0) return null;
  const [[begin, before], [end, now]] = [known[0], known.at(-1)];
  if (now === 0) return 'No compaction backlog.';
  const paid = (before - now) / Math.max(1, end - begin);
  const trend =
    paid > 0
      ? `At the current rate it clears in ${span(now / paid)}.`
      : before === now
        ? 'It is unchanged.'
        : `It has grown by ${size(now - before)} in ${span(end - begin)}. If it keeps growing, add data nodes.`;
  return `Compaction backlog: ${size(now)}. ${trend}`;
}

/** The garbage collection plan, with the collection ids of the segments on the page that is shown. */
async function garbagePlan(offset) {
  const plan = await read('gc');
  const visible = pageOfList(plan.segments, offset).map(({ segment_id: id }) => id);
  const { segments: found } =
    visible.length > 0
      ? await read('segments', { segment_ids: visible.join(), include_dropped: true })
      : { segments: [] };
  return { ...plan, owners: new Map(found.map(({ info }) => [info.id, info.collection_id])) };
}

function garbage({ paused, segments, owners }, got) {
  const row = ({ segment_id: id, verdict, dropped_at: at }) => ({
    key: id,
    cells: [
      el('a', { href: to('segment', id) }, id),
      owners.has(id) && collectionLink(got, owners.get(id)),
      moment(msOf(at)),
      verdict,
    ],
  });
  return [
    paused && el('p', { class: 'warn' }, `Garbage collection is paused: ${paused}`),
    paged(segments, 'garbage-from', page =>
      table(
        'Garbage',
        ['segment', 'collection', 'dropped', 'status'],
        page.map(row),
        'No segments are awaiting deletion.',
      ),
    ),
  ];
}

function workTiles(got) {
  const [running, plan, gc] = [got.running, got.plan, got.gc].map(({ value, error }) => (error ? undefined : value));
  return tiles([
    ...nodeTiles(got),
    {
      label: 'Compactions',
      value: running && `${count(running.compactions.length)}${running.more ? '+' : ''}`,
      note: 'running or queued',
    },
    { label: 'Planned', value: plan && count(plan.candidates.length), note: 'compactions' },
    { label: 'Garbage', value: gc && count(gc.segments.length), note: 'segments awaiting deletion' },
  ]);
}

const LOAD = [
  ['Compaction backlog', 'compaction_debt_bytes', size],
  ['Garbage', 'garbage_bytes', size],
  ['Data nodes', 'data_nodes', count],
  ['Buffered on data nodes', 'buffered_bytes', size],
  ['Insert latency (slowest data node)', 'insert_seconds', seconds],
  ['Store write latency (slowest data node)', 'store_write_seconds', seconds],
];

export const work = {
  title: 'Work',
  isForData: true,
  needs: 'GET /api/v1/nodes',
  feeds: ({ query }) => ({
    nodes: steady(whole('nodes', 'nodes', {}, 10)),
    running: feed('compactions', { limit: JOBS_MAX }, 10),
    ended: feed('compactions', { include_ended: true, limit: JOBS_MAX }, 60),
    plan: feed('compactions/plan', {}, 60),
    gc: {
      key: `gc from ${query.get('garbage-from')}`,
      seconds: 60,
      load: () => garbagePlan(query.get('garbage-from')),
    },
    history: past(hoursOf(query)),
    ...namesFeeds(),
  }),
  draw: (got, { query }) => [
    workTiles(got),
    el('h2', null, isForMilvus(got) ? 'Data nodes and index nodes' : 'Data nodes'),
    part(got.nodes, answer => nodes(answer, lostNodes(got), got)),
    hasOnlyIndexNodes(got) && el('p', { class: 'warn' }, `No data nodes. ${nodeAdvice(got)}`),
    times('History', query),
    part(got.history, answer => charts(answer, LOAD)),
    el('h2', null, 'Compactions'),
    got.history.value && !got.history.error && el('p', { key: 'backlog' }, estimate(got.history.value)),
    part(got.running, ({ compactions: list }) =>
      compactions(list, got, 'running-from', 'No running or queued compactions.'),
    ),
    el('h3', null, 'Planned'),
    part(got.plan, answer => planned(answer, got)),
    el('h3', null, 'Finished'),
    part(got.ended, ({ compactions: list }) =>
      compactions(
        list.filter(({ state }) => state === 'completed' || state === 'failed'),
        got,
        'finished-from',
        'No recent compactions.',
      ),
    ),
    el('h2', null, 'Garbage'),
    part(got.gc, answer => garbage(answer, got)),
  ],
};

/** The page of a data node or an index node, with its channels and jobs. */
export const node = {
  title: 'Node',
  feeds: () => ({
    nodes: steady(whole('nodes', 'nodes', {}, 10)),
    channels: whole('channels', 'channels', {}, 15),
    running: feed('compactions', { limit: JOBS_MAX }, 10),
    ...namesFeeds(),
  }),
  draw: ({ channels, running, ...got }, { name }) => [
    part(got.nodes, ({ all }) => {
      const [found, lost] = [all, lostNodes(got)].map(list => list.filter(({ id }) => String(id) === name));
      if (found.length + lost.length === 0) return el('p', { class: 'empty' }, 'Node not found.');
      return nodes({ all: found }, lost, got);
    }),
    el('h2', null, 'Channels'),
    part(channels, ({ all, is_cut: isCut }) => {
      const own = all.filter(channel => String(channel.node_id) === name && !channel.dropped);
      const row = channel => ({
        key: channel.name,
        cells: [
          el('a', { href: to('channel', channel.name) }, channel.name),
          collectionLink(got, channel.collection_id),
          channel.state,
          Number(channel.checkpoint_ts) > 0 && moment(msOf(channel.checkpoint_ts)),
          channel.fail_reason || channel.stays,
        ],
      });
      return [
        isCut &&
          el(
            'p',
            { class: 'warn' },
            `Only the cluster's first ${count(all.length)} channels were checked. Run quorate channels list to see all.`,
          ),
        paged(own, 'from', page =>
          table('Channels', ['channel', 'collection', 'state', 'checkpoint', 'details'], page.map(row), 'No channels.'),
        ),
      ];
    }),
    el('h2', null, 'Compactions'),
    part(running, ({ compactions: list }) =>
      compactions(
        list.filter(job => String(job.node_id) === name),
        got,
        'running-from',
        'No compactions.',
      ),
    ),
  ],
};
