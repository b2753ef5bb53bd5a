// The page *Data*: collections, and one of them with its partitions, channels and segments.
import { forCollection, forDropped, restorable } from './actions.js';
import { read } from './api.js';
import { el } from './dom.js';
import { feed, peek, whole } from './feeds.js';
import { count, moment, msOf, size } from './format.js';
import { charts, hoursOf, past, times } from './health.js';
import { ROWS, badge, changed, choose, paged, part, table, tiles, to } from './parts.js';

/** What collections can be sorted by, with the column's title. */
const ORDERS = {
  name: ['collection', (a, b) => (a.name < b.name ? -1 : 1)],
  rows: ['#rows', (a, b) => b.rows - a.rows],
  size: ['#size', (a, b) => b.bytes - a.bytes],
  segments: ['#segments', (a, b) => b.segments - a.segments],
  made: ['created', (a, b) => b.id - a.id],
};
const SEGMENTS_NOTE = 'without dropped and L0 segments';
const STATES = ['growing', 'sealed', 'flushing', 'flushed', 'dropped'];

const SIZES = [
  ['Stored size', 'stored_bytes', size],
  ['Segments by state', 'segments', count, true],
  ['Rows per second', 'rows_per_second', count],
];

/** The feeds with which `collectionLink` finds names. */
export const namesFeeds = () => ({
  names: whole('collections', 'collections', { without_schemas: true }, 60),
  dropped: feed('dropped', {}, 60),
});

/** A collection's name as a link, or its id if the name is unknown. */
export function collectionLink({ names, dropped }, id) {
  const found = names.value?.all.find(collection => String(collection.id) === String(id));
  if (found) return el('a', { href: to('data', found.name) }, found.name);
  const removed = dropped.value?.dropped.find(item => item.kind === 'collection' && String(item.id) === String(id));
  return removed ? `${removed.name} (dropped)` : id;
}

function totals({ all, is_cut: isCut }) {
  const total = field => all.reduce((sum, collection) => sum + Number(collection[field] ?? 0), 0);
  const note = isCut && `first ${count(all.length)} collections`;
  return tiles([
    { label: 'Collections', value: `${count(all.length)}${isCut ? '+' : ''}` },
    { label: 'Rows', value: count(total('rows')), note },
    { label: 'Size', value: size(total('bytes')), note },
    { label: 'Segments', value: count(total('segments')), note: note || SEGMENTS_NOTE },
  ]);
}

/** Offers to restore a collection that was just dropped. */
const undo = item =>
  item &&
  el(
    'section',
    { class: 'notice', key: 'undo' },
    el(
      'p',
      null,
      el('b', null, item.name),
      ' was dropped. It can be restored ',
      restorable(item.restorable_until),
      '.',
    ),
    forDropped(item),
  );

function collections({ all, is_cut: isCut }, query) {
  const [order, find] = [query.get('by') ?? 'name', query.get('find') ?? ''];
  const wanted = all
    .filter(({ name }) => name.toLowerCase().includes(find.toLowerCase()))
    .sort((ORDERS[order] ?? ORDERS.name)[1]);
  const columns = Object.entries(ORDERS).map(([by, [title]]) => ({ by, title }));
  const row = collection => ({
    key: collection.id,
    cells: [
      el('a', { href: to('data', collection.name) }, collection.name),
      count(collection.rows),
      collection.bytes !== undefined && size(collection.bytes),
      count(collection.segments),
      moment(msOf(collection.created_at)),
      forCollection(collection),
    ],
  });
  const links = columns.map(({ by, title }) => (by === order ? `${title} ↓` : title));
  return [
    el(
      'form',
      { class: 'filters', role: 'search' },
      el(
        'label',
        null,
        'Name ',
        el('input', { type: 'search', value: find, input: ({ target }) => choose({ find: target.value, from: '' }) }),
      ),
      el(
        'label',
        null,
        'Sort by ',
        select(
          order,
          columns.map(({ by, title }) => [by, title.replace('#', '')]),
          by => choose({ by, from: '' }),
        ),
      ),
    ),
    isCut &&
      el(
        'p',
        { class: 'warn' },
        `Showing the first ${count(all.length)} collections. Run quorate collections list to see all.`,
      ),
    paged(wanted, 'from', page =>
      table(
        'Collections',
        [...links, '#actions'],
        page.map(row),
        find ? 'No matching collections.' : 'No collections.',
      ),
    ),
  ];
}

/** A choice among values, each with its title. */
export const select = (chosen, choices, then) =>
  el(
    'select',
    { input: ({ target }) => then(target.value) },
    choices.map(([value, title]) => el('option', { value, selected: value === chosen }, title)),
  );

/** What was dropped and can come back. */
function gone(dropped) {
  const rows = dropped.map(one => ({
    key: one.id,
    cells: [
      one.kind,
      [one.name, one.kind !== 'collection' && el('span', { class: 'dim' }, ` of ${one.collection}`)],
      one.kind !== 'index' && count(one.rows),
      size(one.bytes),
      moment(msOf(one.dropped_at)),
      restorable(one.restorable_until),
      forDropped(one),
    ],
  }));
  return table(
    'Dropped',
    ['kind', 'name', '#rows', '#size with indexes', 'dropped', 'restorable', '#action'],
    rows,
    'Nothing to restore.',
  );
}

const listing = {
  feeds: ({ query }) => ({
    collections: whole('collections', 'collections', { without_schemas: true }, 15),
    dropped: feed('dropped', {}, 60),
    history: past(hoursOf(query)),
  }),
  draw: (got, { query }) => [
    undo(got.dropped.value?.dropped.find(({ id }) => String(id) === query.get('dropped'))),
    got.collections.value && totals(got.collections.value),
    times('Growth', query),
    part(got.history, answer => charts(answer, SIZES)),
    el('h2', null, 'Collections'),
    part(got.collections, answer => collections(answer, query)),
    el('h2', null, 'Recently dropped'),
    part(got.dropped, ({ dropped }) => paged(dropped, 'dropped-from', gone)),
  ],
};

/** A row for each segment. */
export const segments = (list, none) =>
  table(
    'Segments',
    ['segment', 'state', '#rows', '#size', 'partition', 'channel', 'seal reason', 'problem'],
    list.map(({ info, ...segment }) => ({
      key: info.id,
      cells: [
        el('a', { href: to('segment', info.id), class: 'whole' }, info.id),
        el('span', { class: 'whole' }, segment.state),
        count(info.num_of_rows),
        size(segment.size_bytes),
        segment.partition ?? info.partition_id,
        info.insert_channel,
        segment.seal_reason,
        segment.fail_reason,
      ],
    })),
    none,
  );

/** The segments of a collection that a view asks for, a page of them. */
async function segmentsOf(name, query) {
  const { collection } = await read(`collections/${encodeURIComponent(name)}`);
  const state = query.get('state') ?? '';
  const fields = {
    collection_id: collection.id,
    limit: ROWS,
    after_id: query.get('after') ?? 0,
    include_dropped: state === 'dropped',
    ...(state && { states: state }),
  };
  // Deletes can be for all partitions.
  const partitions = new Map([[-1, 'all'], ...collection.partitions.map(({ id, name }) => [id, name])]);
  const { segments: found, more } = await read('segments', fields);
  return {
    more,
    found: found.map(segment => ({ ...segment, partition: partitions.get(segment.info.partition_id) })),
    collection,
  };
}

const FIELD_FLAGS = {
  is_primary_key: 'primary key',
  auto_id: 'auto id',
  is_partition_key: 'partition key',
  is_clustering_key: 'clustering key',
  is_dynamic: 'dynamic',
  is_function_output: 'function output',
  nullable: 'nullable',
};

function schemaTable({ fields }) {
  const rows = fields.map(field => ({
    key: field.field_id,
    cells: [
      field.name,
      el('code', null, field.data_type, field.data_type === 'array' && ` of ${field.element_type}`),
      [...field.type_params, ...field.index_params].map(({ key, value }) => `${key}=${value}`).join(', '),
      Object.keys(FIELD_FLAGS)
        .filter(flag => field[flag])
        .map(flag => FIELD_FLAGS[flag])
        .join(', '),
      field.description,
    ],
  }));
  return table('Schema', ['field', 'type', 'parameters', 'properties', 'description'], rows, 'No fields.');
}

/** Milvus's API reports an empty list as an error. */
async function indexesOf(id) {
  try {
    return (await read('indexes', { collection_id: id })).index_infos;
  } catch (error) {
    if (error.message.includes('index not found')) return [];
    throw error;
  }
}

const INDEX_LEVELS = { finished: 'ok', failed: 'bad' };

function indexTable(indexes, fields) {
  const rows = indexes.map(index => {
    const parameters = index.index_params.filter(({ key }) => key !== 'index_type');
    return {
      key: index.index_id,
      cells: [
        index.index_name,
        fields.find(field => String(field.field_id) === String(index.field_id))?.name ?? index.field_id,
        el('code', null, index.index_params.find(({ key }) => key === 'index_type')?.value),
        parameters.map(({ key, value }) => `${key}=${value}`).join(', '),
        [
          badge(INDEX_LEVELS[index.state] ?? 'dim', index.state.replaceAll('_', ' ')),
          ' ',
          index.index_state_fail_reason,
        ],
        `${count(index.indexed_rows)} of ${count(index.total_rows)}`,
      ],
    };
  });
  return table('Indexes', ['index', 'field', 'type', 'parameters', 'state', '#indexed rows'], rows, 'No indexes.');
}

const settingsTable = properties =>
  table(
    'Settings',
    ['setting', 'value'],
    properties.map(({ key, value }) => ({ key, cells: [key, value] })),
    "This collection uses the cluster's settings.",
  );

/** The page of a collection that does not exist, with an offer to restore it if it was dropped. */
const absent = (dropped, name) => [
  undo(dropped.value?.dropped.find(item => item.kind === 'collection' && item.name === name)),
  el('p', { class: 'empty' }, 'Collection not found. ', el('a', { href: to('data') }, 'All collections')),
];

const one = {
  feeds({ name, query }) {
    const listed = { key: `segments of ${name} ${query}`, seconds: 10, load: () => segmentsOf(name, query) };
    const id = peek(listed)?.collection.id;
    return {
      listed,
      dropped: feed('dropped', {}, 60),
      ...(id && { indexes: { key: `indexes of ${id}`, seconds: 10, load: () => indexesOf(id) } }),
    };
  },
  draw: ({ listed, dropped, indexes }, { name, query }) => {
    if (listed.error?.code === 404) return absent(dropped, name);
    return part(listed, answer => details(answer, indexes, query));
  },
};

function details({ collection, found, more }, indexes, query) {
  return [
    el(
      'div',
      { class: 'heading' },
      el(
        'p',
        { class: 'dim' },
        `ID ${collection.id}, created `,
        moment(msOf(collection.created_at)),
        collection.aliases?.length > 0 && `. Aliases: ${collection.aliases.join(', ')}`,
        collection.schema?.description && `. ${collection.schema.description}`,
      ),
      forCollection(collection),
    ),
    tiles([
      { label: 'Rows', value: count(collection.rows) },
      { label: 'Size', value: collection.bytes === undefined ? null : size(collection.bytes) },
      { label: 'Segments', value: count(collection.segments), note: SEGMENTS_NOTE },
      { label: 'Partitions', value: count(collection.partitions.length) },
      { label: 'Channels', value: count(collection.channels.length) },
    ]),
    el('h2', null, 'Schema'),
    schemaTable(collection.schema ?? { fields: [] }),
    el('h2', null, 'Indexes'),
    part(indexes, list => indexTable(list, collection.schema?.fields ?? [])),
    el('h2', null, 'Settings'),
    settingsTable(collection.properties ?? []),
    el('h2', null, 'Partitions'),
    paged(collection.partitions, 'partitions-from', page =>
      el(
        'ul',
        { class: 'chips' },
        page.map(({ name }) => el('li', null, el('span', null, name))),
      ),
    ),
    el('h2', null, 'Channels'),
    el(
      'ul',
      { class: 'chips' },
      collection.channels.map(channel => el('li', null, el('a', { href: to('channel', channel) }, channel))),
    ),
    el('h2', null, 'Segments'),
    el(
      'form',
      { class: 'filters' },
      el(
        'label',
        null,
        'State ',
        select(query.get('state') ?? '', [['', 'all except dropped'], ...STATES.map(state => [state, state])], state =>
          choose({ state, after: '' }),
        ),
      ),
    ),
    segments(found, 'No segments.'),
    el(
      'p',
      { class: 'pager' },
      query.get('after') && el('a', { href: changed({ after: '' }) }, 'First page'),
      ' ',
      more && el('a', { href: changed({ after: found.at(-1).info.id }) }, `Next ${ROWS}`),
    ),
  ];
}

export const data = {
  title: 'Data',
  isForData: true,
  needs: 'GET /api/v1/collections',
  feeds: place => (place.name ? one : listing).feeds(place),
  draw: (got, place) => (place.name ? one : listing).draw(got, place),
};
