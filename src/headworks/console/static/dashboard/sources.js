// Loads the devices and the history that a panel selects.

import { now } from "../connection.js";
import { inactiveRulesFor, inactiveText, matchesGlob } from "../thresholds.js";
import { loadCompared, pathOf, SERIES_MAX } from "../trends/loading.js";

/**
 * @typedef {import("./panel.js").View} View
 * @typedef {import("./panel.js").Source} Source
 * @typedef {number | boolean | string | null} Scalar
 * @typedef {{ key: string, node?: string, value: Scalar, at: number, state: string, reason?: string, doubt?: string, unit?: string, quality?: string, device?: import("../write_field.js").Device }} Reading
 * @typedef {import("../trends/loading.js").History} History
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
  for (const { key, node, reason, doubt, stage, writable, readings: fields } of devices) {
    const reading = fields.find((/** @type {{ field: string }} */ { field }) => field === source.field);
    if (reading) readings.push({ ...reading, key, node, reason, doubt, device: { key, node, stage, writable } });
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
async function loadHistory(view, source, periodS, overlay = "") {
  const selection = { fields: [pathOf(source.field)], key: source.key, ...(source.node && { node: source.node }) };
  const request = { topic: source.topic, history: true, last_s: periodS, selection };
  if (!source.labels?.length) return loadCompared(view, request, overlay);
  const { keys } = await loadOrigins(view, source);
  const names = Object.keys(keys).filter((key) => matchesGlob(key, source.key || "*"));
  if (!names.length) return { series: [], range: [now() - periodS, now()] };
  const history = await loadCompared(
    view,
    { ...request, selection: { ...selection, names: names.slice(0, SERIES_MAX) } },
    overlay,
  );
  return { ...history, has_more_series: names.length > SERIES_MAX };
}

/**
 * A loader whose calls take turns. Slow charts would otherwise occupy all of the browser's connections.
 * @returns {typeof loadHistory}
 */
export function historyQueue() {
  /** @type {Promise<unknown>} */
  let previous = Promise.resolve();
  return (...parameters) => {
    const history = previous.then(() => loadHistory(...parameters));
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
