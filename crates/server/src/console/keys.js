// The Keys page: what the etcd keyspace holds below a prefix, and who uses it.

/** Rows on one page of each of its tables. */
const KEY_ROWS = 10;
/** Longer keys are shortened in tables. */
const KEY_CHARACTERS_MAX = 120;
/** Most parts of a breadcrumb. Earlier ones are merged. */
const CRUMBS_MAX = 12;
/** A watcher this many revisions behind is highlighted. */
const LAG_REVISIONS = 1000;

const prefixOf = query => query.get('prefix') ?? '';

/** A key or prefix, which the server has already escaped. */
function keyText(text) {
  const characters = [...text];
  const isLong = characters.length > KEY_CHARACTERS_MAX;
  const half = KEY_CHARACTERS_MAX / 2;
  const short = isLong ? [...characters.slice(0, half), '…', ...characters.slice(-half)].join('') : text;
  return el('code', { class: 'key', title: isLong && text }, short);
}

const prefixLink = (prefix, text = prefix) => el('a', { href: to('keys', '', { prefix }) }, keyText(text));
const keyLink = (key, text = key) => el('a', { href: to('key', '', { key }) }, keyText(text));
const dimmed = (...content) => el('span', { class: 'dim' }, content);
const remark = (...content) => el('p', { class: 'dim remark' }, content);
const caution = (...content) => el('p', { class: 'warn' }, content);

/** Links to the prefixes of a key or prefix. The last part is not a link. */
function breadcrumb(path) {
  const all = path.match(/^\/?[^/]*\/?|[^/]*\/|[^/]+/g).filter(Boolean);
  const names = all.length > CRUMBS_MAX ? [all.slice(0, -CRUMBS_MAX).join(''), ...all.slice(-CRUMBS_MAX)] : all;
  const root = whoami().key_prefixes?.length > 0 ? 'Your keys' : 'All keys';
  const crumb = (name, i) =>
    i === names.length - 1 ? el('b', null, keyText(name)) : prefixLink(names.slice(0, i + 1).join(''), name);
  return el(
    'ol',
    { class: 'crumbs', 'aria-label': 'Prefix' },
    el('li', null, path ? el('a', { href: to('keys') }, root) : el('b', null, root)),
    names.map((name, i) => el('li', null, crumb(name, i))),
  );
}

function prefixForm(prefix) {
  const submit = ({ target }) => {
    location.hash = to('keys', '', { prefix: target.elements.prefix.value });
  };
  const input = el('input', { name: 'prefix', value: prefix, autocomplete: 'off', spellcheck: 'false' });
  return el(
    'form',
    { class: 'jump', role: 'search', submit },
    el('label', null, 'Prefix ', input),
    el('button', null, 'Go'),
  );
}

/** A change with its sign, or a dash if it is unknown. */
function signed(change, unit) {
  if (change === undefined || change === null) return dimmed('–');
  return Number(change) === 0 ? dimmed('0') : `${change > 0 ? '+' : '−'}${unit(Math.abs(change))}`;
}

function historyTile({ history_bytes: bytes, history_from_ms: from }) {
  const age = Date.now() - Number(from);
  return {
    label: 'History kept',
    value: size(bytes),
    note: Number(from) > 0 && `for the last ${span(Math.max(age, 1000))}`,
  };
}

/** A figure whose last request failed is left blank. */
function keyTiles(got, prefix) {
  const [usage, activity, leases] = [got.usage, got.activity, got.leases].map(it => (it.error ? undefined : it.value));
  const { total, store } = usage ?? {};
  const atLeast = (isPartial, text) => `${isPartial ? '≥ ' : ''}${text}`;
  const growth = (change, unit) =>
    Number(usage?.growth_seconds) > 0 &&
    Number.isFinite(Number(change ?? NaN)) &&
    `${Number(change) === 0 ? 'no change' : signed(change, unit)} in ${seconds(usage.growth_seconds)}`;
  // The store's own totals are exact even if counting ran out of time.
  const [sum, isPartial] = store && !prefix ? [store, false] : [total, usage?.is_partial];
  const isBound = whoami().key_prefixes?.length > 0;
  const compacted = Number(store?.compacted_revision);
  return tiles([
    { label: 'Keys', value: sum && atLeast(isPartial, count(sum.keys)), note: growth(total?.keys_growth, count) },
    { label: 'Size', value: sum && atLeast(isPartial, size(sum.bytes)), note: growth(total?.bytes_growth, size) },
    !isBound && {
      label: prefix ? 'Store revision' : 'Revision',
      value: store && count(store.revision),
      note: store && (compacted > 0 ? `compacted at ${count(compacted)}` : 'never compacted'),
    },
    !isBound && { ...(store && historyTile(store)), label: prefix ? 'Store history' : 'History kept' },
    {
      label: 'Leases',
      value: leases && atLeast(leases.is_partial, count(leases.leases_total)),
      note: leases && many(leases.locks_total, 'lock'),
    },
    {
      label: 'Watches',
      value: activity && atLeast(activity.missing_replicas.length > 0, count(activity.watches)),
      note: activity?.watchers.length > 0 && `largest lag ${count(activity.watchers[0].lag_revisions)}`,
    },
  ]);
}

const shareCell = (value, sum) => {
  const percent = Number(sum) > 0 ? (Number(value) / Number(sum)) * 100 : 0;
  return [percent > 0 && percent < 1 ? '<1 %' : `${Math.round(percent)} %`, bar(percent, 100)];
};

function quotaTable({ quotas }) {
  const row = it => ({
    key: it.prefix,
    cells: [
      it.prefix ? prefixLink(it.prefix) : `all keys${it.counts_history ? ' and their history' : ''}`,
      el('span', { class: it.is_nearly_full && 'bad' }, size(it.used_bytes)),
      size(it.limit_bytes),
      shareCell(it.used_bytes, it.limit_bytes),
    ],
  });
  return quotas?.length > 0 && table('Quotas', ['quota', '#used', '#limit', '#share'], quotas.map(row));
}

const PREFIX_ORDERS = { size: 'bytes', keys: 'keys', growth: 'bytes_growth' };
const prefixOrder = query => (Object.hasOwn(PREFIX_ORDERS, query.get('by')) ? query.get('by') : 'size');

/** What the rows of prefixes leave of the total. An older replica reports neither this nor direct keys. */
function otherKeys({ total, prefixes, direct, rest }) {
  if (direct) return rest;
  const left = field => prefixes.reduce((sum, it) => sum - Number(it[field]), Number(total[field]));
  return left('keys') > 0 ? { keys: left('keys'), bytes: left('bytes') } : null;
}

function largestPrefixes(usage, at, query) {
  const order = prefixOrder(query);
  const field = PREFIX_ORDERS[order];
  const share = order === 'keys' ? 'keys' : 'bytes';
  const parent = prefixOf(query).lastIndexOf('/') + 1;
  const directName = prefix =>
    prefix ? [dimmed('keys directly below '), prefixLink(prefix)] : dimmed('keys without a prefix');
  const parts = [
    ...usage.prefixes.map(it => ({ ...it, name: prefixLink(it.prefix, it.prefix.slice(parent) || it.prefix) })),
    ...(usage.direct ?? []).map(it => ({ ...it, name: directName(it.prefix) })),
  ];
  const rest = otherKeys(usage);
  const sorted = parts.toSorted((a, b) => (b[field] ?? 0) - (a[field] ?? 0));
  if (rest) sorted.push({ ...rest, prefix: undefined, name: dimmed('all other keys') });
  const row = it => ({
    key: JSON.stringify([it.prefix]),
    cells: [
      it.name,
      count(it.keys),
      size(it.bytes),
      shareCell(it[share], usage.total[share]),
      signed(it.bytes_growth, size),
    ],
  });
  const columns = ['prefix', '#keys', '#size', '#share', '#growth'];
  const none = 'No keys with this prefix.';
  return [
    usage.is_partial && caution('Counting ran out of time. Sizes are lower bounds, and prefixes may be missing.'),
    paged(sorted, 'prefixes-from', page => table('Largest prefixes', columns, page.map(row), none), KEY_ROWS),
    remark(
      `Counted at ${zoned(at - Number(usage.age_ms), true)}. `,
      Number(usage.growth_seconds) > 0
        ? `Growth is over ${seconds(usage.growth_seconds)}.`
        : 'Growth is not known yet.',
    ),
  ];
}

function largestKeys({ largest_keys: keys, total }) {
  if (!keys) return remark('This replica runs an earlier release, which does not list the largest keys.');
  const row = ({ key, is_key_cut: isCut, bytes }) => ({
    cells: [isCut ? keyText(`${key}…`) : keyLink(key), size(bytes), shareCell(bytes, total.bytes)],
  });
  return table('Largest keys', ['key', '#size', '#share'], keys.map(row), 'No keys.');
}

const clientText = client => client || dimmed(whoami().role === 'operator' ? 'unknown' : 'hidden');

const missingReplicas = ({ missing_replicas: ids }) =>
  ids.length > 0 && caution(`Incomplete: no response from ${ids.map(id => `replica ${id}`).join(', ')}.`);

function busiestWriters(activity) {
  const period = Math.max(1, Number(activity.window_seconds));
  // Only operators get totals by client.
  const hasClients = activity.clients.length > 0;
  const sum = (hasClients ? activity.clients : activity.writers).reduce((writes, it) => writes + Number(it.writes), 0);
  const figures = it => [count(it.writes / period), size(it.bytes / period), shareCell(it.writes, sum)];
  const columns = ['#writes/s', '#bytes/s', '#share'];
  const byClient = page =>
    table(
      'Writers by client',
      ['client', ...columns],
      page.map(it => ({ cells: [clientText(it.client), ...figures(it)] })),
      'No recent writes.',
    );
  const where = ({ prefix, client }) => [
    prefix ? prefixLink(prefix) : dimmed('other keys'),
    client && el('small', { class: 'dim' }, client),
  ];
  const byPrefix = page =>
    table(
      'Writers by prefix',
      ['prefix', ...columns],
      page.map(it => ({ cells: [where(it), ...figures(it)] })),
    );
  return [
    missingReplicas(activity),
    (hasClients || sum === 0) && paged(activity.clients, 'clients-from', byClient, KEY_ROWS / 2),
    activity.writers.length > 0 && paged(activity.writers, 'writers-from', byPrefix, KEY_ROWS / 2),
    remark(
      `Averages over the last ${seconds(period)}, sampled above 500 writes/s.`,
      whoami().role !== 'operator' && ' Only operators see client names.',
    ),
  ];
}

function watchedKeys({ key, kind, range_end: end }) {
  if (kind === 'range') return [keyText(key), dimmed(' to '), end ? keyText(end) : dimmed('the end')];
  return [key ? keyText(key) : 'all keys', key && kind === 'prefix' && dimmed(' prefix')];
}

function watcherTable(activity) {
  const row = it => ({
    cells: [
      watchedKeys(it),
      clientText(it.client),
      it.node_id,
      count(it.watches),
      el('span', { class: Number(it.lag_revisions) >= LAG_REVISIONS && 'warn' }, many(it.lag_revisions, 'revision')),
    ],
  });
  const columns = ['keys', 'client', '#replica', '#watches', '#lag'];
  const included = activity.watchers.reduce((watches, it) => watches + Number(it.watches), 0);
  return [
    missingReplicas(activity),
    paged(
      activity.watchers,
      'watchers-from',
      page => table('Watchers', columns, page.map(row), 'No watchers.'),
      KEY_ROWS,
    ),
    truncation(included, activity.watches, 'watches with the largest lag'),
  ];
}

const truncation = (included, total, what) =>
  included < Number(total) && remark(`Showing the ${count(included)} ${what}, of ${count(total)}.`);

const partialLeases = ({ is_partial: isPartial }) =>
  isPartial &&
  caution('There are too many leases to read them all. Counts are lower bounds, and locks may lack contenders.');

const contender = ({ id, client }) => el('div', null, el('code', null, id), client && dimmed(` ${client}`));

function lockTable(response) {
  const row = ({ name, holder, waiters, waiters_total: total }) => ({
    key: name,
    cells: [
      keyText(name),
      holder && contender(holder),
      holder && seconds(Math.max(0, holder.remaining_seconds)),
      Number(total) === 0
        ? dimmed('none')
        : [waiters.map(contender), total > waiters.length && dimmed(`and ${count(total - waiters.length)} more`)],
    ],
  });
  const columns = ['lock', 'holder', '#expires in', 'waiters'];
  return [
    partialLeases(response),
    paged(
      response.locks,
      'locks-from',
      page => table('Locks', columns, page.map(row), 'No locks or elections.'),
      KEY_ROWS,
    ),
    truncation(response.locks.length, response.locks_total, 'locks with the most waiters'),
  ];
}

function leaseTable(response) {
  const row = lease => ({
    key: lease.id,
    cells: [
      el('code', null, lease.id),
      clientText(lease.client),
      seconds(lease.ttl_seconds),
      seconds(Math.max(0, lease.remaining_seconds)),
      count(lease.keys),
      lease.first_key && keyText(lease.first_key),
    ],
  });
  const columns = ['lease', 'client', '#TTL', '#expires in', '#keys', 'first key'];
  return [
    partialLeases(response),
    paged(response.leases, 'leases-from', page => table('Leases', columns, page.map(row), 'No leases.'), KEY_ROWS),
    truncation(response.leases.length, response.leases_total, 'leases with the most keys'),
  ];
}

function keyBrowser({ entries, next }, query) {
  const prefix = prefixOf(query);
  const row = ({ name, key }) => ({
    key: name,
    cells: key
      ? [
          keyLink(prefix + name, name || prefix),
          'key',
          size(key.value_bytes),
          count(key.version),
          count(key.mod_revision),
          key.lease && el('code', null, key.lease),
        ]
      : [prefixLink(prefix + name, name), dimmed('prefix'), null, null, null, null],
  });
  const columns = ['name', 'kind', '#value size', '#version', '#modified at revision', 'lease'];
  return [
    table('Keys', columns, entries.map(row), 'No keys.'),
    el(
      'p',
      { class: 'pager' },
      query.get('from') && el('a', { href: changed({ from: '' }) }, 'First page'),
      next && el('a', { href: changed({ from: next }) }, `Next ${ROWS}`),
    ),
  ];
}

const orderChoice = query =>
  el(
    'p',
    { class: 'choice' },
    Object.keys(PREFIX_ORDERS).map(by =>
      el(
        'a',
        { href: changed({ by, 'prefixes-from': '' }), 'aria-current': by === prefixOrder(query) && 'true' },
        `By ${by}`,
      ),
    ),
  );

const keysPage = {
  title: 'Keys',
  needs: 'GET /api/v1/keys',
  isForKeys: true,
  feeds({ query }) {
    const prefix = prefixOf(query);
    return {
      // This request scans the keys.
      usage: feed('keys/usage', { prefix }, 40),
      activity: feed('keys/activity', { prefix }, 10),
      leases: feed('keys/leases', { prefix }, 10),
      level: feed('keys', { prefix, from: query.get('from') ?? '', limit: ROWS }, 15),
    };
  },
  draw(got, { query }) {
    const prefix = prefixOf(query);
    const top = el('div', { class: 'heading' }, breadcrumb(prefix), prefixForm(prefix));
    if ([400, 403].includes(got.level.error?.code)) return [top, el('p', { class: 'empty' }, why(got.level.error))];
    if (!prefix && usesKeys(got) === false)
      return el('p', { class: 'empty' }, 'Not in use. This page appears when the etcd keyspace has keys.');
    const section = (title, choice, content) =>
      el('section', null, el('div', { class: 'heading' }, el('h2', null, title), choice), content);
    return [
      top,
      keyTiles(got, prefix),
      el(
        'div',
        { class: 'columns' },
        section(
          'Largest prefixes',
          orderChoice(query),
          part(got.usage, usage => largestPrefixes(usage, got.usage.at, query)),
        ),
        section('Busiest writers', null, part(got.activity, busiestWriters)),
      ),
      got.usage.value?.quotas?.length > 0 && [el('h2', null, 'Quotas'), part(got.usage, quotaTable)],
      el('h2', null, 'Browse'),
      part(got.level, level => keyBrowser(level, query)),
      el('h2', null, 'Largest keys'),
      part(got.usage, largestKeys),
      el('h2', null, 'Watchers'),
      part(got.activity, watcherTable),
      el('h2', null, 'Locks and elections'),
      part(got.leases, lockTable),
      el('h2', null, 'Leases'),
      part(got.leases, leaseTable),
    ];
  },
};
