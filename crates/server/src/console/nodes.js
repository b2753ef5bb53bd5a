// Data nodes, and Milvus's index nodes: their names, which of them were lost, and their problems.

/** How long a lost node is listed: the default of `quorate.node.missedFor`. */
const LOST_MS = 6 * 3_600_000;

const isIndexNode = node => node.role === 'index';
const isForMilvus = ({ status }) => status.value?.is_milvus_datacoord;

/** A node's name in messages. An index node goes by its ServerID in Milvus, which differs from its ID. */
const nodeName = node => (isIndexNode(node) ? `index node ${node.server_id}` : `data node ${node.id}`);

/** How to get a data node. Quorate's own data nodes are rejected when it is Milvus's DataCoord. */
const nodeAdvice = got =>
  isForMilvus(got) ? "Start Milvus's datanode role." : 'Start one with quorate datanode.';

const isRecentLoss = event => event.event === 'node-lost' && Date.now() - msOf(event.at) < LOST_MS;

/** The node that an event is about. Only its text has the role. */
function nodeOf({ id, name, text, at }) {
  const server = /^index node (\d+)/.exec(text)?.[1];
  return { id: String(id), address: name, role: server ? 'index' : 'data', server_id: server, lostAt: msOf(at) };
}

/** Nodes that were lost and neither replaced nor drained. No route lists them, so this replays rule 5.13. */
function lostNodes({ nodeEvents, actions, nodes }) {
  if (actions && !actions.value && !actions.error) return [];
  const all = [...(nodeEvents.value?.list ?? []), ...(actions?.value?.list ?? [])].sort((a, b) => a.number - b.number);
  let lost = [];
  for (const event of all) {
    const subject = nodeOf(event);
    // An action's id is its number in the audit trail. Only its text names the node.
    const drained = event.outcome === 'done' && /^DrainNode data node (\d+)/.exec(event.text)?.[1];
    const removed = event.event === 'node-left' ? subject.id : drained;
    lost = lost.filter(node => node.id !== removed);
    if (isRecentLoss(event)) lost.push(subject);
    if (event.event === 'node-came') {
      const alike = lost.filter(node => node.role === subject.role);
      const replaced = alike.find(node => node.id === subject.id || node.address === subject.address) ?? alike[0];
      lost = lost.filter(node => node !== replaced);
    }
  }
  return lost.filter(({ id }) => !nodes?.value?.all.some(node => String(node.id) === id));
}

const hasOnlyIndexNodes = ({ nodes }) => nodes.value?.all.length > 0 && nodes.value.all.every(isIndexNode);

const lacksNodes = ({ status, nodes }) => Number(status.value?.channels) > 0 && nodes?.value?.all.every(isIndexNode);

const nodeProblems = got => [
  ...(lacksNodes(got)
    ? [`No data node is running, so ${isForMilvus(got) ? 'flushes hang' : 'inserts fail'}. ${nodeAdvice(got)}`]
    : []),
  ...lostNodes(got).map(
    node =>
      `${nodeName(node)} at ${node.address} was lost at ${zoned(node.lostAt, true)}. ` +
      'Restart it, or drain it if it will not return.',
  ),
  ...(got.nodes?.value?.all ?? [])
    .filter(node => node.problem || node.slow)
    .map(node => `${nodeName(node)} at ${node.address}: ${node.problem || `slow: ${node.slow}`}`),
];

function nodeTile(got, label, isCounted) {
  if (!got.nodes || !isCurrent(got.nodes) || !isCurrent(got.replicas)) return { label };
  const [all, lost] = [got.nodes.value.all.filter(isCounted), lostNodes(got).filter(isCounted).length];
  const working = all.filter(node => !node.problem).length;
  return {
    label,
    value: `${count(working)} of ${count(all.length + lost)}`,
    note: lost > 0 ? `${count(lost)} lost` : 'working',
    level: (working === 0 || working < all.length + lost) && 'warn',
  };
}

/** The tiles that count data nodes and, with Milvus, index nodes. */
const nodeTiles = got => [
  nodeTile(got, 'Data nodes', node => !isIndexNode(node)),
  isForMilvus(got) && nodeTile(got, 'Index nodes', isIndexNode),
];
