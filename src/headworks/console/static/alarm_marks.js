// The alarms and the devices' own limits that a trend draws. Constant limits come from `thresholds.js`.

import { episodeLink, headlineOf } from "./alerts.js";
import { now } from "./connection.js";
import { allRules, isSameField, loadRules, ruleName } from "./thresholds.js";
import { loadTrend, pathOf } from "./trends.js";

const KEYS_MAX = 50; // in a URL
const LIMITS_MAX = 4; // more lines would hide the data
const LIMIT_PERIOD_S = 3600;
const LIMIT_CACHE_MS = 60_000;

/**
 * @typedef {import("./view.js").View} View
 * @typedef {import("./episodes.js").Episode} Episode
 * @typedef {{ topic: string, field: string, keys?: string[], by?: string, since: number, until?: number }} Source
 * @typedef {{ value: number, label: string, key: string }} Limit
 * @typedef {{ rule: string, limit: string }} LimitField
 */

/** @param {Episode} episode */
export const spanOf = (episode) => ({
  from: episode.since_at,
  to: episode.resolved_at,
  severity: episode.severity,
  label: headlineOf(episode),
  href: episodeLink(episode),
  key: episode.key,
});

/**
 * @param {View} view
 * @param {Source} source
 * @returns {Promise<Episode[]>}
 */
async function loadEpisodes(view, { topic, field, keys = [], since, until }) {
  const query = new URLSearchParams({ topic, field, since: String(Math.max(0, Math.floor(since))) });
  if (until) query.set("until", String(Math.ceil(until)));
  for (const key of keys.filter(Boolean).slice(0, KEYS_MAX)) query.append("key", key);
  return (await view.get(`v1/episodes?${query}`)).episodes;
}

/**
 * @param {Source} source
 * @returns {LimitField[]}
 */
function limitFields({ topic, field }) {
  const fields = [];
  for (const rule of allRules()) {
    for (const pair of rule.topic === topic ? (rule.limit_fields ?? []) : []) {
      if (isSameField(pair.field, field)) fields.push({ rule: ruleName(rule), limit: pair.limit });
    }
  }
  return fields;
}

/**
 * The last values of the limits within the period. Devices with the same limit share a line.
 * @param {View} view
 * @param {Source} source
 * @param {LimitField[]} fields
 */
async function readLimits(view, { topic, keys = [], by = "key", since, until }, fields) {
  const period_s = Math.min(LIMIT_PERIOD_S, Math.ceil((until ?? now()) - since));
  const paths = [...new Set(fields.map(({ limit }) => pathOf(limit)))];
  const selection = { fields: paths, by, ...(keys.some(Boolean) && { names: keys }) };
  const { series } = await loadTrend(view, topic, until ? { since: until - period_s, until } : period_s, selection);
  /** @type {Map<number, Limit>} */
  const limits = new Map();
  for (const { name, field, last } of series) {
    const value = last?.[1];
    const rule = fields.find(({ limit }) => pathOf(limit) === field)?.rule;
    if (typeof value !== "number" || !rule) continue;
    const label = keys.length === 1 || limits.has(value) ? rule : `${rule} (${name})`;
    limits.set(value, { value, label, key: name });
  }
  return limits.size <= LIMITS_MAX ? [...limits.values()] : [];
}

/**
 * @param {View} view
 * @param {Source} source
 * @returns {Promise<Limit[]>}
 */
async function loadLimits(view, source) {
  await loadRules();
  const fields = limitFields(source);
  if (!fields.length) return [];
  const cache = view.keep(`limits ${source.topic} ${source.field} ${source.keys}`, () => ({ at: -Infinity }));
  const hasMoved = Math.abs((source.until ?? 0) - cache.until) * 1000 > LIMIT_CACHE_MS;
  if (hasMoved || performance.now() - cache.at > LIMIT_CACHE_MS) {
    const limits = await readLimits(view, source, fields);
    Object.assign(cache, { limits, at: performance.now(), until: source.until ?? 0 });
  }
  return cache.limits;
}

/**
 * A trend is useful without its marks, so this never rejects.
 * @param {View} view
 * @param {Source} source
 */
export async function loadMarks(view, source) {
  const [episodes, limits] = await Promise.all([
    loadEpisodes(view, source).catch(() => []),
    loadLimits(view, source).catch(() => []),
  ]);
  return { spans: episodes.map(spanOf), limits };
}
