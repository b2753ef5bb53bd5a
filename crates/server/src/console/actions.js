// What can be done to collections, each after a question that says what follows.
import { change, read } from './api.js';
import { ask } from './dialog.js';
import { el } from './dom.js';
import { many, moment, msOf, size } from './format.js';
import { button } from './parts.js';

/** A time that never comes: garbage collection is switched off. */
const NEVER = '18446744073709551615';

/** Until when something can be restored, for people. */
export function restorable(until) {
  if (String(until) === NEVER) return 'as long as garbage collection is switched off';
  return ['until ', moment(msOf(until))];
}

async function flush({ id, name }) {
  const text =
    'Its growing segments are closed, and their rows are written to the object store. Writers go on, in new segments.';
  if (!(await ask({ title: `Flush ${name}?`, text, verb: 'Flush' }))) return null;
  const { segment_ids: sealed } = await change('POST', 'flush', { collection_id: id });
  return sealed.length > 0
    ? `${many(sealed.length, 'segment')} of ${name} will be written out`
    : `${name} has no growing segment`;
}

async function compact({ id, name }) {
  const text =
    'Data nodes merge small segments and take out deleted rows. They are busy meanwhile; readers and writers go on.';
  if (!(await ask({ title: `Compact ${name}?`, text, verb: 'Compact' }))) return null;
  const { plan_count: plans } = await change('POST', 'compaction', { collection_id: id });
  return plans > 0 ? `${many(plans, 'compaction')} of ${name} began` : `There is nothing to compact in ${name}`;
}

async function drop({ name }) {
  const { dropped } = await read('dropped/preview', { name });
  const gone = `${many(dropped.rows, 'row')} (${size(dropped.bytes)}) go with it, and whoever uses it gets errors from then on.`;
  const back =
    Number(dropped.restorable_until) === 0
      ? 'It cannot be restored.'
      : ['It can be restored ', restorable(dropped.restorable_until), '.'];
  if (!(await ask({ title: `Drop ${name}?`, text: [gone, back], verb: 'Drop', typed: name }))) return null;
  await change('DELETE', `collections/${encodeURIComponent(name)}`);
  return `${name} was dropped`;
}

/** The buttons for a collection. */
export const forCollection = collection =>
  el(
    'span',
    { class: 'actions' },
    button('POST /api/v1/flush', 'Flush …', () => flush(collection)),
    ' ',
    button('POST /api/v1/compaction', 'Compact …', () => compact(collection)),
    ' ',
    !collection.owned_by_milvus && button('DELETE /api/v1/collections/{name}', 'Drop …', () => drop(collection), 'danger'),
  );

const ROUTES = { collection: 'collections', partition: 'partitions', index: 'indexes' };

/** The button that brings back what was dropped. */
export function forDropped({ kind, id, name, rows, collection, collection_id: of }) {
  const restore = async () => {
    const text = `It comes back as it was when it was dropped${kind === 'index' ? '' : `, with ${many(rows, 'row')}`}. If its name is taken by now, give it another one.`;
    const title = `Restore ${kind} ${name}${kind === 'collection' ? '' : ` of ${collection}`}?`;
    const chosen = await ask({ title, text, verb: 'Restore', field: 'Name from then on', given: name });
    if (!chosen) return null;
    const fields = {
      // Several of this name may have been dropped.
      id,
      ...(kind !== 'collection' && { collection_id: of }),
      ...(chosen !== name && { new_name: chosen }),
    };
    await change('POST', `${ROUTES[kind]}/${encodeURIComponent(name)}/restore`, fields);
    return `${chosen} is back`;
  };
  return button(`POST /api/v1/${ROUTES[kind]}/{name}/restore`, 'Restore …', restore);
}
