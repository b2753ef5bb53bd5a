// The Doctor page: what is wrong with the cluster and with the metadata of each Milvus, and what to do.

/** An older check of Milvus is outdated. The server uses the same limit. */
const MILVUS_CHECK_MS_MAX = 600_000;
/** Examples of a finding that are always visible. */
const EXAMPLES_SHOWN = 3;

let wantsRecheck = false;

/** A request can start a scan of all of Milvus's keys, so it is repeated only while that scan runs. */
const milvusCheck = steady({
  key: 'doctor/milvus',
  seconds: last => (last?.is_running === false ? Infinity : 2),
  load() {
    const fields = wantsRecheck ? { refresh: true } : {};
    wantsRecheck = false;
    return read('doctor/milvus', fields);
  },
});

const isChecking = milvus =>
  !milvus.error && (!milvus.value || milvus.value.is_running || milvus.isAsked || milvus.isExpired);

/** Why the cluster's findings cannot be trusted; undefined if they are current. */
function clusterDoubt({ examined, replicas }) {
  if (examined.error) return why(examined.error);
  if (!isCurrent(examined) || !isCurrent(replicas)) return 'Waiting for a response.';
  if (link.stale !== null) return 'This replica reaches no leader, so the response may be outdated.';
  return examined.value.is_incomplete ? 'A check failed.' : undefined;
}

/** Why the findings about Milvus cannot be trusted; undefined if they are current. */
function milvusDoubt({ milvus, replicas }) {
  if (milvus.error) return why(milvus.error);
  if (isChecking(milvus)) return 'The check is running.';
  if (milvus.value.error) return `The check failed: ${milvus.value.error}`;
  if (!isCurrent(replicas) || link.stale !== null) return 'The cluster is not responding with current data.';
  const age = Date.now() - Number(milvus.value.at_ms);
  return age > MILVUS_CHECK_MS_MAX ? `The result is ${span(age)} old. Check again.` : undefined;
}

const levelOf = ({ severity }) => (severity === 'critical' ? 'bad' : 'warn');

/** The summary of all findings. It is green only if every response is current. */
function diagnosis(got) {
  const reports = got.milvus.value?.reports ?? [];
  const sources = [got.examined.value, got.milvus.value, ...reports];
  const findings = sources.flatMap(source => source?.findings ?? []);
  const skipped = sources.flatMap(source => source?.not_checked ?? []).length;
  const doubts = Object.entries({ Cluster: clusterDoubt(got), Milvus: milvusDoubt(got) })
    .filter(([, doubt]) => doubt)
    .map(([name, doubt]) => `${name}: ${doubt}`);
  const overall = verdict(got);
  const milvuses =
    reports.length > 0 ? ` and the metadata of ${many(reports.length, 'Milvus deployment')}` : ', but no Milvus';
  const lines = [
    ...(doubts.length > 0 ? doubts : [`Checked the cluster${milvuses}.`]),
    ...(skipped > 0 ? [`${many(skipped, 'item was', 'items were')} not checked; see below.`] : []),
    ...(['warn', 'bad'].includes(overall.level) ? [`The Health page reports: ${overall.text}.`] : []),
  ];
  const critical = findings.filter(finding => levelOf(finding) === 'bad').length;
  const counts = [
    critical > 0 && many(critical, 'critical problem'),
    findings.length > critical && many(findings.length - critical, 'warning'),
  ];
  if (findings.length > 0)
    return { level: critical > 0 ? 'bad' : 'warn', text: counts.filter(Boolean).join(', '), lines };
  if (doubts.length > 0) return { level: 'dim', text: isChecking(got.milvus) ? 'Checking …' : 'Unknown', lines };
  return { level: overall.level === 'ok' ? 'ok' : 'dim', text: 'No problems found', lines };
}

function findingCard(finding) {
  const { check, severity, problem, advice, examples } = finding;
  const [rest, unlisted] = [examples.slice(EXAMPLES_SHOWN), finding.count - examples.length];
  return el(
    'article',
    { class: `finding ${levelOf(finding)}`, key: check },
    el(
      'div',
      { class: 'heading' },
      el('h3', null, badge(levelOf(finding), severity), ' ', capitalized(problem)),
      dimmed(el('code', null, check), ` × ${count(finding.count)}`),
    ),
    bullets(examples.slice(0, EXAMPLES_SHOWN)),
    rest.length > 0 &&
      el(
        'details',
        null,
        el('summary', null, many(rest.length, 'more example')),
        bullets([...rest, ...(unlisted > 0 ? [`… and ${count(unlisted)} more.`] : [])]),
      ),
    el('p', null, el('b', null, 'What to do: '), withCommands(advice), '.'),
  );
}

const findingList = ({ findings, not_checked: skipped }, doubt) => [
  doubt
    ? el('p', { class: 'empty' }, `No current result. ${doubt}`)
    : findings.length === 0 && el('p', { class: 'empty' }, 'No findings.'),
  el('div', null, findings.map(findingCard)),
  notChecked(skipped),
];

function milvusReport(report, doubt) {
  const sum = field => report.tables.reduce((total, it) => total + Number(it[field]), 0);
  const row = it => ({
    key: it.table,
    cells: [keyText(it.table), count(it.keys), size(it.bytes), shareCell(it.bytes, sum('bytes'))],
  });
  const columns = ['table', '#keys', '#size', '#share'];
  return el(
    'section',
    { key: report.root_path },
    el('h2', null, 'Milvus at ', keyText(report.root_path)),
    remark(
      `Release: ${report.release || 'unknown'}. Read at revision ${count(report.revision)}.`,
      report.has_quorate_datacoord && ' Quorate is its DataCoord, so its segments are not in these keys.',
    ),
    tiles([
      { label: 'Collections', value: count(report.collections) },
      !report.has_quorate_datacoord && {
        label: 'Live segments',
        value: count(report.live_segments),
        note: `${count(report.dropped_segments)} dropped`,
      },
      { label: 'Keys', value: count(sum('keys')), note: `${count(report.leftover_keys)} harmless leftovers` },
      { label: 'Size', value: size(sum('bytes')) },
    ]),
    findingList(report, doubt),
    el('h3', null, 'Keys by table'),
    paged(report.tables, `tables-${report.root_path}`, page =>
      table(`Tables of ${report.root_path}`, columns, page.map(row), 'No keys.'),
    ),
  );
}

const doctorPage = {
  title: 'Doctor',
  needs: 'GET /api/v1/doctor',
  feeds: () => ({ examined: steady(feed('doctor', {}, 10)), milvus: milvusCheck }),
  draw(got) {
    const at = Number(got.milvus.value?.at_ms);
    const recheck = () => {
      wantsRecheck = true;
    };
    return [
      // The frame of every page already has a banner for this case.
      !verdict(got).isUnknown && banner(diagnosis(got)),
      el(
        'div',
        { class: 'heading', key: 'time' },
        remark(
          got.examined.at && ['Cluster checked at ', moment(got.examined.at), '. '],
          at > 0 && ['Milvus checked at ', moment(at), '.'],
        ),
        button('GET /api/v1/doctor/milvus', 'Check again', recheck, 'main'),
      ),
      el('h2', null, 'Cluster'),
      part(got.examined, response => findingList(response, clusterDoubt(got))),
      !(got.milvus.value?.reports.length > 0) && el('h2', null, 'Milvus'),
      part(got.milvus, ({ reports, not_checked: skipped }) => [
        reports.map(report => milvusReport(report, milvusDoubt(got))),
        reports.length === 0 && isChecking(got.milvus) && remark('The check is running.'),
        notChecked(skipped),
      ]),
    ];
  },
};
