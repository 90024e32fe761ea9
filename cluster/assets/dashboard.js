// Polls the node and renders its state. All names are inserted as text, never as HTML.
'use strict';

const POLL_INTERVAL_MS = 1000, TIMEOUT_MS = 5000;
const $ = id => document.getElementById(id);

function element(tag, properties, ...children) {
  const node = Object.assign(document.createElement(tag), properties);
  node.append(...children);
  return node;
}

const good = text => element('span', { className: 'good' }, `✓ ${text}`);
const bad = text => element('span', { className: 'bad' }, `✗ ${text}`);

/** Sets the children of the element `id`. Unchanged ones stay, which preserves a text selection. */
function show(id, ...children) {
  const next = $(id).cloneNode();
  next.append(...children);
  if (!next.isEqualNode($(id))) $(id).replaceChildren(...next.childNodes);
}

/** Fills the table `id`. The style sheet hides the section of a table without rows. */
function table(id, headings, rows) {
  const row = (tag, cells) => element('tr', {}, ...cells.map(cell => element(tag, {}, cell ?? '')));
  show(id, ...rows.length ? [row('th', headings), ...rows.map(cells => row('td', cells))] : []);
}

/** Returns a row for each entry of `object`: its name, followed by the result of `cells`. */
const rows = (object, cells) => Object.entries(object ?? {}).map(([name, value]) => [name, ...cells(value, name)]);

function renderCluster({ name, node, not_ready, cluster }) {
  show('title', document.title = `${node} in cluster ${name}`);
  show('status', not_ready.length ? bad('not ready') : good('ready'));
  const problems = [...not_ready, ...cluster.unresponsive.map(component => `${component} does not respond`)];
  show('problems', ...problems.map(problem => element('li', {}, problem)));

  table('members', ['Node', 'State'], rows(cluster.members, state => [state === 'alive' ? good(state) : bad(state)]));
  // Only logs on the built-in Raft have replicas.
  table('logs', ['Log', 'Leader', 'Term', 'Applied'], rows(cluster.logs, (leader, log) =>
    [leader?.node ?? bad('none'), leader?.term, cluster.replicas[log]?.applied_index]));
  const owners = Object.values(cluster.shards).flat();
  table('shards', ['Owner', 'Shards', 'Share'], [...new Set(owners)].sort().map(owner => {
    const count = owners.filter(other => other === owner).length;
    return [owner ?? bad('unassigned'), count, element('progress', { max: owners.length, value: count })];
  }));
  table('singletons', ['Singleton', 'Node'], rows(cluster.singletons, node => [node ?? bad('none')]));
  table('sagas', ['Name', 'In flight', 'Waiting', 'Completed', 'Compensated', 'Stuck'], rows(cluster.sagas, sagas =>
    [sagas.in_flight, sagas.waiting, sagas.completed, sagas.compensated, sagas.stuck.length && bad(sagas.stuck.length)]));
  table('transactions', ['Coordinator', 'Committed', 'Aborted', 'Unknown'], rows(cluster.transactions, counts =>
    [counts.committed, counts.aborted, counts.unknown]));
  table('participants', ['Participant', 'In doubt', 'Oldest (s)'], rows(cluster.in_doubt, (count, participant) =>
    [count, (cluster.in_doubt_max_age_millis[participant] / 1000).toFixed(1)]));
  const entities = rows(cluster.statistics?.entities, samples => {
    const value = metric => samples.find(sample => sample.name === `greenroom_entity_${metric}`)?.value;
    return [value('backlog'), value('backlog_age_seconds'), value('parked') && bad(value('parked'))];
  });
  // Only the durable types that this node hosts have a backlog.
  table('entities', ['Type', 'Backlog', 'Oldest (s)', 'Parked'], entities.filter(([, backlog]) => backlog !== undefined));
  table('projections', ['Name', 'Remaining', 'Lag (s)', 'Paused shards', 'Failing shards'], rows(cluster.statistics?.projections, samples => {
    const value = metric => samples.find(sample => sample.name === `greenroom_projection_${metric}`)?.value;
    return [value('lag'), value('lag_seconds'), value('paused_shards'), value('failing_shards') && bad(value('failing_shards'))];
  }));
  table('breakers', ['Pipeline', 'State'], rows(cluster.breakers, state => [state === 'closed' ? good(state) : bad(state)]));
}

function renderActors({ actors, count, dead_letters }) {
  table('dead-letters', ['Reason', 'Messages'], dead_letters);
  show('actor-count', actors.length < count ? `(${actors.length} of ${count})` : `(${count})`);
  table('actors', ['Actor', 'State', 'Queued', 'Handled', 'Restarts'], actors.map(actor => [
    '   '.repeat(actor.tree_depth) + (actor.path.split('/').pop() || '/'),
    actor.state, actor.queued, actor.handled, actor.restarts,
  ]));
}

async function load(path) {
  // The page's own URL may hold credentials, which `fetch` rejects.
  const url = `${location.origin}${location.pathname}/${path}`;
  const response = await fetch(url, { cache: 'no-store', signal: AbortSignal.timeout(TIMEOUT_MS) });
  if (!response.ok) throw new Error(`status ${response.status}`);
  return response.json();
}

async function poll() {
  try {
    if (!document.hidden) {
      const [state, actors] = await Promise.all([load('state'), load('actors?max_children=30')]);
      renderCluster(state);
      renderActors(actors);
    }
  } catch (error) {
    show('status', bad(`the node does not respond, so this page is out of date (${error.message})`));
  }
  setTimeout(poll, POLL_INTERVAL_MS);
}
poll();
