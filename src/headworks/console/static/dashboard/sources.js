// Loads the devices and the history that a panel selects.

import { SERIES_MAX } from "../series_chart.js";
import { inactiveRulesFor, inactiveText, matchesGlob } from "../thresholds.js";
import { loadTrend, pathOf } from "../trends.js";

/**
 * @typedef {import("./panel.js").View} View
 * @typedef {import("./panel.js").Source} Source
 * @typedef {number | boolean | string | null} Scalar
 * @typedef {{ name: string, field: string, buckets: number[][], last: [number, number | null] } & Validity} Series
 * @typedef {{ steps?: [number, number | null][] | null, is_valid?: boolean | null }} Validity
 * @typedef {{ key: string, value: Scalar, at: number, state: string, reason?: string, doubt?: string, unit?: string, quality?: string }} Reading
 * @typedef {{ series: Series[], interval_s?: number, has_more_series?: boolean, warning?: string }} History
 */

/** @param {Source} source */
const queryOf = ({ topic, labels = [] }) =>
  new URLSearchParams([["topic", topic], ...labels.map((label) => ["label", label])]);

/**
 * The latest readings in natural order; none unless a live source writes the field to the topic.
 * @param {View} view
 * @param {Source} source
 * @param {number} limit
 */
export async function loadReadings(view, source, limit) {
  const query = queryOf(source);
  if (source.key) query.set("key", source.key);
  const { devices, total } = await view.get(`v1/devices?${query}&order=natural&limit=${limit}`);
  /** @type {Reading[]} */
  const readings = [];
  for (const { key, reason, doubt, readings: fields } of devices) {
    const reading = fields.find((/** @type {{ field: string }} */ { field }) => field === source.field);
    if (reading) readings.push({ ...reading, key, reason, doubt });
  }
  return { readings, hasMore: total > limit };
}

/**
 * The devices whose records reach the topic, directly or through stages.
 * @param {View} view
 * @param {Source} source
 * @returns {Promise<{ keys: Record<string, unknown>, states?: Record<string, string> }>}
 */
export const loadOrigins = (view, source) => view.get(`v1/devices/labels?${queryOf(source)}`);

/**
 * @param {View} view
 * @param {Source} source
 * @param {number} periodS
 * @returns {Promise<History>}
 */
async function loadHistory(view, source, periodS) {
  const selection = { fields: [pathOf(source.field)], key: source.key };
  if (!source.labels?.length) return loadTrend(view, source.topic, periodS, selection);
  const { keys } = await loadOrigins(view, source);
  const names = Object.keys(keys).filter((key) => matchesGlob(key, source.key || "*"));
  if (!names.length) return { series: [] };
  const history = await loadTrend(view, source.topic, periodS, { ...selection, names: names.slice(0, SERIES_MAX) });
  return { ...history, has_more_series: names.length > SERIES_MAX };
}

/**
 * A loader whose calls take turns. Slow charts would otherwise occupy all of the browser's connections.
 * @returns {typeof loadHistory}
 */
export function historyQueue() {
  /** @type {Promise<unknown>} */
  let previous = Promise.resolve();
  return (view, source, periodS) => {
    const history = previous.then(() => loadHistory(view, source, periodS));
    previous = history.catch(() => {});
    return history;
  };
}

/**
 * @param {View} view
 * @param {Source} source
 * @param {string[]} keys
 * @returns {string[]}
 */
export const ruleNotes = (view, { topic, field }, keys) => inactiveRulesFor(view, topic, field, keys).map(inactiveText);

/** @param {History} history */
export function historyNotes({ warning, has_more_series }) {
  const notes = warning ? [warning] : [];
  return has_more_series ? [...notes, `Showing only the first ${SERIES_MAX} keys.`] : notes;
}
