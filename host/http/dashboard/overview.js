// The first page: what is wrong, how calls do, and the hosts.

import { ask, Refusal } from './api.js';
import { line } from './chart.js';
import { element, facts, grainLink, section, show, table } from './dom.js';
import * as format from './format.js';
import { keep } from './live.js';
import { ring } from './ring.js';

const PAUSE = 2000;
/** Counting stalled tasks loads their grains. */
const STALLED_PAUSE = 30_000;
/** Points of a line: two minutes. */
const POINTS = 60;

/** What became of calls between two answers of all hosts: a host that has started anew counts from zero. */
function between(before, now) {
  const earlier = new Map(before.hosts.map((host) => [host.host, host]));
  const seconds = (now.at - before.at) / 1000;
  const counts = now.bounds_us.map(() => 0);
  const rates = new Map();
  let failed = 0;
  for (const host of now.hosts) {
    const same = earlier.get(host.host);
    const goesOn = same && host.calls.every((calls, bucket) => calls >= (same.calls[bucket] ?? 0));
    const differences = host.calls.map((calls, bucket) => calls - ((goesOn && same.calls[bucket]) || 0));
    // A host that wasn't there before may have served for days.
    const fresh = same ? differences : differences.map(() => 0);
    fresh.forEach((calls, bucket) => { counts[bucket] += calls; });
    rates.set(host.host, fresh.reduce((sum, calls) => sum + calls, 0) / seconds);
    if (goesOn) failed += host.failed - same.failed;
  }
  const all = [...rates.values()].reduce((sum, calls) => sum + calls, 0);
  return {
    rates,
    calls: all,
    failed: failed / seconds,
    median: format.quantile(0.5, counts, now.bounds_us),
    p99: format.quantile(0.99, counts, now.bounds_us),
  };
}

function problems(view, activity, modules) {
  const found = [];
  const cluster = view.cluster ?? {};
  for (const member of view.members) {
    if (member.state && member.state !== 'alive') found.push(`Host ${format.host(member.host)} is ${member.state}.`);
    if (member.stalled) found.push(`The ${member.stalled} of host ${format.host(member.host)} is stalled.`);
    if (member.low_disk) found.push(`Host ${format.host(member.host)} is low on disk space.`);
    if (member.compiling) found.push(`Host ${format.host(member.host)} is still compiling a deployed module.`);
  }
  for (const { from, to, via } of cluster.broken_links ?? []) {
    const relay = via ? `traffic is relayed through ${format.host(via)}` : 'no relay is available';
    found.push(`Host ${format.host(from)} cannot reach ${format.host(to)} directly: ${relay}.`);
  }
  const few = cluster.slots_degraded ?? 0;
  if (few > 0) found.push(`${format.count(few)} slots are under-replicated.`);
  const lost = cluster.slots_without_quorum ?? 0;
  if (lost > 0) found.push(`${format.count(lost)} slots have no quorum, so their grains are unavailable.`);
  const cut = cluster.activations_without_quorum ?? 0;
  if (cut > 0) found.push(`${format.count(cut)} grains on this host cannot reach a quorum of their replicas: check for a network partition.`);
  const alive = activity.silent.filter((silent) => view.members.some(({ host, state }) => host === silent && state === 'alive'));
  for (const silent of alive) found.push(`Host ${format.host(silent)} is not responding.`);
  if (view.archive?.error) found.push(`The archive is failing: ${view.archive.error}`);
  if (view.paused) found.push(`Schedules and outgoing HTTP are paused since the restore to ${view.paused.restored_to}. Run “granary resume” to continue.`);
  for (const module of modules.modules) {
    const stuck = module.upgrade?.stuck ?? 0;
    if (stuck > 0) found.push(element('a', { href: `#/types/${module.type}` }, `${format.count(stuck)} grains of ${module.type} could not be upgraded.`));
  }
  return found;
}

function backlog({ age_ms: age, cause, type, key, sender }) {
  const since = `${format.ago(age)}.`;
  switch (cause) {
    case 'messages': {
      const isOwn = sender.type === type && sender.key === key;
      const from = isOwn ? 'clients or the grain itself' : grainLink(sender.type, sender.key);
      return ['Messages from ', from, ' to ', grainLink(type, key), ` were due ${since}`];
    }
    case 'retry':
      return ['A schedule or callback of ', grainLink(type, key), ` began to fail ${since}`];
    case 'paused':
      return ['Deliveries of ', grainLink(type, key), ` were paused ${since}`];
    default:
      return `Schedules of ${type} began to run late ${since}`;
  }
}

/** Dead letters and old backlogs. The rest of the page matters most when this fails. */
async function stuckWork(signal) {
  try {
    const work = await ask('/v1/deliveries', signal);
    const grains = `${format.count(work.dead_letter_grains)}${work.more_dead_letter_grains ? ' or more' : ''}`;
    const dead = work.dead_letter_grains > 0 ? [element('a', { href: '#/dead-letters' }, `Grains with dead letters: ${grains}.`)] : [];
    const silent = work.silent.length > 0 ? [`Hosts whose backlogs are unknown: ${format.count(work.silent.length)}.`] : [];
    return [...dead, ...silent, ...work.backlogs.map(backlog)];
  } catch (error) {
    if (!(error instanceof Refusal)) throw error;
    return [`Cannot check for dead letters and backlogs: ${error.message}`];
  }
}

/** One line for each type. The rest of the page matters most when this fails. */
async function stalledTasks(signal) {
  try {
    const { types, more } = await ask('/v1/stalled-tasks', signal);
    const lines = types.map(({ type, count, age_ms: age, key, error }) => [
      `Stalled or paused tasks of ${type}: ${format.count(count)}. The oldest, in `, grainLink(type, key), `, got stuck ${format.ago(age)}: ${error}`,
    ]);
    return more ? [...lines, 'Not all grains have been checked for stalled tasks.'] : lines;
  } catch (error) {
    if (!(error instanceof Refusal)) throw error;
    return [`Cannot check for stalled tasks: ${error.message}`];
  }
}

function archive({ url, recovery_point: newest, recovery_point_age_ms: age, oldest_recovery_point: oldest, gaps, bytes }) {
  return facts([
    ['Archive', url],
    ['Recovery point', newest ? `${newest} (${format.ago(age)})` : 'none yet'],
    ['Restorable from', oldest ?? '-'],
    ['Gaps', format.count(gaps)],
    ['Size', format.bytes(bytes)],
  ]);
}

/** A host without peers has no load report, so its load comes from its own counters, now and at the last poll. */
function own(member, view, before) {
  const elapsed = view.uptime_ms - before?.uptime_ms;
  const cpu = elapsed > 0 ? Math.max(0, (1000 * (view.cpu_ms - before.cpu_ms)) / elapsed / view.processors) : null;
  return {
    ...member,
    address: view.cluster ? member.address : null,
    url: member.url ?? view.url,
    cpu_permille: member.cpu_permille ?? cpu,
    memory_permille: member.memory_permille ?? (1000 * view.memory.taken_bytes) / view.memory.budget_bytes,
    activations: member.activations ?? view.memory.grains_in_memory,
    version: member.version ?? view.version,
  };
}

function hosts(view, before, rates) {
  const members = view.members.map((member) => (member.host === view.host ? own(member, view, before) : member));
  const rows = members.map((member) => [
    element('code', {}, format.host(member.host)),
    member.url,
    member.address,
    element('span', { class: `state ${member.state ?? 'alive'}` }, member.state ?? 'alive'),
    member.zone,
    member.slots === undefined ? null : format.count(member.slots),
    format.rate(rates?.get(member.host) ?? 0),
    format.permille(member.cpu_permille),
    format.permille(member.memory_permille),
    member.activations === null ? null : format.count(member.activations),
    member.version,
  ]);
  const titles = ['Host', 'HTTP address', 'Cluster address', 'State', 'Zone', '#Slots', '#Calls/s', '#CPU', '#Memory', '#Grains', 'Version'];
  return table('Hosts', titles, rows);
}

export const title = () => 'Overview';

export function render(place, signal) {
  const [state, calls, members] = [section('Status'), section('Calls'), section('Hosts')];
  place.append(state, calls, members);
  const parts = [state, calls, members].map((part) => part.appendChild(element('div')));
  const [rates, medians] = [[], []];
  let [before, viewBefore] = [null, null];
  let [stalled, stalledAt] = [[], -Infinity];
  keep(PAUSE, signal, async () => {
    const paths = ['/v1/cluster?http_addresses=true', '/v1/activity?limit=0', '/v1/modules'];
    const [work, view, activity, modules] = await Promise.all([stuckWork(signal), ...paths.map((path) => ask(path, signal))]);
    activity.at = performance.now();
    // Every such task has a dead letter, which `work` would report.
    if (work.length === 0) [stalled, stalledAt] = [[], -Infinity];
    else if (activity.at - stalledAt >= STALLED_PAUSE) {
      stalledAt = activity.at;
      // Not awaited, so that a grain that does not reply cannot hold up the page.
      stalledTasks(signal).then((lines) => { if (stalledAt === activity.at) stalled = lines; }, (error) => { if (!signal.aborted) throw error; });
    }
    const wrong = [...problems(view, activity, modules), ...stalled, ...work];
    show(parts[0], wrong.length > 0
      ? element('ul', { class: 'problems' }, wrong.map((problem) => element('li', {}, problem)))
      : element('p', { class: 'fine' }, 'All hosts are healthy, and no upgrades, deliveries or tasks are stuck.'), ...(view.archive ? [archive(view.archive)] : []));
    const since = before && between(before, activity);
    before = activity;
    if (since) {
      rates.push(since.calls);
      medians.push(since.median ?? 0);
      [rates, medians].forEach((values) => values.splice(0, values.length - POINTS));
      const [highest, longest] = [Math.max(...rates), Math.max(...medians)];
      show(parts[1], element('div', { class: 'figures' }, facts([
        ['Calls per second', [format.rate(since.calls), line(`Peak of ${format.rate(highest)} in the last two minutes`, rates, POINTS)]],
        ['p50 latency', [format.micros(since.median) ?? '-', line(`Peak of ${format.micros(longest)} in the last two minutes`, medians, POINTS)]],
        ['p99 latency', format.micros(since.p99) ?? '-'],
        ['Failures per second', format.rate(since.failed)],
      ])));
    } else {
      show(parts[1], element('p', { class: 'empty' }, 'Collecting data…'));
    }
    show(parts[2], element('div', { class: 'cluster' }, ring(view.members), hosts(view, viewBefore, since?.rates)));
    viewBefore = view;
  });
}
