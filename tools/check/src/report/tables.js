'use strict';
// The verdict and the tables.

function showVerdict() {
  const { about, headline, counts } = DATA;
  document.title = about.title ? `${about.title} · Quorate` : 'Quorate report';
  const facts = [
    [counts.operations, 'operations'], [counts.ok, 'answered'], [counts.failed, 'not applied'],
    [counts.unknown, 'outcome unknown'], [counts.sessions, 'client sessions'],
    [`${counts.landed} / ${counts.faults}`, 'faults seen to take effect'],
  ];
  if (TIME.leaders.length > 0) facts.push([counts.elections, 'leader changes']);
  if (counts.deliveries > 0) facts.push([counts.deliveries, 'watch messages']);
  $('verdict').append(
    el('h1', {}, about.title || 'A recorded history'),
    DATA.other_members === null ? '' : el('p', { class: 'quiet small' }, DATA.other_members),
    el('div', { class: `verdict ${headline.label}` },
      el('p', {}, el('strong', {}, headlineText())),
      DATA.checked === null ? null : el('p', {}, sentence(DATA.checked)),
      DATA.standard === null ? null : el('p', { id: 'standard' }, DATA.standard),
      DATA.remarks.length ? el('ul', {}, DATA.remarks.map((remark) => el('li', {}, withCode(sentence(remark))))) : null,
      DATA.witness === null ? null : witness(DATA.violations[DATA.witness])));
  $('run').append(
    el('div', { class: 'facts' },
      facts.map(([value, name]) => el('div', {},
        el('b', {}, typeof value === 'number' ? grouped(value) : value), el('span', {}, name)))),
    conditions(about));
}

function headlineText() {
  const { label, text } = DATA.headline;
  return withCode(sentence(label === 'ok' ? text : `${label}: ${text}`));
}

function witness(violation) {
  const { why, operations } = explanation(violation, violation.anomaly);
  return el('div', { class: 'witness' },
    el('strong', { class: 'reason' }, violation.anomaly),
    violation.level ? ` at level ${violation.level}. ` : '. ',
    violation.meaning, el('p', {}, sentence(why)), operationList(operations),
    el('p', {}, link('Show in the timeline', () => showViolation(DATA.witness))));
}

function conditions(about) {
  const bound = about.clock_bound;
  const rows = [
    ['Command', about.command && el('code', {}, about.command)],
    ['Started', about.started],
    ['Seed', about.seed !== undefined && String(about.seed)],
    ['Members', DATA.other_members ?? (about.nodes !== undefined && String(about.nodes))],
    ['Clock bound', typeof bound === 'number' &&
      `leases tolerate clock rates that differ by ${Number((bound * 100).toFixed(3))} %`],
    ['Duration', seconds(TIME.end)],
    ['Complete', about.complete ? 'yes, the history contains every change to the store'
      : 'no, the history may be missing changes to the store'],
    ['Assumed', DATA.assumed.map((assumption) => el('div', {}, sentence(assumption)))],
  ];
  return el('dl', { class: 'about' },
    rows.filter(([, value]) => value).map(([name, value]) => [el('dt', {}, name), el('dd', {}, value)]));
}

const CELLS = {
  good: ['✓ delivered', 'as guaranteed'], bad: ['✗ violated', 'although guaranteed'],
  excused: ['◇ excused', 'an assumption was broken'],
  loose: ['△ missed', 'not guaranteed'], free: ['○ delivered', 'but not guaranteed'],
};
function kind(counts) {
  if (!counts || counts.checked === 0) return 'none';
  if (!counts.promised) return counts.violations > 0 ? 'loose' : 'free';
  if (counts.status === 'not checked') return 'none';
  if (counts.violations > counts.excused) return 'bad';
  return counts.excused > 0 ? 'excused' : 'good';
}

function cell(level, guarantee, counts, element = 'td') {
  const what = kind(counts);
  const attributes = { class: `cell ${what}`, 'data-name': guarantee.name };
  if (what === 'none') {
    return el(element, attributes, counts && counts.promised ? 'not checked' : '–');
  }
  const counted = counts.violations > 0
    ? `${grouped(counts.violations)} of ${grouped(counts.checked)}`
    : plural(counts.checked, 'test', 'tests');
  const notes = [];
  if (guarantee.name === 'linearizable' && level.class !== null) {
    const stale = costOf(level).stale?.reads ?? 0;
    if (stale < counts.violations) notes.push(`${stale ? grouped(stale) : 'none'} of them stale`);
  }
  if (counts.excused > 0) {
    notes.push(`${what === 'bad' ? `${grouped(counts.excused)} more excused: ` : ''}${counts.assumption || ''}`);
  }
  return el(element, attributes, el('b', {}, CELLS[what][0]), el('span', { class: 'of' }, counted),
    notes.map((note) => el('div', {}, note)),
    counts.worst ? el('div', {}, link(worstText(counts.worst), () => showCase({
      title: `${level.name}: worst case of ${guarantee.name}`,
      ...explanation(counts.worst, guarantee.name), bad: what === 'bad',
    }))) : null);
}

function worstText(worst) {
  if (worst.stale_ms > 0) return `worst: ${millis(worst.stale_ms)}`;
  return 'worst case';
}

const levelHead = (level) => el('th', { scope: 'row' },
  level.class === null ? null : swatch(level.class), level.name, el('span', { class: 'meaning' }, level.meaning));

function showMatrix() {
  const levels = DATA.levels.filter((level) => level.cells.some((cell) => cell));
  $('matrix-key').append(...Object.entries(CELLS).map(([what, [word, text]]) =>
    el('span', {}, el('b', { class: `cell ${what}` }, word), text)));
  $('matrix').append(el('div', { class: 'scroll' }, el('table', { class: 'matrix cards' },
    el('thead', {}, el('tr', {}, el('th', { class: 'corner' }, 'Level'),
      DATA.guarantees.map((guarantee) => el('th', { scope: 'col' }, guarantee.name,
        el('span', { class: 'meaning' }, guarantee.meaning))))),
    el('tbody', {}, levels.map((level) => el('tr', {},
      el('th', { scope: 'row', title: level.meaning }, level.class === null ? null : swatch(level.class), level.name),
      level.cells.map((counts, at) => cell(level, DATA.guarantees[at], counts))))))));
}

function showPromises() {
  if (DATA.promises.length === 0) return;
  const card = ({ subject, name, meaning, counts }) => el('div', { class: 'promise' },
    el('b', {}, `${subject}: ${name}`), el('span', { class: 'quiet small' }, meaning),
    cell({ name: subject }, { name }, counts, 'div'));
  $('promises').append(el('h3', {}, 'Failures of watches, leases and locks'),
    el('div', { class: 'promises' }, DATA.promises.map(card)));
}

// Creates a table whose rows become cards on narrow screens. Each column is [name, meaning, whether
// it is right-aligned].
function table(columns, rows, kind) {
  return el('div', { class: 'scroll' }, el('table', { class: `cards plain ${kind || ''}` },
    el('thead', {}, el('tr', {}, columns.map(([name, meaning, right]) =>
      el('th', { scope: 'col', class: right ? 'right' : '' }, name,
        meaning ? el('span', { class: 'meaning' }, meaning) : null)))),
    el('tbody', {}, rows.map((cells) => el('tr', {}, cells.map((cell, at) => cell instanceof HTMLElement &&
      (cell.tagName === 'TH' || cell.tagName === 'TD') ? cell
      : el('td', { class: `${columns[at][2] ? 'right' : ''} ${cell === '–' ? 'empty' : ''}`,
        'data-name': columns[at][0] }, cell)))))));
}

const measured = () => DATA.levels.filter((level) => level.class !== null && total(costOf(level)) > 0);
const costOf = (level) => DATA.comparison.costs[level.class];
const total = (cost) => cost.ok + cost.failed + cost.unknown;

function showCosts() {
  const columns = [
    ['Level'], ['operations', '', true], ['latency p50', '', true], ['latency p99', '', true],
    ['stale reads', '', true], ['staleness p50', 'median', true], ['staleness p99', '99th percentile', true],
    ['maximum', '', true], ['missed changes', 'p50 · p99 · maximum', true],
  ];
  const levels = measured();
  const followers = DATA.comparison.followers.map(([at, cost]) => costRow({
    class: at, name: `follower, ${DATA.classes[at].name}`,
    meaning: `The ${DATA.classes[at].name} reads that a follower or a read replica answered.`,
  }, cost));
  const rowsOf = (isWanted) => levels.filter(isWanted).map((level) => costRow(level, costOf(level)));
  const rows = [...rowsOf((level) => level.class < 8), ...followers, ...rowsOf((level) => level.class >= 8)];
  $('costs').append(rows.length ? table(columns, rows)
    : el('p', { class: 'note' }, 'The history contains no operations.'));
}

function costRow(level, cost) {
  const stale = cost.stale;
  const age = stale ? [
    `${share(stale.reads, cost.all_ok)} (${grouped(stale.reads)})`, millis(stale.p50_ms), millis(stale.p99_ms),
    link(millis(stale.max_ms), () => showStaleRead(POSITION.get(stale.worst))),
    `${stale.p50_revisions} · ${stale.p99_revisions} · ${stale.max_revisions}`,
  ] : [level.class < 8 && cost.ok > 0 ? 'none seen' : '–', '–', '–', '–', '–'];
  return [levelHead(level), grouped(total(cost)), millis(cost.p50_ms), millis(cost.p99_ms), ...age];
}

function showAvailability() {
  const phases = DATA.comparison.phases;
  const columns = [[DATA.guarantees.length > 0 ? 'Level' : 'Operations'], ...phases.map((phase) =>
    [phase.faults > 0 ? `${phase.name} ×${phase.faults}` : phase.name, phase.meaning])];
  const rows = measured().map((level) => [
    el('th', { scope: 'row' }, swatch(level.class), level.name),
    ...costOf(level).phases.map(([asked, ok], at) => answered(asked, ok, columns[at + 1][0])),
  ]);
  $('availability').append(rows.length ? table(columns, rows, 'even') : '');
}

function answered(asked, ok, name) {
  const rate = asked === 0 ? 0 : ok / asked;
  const low = rate < 0.5 ? 'bad' : rate < 0.99 ? 'low' : '';
  return el('td', { 'data-name': name, title: `${grouped(ok)} of ${grouped(asked)} answered`, class: 'num' },
    share(ok, asked), asked === 0 ? null : el('span', { class: 'quiet small of' }, ` of ${grouped(asked)}`),
    asked === 0 ? null : el('span', { class: `meter ${low}` },
      el('i', { style: `width:${(100 * rate).toFixed(1)}%` })));
}

function showFindings() {
  $('violations').append(DATA.violations.length === 0
    ? el('p', { class: 'note' }, headlineText())
    : el('ol', { class: 'violations' }, violationsByAnomaly().map(anomalyItem)), unlistedNote());
  $('tiers').append(table(
    [['tier'], ['checked', '', true], ['violations', '', true], ['verdict'], ['time', '', true]],
    DATA.tiers.map((tier) => [el('th', { scope: 'row' }, tier.name, el('span', { class: 'meaning' }, tier.meaning)),
      grouped(tier.checked), grouped(tier.violations), tierVerdict(tier),
      tier.took_ms > 0 ? millis(tier.took_ms) : '–']), 'tiers'));
  $('faults').append(DATA.faults.length === 0 ? el('p', { class: 'note' }, 'None.') : table(
    [['fault'], ['details'], ['from', '', true], ['to', '', true], ['took effect'], ['broken assumption']],
    DATA.faults.map((fault) => [
      el('th', { scope: 'row' }, link(fault.kind, () => showWindow(fault.from, fault.to ?? END)),
        el('span', { class: 'meaning' }, fault.meaning)),
      fault.what || fault.nodes.map((node) => `member ${node}`).join(', '), seconds(fault.from),
      fault.to === null ? 'the end' : seconds(fault.to), fault.landed ? 'yes' : 'not observed',
      fault.breaks || '–'])));
  $('finals').append(table(
    [['member'], ['revision', '', true], ['state hash'], ['']],
    DATA.finals.map((state) => [String(state.node), grouped(state.revision), el('code', {}, state.hash), same(state)])));
}

function tierVerdict({ verdict, note, checked }) {
  const word = verdict === 'ok' && checked === 0 ? 'nothing to check' : verdict;
  return withCode(note ? `${word}: ${note}` : word);
}
const same = (state) => DATA.finals.every((other) => other.hash === state.hash && other.revision === state.revision)
  ? 'identical on all members' : 'differs';

// Only some violations of each anomaly are listed.
function unlistedNote() {
  const unlisted = DATA.tiers.reduce((sum, tier) => sum + tier.violations, 0) - DATA.violations.length;
  if (unlisted <= 0) return '';
  return el('p', { class: 'note' }, `${grouped(unlisted)} more violations of the same kinds are not listed.`);
}

// Returns the numbers of the violations, grouped by their anomaly and level.
function violationsByAnomaly() {
  const groups = new Map();
  DATA.violations.forEach(({ anomaly, level }, number) => {
    const name = `${anomaly} ${level}`;
    groups.set(name, [...(groups.get(name) ?? []), number]);
  });
  return [...groups.values()];
}

// Explains an anomaly once, with its first example. The other examples are folded.
function anomalyItem([first, ...others]) {
  const { anomaly, level, meaning } = DATA.violations[first];
  return el('li', {},
    el('p', {}, el('strong', { class: 'reason' }, anomaly), ' ', level ? el('span', { class: 'tag' }, level) : null),
    el('p', { class: 'quiet' }, meaning), example(first),
    others.length === 0 ? null : el('details', {},
      el('summary', {}, plural(others.length, 'more example', 'more examples')), others.map(example)));
}

function example(number) {
  const { tier, anomaly } = DATA.violations[number];
  const { why, operations } = explanation(DATA.violations[number], anomaly);
  return el('div', { class: 'example' },
    el('p', {}, el('span', { class: 'tag' }, tier), ' ', sentence(why)), operationList(operations),
    operations.length === 0 ? null : el('p', {}, link('Show in the timeline', () => showViolation(number))));
}

// Lists operations by their indices, and each transaction with its steps.
function operationList(indices) {
  const item = (at) => {
    const steps = TIME.steps[OPS.index[at]];
    return el('li', {}, link(`#${OPS.index[at]}`, () => showOperation(at)), ' ',
      steps ? `transaction${circumstances(at)}` : summary(at),
      steps ? el('ol', { class: 'steps' }, steps.map((step) => el('li', {}, step))) : null);
  };
  return el('ul', { class: 'ops' }, positionsOf(indices).map(item));
}
