// Renders the stream of `DashboardState`s, and sends the requests for faults.
'use strict';

const STALE_AFTER_MS = 3000;
/** The rate in the header covers this many seconds, or the last point of the chart. */
const RATE_WINDOW_SECS = 3;
const $ = id => document.getElementById(id);
const token = $('token');

// By the serialized name of each `FaultKind`: what its button says while it lasts, and what it does.
const NODE_FAULTS = {
  kill: ['restart', 'Kills the process.'],
  upgrade: ['start new', 'Stops it gracefully. It then starts with the next release.'],
  pause: ['resume', 'Freezes the process.'],
  isolate: ['rejoin', 'Cuts its links to all other nodes.'],
  partition: ['heal', 'Cuts only its link to the next node.'],
  slow: ['speed up', 'Freezes the process half of the time.'],
  flood: ['stop', 'Makes it fill the mailbox of the most popular article.'],
};
const GLOBAL_FAULTS = {
  'power-loss': ['restore the power', 'Kills all nodes at once.'],
  'slow-bank': ['speed up the bank', 'Delays the replies of the bank beyond their timeout.'],
  'bank-down': ['repair the bank', 'Drops all replies of the bank.'],
};
const FAULTS = { ...NODE_FAULTS, ...GLOBAL_FAULTS };

let state = null, receivedAt = Date.now(), isConnected = true, requestError = '';
let selected = 0, shownAddress, plot;
/** By the ID of a button, the state of its fault that was requested and has not arrived yet. */
const requested = new Map();

const create = (tag, properties) => Object.assign(document.createElement(tag), properties);

/** Sets an element's text and class. Unchanged text is not replaced, which preserves focus. */
function setText(element, text, className = element.className) {
  if (element.textContent !== text) element.textContent = text;
  element.className = className;
}

/** Creates a button that injects or clears a fault. `number` is the one-based target node, if any. */
function faultButton(kind, number) {
  const id = number ? `${kind}-${number}` : kind;
  const button = create('button', { id, className: 'fault', title: FAULTS[kind][1] });
  Object.assign(button.dataset, { kind, target: number ? ` node ${number}` : '' });
  button.onclick = () => requestFault(id, { fault: kind, node: number, active: button.ariaPressed !== 'true' });
  return button;
}

async function requestFault(id, request) {
  requested.set(id, request.active);
  requestError = '';
  renderControls();
  try {
    const headers = { 'content-type': 'application/json', 'x-token': token.value.trim() };
    const response = await fetch('faults', { method: 'POST', headers, body: JSON.stringify(request) });
    if (!response.ok) throw new Error(await response.text());
  } catch (error) {
    requested.delete(id);
    requestError = `✗ ${error.message}`;
    renderControls();
  }
}

/** Returns why no fault can be injected, or an empty string. */
function obstacle() {
  if (!isConnected) return 'The program has stopped.';
  if (state?.is_read_only) return 'The faults are disabled, because --chaos or --script injects them.';
  return token.value ? '' : 'The faults are disabled without a token. Open the link that the program has printed.';
}

function renderControls() {
  const active = state?.faults.map(({ kind, node }) => node === null ? kind : `${kind}-${node + 1}`) ?? [];
  for (const button of document.querySelectorAll('.fault')) {
    const { kind, target } = button.dataset, isActive = active.includes(button.id);
    if (requested.get(button.id) === isActive) requested.delete(button.id);

    const label = isActive ? FAULTS[kind][0] : kind;
    setText(button, requested.has(button.id) ? '…' : label);
    Object.assign(button, { ariaLabel: label + target, ariaPressed: isActive, disabled: obstacle() !== '' });
  }
  setText($('notice'), obstacle() || requestError);
}

function addNodeRow(number) {
  const row = $('nodes').insertRow();
  row.insertCell().append(create('button', { onclick: () => selected = number - 1 }));
  for (let cell = 0; cell < 2; cell++) row.insertCell();
  row.insertCell().append(...Object.keys(NODE_FAULTS).flatMap(kind => [faultButton(kind, number), ' ']));
}

/** Returns the names of the nodes to which a partition has cut the link of the node at `index`. */
function cutPeers(index) {
  const { nodes, faults } = state;
  const links = faults.filter(({ kind }) => kind === 'partition').map(({ node }) => [node, (node + 1) % nodes.length]);
  return links.filter(link => link.includes(index)).map(([a, b]) => nodes[a === index ? b : a].name);
}

function renderNode(node, index) {
  const { cells } = $('nodes').rows[index], cut = cutPeers(index);
  const isSeen = node.seen_by && !node.suspected_by && !cut.length;
  const [symbol, className] = node.fault ? ['✗', 'bad'] : isSeen ? ['✓', 'good'] : ['?', 'unknown'];
  setText(cells[0].firstChild, `${symbol} ${node.name}${node.is_leader ? ' ★' : ''}`, className);

  const views = node.suspected_by ? `suspected by ${node.suspected_by}` : `seen by ${node.seen_by}`;
  setText(cells[1], [node.fault, cut.length && `no link to ${cut.join(' or ')}`, views].filter(Boolean).join(', '));
  setText(cells[2], node.status?.rss_kb ? `${Math.round(node.status.rss_kb / 1024)}` : '');
}

function describeInvariants() {
  if (state.invariants_hold !== null) {
    return state.invariants_hold ? ['✓ invariants hold: no order was lost or repeated', 'good'] : ['✗ invariant violated', 'bad'];
  }
  const isChecking = !state.faults.length && state.events.length;
  return [isChecking ? '… checking the invariants' : 'After each fault, the totals of stock and payments are checked.', 'unknown'];
}

const rateBetween = (earlier, later) => later.uptime_secs > earlier.uptime_secs
  ? (later.finished - earlier.finished) / (later.uptime_secs - earlier.uptime_secs) : null;
const START = { uptime_secs: 0, finished: 0 };

function render() {
  const { nodes, history } = state, last = history.at(-1) ?? START;
  const earlier = history.findLast(point => point.uptime_secs <= last.uptime_secs - RATE_WINDOW_SECS) ?? START;
  setText($('count'), `${nodes.length}`);
  setText($('rate'), Math.round(rateBetween(earlier, last)).toLocaleString());
  setText($('completed'), state.completed.toLocaleString());
  setText($('compensated'), state.compensated.toLocaleString());
  setText($('latency'), state.p50_ms ? `p50 ${state.p50_ms.toFixed()} ms, p99 ${state.p99_ms.toFixed()} ms` : 'no recent orders');
  setText($('invariants'), ...describeInvariants());
  setText($('events'), state.events.join('\n'));

  while ($('nodes').rows.length < nodes.length) addNodeRow($('nodes').rows.length + 1);
  nodes.forEach(renderNode);
  renderControls();
  renderSelected(nodes[selected]);
  renderChart();
}

const chartSize = () => ({ width: $('chart').clientWidth || 480, height: 260 });

function renderChart() {
  const { history } = state;
  const rates = history.map((point, index) => rateBetween(history[index - 1] ?? START, point));
  // An interval without orders has no latency.
  const latencies = name => history.map(point => point[name] || null);
  const data = [history.map(point => point.uptime_secs), rates, latencies('p50_ms'), latencies('p99_ms')];

  const color = name => getComputedStyle(document.documentElement).getPropertyValue(name);
  const axis = (label, options) => ({ label, labelSize: 18, stroke: color('--text'), grid: { stroke: color('--line'), width: 1 }, ...options });
  const value = (_, number) => number == null ? '' : number.toFixed();
  plot ??= new uPlot({
    ...chartSize(),
    // The latency is logarithmic, so that one long outage does not flatten all else.
    scales: { x: { time: false }, ms: { distr: 3 } },
    axes: [axis('time (s)', { size: 30 }), axis('orders/s'), axis('latency (ms)', { scale: 'ms', side: 1, size: 60, grid: { show: false } })],
    series: [{ label: 'time (s)', value }, { label: 'orders/s', stroke: color('--good'), width: 2, value },
      { label: 'p50 (ms)', scale: 'ms', stroke: color('--unknown'), value },
      { label: 'p99 (ms)', scale: 'ms', stroke: color('--bad'), dash: [6, 4], value }],
  }, data, $('chart'));
  plot.setData(data);
}

/** Embeds the dashboard that `node` serves. Its address changes when it restarts. */
function renderSelected(node) {
  const address = node.status?.http_address;
  setText($('selected-node'), address ? `The dashboard of ${node.name}` : `${node.name} is not responding`);
  if (address === shownAddress) return;
  shownAddress = address;
  Object.assign($('metrics'), { hidden: !address, href: `http://${address}/metrics` });
  const frame = { src: `http://${address}/admin/dashboard`, title: `The dashboard of ${node.name}` };
  $('node-dashboard').replaceChildren(address ? create('iframe', frame) : '');
}

/** Greys the figures out once they are old, and says how old. */
function markStale() {
  const age = Date.now() - receivedAt, isStale = !isConnected || (state !== null && age > STALE_AFTER_MS);
  document.body.classList.toggle('stale', isStale);
  if (isStale) setText($('invariants'), `✗ no update: the figures are ${Math.round(age / 1000)} s old`, 'bad');
}

$('global-faults').append(...Object.keys(GLOBAL_FAULTS).flatMap(kind => [faultButton(kind), ' ']));
for (const [kind, [, effect]] of Object.entries(FAULTS)) {
  $('legend').append(create('dt', { textContent: kind }), create('dd', { textContent: effect }));
}

token.oninput = renderControls;
window.onhashchange = () => {
  token.value = new URLSearchParams(location.hash.slice(1)).get('token') ?? '';
  renderControls();
};
window.onhashchange();

new ResizeObserver(() => plot?.setSize(chartSize())).observe($('chart'));
matchMedia('(prefers-color-scheme: dark)').onchange = () => {
  plot?.destroy();
  plot = undefined;
  if (state) renderChart();
};

const updates = new EventSource('state');
updates.onmessage = event => {
  state = JSON.parse(event.data);
  receivedAt = Date.now();
  isConnected = true;
  render();
  markStale();
};
updates.onerror = () => {
  isConnected = false;
  renderControls();
  markStale();
};
setInterval(markStale, 500);
