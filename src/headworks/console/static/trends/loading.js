// Loads what charts show: series, the same series in an earlier period, alarms, notes and the devices' own limits.

import { Fault, loadChart, now } from "../connection.js";
import { allRules, isSameField, loadRules, ruleName } from "../thresholds.js";
import { platformAheadOf } from "../zone.js";
import { earlierRange, shifted } from "./calendar.js";
import { NO_MARKS, writeMark } from "./marks.js";
import { moved } from "./traces.js";

export const SERIES_MAX = 64; // as on the server
const [WIDTH_PX_MIN, WIDTH_PX_MAX] = [400, 2000];
const FORMER_PERIODS_MAX = 8; // each needs a request
const LIMITS_MAX = 4; // more lines would hide the data
const LIMIT_PERIOD_S = 3600;
const LIMIT_CACHE_MS = 60_000;

/**
 * @typedef {import("../view.js").View} View
 * @typedef {import("./calendar.js").Range} Range
 * @typedef {import("./traces.js").Series & { earlier?: import("./traces.js").Course }} Series
 * @typedef {{ series: Series[], range: Range, has_more_series?: boolean, warning?: string }} History
 * @typedef {{ topic: string, field: string, keys: string[], by?: string, node?: string }} Source
 * @typedef {import("./traces.js").Limit & { keys: string[] }} DeviceLimit
 */

/**
 * The path of a field in a selection.
 * @param {string} field
 */
export const pathOf = (field) => `value.${field}`;

/** The width for which a chart is requested. It changes in steps, so that the server's results can be reused. */
export const chartWidth = () => Math.min(WIDTH_PX_MAX, Math.max(WIDTH_PX_MIN, 200 * Math.floor(innerWidth / 200)));

/**
 * Give each series of a response what it needs to be drawn on its own.
 * @param {History & { now: number, interval_s: number }} response
 * @returns {History}
 */
export function completed(response) {
  const end = Math.min(response.range[1], response.now);
  return { ...response, series: response.series.map((series) => ({ ...series, end, intervalS: response.interval_s })) };
}

/**
 * A long scan takes several requests. Without series if the page was left, or `isWanted` became false.
 * @param {View} view
 * @param {object} request as in `historian/charts/request.py`
 * @param {() => boolean} [isWanted]
 * @returns {Promise<History>}
 */
export async function loadHistory(view, request, isWanted = () => true) {
  const text = JSON.stringify({ width: chartWidth(), ...request });
  while (!view.over && isWanted()) {
    const response = await loadChart(text);
    if (response.series) return completed(response);
  }
  return { series: [], range: [0, 1] };
}

/**
 * Like `loadHistory`, and each series also gets the same elapsed time of the day, week or year before as `earlier`.
 * @param {View} view
 * @param {object} request
 * @param {string} overlay
 * @param {() => boolean} [isWanted]
 * @returns {Promise<History>}
 */
export async function loadCompared(view, request, overlay, isWanted) {
  const history = await loadHistory(view, request, isWanted);
  if (!overlay || !history.series.length) return history;
  const range = earlierRange(history.range, history.series[0].end, overlay, platformAheadOf);
  if (!range) return history;
  const [since, until] = range;
  const before = await loadHistory(view, { ...request, last_s: undefined, since, until }, isWanted);
  /** @param {Series} series */
  const identity = ({ topic, name, field, node }) => JSON.stringify([topic, name, field, node]);
  const earlier = new Map(before.series.map((series) => [identity(series), series]));
  const series = history.series.map((series) => {
    const course = earlier.get(identity(series));
    return { ...series, earlier: course && moved(course, (at) => shifted(at, overlay, 1, platformAheadOf)) };
  });
  return { ...history, series, warning: [...new Set([history.warning, before.warning])].filter(Boolean).join("; ") };
}

/**
 * The distinct devices of some signals.
 * @param {import("./marks.js").Device[]} signals
 * @returns {import("./marks.js").Device[]}
 */
export function devicesOf(signals) {
  const texts = signals.map(({ topic, key, node }) => JSON.stringify({ topic, key, ...(node && { node }) }));
  return [...new Set(texts)].map((text) => JSON.parse(text));
}

/**
 * The alarms and notes of the signals' devices, and those under the keys that renamed series had at the time.
 * @param {View} view
 * @param {import("./marks.js").Device[]} signals
 * @param {Range} range
 * @param {(import("./marks.js").Device & { former_keys?: import("./marks.js").FormerKey[] })[]} [series]
 * @returns {Promise<import("./marks.js").Marks>}
 */
export async function loadMarks(view, signals, range, series = signals) {
  /** @type {Map<string, import("./marks.js").Device[]>} */
  const periods = new Map();
  for (const { topic, node, former_keys = [] } of series) {
    for (const { key, since, until } of former_keys) {
      const period = JSON.stringify([since, until]);
      periods.set(period, [...(periods.get(period) ?? []), { topic, key, node }]);
    }
  }
  const former = [...periods].slice(0, FORMER_PERIODS_MAX);
  const parts = await Promise.all([
    readMarks(view, signals, range),
    ...former.map(([period, devices]) => readMarks(view, devices, JSON.parse(period))),
  ]);
  if (!former.length) return parts[0];
  const omitted = former.length < periods.size ? "Some alarms and notes of former keys are not shown." : "";
  return {
    episodes: distinct(parts.flatMap(({ episodes }) => episodes)).sort((a, b) => b.since_at - a.since_at),
    notes: distinct(parts.flatMap(({ notes }) => notes)).sort((a, b) => b.since - a.since),
    warning: parts.find(({ warning }) => warning)?.warning ?? omitted,
  };
}

/**
 * @template Item
 * @param {Item[]} items
 */
const distinct = (items) => [...new Map(items.map((item) => [JSON.stringify(item), item])).values()];

/**
 * A trend is useful without its marks, so a failure is only a warning.
 * @param {View} view
 * @param {import("./marks.js").Device[]} signals
 * @param {Range} range
 * @returns {Promise<import("./marks.js").Marks>}
 */
async function readMarks(view, signals, [since, until]) {
  if (!signals.length) return NO_MARKS;
  const query = new URLSearchParams({
    since: String(Math.max(0, Math.floor(since))),
    until: String(Math.ceil(until)),
    devices: JSON.stringify(devicesOf(signals).slice(0, SERIES_MAX)),
  });
  try {
    const { episodes, notes, writes = [], truncated } = await view.get(`v1/annotations?${query}`);
    const marks = [...notes, ...writes.map(writeMark)];
    return { episodes, notes: marks, warning: truncated ? "Only the newest alarms and notes are shown." : "" };
  } catch (fault) {
    if (!(fault instanceof Fault)) throw fault;
    return { ...NO_MARKS, warning: `Alarms and notes are missing: ${fault.message}` };
  }
}

/**
 * The fields that rules compare this one with, as in `celsius > high`.
 * @param {Source} source
 */
function limitFields({ topic, field }) {
  /** @type {{ rule: string, path: string }[]} */
  const fields = [];
  for (const rule of allRules()) {
    for (const pair of rule.topic === topic ? (rule.limit_fields ?? []) : []) {
      if (isSameField(pair.field, field)) fields.push({ rule: ruleName(rule), path: pathOf(pair.limit) });
    }
  }
  return fields;
}

/**
 * Their last values. Devices with the same limit share a line.
 * @param {View} view
 * @param {Source} source
 * @param {number} until
 */
async function readLimits(view, source, until) {
  const { topic, keys, by = "key", node } = source;
  const fields = limitFields(source);
  const paths = [...new Set(fields.map(({ path }) => path))];
  const selection = { fields: paths, by, ...(keys.some(Boolean) && { names: keys }), ...(node && { node }) };
  const request = { topic, history: true, selection, since: until - LIMIT_PERIOD_S, until, width: WIDTH_PX_MIN };
  /** @type {Map<number, DeviceLimit>} */
  const limits = new Map();
  for (const { name, field, last } of (await loadHistory(view, request)).series) {
    const value = last?.[1];
    const rule = fields.find(({ path }) => path === field)?.rule;
    if (typeof value !== "number" || !rule) continue;
    const label = keys.length === 1 || limits.has(value) ? rule : `${rule} (${name})`;
    limits.set(value, { value, label, keys: [name, ...(limits.get(value)?.keys ?? [])] });
  }
  return limits.size <= LIMITS_MAX ? [...limits.values()] : [];
}

/**
 * The limits that devices report themselves, at the end of a range. Constant ones come from `thresholds.js`.
 * @param {View} view
 * @param {Source} source
 * @param {Range} range
 * @returns {Promise<(key: string) => DeviceLimit[]>}
 */
export async function loadDeviceLimits(view, source, range) {
  await loadRules();
  if (!source.keys.length || !limitFields(source).length) return () => [];
  const until = Math.min(now(), range[1]);
  const cache = view.keep(`limits ${JSON.stringify(source)}`, () => ({ until: -Infinity }));
  if (Math.abs(until - cache.until) * 1000 > LIMIT_CACHE_MS) {
    Object.assign(cache, { until, limits: await readLimits(view, source, until).catch(() => []) });
  }
  /** @type {DeviceLimit[]} */
  const limits = cache.limits;
  return (key) => limits.filter(({ keys }) => keys.includes(key));
}
