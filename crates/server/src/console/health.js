// The page *Health*: whether all is well, what to do, and how it came about.
import { ask } from './dialog.js';
import { change } from './api.js';
import { el } from './dom.js';
import { capitalized, count, many, moment, msOf, relative, seconds, size, span, zoned } from './format.js';
import { badge, button, changed, hostPort, menu, notChecked, part, table, tiles, why } from './parts.js';
import { chart, lanes } from './pictures.js';
import { events, feed, isCurrent, peek, steady, whole } from './feeds.js';

/** Stretches of time to look at, in hours. */
const HOURS = [1, 6, 24];
const HOUR_MS = 3_600_000;
/** An expiry within this time is part of the verdict. */
const URGENT_MS = 7 * 24 * HOUR_MS;
/** Most problems of one kind that the verdict names. */
const PROBLEMS_MAX = 5;

const nameOf = replica => `replica ${replica.node_id}`;
const isWell = replica => replica.answers && replica.health === 'ready';

/** Whether the replica that responds can tell the state of the cluster. */
const isDecided = ({ verdict: given }) => ['serving', 'down'].includes(given?.state);

const hasData = status =>
  ['collections', 'segments', 'channels', 'data_nodes', 'index_nodes'].some(name => Number(status[name]) > 0);

const FIRST_KEY = feed('keys', { limit: 1 }, last => (last?.entries.length > 0 ? 60 : 10));
/** Every usage response has the store's totals. This prefix has no keys in practice, so nothing is scanned. */
const KEY_TOTALS = steady(feed('keys/usage', { prefix: '\\xff'.repeat(8) }, 60));

/** Whether the etcd keyspace has keys. Undefined until that is known. */
export const usesKeys = ({ firstKey }) => firstKey.value && firstKey.value.entries.length > 0;

/** The feeds that every page needs for the verdict and the navigation. */
export function vitals() {
  const status = steady(feed('status', {}, 10));
  const nodeEvents = steady(events(['data-node'], 10));
  const isEmpty = peek(status) !== undefined && !hasData(peek(status));
  const hasLosses = peek(nodeEvents)?.list.some(isRecentLoss);
  return {
    replicas: steady(feed('replicas', {}, 4)),
    status,
    nodeEvents,
    out: steady(feed('running-out', {}, 30)),
    risks: steady(feed('risks', {}, 30)),
    firstKey: FIRST_KEY,
    ...(!isEmpty && { nodes: steady(whole('nodes', 'nodes', {}, 10)) }),
    ...(isEmpty && { dropped: feed('dropped', {}, 60) }),
    ...(hasLosses && { actions: steady(events(['action'], 10)) }),
  };
}

/** Whether the cluster is used for collections, and not only as etcd. Undefined until that is known. */
export function usesData({ status, nodeEvents, dropped }) {
  if (!status.value) return undefined;
  return hasData(status.value) || dropped?.value?.dropped.length > 0 || !!nodeEvents.value?.list.some(isRecentLoss);
}

const capped = lines =>
  lines.length > PROBLEMS_MAX
    ? [...lines.slice(0, PROBLEMS_MAX), `… and ${count(lines.length - PROBLEMS_MAX)} more.`]
    : lines;

const isUrgent = ({ kind, at_ms: at }) => kind === 'backup' || Number(at) - Date.now() < URGENT_MS;

function expiries({ out, replicas }) {
  const urgent = (out.value?.running_out ?? []).filter(isUrgent).sort((a, b) => a.at_ms - b.at_ms);
  const problem = replicas.value.backup?.problem;
  return [
    ...(problem ? [`Backup: ${problem}`] : []),
    ...urgent.map(
      ({ node_id: id, text, at_ms: at }) =>
        `${Number(id) > 0 ? `replica ${id}: ` : ''}${text} (${relative(Number(at))})`,
    ),
  ];
}

const isNoBackup = finding => finding.check === 'no-backup';
/** The doctor's findings that the verdict includes. */
const risksOf = ({ risks }) => risks?.value?.findings ?? [];
const isInstability = finding => ['frequent-elections', 'recent-outages'].includes(finding.check);

const CHECKS = {
  status: 'collections',
  nodes: 'data nodes',
  nodeEvents: 'lost data nodes',
  actions: 'drained data nodes',
  out: 'certificates, tokens, disks and snapshots',
  risks: 'elections, outages and whether there is a backup',
};

/**
 * The state of the cluster: a level (`ok`, `warn`, `bad`, `dim`), a title and details. It is never based on old data.
 * A long title also has a short `label`, for the header.
 */
export function verdict(got) {
  const { replicas } = got;
  if (!replicas.value && !replicas.error) return { level: 'dim', text: 'Checking …', lines: [] };
  if (!isCurrent(replicas))
    return {
      level: 'dim',
      isUnknown: true,
      label: 'Unknown',
      text: replicas.at ? `Unknown since ${zoned(replicas.at, true)}` : 'Unknown',
      lines: [
        replicas.error
          ? `No current response: ${replicas.error.message}.`
          : 'No current response: waiting for a replica.',
        'The cluster may be down, or unreachable from this browser. Do not stop a replica based on this page.',
      ],
    };
  const quorum = quorumVerdict(replicas.value.verdict);
  if (['bad', 'dim'].includes(quorum.level)) return quorum;
  const missing = Object.keys(CHECKS).filter(name => got[name] && !isCurrent(got[name]));
  const unchecked = missing
    .filter(name => got[name].error || got[name].value)
    .map(name => `Not checked: ${CHECKS[name]}. ${got[name].error ? why(got[name].error) : 'Waiting for a response.'}`);
  if (got.risks?.value?.is_incomplete) unchecked.push(...got.risks.value.not_checked.map(it => `Not checked: ${it}.`));
  const [failing, expiring, risks] = [capped(nodeProblems(got)), capped(expiries(got)), risksOf(got)];
  const risky = risks.map(({ problem }) => `${capitalized(problem)}. The Doctor page says what to do.`);
  const lines = [...quorum.lines.slice(0, -1), ...failing, ...risky, ...expiring, ...unchecked, quorum.lines.at(-1)];
  if (quorum.level === 'warn' || failing.length > 0) return { level: 'warn', text: 'Degraded', lines };
  if (risks.some(isInstability)) return { level: 'warn', text: 'Recently unstable', lines };
  if (expiring.length > 0 || !risks.every(isNoBackup)) return { level: 'warn', text: 'Needs attention', lines };
  if (unchecked.length > 0) return { level: 'dim', text: 'Partly unknown', lines };
  return missing.length > 0 ? { level: 'dim', text: 'Checking …', lines } : { ...quorum, lines };
}

export const banner = ({ level, text, lines }) =>
  el(
    'section',
    { class: `verdict ${level}`, key: 'verdict' },
    el('h2', null, text),
    lines.map(line => el('p', null, line)),
  );

const LEVELS = { ok: 'ok', warning: 'warn', critical: 'bad' };

/** The server's verdict on the replicas. Its last line is the summary. */
function quorumVerdict(given) {
  if (!given) return { level: 'dim', text: 'Unknown', lines: ['This replica runs an earlier release. Use quorate status.'] };
  return { level: LEVELS[given.severity], text: capitalized(given.title), lines: [...given.problems, given.summary] };
}

/** Which replica can connect to which. */
function linkMatrix(replicas) {
  const cell = (from, to) => {
    const peer = from.peers?.find(it => it.node_id === to.node_id);
    if (!peer) return from === to ? '–' : el('span', { class: 'dim' }, 'unknown');
    return peer.problem ? el('b', { class: 'bad', title: peer.problem }, 'broken') : seconds(peer.round_trip_us / 1e6);
  };
  const rows = replicas.map(from => ({ key: from.node_id, cells: [nameOf(from), ...replicas.map(to => cell(from, to))] }));
  return [el('h2', null, 'Links'), table('Links', ['from', ...replicas.map(it => `to ${it.node_id}`)], rows)];
}

const lead = replica => async () => {
  const text = 'Writes pause briefly during the transfer. No data is lost.';
  if (!(await ask({ title: `Transfer leadership to ${nameOf(replica)}?`, text, verb: 'Transfer' }))) return null;
  await change('POST', 'leader/transfer', { node_id: replica.node_id });
  return `${nameOf(replica)} is now the leader`;
};

function roleOf(replica) {
  if (replica.phase === 'announced') return badge('warn', 'not started');
  if (!replica.answers) return badge('bad', 'unreachable');
  if (!isWell(replica)) return [badge('warn', replica.health), ` ${replica.role}`];
  return replica.leading ? badge('ok', 'leader') : replica.role;
}

/** The table of replicas. Without a current response it has only their addresses and versions. */
function listed(replicas, isFresh) {
  const rows = replicas.map(replica => {
    const isMeasured = isFresh && replica.answers;
    return {
      key: replica.node_id,
      cells: [
        [nameOf(replica), el('br'), hostPort(replica.client_address || replica.peer_address, 'dim')],
        isFresh ? roleOf(replica) : badge('dim', 'unknown'),
        replica.etcd_address && hostPort(replica.etcd_address),
        isMeasured && many(replica.lag, 'entry', 'entries'),
        isMeasured && replica.disk_free_bytes > 0 && size(replica.disk_free_bytes),
        isMeasured && replica.memory_bytes > 0 && size(replica.memory_bytes),
        replica.release,
        isFresh
          ? [
              el('b', { class: replica.may_stop ? 'ok' : 'warn' }, replica.may_stop ? 'yes' : 'no'),
              replica.may_stop_reason && el('span', { class: 'dim' }, `: ${replica.may_stop_reason}`),
            ]
          : 'unknown',
        isFresh &&
          replica.voter &&
          !replica.leading &&
          isWell(replica) &&
          menu(`actions-${replica.node_id}`, nameOf(replica), [
            button('POST /api/v1/leader/transfer', 'Make leader …', lead(replica)),
          ]),
      ],
    };
  });
  return table(
    'Replicas',
    ['replica', 'state', 'address for etcd', '#lag', '#disk free', '#memory', 'version', 'safe to stop', '#actions'],
    rows,
    'No replicas.',
  );
}

/** The tile that says when the backup was last restored as a test. */
function verifiedTile(backup) {
  const at = Number(backup.verified_ms ?? 0);
  return {
    label: 'Backup verified',
    value: at > 0 ? relative(at) : 'never',
    note: backup.verification_problem && 'the last attempt failed',
    level: backup.verification_problem && 'warn',
  };
}

const segmentCount = ({ segments: all, dropped_segments: dropped = 0 }) =>
  many(all - dropped, 'segment') + (Number(dropped) > 0 ? `, ${count(dropped)} dropped` : '');

/** The tiles of the Health page. A figure that is not current is left blank. */
function summary(got) {
  const list = isCurrent(got.replicas) && isDecided(got.replicas.value) ? got.replicas.value : undefined;
  const all = list?.replicas;
  const status = all && isCurrent(got.status) ? got.status.value : undefined;
  const ready = all?.filter(isWell).length;
  const leading = all?.find(replica => replica.node_id === list.verdict.leader_id);
  const free = (all ?? []).map(replica => Number(replica.disk_free_bytes)).filter(bytes => bytes > 0);
  const writes = all && !got.history.error && linesOf(got.history.value ?? { series: [] }, 'writes_per_second')[0];
  const rate = writes?.values?.at(-1) ?? null;
  const backup = list?.backup;
  const store = all && got.keyTotals && isCurrent(got.keyTotals) ? got.keyTotals.value.store : undefined;
  return tiles([
    {
      label: 'Replicas',
      value: all && `${ready} of ${all.length}`,
      note: all && 'ready',
      level: ready < all?.length && 'warn',
    },
    {
      label: 'Leader',
      value: all && (leading ? nameOf(leading) : 'none'),
      note: status && `term ${status.term}`,
      level: all && !leading && 'bad',
    },
    { label: 'Writes', value: rate === null ? null : count(rate), note: rate !== null && 'per second' },
    {
      label: 'Disk free',
      value: free.length > 0 ? size(Math.min(...free)) : null,
      note: free.length > 0 && 'on the fullest replica',
    },
    usesKeys(got) && {
      label: 'Keys',
      value: store && count(store.keys),
      note: store && (usesData(got) ? size(store.bytes) : `revision ${count(store.revision)}`),
    },
    usesKeys(got) &&
      !usesData(got) && {
        label: 'Size of keys',
        value: store && size(store.bytes),
        note: store && `and ${size(store.history_bytes)} of history`,
      },
    ...(usesData(got) ? nodeTiles(got) : []),
    usesData(got) && {
      label: 'Collections',
      value: status && count(status.collections),
      note: status && segmentCount(status),
    },
    backup && { label: 'Backup lag', value: span(Number(backup.lag_ms)), level: backup.problem && 'warn' },
    backup && verifiedTile(backup),
    status?.origin?.drill && { label: 'Backup', value: 'none', note: 'this cluster is a drill' },
    status && risksOf(got).some(isNoBackup) && { label: 'Backup', value: 'none', level: 'warn' },
  ]);
}

/** Since when this page has seen no leader; null while there is one. */
let leaderlessSince = null;

/** Who led and who was away from `from` to `to`, by the events, the newest first. From `to` to `now` is unknown. */
function stretches({ list: told, leaders }, { replicas = [], verdict: given }, from, to, now) {
  const lanesOf = new Map(replicas.map(replica => [String(replica.node_id), []]));
  const add = (id, kind, begin, end) => {
    if (end <= from) return;
    // It may have been removed since.
    if (!lanesOf.has(String(id))) lanesOf.set(String(id), []);
    lanesOf.get(String(id)).push({ kind, begin, end });
  };
  for (const it of leaders) {
    const [begin, end] = [Number(it.from_ms), Math.min(Number(it.until_ms) || to, to)];
    if (begin <= end) add(it.node_id, 'led', begin, end);
  }
  const changes = told.filter(event => event.event === 'leader-began' && msOf(event.at) > from).length;
  const back = new Map();
  for (const event of told) {
    if (event.event === 'replica-returned') back.set(event.id, msOf(event.at));
    if (event.event !== 'replica-silent') continue;
    add(event.id, 'away', msOf(event.at), back.get(event.id) ?? to);
    back.delete(event.id);
  }
  const outages = told.filter(event => event.event === 'outage').map(it => [Number(it.from_ms), Number(it.until_ms)]);
  // An outage becomes an event when it ends.
  leaderlessSince = ['down', 'cut-off'].includes(given?.state) ? (leaderlessSince ?? to) : null;
  if (leaderlessSince !== null)
    for (const id of lanesOf.keys()) add(id, given.state === 'down' ? 'outage' : 'unknown', leaderlessSince, to);
  for (const id of lanesOf.keys()) for (const [begin, end] of outages) add(id, 'outage', begin, end);
  if (to < now) for (const id of lanesOf.keys()) add(id, 'unknown', to, now);
  return { rows: [...lanesOf].map(([id, stretches]) => ({ name: `replica ${id}`, stretches })), changes };
}

function due(answer) {
  const rows = answer.running_out.map(({ kind, node_id: node, name, text, at_ms: at }) => ({
    key: `${kind} ${node} ${name}`,
    cells: [
      [kind, Number(node) > 0 && ` on replica ${node}`],
      text,
      [
        el('b', { class: isUrgent({ kind, at_ms: at }) ? 'bad' : 'warn' }, relative(Number(at))),
        ' ',
        el('span', { class: 'dim' }, moment(Number(at))),
      ],
    ],
  }));
  const none = 'Nothing that was checked expires or fills up in the next 30 days.';
  const columns = ['resource', 'details', 'due'];
  return [table('Expiry and capacity', columns, rows, none), notChecked(answer.not_checked ?? [])];
}

/** The series of a name as lines of a chart. */
export const linesOf = (history, name) => history.series.filter(series => series.name === name);

/** Charts of what a replica remembers, each with its title, the name of its series, and how a value is written. */
export function charts(history, wanted) {
  const times = history.time_ms.map(Number);
  const drawn = wanted.map(([title, name, unit, stack]) => chart(title, times, linesOf(history, name), unit, stack));
  const began = Number(history.began_ms);
  return [
    el('div', { class: 'grid' }, drawn),
    began > 0 &&
      times.length > 0 &&
      Date.now() - began < 23 * HOUR_MS &&
      el('p', { class: 'dim' }, 'Metrics history begins when this replica started, at ', moment(began), '.'),
  ];
}

const SPEED = [
  ['Writes per second', 'writes_per_second', count],
  ['Write latency', 'write_seconds', seconds],
  ['Memory of this replica', 'memory_bytes', size],
  ['Requests per second', 'calls_per_second', count, true],
  ['Rejected and failed requests per second', 'errors_per_second', count, true],
  ['Disk free on this replica', 'disk_free_bytes', size],
];

/** How many hours the pictures show. */
export const hoursOf = query => HOURS.find(hours => hours === Number(query.get('hours'))) ?? HOURS[0];
/** A heading with links to other periods. */
export const times = (title, query) =>
  el(
    'div',
    { class: 'heading' },
    el('h2', null, title),
    el(
      'p',
      { class: 'choice' },
      HOURS.map(hours =>
        el('a', { href: changed({ hours }), 'aria-current': hours === hoursOf(query) && 'true' }, many(hours, 'hour')),
      ),
    ),
  );

/** What the replica that answers remembers of these hours. */
export const past = hours => feed('history', { since_seconds: hours * 3600, points: 120 }, Math.max(30, hours * 10));

export const health = {
  title: 'Health',
  feeds: ({ query }) => ({
    history: past(hoursOf(query)),
    told: events(['leader', 'replica'], 15),
    ...(peek(FIRST_KEY)?.entries.length > 0 && { keyTotals: KEY_TOTALS }),
  }),
  draw: (got, { query }) => [
    banner(verdict(got)),
    summary(got),
    el('h2', null, 'Replicas'),
    part({ value: got.replicas.value, error: got.replicas.value ? undefined : got.replicas.error }, ({ replicas }) =>
      listed(replicas, isCurrent(got.replicas)),
    ),
    isCurrent(got.replicas) && got.replicas.value.replicas.length > 1 && linkMatrix(got.replicas.value.replicas),
    times('History', query),
    part(got.told, ({ list, more, leaders }) => {
      const now = Date.now();
      const to = isCurrent(got.replicas) ? now : (got.replicas.at ?? now);
      const first = more || list.length === 0 ? 0 : msOf(list.at(-1).at);
      const from = Math.max(now - hoursOf(query) * HOUR_MS, first);
      const { rows, changes } = stretches({ list, leaders }, got.replicas.value ?? {}, from, to, now);
      const words = changes === 0 ? 'no leader changes' : many(changes, 'leader change');
      return lanes('Leadership and outages', from, now, rows, words);
    }),
    part(got.history, answer => charts(answer, SPEED)),
    el('h2', null, 'Expiry and capacity'),
    part(got.out, due),
    got.keyTotals?.value && quotaTable(got.keyTotals.value),
  ],
};
