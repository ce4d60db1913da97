'use strict';
// One chart per level, with the time and the staleness of each stale read, and the explanation of such a read.

const STRIP = { left: 64, right: 10, top: 15, bottom: 16, hit: 9 };
let charts = [];

function showStaleness() {
  const points = DATA.classes.map(() => []);
  for (let at = 0; at < STALE.index.length; at++) {
    const position = POSITION.get(STALE.index[at]);
    if (position !== undefined) points[OPS.class[position]].push(at);
  }
  const reads = measured().filter((level) => level.class < 8);
  const fresh = reads.filter((level) => costOf(level).all_ok > 0 && points[level.class].length === 0);
  const box = $('stale-charts');
  if (fresh.length) {
    box.append(el('p', {}, 'No stale read was seen at: ', fresh.map((level, at) => [at ? ', ' : '', swatch(level.class),
      el('b', {}, level.name), ` (${plural(costOf(level).all_ok, 'answer', 'answers')})`]), '.'));
  }
  charts = reads.filter((level) => points[level.class].length).map((level) => chart(level, points[level.class]));
  box.append(...charts.map((chart) => chart.element));
  if (reads.length === 0) box.append(el('p', { class: 'note' }, 'The history contains no reads.'));
}

function chart(level, points) {
  const stale = costOf(level).stale;
  const canvas = el('canvas', { role: 'img', title: 'Select a dot to see the read in the timeline.',
    'aria-label': `${level.name}: ${points.length} stale reads` });
  const label = el('span', { class: 'quiet num' });
  const head = el('div', { class: 'head' }, el('span', {}, swatch(level.class), el('b', {}, level.name)),
    el('span', { class: 'quiet num' }, `${plural(stale.reads, 'stale read', 'stale reads')}, ` +
      `${share(stale.reads, costOf(level).all_ok)} of all answers`),
    link(`maximum: ${millis(stale.max_ms)}`, () => showStaleRead(POSITION.get(stale.worst))), label);
  const one = { level, points, canvas, element: el('div', { class: 'chart' }, head, canvas) };
  canvas.addEventListener('mousemove', (event) => {
    const near = nearest(one, event);
    label.textContent = near === null ? ''
      : `#${STALE.index[near]}: ${millis(STALE.stale[near] / 1000)}, ` +
        plural(STALE.revisions[near], 'missed change', 'missed changes');
  });
  canvas.addEventListener('click', (event) => {
    const near = nearest(one, event);
    if (near !== null) showStaleRead(POSITION.get(STALE.index[near]));
  });
  return one;
}

// Returns the position of the first write that a stale read missed, if the history has it.
const missedWrite = (at) => POSITION.get(STALE.missed[STALE_AT.get(at)] - 1);

// Returns the explanation of a stale read, and its operations: the read, and the write that it missed.
function staleExplanation(at) {
  const stale = STALE_AT.get(at), write = missedWrite(at), age = STALE.stale[stale];
  const missed = write === undefined ? 'a change' : `the write #${OPS.index[write]}`;
  const parts = [`The read #${OPS.index[at]} missed ${missed}, which clients knew of ${millis(age / 1000)} ` +
    'before the read was called.'];

  // Each of the four times is rounded down to a microsecond.
  const known = OPS.call[at] - age;
  if (write !== undefined && (OPS.outcome[write] !== 0 || opEnd(write) > known + 2)) {
    parts.push(`That time counts from ${seconds(known)}, when the answer to another request showed that the store ` +
      "had reached the write's revision. The write itself had not been answered yet.");
  }
  if (STALE.revisions[stale] > 1) parts.push(`The read missed ${grouped(STALE.revisions[stale])} changes in all.`);

  return { why: parts.join(' '), operations: [at, write].filter((one) => one !== undefined).map((one) => OPS.index[one]) };
}

// The anomalies and the columns of the table of levels that say only that a read was too old.
const ABOUT_AGE = ['stale-read', 'stale-beyond-bound', 'linearizable', 'bounded', 'stated-bound'];

// Returns the position of the stale read that a violation or a worst case consists of, given the name of its anomaly
// or column. Returns undefined for any other case.
function staleReadOf({ operations }, name) {
  const stale = positionsOf(operations).filter((at) => STALE_AT.has(at));
  return ABOUT_AGE.includes(name) && stale.length === 1 ? stale[0] : undefined;
}

// Returns the explanation of a violation or a worst case. Several checks may find the same stale read, and each words
// it differently, so the page uses the read's own explanation.
function explanation(one, name) {
  const read = staleReadOf(one, name);
  return read === undefined ? { why: one.why, operations: one.operations } : staleExplanation(read);
}

const staleCase = (at) =>
  ({ title: `${DATA.classes[OPS.class[at]].name}: a stale read`, bad: VIOLATIONS.has(at), ...staleExplanation(at) });
const showStaleRead = (at) => showCase(staleCase(at));

// Returns the time at which an answer first had the revision that a read returned, or a later one. Any fault since
// then may have held the read's member back, even if it ended before the read or the missed write began.
function stateSince(read) {
  let since = OPS.call[read];
  for (let at = 0; at < OPS.count && OPS.revision[read] > 0; at++) {
    if (OPS.revision[at] >= OPS.revision[read]) since = Math.min(since, opEnd(at));
  }
  return since;
}

// Returns the faults between `from` and `to`, and a label for them. If some hit this member, it returns only those.
function faultsDuring(from, to, member) {
  const all = DATA.faults.filter((fault) => fault.from <= to && (fault.to ?? END) >= from);
  const own = all.filter((fault) => fault.nodes.includes(member));
  if (own.length > 0) return { faults: own, isOwn: true, label: `On member ${member}, which answered` };
  const label = member ? `Member ${member} answered, and had no fault of its own. Elsewhere` : 'At that time';
  return { faults: all, isOwn: false, label };
}

function faultNote({ faults, label }) {
  if (DATA.faults.length === 0) return null;
  const describe = ({ kind, what, from, to, breaks }) => `${kind}${what && ` (${what})`} from ${seconds(from)} to ` +
    `${to === null ? 'the end' : seconds(to)}${breaks ? ', which broke an assumption' : ''}`;
  return el('p', { class: 'faults' }, `${label}: ${faults.map(describe).join('; ') || 'no fault'}.`);
}

// All charts have the same logarithmic scale, from 0.1 ms to the maximum.
const AGE_MIN = 100;
function ageMax() {
  let most = 10000;
  for (const age of STALE.stale) most = Math.max(most, age);
  return 10 ** Math.ceil(Math.log10(most));
}

function scale(canvas, most) {
  const width = canvas.clientWidth - STRIP.left - STRIP.right;
  const height = canvas.clientHeight - STRIP.top - STRIP.bottom;
  const decades = Math.log10(most / AGE_MIN);
  return {
    x: (time) => STRIP.left + (time / END) * width,
    y: (age) => STRIP.top + height * (1 - Math.log10(Math.max(age, AGE_MIN) / AGE_MIN) / decades),
  };
}

function drawStaleness() {
  const most = ageMax();
  for (const chart of charts) drawChart(chart, most);
  if (charts.length) nameFaults(charts[0]);
}

function drawChart(chart, most) {
  const { canvas, points, level } = chart;
  const context = fit(canvas);
  const { x, y } = scale(canvas, most);
  chart.scale = { x, y };
  const bottom = y(AGE_MIN), right = x(END);
  faultBands(context, x, 0, bottom);
  context.strokeStyle = colour('line');
  context.fillStyle = colour('quiet');
  context.textAlign = 'right';
  for (let age = AGE_MIN * 10; age <= most; age *= 10) {
    context.strokeRect(STRIP.left, Math.round(y(age)) + 0.5, right - STRIP.left, 0);
    if (Math.log10(age) % 2 === 1 || age === most) {
      context.fillText(age >= 1e6 ? `${age / 1e6} s` : `${age / 1000} ms`, STRIP.left - 6, y(age));
    }
  }
  context.textAlign = 'center';
  for (const mark of ticks(0, END, (right - STRIP.left) / 90).marks) {
    context.fillText(`${mark / 1e6} s`, x(mark), bottom + 9);
  }
  bound(context, chart, right);
  context.fillStyle = colour(`c${level.class}`);
  context.globalAlpha = points.length > 2000 ? 0.75 : 0.9;
  const taken = new Set(), side = points.length > 300 ? 3 : 5;
  for (const at of points) {
    const px = Math.round(x(OPS.call[POSITION.get(STALE.index[at])])), py = Math.round(y(STALE.stale[at]));
    const spot = px * 4096 + py;
    if (taken.has(spot)) continue;
    taken.add(spot);
    context.fillRect(px - side / 2, py - side / 2, side, side);
  }
  context.globalAlpha = 1;
}

// Labels the faults above the first chart, skipping labels that do not fit.
function nameFaults({ canvas, scale }) {
  const context = canvas.getContext('2d');
  context.fillStyle = colour('ink');
  context.textAlign = 'left';
  let free = 0;
  for (const fault of DATA.faults) {
    const x = Math.max(scale.x(fault.from), free), wide = context.measureText(fault.kind).width;
    if (x > scale.x(fault.to ?? END) || x + wide > canvas.clientWidth) continue;
    context.fillText(fault.kind, x + 2, 7);
    free = x + wide + 8;
  }
}

// Marks the requested `max_age` of bounded reads, if they all requested the same value.
function bound(context, chart, right) {
  const asked = new Set(chart.points.map((at) => OPS.asked[POSITION.get(STALE.index[at])]));
  if (DATA.classes[chart.level.class].name !== 'bounded' || asked.size !== 1) return;
  const [age] = asked;
  const at = Math.round(chart.scale.y(age)) + 0.5;
  context.strokeStyle = context.fillStyle = colour('bad-ink');
  context.setLineDash([5, 3]);
  context.strokeRect(STRIP.left, at, right - STRIP.left, 0);
  context.setLineDash([]);
  context.textAlign = 'left';
  context.fillText(`max_age: ${millis(age / 1000)}`, STRIP.left + 4, at - 7);
}

function nearest(chart, event) {
  let best = null, least = STRIP.hit ** 2;
  for (const at of chart.points) {
    const dx = chart.scale.x(OPS.call[POSITION.get(STALE.index[at])]) - event.offsetX;
    const dy = chart.scale.y(STALE.stale[at]) - event.offsetY;
    if (dx * dx + dy * dy < least) {
      least = dx * dx + dy * dy;
      best = at;
    }
  }
  return best;
}

// Overlapping faults are shaded once. Faults that were not observed to take effect are paler.
const LANDED = merged(DATA.faults.filter((fault) => fault.landed));
const INEFFECTIVE = merged(DATA.faults.filter((fault) => !fault.landed));
function merged(faults) {
  const spans = [];
  for (const fault of [...faults].sort((a, b) => a.from - b.from)) {
    const last = spans[spans.length - 1], to = fault.to ?? END;
    if (last && fault.from <= last.to) last.to = Math.max(last.to, to);
    else spans.push({ from: fault.from, to });
  }
  return spans;
}
function faultBands(context, x, top, height, strength = 0.18) {
  context.fillStyle = colour('fault');
  for (const [spans, alpha] of [[LANDED, strength], [INEFFECTIVE, strength / 2]]) {
    context.globalAlpha = alpha;
    for (const { from, to } of spans) context.fillRect(x(from), top, Math.max(x(to) - x(from), 2), height);
  }
  context.globalAlpha = 1;
}
