'use strict';
// User actions: scrolling, zooming, selecting, following links, and restoring the view from the
// URL.

const WINDOW_MIN = 50;
let redrawScheduled = false;
function redraw() {
  if (redrawScheduled) return;
  redrawScheduled = true;
  requestAnimationFrame(() => {
    redrawScheduled = false;
    drawTimeline();
    drawMinimap();
    remember();
  });
}

function setWindow(from, to) {
  const width = Math.min(Math.max(to - from, WINDOW_MIN), END);
  VIEW.from = Math.min(Math.max(from, 0), END - width);
  VIEW.to = VIEW.from + width;
  redraw();
}
function zoom(factor, x) {
  const width = VIEW.to - VIEW.from;
  const at = x === undefined ? VIEW.from + width / 2 : timeAt(x);
  const next = Math.min(Math.max(width * factor, WINDOW_MIN), END);
  setWindow(at - ((at - VIEW.from) / width) * next, at + ((VIEW.to - at) / width) * next);
}
const move = (part) => {
  const by = (VIEW.to - VIEW.from) * part;
  setWindow(VIEW.from + by, VIEW.to + by);
};
const scrollBy = (pixels) => {
  VIEW.scroll += pixels;
  redraw();
};

function reveal() {
  const bar = document.querySelector('#time .bar').getBoundingClientRect();
  if (bar.top < 0 || bar.top > window.innerHeight * 0.4) {
    document.querySelector('#time .bar').scrollIntoView({ block: 'start' });
  }
  $('timeline').focus({ preventScroll: true });
}
function showWindow(from, to) {
  const pad = Math.max((to - from) * 0.25, 15000);
  setWindow(from - pad, to + pad);
  reveal();
}

// Scrolls to the rows of these operations. If they do not all fit, it keeps the first in view.
function scrollTo(positions) {
  measure();
  const tops = positions.map((at) => SESSION_ROWS[OPS.row[at]].y);
  const top = Math.min(...tops), bottom = Math.max(...tops) + layout.lane;
  if (top < VIEW.scroll + 10 || bottom > VIEW.scroll + layout.body) {
    VIEW.scroll = Math.max(0, top - 30, tops[0] + 2 * layout.lane - layout.body);
  }
}

// Explains a case (a violation or a stale read) with the operations and the faults involved. Returns the time span
// that shows it.
function explainCase({ title, why, operations, bad, meaning }) {
  const positions = positionsOf(operations);
  const from = Math.min(...positions.map((at) => OPS.call[at])), to = Math.max(...positions.map(opEnd));
  const read = positions.find((at) => OPS.class[at] < 8);
  const during = read === undefined ? faultsDuring(from, to, 0)
    : faultsDuring(Math.min(from, stateSince(read)), to, OPS.node[read]);

  VIEW.marked = new Set(positions);
  $('case').replaceChildren(el('div', { class: `panel ${bad ? 'bad' : 'loose'}` },
    el('p', {}, el('strong', { class: bad ? 'reason' : '' }, title)),
    meaning ? el('p', { class: 'quiet' }, meaning) : null,
    el('p', {}, sentence(why)),
    positions.length === 0 ? null : [faultNote(during), operationList(operations)]));

  // The span includes the start of the member's own faults, which are the likely cause.
  return [Math.min(from, ...(during.isOwn ? during.faults.map((fault) => fault.from) : [])), to];
}
// Explains a case, and moves the timeline to it.
function showCase(one) {
  const span = explainCase(one), positions = positionsOf(one.operations);
  if (positions.length === 0) return void reveal();

  select(positions[0]);
  scrollTo(positions);
  showWindow(...span);
}
function clearCase() {
  VIEW.marked = new Set();
  $('case').replaceChildren();
}
let violationShown = -1;
function showViolation(number) {
  const violation = DATA.violations[number];
  violationShown = number;
  const level = violation.level ? ` at level ${violation.level}` : '';
  const title = `${violation.anomaly}${level} (${violation.tier})`;
  showCase({ ...explanation(violation, violation.anomaly), title, meaning: violation.meaning, bad: true });
}
function showOperation(at) {
  if (at === undefined) return;
  if (STALE_AT.has(at) && !VIEW.marked.has(at)) return void showStaleRead(at);
  select(at);
  scrollTo([at]);
  showWindow(OPS.call[at] - 30000, opEnd(at) + 30000);
}

// Violations in chronological order.
const BY_TIME = DATA.violations.map((_, number) => number).sort((a, b) => began(a) - began(b));
function began(number) {
  const calls = DATA.violations[number].operations.map((index) => OPS.call[POSITION.get(index)]);
  return Math.min(...calls.filter((call) => call !== undefined), END);
}
function stepViolation(by) {
  if (BY_TIME.length === 0) return;
  const here = BY_TIME.indexOf(violationShown);
  const next = here < 0 ? (by > 0 ? 0 : BY_TIME.length - 1) : (here + by + BY_TIME.length) % BY_TIME.length;
  showViolation(BY_TIME[next]);
}

const OUTCOMES = ['answered', 'not applied', 'unknown: it may have been applied, or may still be'];
const action = (at) => `${OPS.verbs[OPS.verb[at]]} ${OPS.subjects[OPS.subject[at]]} ${OPS.detail[at]}`;
const summary = (at) => action(at) + circumstances(at);
function circumstances(at) {
  const outcome = OPS.outcome[at] === 0 ? '' : ` (${OUTCOMES[OPS.outcome[at]]})`;
  const member = OPS.node[at] ? `, member ${OPS.node[at]}` : '';
  return `${outcome}, session ${OPS.session[at]}${member}, ${seconds(OPS.call[at])} to ${seconds(opEnd(at))}`;
}
// Returns all known fields of an operation, as [name, value].
function details(at) {
  const level = DATA.classes[OPS.class[at]].name, asked = OPS.asked[at];
  const more = { bounded: `, at most ${millis(asked / 1000)} stale`, session: `, at least revision ${grouped(asked)}` };
  const served = OPS.served[at] ? DATA.classes[OPS.served[at] - 1].name : '';
  const stale = STALE_AT.get(at), missed = missedWrite(at);
  const reason = OPS.reasons[OPS.reason[at]];
  const node = OPS.node[at] ? `member ${OPS.node[at]}` : '', term = OPS.term[at] ? `term ${OPS.term[at]}` : '';
  return [
    ['operation', `#${OPS.index[at]} ${action(at)}`],
    ['outcome', OUTCOMES[OPS.outcome[at]] + (reason ? `: ${reason}` : '')],
    ['violations', [...new Set((VIOLATIONS.get(at) || []).map((number) => DATA.violations[number])
      .map((one) => (staleReadOf(one, one.anomaly) === undefined ? `${one.anomaly}: ${one.why}` : one.anomaly)))].join('; ')],
    ['called', `${seconds(OPS.call[at], 1)}, took ${millis(OPS.took[at] / 1000)}`],
    ['level', OPS.class[at] < 8 ? level + (more[level] || '') : ''],
    ['served', served && served !== level ? served : ''],
    ['proof', OPS.mechanisms[OPS.mechanism[at]]],
    ['answered by', [node, OPS.roles[OPS.role[at]], term].filter(Boolean).join(', ')],
    ['revision', OPS.revision[at] ? grouped(OPS.revision[at]) : ''],
    ['applied', OPS.applied[at] ? `index ${grouped(OPS.applied[at])}` : ''],
    ['staleness bound', OPS.bound[at] ? millis((OPS.bound[at] - 1) / 1000) : ''],
    ['staleness', stale === undefined ? '' : `${millis(STALE.stale[stale] / 1000)}, ` +
      plural(STALE.revisions[stale], 'missed change', 'missed changes')],
    ['first missed', missed === undefined ? '' : `#${OPS.index[missed]} ${action(missed)}`],
    ['stored', OPS.stored[at] ? 'this retry returned the stored answer of an earlier attempt' : ''],
    ['client', `session ${OPS.session[at]}, process ${OPS.process[at]}`],
    ['workload', OPS.parts[OPS.part[at]]],
  ].filter(([, value]) => value);
}
const fields = (pairs) => el('dl', { class: 'fields' },
  pairs.map(([name, value]) => [el('dt', {}, name),
    el('dd', { class: name === 'violations' ? 'reason' : '' }, value)]));

function select(at) {
  // The explanation of another operation must not stay.
  if (at !== null && !VIEW.marked.has(at)) {
    if (STALE_AT.has(at)) explainCase(staleCase(at));
    else clearCase();
  }
  VIEW.selected = at;
  $('details').replaceChildren(...(at === null ? [] : [el('div', { class: 'panel' }, fields(details(at)))]));
  redraw();
}
// Selects the neighbour of the selected operation in its lane.
function stepOperation(by) {
  if (VIEW.selected === null) return;
  const lane = SESSION_ROWS[OPS.row[VIEW.selected]].lanes[OPS.lane[VIEW.selected]];
  const next = lane[lane.indexOf(VIEW.selected) + by];
  if (next === undefined) return;
  select(next);
  if (OPS.call[next] < VIEW.from || opEnd(next) > VIEW.to) {
    const half = (VIEW.to - VIEW.from) / 2;
    setWindow(OPS.call[next] - half, OPS.call[next] + half);
  }
}

// Returns the item under the pointer as {kind, at}: an operation, a message, a lock hold, a fault
// or a leader.
function under(x, y) {
  if (x < layout.left) return null;
  if (y < layout.head) return underHead(x, y);
  const row = ROWS.find((row) => y >= yOf(row) && y < yOf(row) + row.height);
  if (!row) return null;
  const lane = row.lanes[Math.min(Math.floor((y - yOf(row)) / layout.lane), row.lanes.length - 1)];
  const spans = {
    session: (at) => [OPS.call[at], opEnd(at)], watch: (at) => [DELIVERIES.at[at], DELIVERIES.at[at]],
    lock: (at) => [TIME.holds[at].from, holdEnd(at)],
  };
  const span = spans[row.kind], slack = ((VIEW.to - VIEW.from) / layout.scale) * 5, time = timeAt(x);
  let best = null, least = Infinity;
  for (let n = firstAfter(lane, time - slack, (at) => span(at)[1]); n < lane.length; n++) {
    const [from, to] = span(lane[n]);
    if (from > time + slack) break;
    // Prefers operations with violations and those of the current case.
    const special = row.kind === 'session' && (VIOLATIONS.has(lane[n]) || VIEW.marked.has(lane[n]));
    const distance = Math.max(from - time, time - to, 0) - (special ? slack : 0);
    if (distance < least && !(row.kind === 'session' && VIEW.hidden.has(OPS.class[lane[n]]))) {
      least = distance;
      best = { kind: row.kind, at: lane[n] };
    }
  }
  return best;
}
function underHead(x, y) {
  const time = timeAt(x);
  const lane = Math.floor((y - SIZE.axis) / SIZE.fault);
  const fault = DATA.faults.findIndex((fault, at) => FAULT_LANES.lane[at] === lane &&
    time >= fault.from && x <= Math.max(xOf(fault.to ?? END), xOf(fault.from) + 8));
  if (fault >= 0) return { kind: 'fault', at: fault };
  const leader = LEADERS.findIndex((span) => time >= span.from && time < span.to);
  return leader >= 0 && y > layout.head - SIZE.leader - SIZE.gap ? { kind: 'leader', at: leader } : null;
}

function describe({ kind, at }) {
  if (kind === 'session') return details(at);
  if (kind === 'watch') {
    const node = DELIVERIES.node[at];
    return [['at', seconds(DELIVERIES.at[at], 1)], ['message', DELIVERIES.detail[at]],
      ['from', node ? `member ${node}` : 'unknown']];
  }
  if (kind === 'lock') {
    const hold = TIME.holds[at];
    return [['lock', hold.lock], ['holder', `process ${hold.process}, token ${hold.token}`],
      ['held', `${seconds(hold.from)} to ${hold.to === null ? 'an unknown time' : seconds(hold.to)}`]];
  }
  if (kind === 'leader') {
    const span = LEADERS[at];
    return [['leader', span.leader ? `member ${span.leader} in term ${span.term}` : 'none'],
      ['observed', `${seconds(span.from)} to ${seconds(span.to)}`]];
  }
  const fault = DATA.faults[at];
  return [['fault', `${fault.kind} ${fault.what}`], ['', fault.meaning],
    ['from', `${seconds(fault.from)} to ${fault.to === null ? 'the end' : seconds(fault.to)}`],
    ['took effect', fault.landed ? 'yes' : 'not observed'],
    ['broken assumption', fault.breaks || '']].filter(([, value]) => value);
}
function showTip(x, y) {
  const tip = $('tip');
  tip.hidden = !VIEW.hover;
  if (!VIEW.hover) return;
  tip.replaceChildren(fields(describe(VIEW.hover)));
  const stage = $('stage').getBoundingClientRect();
  const left = Math.min(x + 14, stage.width - tip.offsetWidth - 4);
  const top = y + 18 + tip.offsetHeight > stage.height ? Math.max(2, y - tip.offsetHeight - 10) : y + 18;
  tip.style.left = `${Math.max(2, left)}px`;
  tip.style.top = `${top}px`;
}

function pointerActions() {
  const canvas = $('timeline'), pointers = new Map();
  let moved = false;
  canvas.addEventListener('pointerdown', (event) => {
    canvas.setPointerCapture(event.pointerId);
    pointers.set(event.pointerId, [event.offsetX, event.offsetY]);
    moved = false;
  });
  canvas.addEventListener('pointermove', (event) => {
    const before = pointers.get(event.pointerId), here = [event.offsetX, event.offsetY];
    if (!before) {
      VIEW.hover = under(...here);
      showTip(...here);
      redraw();
      return;
    }
    if (!moved && Math.hypot(here[0] - before[0], here[1] - before[1]) < 4) return;
    moved = true;
    canvas.classList.add('moving');
    pointers.set(event.pointerId, here);
    if (pointers.size === 2) pinch(pointers, event.pointerId, before);
    else {
      move((before[0] - here[0]) / layout.scale);
      scrollBy(before[1] - here[1]);
    }
  });
  const lift = (event) => {
    canvas.classList.remove('moving');
    if (!pointers.delete(event.pointerId) || moved || event.type !== 'pointerup') return;
    const found = under(event.offsetX, event.offsetY);
    if (found && found.kind === 'session') select(found.at);
    else if (found && found.kind === 'lock') select(POSITION.get(TIME.holds[found.at].operation) ?? null);
    else if (found && found.kind === 'fault') showWindow(DATA.faults[found.at].from, DATA.faults[found.at].to ?? END);
    else select(null);
  };
  canvas.addEventListener('pointerup', lift);
  canvas.addEventListener('pointercancel', lift);
  canvas.addEventListener('pointerleave', () => {
    VIEW.hover = null;
    showTip();
    redraw();
  });
  canvas.addEventListener('dblclick', (event) => zoom(0.4, event.offsetX));
  canvas.addEventListener('wheel', (event) => wheel(event, canvas), { passive: false });
}
function pinch(pointers, moving, before) {
  const other = [...pointers].find(([id]) => id !== moving)[1], here = pointers.get(moving);
  const wide = Math.abs(before[0] - other[0]), next = Math.abs(here[0] - other[0]);
  if (next > 10) zoom(wide / next, (here[0] + other[0]) / 2);
}
function wheel(event, canvas) {
  if (!(event.ctrlKey || event.metaKey || document.activeElement === canvas)) return;
  event.preventDefault();
  if (event.shiftKey) scrollBy(event.deltaY || event.deltaX);
  else if (Math.abs(event.deltaX) > Math.abs(event.deltaY)) move(event.deltaX / layout.scale);
  else zoom(1.0015 ** event.deltaY, event.offsetX);
}

const KEYS = {
  '+': () => zoom(0.6), '=': () => zoom(0.6), '-': () => zoom(1 / 0.6), 0: () => setWindow(0, END),
  ArrowLeft: () => move(-0.2), ArrowRight: () => move(0.2), ArrowUp: () => scrollBy(-40), ArrowDown: () => scrollBy(40),
  Home: () => setWindow(0, VIEW.to - VIEW.from), End: () => setWindow(END - (VIEW.to - VIEW.from), END),
  n: () => stepViolation(1), p: () => stepViolation(-1), ',': () => stepOperation(-1), '.': () => stepOperation(1),
  Escape: () => {
    clearCase();
    select(null);
  },
};
function keyActions() {
  $('timeline').addEventListener('keydown', (event) => {
    const act = KEYS[event.key];
    if (!act || event.ctrlKey || event.metaKey || event.altKey) return;
    event.preventDefault();
    act();
  });
}

function minimapActions() {
  const canvas = $('minimap');
  const go = (event) => {
    const width = VIEW.to - VIEW.from, at = (event.offsetX / canvas.clientWidth) * END;
    setWindow(at - width / 2, at + width / 2);
  };
  canvas.addEventListener('pointerdown', (event) => {
    canvas.setPointerCapture(event.pointerId);
    go(event);
  });
  canvas.addEventListener('pointermove', (event) => event.buttons && go(event));
}

// Shows the legend. Its buttons hide classes of operations.
function showLegend() {
  const shown = [...new Set(OPS.class)].sort((a, b) => a - b);
  $('legend').append(...shown.map(legendButton), ...[
    ['done', 'answered'], ['undone', 'not applied'], ['open', 'outcome unknown'],
    ['broken', 'violation'], ['fault', 'fault'],
  ].map(([shape, text]) => el('span', {}, el('i', { class: `shape ${shape}` }), text)));
}
function legendButton(at) {
  const toggle = (event) => {
    const hide = !VIEW.hidden.delete(at);
    if (hide) VIEW.hidden.add(at);
    event.currentTarget.setAttribute('aria-pressed', String(!hide));
    redraw();
  };
  const title = `Show or hide. ${DATA.classes[at].meaning}`;
  return el('button', { type: 'button', 'aria-pressed': 'true', title, onclick: toggle },
    swatch(at), DATA.classes[at].name);
}

// The URL encodes the view, for example #t=12.3,15.1&op=17&theme=dark. v=0 selects the first
// violation.
let restoring = true;
let remembering = 0;
function remember() {
  if (restoring) return;
  clearTimeout(remembering);
  remembering = setTimeout(() => {
    const parts = [];
    if (VIEW.to - VIEW.from < END) parts.push(`t=${(VIEW.from / 1e6).toFixed(6)},${(VIEW.to / 1e6).toFixed(6)}`);
    if (VIEW.selected !== null) parts.push(`op=${OPS.index[VIEW.selected]}`);
    if (theme()) parts.push(`theme=${theme()}`);
    if (parts.length || location.hash.includes('=')) history.replaceState(null, '', `#${parts.join('&')}`);
  }, 200);
}
function restore() {
  const asked = new URLSearchParams(location.hash.slice(1));
  setTheme(asked.get('theme') || theme());
  if (asked.has('v') && DATA.violations[asked.get('v')]) showViolation(Number(asked.get('v')));
  const at = asked.has('op') ? POSITION.get(Number(asked.get('op'))) : undefined;
  if (at !== undefined) showOperation(at);
  const [from, to] = (asked.get('t') || '').split(',').map((time) => Number(time) * 1e6);
  if (to > from) {
    setWindow(from, to);
    reveal();
  }
}

// The selected theme: `dark`, `light`, or an empty string for the system's.
const theme = () => document.documentElement.dataset.theme || '';
function isDark() {
  return theme() ? theme() === 'dark' : matchMedia('(prefers-color-scheme: dark)').matches;
}
function setTheme(selected) {
  if (selected === 'dark' || selected === 'light') document.documentElement.dataset.theme = selected;
  else delete document.documentElement.dataset.theme;
  $('theme').textContent = isDark() ? 'Light' : 'Dark';
  drawAll();
}
function drawAll() {
  colours = new Map();
  drawStaleness();
  redraw();
}

// Hides the sections about what was not measured. An empty one would suggest that no read was stale.
function hideUnmeasured() {
  $('final-states').hidden = DATA.finals.length === 0;
  if (DATA.guarantees.length > 0) return;
  for (const id of ['latency', 'readers', 'staleness', 'levels']) {
    for (const part of document.querySelectorAll(`#${id}, a[href="#${id}"]`)) part.hidden = true;
  }
}

// On a phone, each row of a table is a card. Folds the tables that fill more than a screen, unless they show a violation.
function foldLongTables() {
  if (!matchMedia('(max-width: 760px)').matches) return;
  for (const id of ['costs', 'matrix', 'availability', 'tiers', 'faults']) {
    const part = $(id);
    if (part.offsetHeight <= innerHeight || part.querySelector('.cell.bad')) continue;
    const rows = part.querySelectorAll('tbody tr').length;
    part.append(el('details', { class: 'fold' }, el('summary', {}, `Show ${rows} rows`), [...part.children]));
  }
}

function start() {
  showVerdict();
  showMatrix();
  showPromises();
  showCosts();
  showAvailability();
  showStaleness();
  showFindings();
  showLegend();
  hideUnmeasured();
  foldLongTables();
  const drawn = TIME.total > OPS.count
    ? ` It shows ${grouped(OPS.count)} of ${grouped(TIME.total)} operations: those cited in the findings, ` +
      'and an evenly spaced sample of the rest.' : '';
  $('timeline-lead').append(drawn);
  $('previous').disabled = $('next').disabled = DATA.violations.length === 0;
  const actions = {
    'zoom-in': () => zoom(0.5), 'zoom-out': () => zoom(2), 'zoom-all': () => setWindow(0, END),
    previous: () => stepViolation(-1), next: () => stepViolation(1), theme: () => setTheme(isDark() ? 'light' : 'dark'),
  };
  for (const [id, act] of Object.entries(actions)) $(id).addEventListener('click', act);
  pointerActions();
  keyActions();
  minimapActions();
  matchMedia('(prefers-color-scheme: dark)').addEventListener('change', () => setTheme(theme()));
  window.addEventListener('resize', drawAll);
  window.addEventListener('beforeprint', drawAll);
  window.addEventListener('hashchange', restore);
  restore();
  restoring = false;
}
start();
