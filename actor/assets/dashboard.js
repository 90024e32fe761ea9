// Polls the node and renders its state. All names are inserted as text, never as HTML.
'use strict';

const POLL_INTERVAL_MS = 1000, TIMEOUT_MS = 10000;
// The lists of the whole cluster read all shards.
const DETAILS_INTERVAL_MS = 5000;
const HISTORY_PAGE = 50;
// A paused node keeps its connections open, so only the age of its last answer shows that.
const STALE_AFTER_MS = 3000;
// A handler that has run for this long counts as stuck.
const STUCK_AFTER_MS = 1000;
const BUSIEST_COUNT = 8;
const $ = id => document.getElementById(id);

// The token is only in memory, so that no other page of the same origin can read it.
let token = null, isCluster = false;
/** The saga and the entity that are shown. */
let selectedSaga = null, selectedEntity = null;
/** The time of the previous list of actors, and how many messages each had handled. */
let previous = { time: 0, handled: new Map() };
/** When the figures on the page were current, and why the last refresh has failed, if it has. */
let refreshedAt = Date.now(), refreshError = null;

function element(tag, properties, ...children) {
  const node = Object.assign(document.createElement(tag), properties);
  node.append(...children);
  return node;
}

const good = text => element('span', { className: 'good' }, `✓ ${text}`);
const bad = text => element('span', { className: 'bad' }, `✗ ${text}`);

/** Gives `parent` the children of `model`. It replaces only the nodes that differ, so that a counter
 * that changes does not take the focus, a click or a text selection from the rest of its table. */
function update(parent, model) {
  const children = [...model.childNodes];
  children.forEach((child, index) => {
    const old = parent.childNodes[index];
    if (!old) parent.append(child);
    else if (old.cloneNode().isEqualNode(child.cloneNode())) update(old, child);
    else old.replaceWith(child);
  });
  while (parent.childNodes.length > children.length) parent.lastChild.remove();
}

/** Sets the children of the element `id`. */
const show = (id, ...children) => update($(id), element('div', {}, ...children));

/** Fills the table `id`. The style sheet hides the section of a table without rows. */
function table(id, headings, rows) {
  const row = (tag, cells) => element('tr', {}, ...cells.map(cell => element(tag, {}, cell ?? '')));
  show(id, ...rows.length ? [row('th', headings), ...rows.map(cells => row('td', cells))] : []);
}

/** Returns a row for each entry of `object`: its name, followed by the result of `cells`. */
const rows = (object, cells) => Object.entries(object ?? {}).map(([name, value]) => [name, ...cells(value, name)]);

function renderCluster({ name, node, is_ready, not_ready, cluster }) {
  show('title', document.title = `${node} in cluster ${name}`);
  show('status', is_ready ? good('ready') : bad('not ready'));
  const reasons = is_ready ? [] : not_ready ?? ["To see why, enter the admin token, or read the node's log."];
  const problems = [...reasons, ...cluster.unresponsive.map(component => `${component} does not respond`)];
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
  table('entities', ['Type', 'Backlog', 'Oldest (s)', 'Parked'], entities);
  table('projections', ['Name', 'Remaining', 'Lag (s)', 'Paused shards', 'Failing shards'], rows(cluster.statistics?.projections, samples => {
    const value = metric => samples.find(sample => sample.name === `greenroom_projection_${metric}`)?.value;
    return [value('lag'), value('lag_seconds'), value('paused_shards'), value('failing_shards') && bad(value('failing_shards'))];
  }));
  table('breakers', ['Pipeline', 'State'], rows(cluster.breakers, state => [state === 'closed' ? good(state) : bad(state)]));
}

function renderActors({ system, actors, count, cycles, dead_letters }) {
  if (!isCluster) {
    show('title', document.title = `System ${system}`);
    show('status', good('running'));
  }
  table('dead-letters', ['Reason', 'Messages'], dead_letters);
  show('cycles', ...cycles.map(cycle => element('li', {}, `Cycle of asks: ${[...cycle, cycle[0]].join(' → ')}`)));
  show('actor-count', actors.length < count ? `(${actors.length} of ${count}; of many children, those that are stuck, restart or handle the most)` : `(${count})`);
  const time = performance.now(), inCycle = new Set(cycles.flat());
  const rate = ({ id, handled }) => previous.handled.has(id)
    ? Math.round((handled - previous.handled.get(id)) * 1000 / (time - previous.time)) : '';
  const headings = ['Actor', 'State', 'Queued', 'Per second', 'Handled', 'Restarts', 'Waits for', 'Handler'];
  const cells = actor => [
    '   '.repeat(actor.tree_depth) + (actor.path.split('/').pop() || '/'),
    actor.is_handling && actor.state === 'running' ? 'handling' : actor.state,
    actor.queued === actor.capacity ? bad(`${actor.queued} (full)`) : actor.queued,
    rate(actor), actor.handled, actor.restarts,
    inCycle.has(actor.path) ? bad(`${actor.waits_for} (cycle)`) : actor.waits_for,
    actor.handler && `${actor.handler} (${(actor.handler_age_ms / 1000).toFixed(1)} s)`,
  ];
  table('actors', headings, actors.filter(actor => !actor.is_internal).map(cells));
  table('internal-actors', headings, actors.filter(actor => actor.is_internal).map(cells));

  const isFull = actor => actor.queued === actor.capacity;
  const isStuck = actor => inCycle.has(actor.path) || actor.handler_age_ms >= STUCK_AFTER_MS;
  const pressure = actor => [isStuck(actor), isFull(actor), actor.queued, rate(actor), actor.handled].map(Number);
  const byPressure = (a, b) => pressure(b).map((value, index) => value - pressure(a)[index]).find(Boolean) ?? 0;
  const busiest = actors.filter(actor => !actor.is_internal && pressure(actor).some(Boolean)).sort(byPressure);
  table('busiest', headings, busiest.slice(0, BUSIEST_COUNT).map(actor => [actor.path, ...cells(actor).slice(1)]));
  previous = { time, handled: new Map(actors.map(actor => [actor.id, actor.handled])) };
}

const clock = ms => new Date(ms).toISOString().replace('T', ' ');
const sagaState = state => ['stuck', 'suspended', 'retrying', 'compensating', 'compensated'].includes(state) ? bad(state) : state;

/** Returns a button that fills the inputs of `form` and submits it. `update` compares the attribute. */
function link(text, form, values) {
  const button = element('button', { type: 'button', className: 'link' }, text);
  button.dataset.select = JSON.stringify([form, values]);
  return button;
}

/** Links an address of the form `type/key` or `saga name/id`. */
function addressLink(address) {
  const [, saga, name, key] = address.match(/^(saga )?([^/]*)\/(.*)$/s);
  return link(address, saga ? 'find-saga' : 'find-entity', [name, key]);
}

const LISTS = {
  tasks: items => table('tasks', ['Entity', 'Task', 'Next attempt', 'Attempts', 'Error'], items.map(it => [
    addressLink(it.entity), it.name, clock(it.due_at_ms), it.attempts, bad(it.error),
  ])),
  parked: items => table('parked', ['From', 'To', 'Parked at', 'Error'], items.map(it => [
    addressLink(it.from), it.timer === null ? addressLink(it.to) : `timer ${it.timer}`, clock(it.parked_at_ms),
    bad(`after ${it.attempts} attempts: ${it.error}`),
  ])),
  projections: items => table('progress', ['Type', 'Name', 'Handled', 'Remaining', 'Lag (s)', 'State'], items.map(it => [
    it.entity_type, it.name, it.handled, it.remaining, (it.lag_ms / 1000).toFixed(1),
    it.failing_shards ? bad(it.error) : it.paused_shards ? 'paused' : good('active'),
  ])),
  sagas: items => table('unfinished', ['Name', 'ID', 'State', 'Details'], items.map(it =>
    [it.name, link(it.id, 'find-saga', [it.name, it.id]), sagaState(it.state), it.details])),
};

async function refreshLists() {
  const refresh = async ([name, render]) => {
    try {
      const { items, warnings } = await load(`v1/${name}`);
      render(items);
      return warnings;
    } catch (error) {
      return [`the list of ${name} is out of date: ${error.message}`];
    }
  };
  const warnings = await Promise.all(Object.entries(LISTS).map(refresh));
  show('warnings', ...warnings.flat().map(warning => element('li', {}, warning)));
}

async function refreshSaga() {
  const selected = selectedSaga, { name, id } = selected;
  const timeline = await load(`v1/sagas/${encodeURIComponent(name)}?${new URLSearchParams({ id })}`).catch(error => ({ error }));
  if (selected !== selectedSaga) return;
  const { error, state, details, events = [] } = timeline;
  const remark = events.length ? details : details || 'its history is not available';
  show('saga-state', ...error ? [bad(error.message)] : [sagaState(state), remark && `: ${remark}`]);
  table('timeline', ['Time', 'After (s)', 'Event'], events.map(it =>
    [clock(it.time_ms), ((it.time_ms - events[0].time_ms) / 1000).toFixed(3), it.text]));
}

async function refreshEntity() {
  const selected = selectedEntity;
  const history = await load(`v1/history?${new URLSearchParams(selected)}`).catch(error => ({ error }));
  if (selected !== selectedEntity) return;
  const { error, last, events = [], tasks = [] } = history, first = events[0]?.number, end = events.at(-1)?.number;
  const page = (text, after) => link(text, 'find-entity', [selected.type, selected.key, after]);
  show('entity-state', ...error ? [bad(error.message)] : !events.length ? ['it has no stored events'] : [
    `events ${first} to ${end} of ${last} `,
    first > 1 ? page('earlier', Math.max(0, first - 1 - HISTORY_PAGE)) : '', ' ', end < last ? page('later', end) : '',
  ]);
  table('history', ['Time', 'Number', 'Event'], events.map(it => [clock(it.time_ms), it.number, JSON.stringify(it.event.value)]));
  table('entity-tasks', ['Started', 'Task', 'State', 'Ended attempts', 'Last error'], tasks.map(it => [
    clock(it.started_at_ms), it.name, it.state === 'pending' ? 'waiting or running' : it.state, it.attempts, it.error ?? '',
  ]));
}

/** Keeps the digits of an integer that a number of JavaScript would round. */
const exactly = (_, value, context) =>
  Number.isInteger(value) && !Number.isSafeInteger(value) && JSON.rawJSON ? JSON.rawJSON(context.source) : value;

async function load(path, secret = token) {
  // The page's own URL may hold credentials, which `fetch` rejects.
  const url = `${location.origin}${location.pathname}/${path}`, isPrivate = path.startsWith('v1/');
  const headers = isPrivate ? { Authorization: `Bearer ${secret}` } : {};
  const response = await fetch(url, { headers, cache: 'no-store', signal: AbortSignal.timeout(TIMEOUT_MS) });
  if (response.ok) return JSON.parse(await response.text(), exactly);
  const body = await response.json().catch(() => ({}));
  throw new Error(body.error ?? `status ${response.status}`);
}

/** A plain system has no state besides its actors, so it has no private route for that. */
const loadState = () => load(isCluster && token ? 'v1/state' : 'state');
const loadActors = () => load(`${token ? 'v1/' : ''}actors?max_children=60`);

async function refresh() {
  try {
    const [state, actors] = await Promise.all([loadState(), loadActors()]);
    isCluster = state !== null;
    $('details').hidden = !(isCluster && token);
    if (isCluster) renderCluster(state);
    renderActors(actors);
    refreshedAt = Date.now();
    refreshError = null;
  } catch (error) {
    refreshError = error;
  }
  markStale();
}

/** Greys the figures out once they are old, and says how old. */
function markStale() {
  const age = Date.now() - refreshedAt, isStale = refreshError !== null || age > STALE_AFTER_MS;
  document.body.classList.toggle('stale', isStale);
  if (!isStale) return;
  const cause = refreshError ? ` (${refreshError.message})` : '';
  show('status', bad(`the node does not respond${cause}, so the figures are ${Math.round(age / 1000)} s old`));
}

async function refreshDetails() {
  if (isCluster && token) await Promise.all([refreshLists(), selectedSaga && refreshSaga(), selectedEntity && refreshEntity()]);
}

async function repeat(action, interval) {
  if (!document.hidden) await action();
  setTimeout(repeat, interval, action, interval);
}

const SELECT = {
  'find-saga': ([name, id]) => { selectedSaga = { name, id }; refreshSaga(); },
  'find-entity': ([type, key, after]) => { selectedEntity = { type, key, ...after === undefined ? {} : { after } }; refreshEntity(); },
};

addEventListener('click', event => {
  if (!event.target.dataset?.select) return;
  const [form, values] = JSON.parse(event.target.dataset.select);
  $(form).querySelectorAll('input').forEach((input, index) => { input.value = values[index]; });
  $(form).scrollIntoView({ block: 'nearest' });
  SELECT[form](values);
});

addEventListener('submit', async event => {
  event.preventDefault();
  const values = [...event.target.querySelectorAll('input')].map(input => input.value);
  if (event.target.id in SELECT) return SELECT[event.target.id](values);
  const entered = values[0].trim();
  try {
    await load('v1/actors?max_depth=0', entered);
    token = entered;
    $('unlock').hidden = $('hint').hidden = true;
    $('lock').hidden = false;
    refreshDetails();
  } catch (error) {
    show('token-error', `✗ ${error.message}`);
  }
});

$('lock').addEventListener('click', () => location.reload());
repeat(refresh, POLL_INTERVAL_MS);
repeat(refreshDetails, DETAILS_INTERVAL_MS);
repeat(markStale, POLL_INTERVAL_MS / 2);
