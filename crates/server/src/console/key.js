// The page of one key: its stored revisions, and a value on request.

/** The value that the user asked for. It is not a feed, so it is read once, and never because of a link or a reload. */
let revealed = null;

function concealValue() {
  revealed = null;
}

/** The current value is read without a revision, and an older one just before its successor: its own may be compacted. */
async function revealValue(key, wanted, successor) {
  const revision = successor ? String(BigInt(successor.mod_revision) - 1n) : 0;
  const title = successor ? `Value at revision ${count(wanted.mod_revision)}` : `Value at ${zoned(Date.now(), true)}`;
  const request = { key, title };
  revealed = request;
  draw();
  try {
    request.value = await read('key', { key, revision, value: true });
  } catch (error) {
    request.error = error;
  }
  draw();
  if (revealed === request) document.getElementById('value')?.scrollIntoView({ block: 'nearest' });
}

/** Keeps line breaks and tabs, which `el` would escape. */
function valueBlock(label, text) {
  const node = document.createTextNode(text.replace(/[^\n\t]+/g, plain));
  return el('pre', { class: 'value', role: 'region', 'aria-label': label, tabindex: 0 }, node);
}

function rawValue({ value, is_value_cut: isCut }) {
  if (value === '') return el('p', { class: 'empty' }, 'The value is empty.');
  return [
    isCut && caution('Showing the first 64 KiB. Use etcdctl get for the whole value.'),
    valueBlock('Value', value),
    remark('Binary bytes and control characters are shown as \\xNN, and a backslash as \\\\.'),
  ];
}

function valueText(response) {
  const { value, content } = response;
  if (value === undefined || value === null) return el('p', { class: 'empty' }, 'The key has been deleted.');
  if (!content?.fields)
    return [content?.error && caution(`Cannot show its fields: ${content.error}`), rawValue(response)];
  const toggle = () => {
    revealed.isRaw = !revealed.isRaw;
    draw();
  };
  return [
    revealed.isRaw ? rawValue(response) : valueBlock('Fields', content.fields),
    el('p', null, el('button', { click: toggle }, revealed.isRaw ? 'Show fields' : 'Show raw value')),
  ];
}

const valueType = ({ application, kind, encoding }) =>
  el('p', null, dimmed('Type: '), `${application} ${kind}`.trim(), encoding && dimmed(` (${encoding})`));

function valueSection(key, latest) {
  const isRevealed = revealed?.key === key;
  const hide = () => {
    concealValue();
    draw();
  };
  const show = () => revealValue(key, latest);
  return el(
    'section',
    { id: 'value' },
    el(
      'div',
      { class: 'heading' },
      el('h2', null, isRevealed ? revealed.title : 'Value'),
      isRevealed
        ? el('button', { click: hide }, 'Hide value')
        : !latest.is_deletion && el('button', { class: 'main', click: show }, 'Show value'),
    ),
    isRevealed
      ? part(revealed, valueText)
      : el('p', { class: 'empty' }, 'Values may hold secrets, so they are read only on request.'),
  );
}

function revisionTable(key, page, revisions) {
  const row = it => ({
    key: it.mod_revision,
    cells: [
      count(it.mod_revision),
      it.is_deletion ? badge('warn', 'deleted') : Number(it.version) === 1 ? 'created' : 'updated',
      Number(it.at_ms) > 0 && moment(Number(it.at_ms)),
      !it.is_deletion && count(it.version),
      !it.is_deletion && size(it.value_bytes),
      it.lease && el('code', null, it.lease),
      !it.is_deletion &&
        el(
          'button',
          {
            click: () => revealValue(key, it, revisions[revisions.indexOf(it) - 1]),
            'aria-label': `Show the value at revision ${it.mod_revision}`,
          },
          'Show',
        ),
    ],
  });
  return table('Revisions', ['revision', 'change', 'time', '#version', '#size', 'lease', '#value'], page.map(row));
}

function keyDetails(key, { revisions, more, content }) {
  const [latest] = revisions;
  if (!latest) return el('p', { class: 'empty' }, 'This key does not exist, and has no stored revisions.');
  const modified = Number(latest.at_ms) > 0 && relative(Math.min(Number(latest.at_ms), Date.now() - 1000));
  return [
    tiles(
      latest.is_deletion
        ? [{ label: 'Deleted at revision', value: count(latest.mod_revision), note: modified, level: 'warn' }]
        : [
            { label: 'Value size', value: size(latest.value_bytes) },
            { label: 'Version', value: count(latest.version) },
            { label: 'Modified at revision', value: count(latest.mod_revision), note: modified },
            { label: 'Created at revision', value: count(latest.create_revision) },
            { label: 'Lease', value: latest.lease ? 'yes' : 'none', note: latest.lease },
          ],
    ),
    content && valueType(content),
    valueSection(key, latest),
    el('h2', null, 'Revisions'),
    paged(revisions, 'from', page => revisionTable(key, page, revisions)),
    more && remark(`Showing the newest ${count(revisions.length)} revisions. Older ones are stored, too.`),
  ];
}

const keyPage = {
  title: 'Key',
  feeds: ({ query }) => ({ revisions: feed('key', { key: query.get('key') ?? '' }, 10) }),
  draw(got, { query }) {
    const key = query.get('key') ?? '';
    return [breadcrumb(key), part(got.revisions, response => keyDetails(key, response))];
  },
};
