// Converts records and readings to time series: lists of [Unix time, value], in which null starts a gap.

import { platformOffset } from "./zone.js";

const DEPTH_MAX = 4;
const FIELDS_MAX = 200;
const GAP_INTERVALS = 3;
const UNSET_YEAR = 1970; // of a clock that was never set
const [EPOCH_S_MIN, EPOCH_S_MAX] = [1e8, 1e10]; // other numbers are unlikely to be timestamps
const ISO_TIME = /^(\d{4})[-/](\d\d?)[-/](\d\d?)(?:[T ](\d\d?):(\d\d)(?::(\d\d(?:\.\d+)?))? ?(Z|UTC|([+-])(\d\d):?(\d\d)?)?)?$/;

/** The scalars of a JSON value by path, such as `value.tank.level`. Empty if the text is not JSON. */
export function parseFields(text) {
  const fields = new Map();
  const visit = (value, path, depth) => {
    if (fields.size >= FIELDS_MAX) return;
    if (value === null || typeof value !== "object") fields.set(path, value);
    else if (depth < DEPTH_MAX) for (const [name, child] of Object.entries(value)) visit(child, `${path}.${name}`, depth + 1);
  };
  try {
    visit(JSON.parse(text), "value", 0);
  } catch (error) {
    if (!(error instanceof SyntaxError)) throw error;
  }
  return fields;
}

/** The paths that have an accepted value in at least one record. */
export function fieldNames(records, accepts) {
  const names = new Set();
  for (const { fields } of records) for (const [name, value] of fields) if (names.size < FIELDS_MAX && !names.has(name) && accepts(value)) names.add(name);
  return [...names];
}

export const toNumber = (value) => (typeof value === "boolean" || Number.isFinite(value) ? Number(value) : null);

/** Unix time in seconds, or null. Date.parse is avoided because it guesses the order of day and month and uses the browser's zone. */
export function toTime(value) {
  if (typeof value === "number") return [1, 1e3, 1e6, 1e9].map((unit) => value / unit).find((at) => at >= EPOCH_S_MIN && at < EPOCH_S_MAX) ?? null;
  const match = typeof value === "string" && ISO_TIME.exec(value.replace(/^(\d\d?)\.(\d\d?)\.(\d{4})/, "$3-$2-$1"));
  if (!match) return null;
  const [year, month, day, hour, minute, second, , , zoneHours, zoneMinutes] = match.slice(1).map((part) => Number(part ?? 0));
  const date = new Date(Date.UTC(year, month - 1, day));
  if (year < 1900 || year === UNSET_YEAR || date.getUTCMonth() !== month - 1 || hour > 24 || minute > 59 || second >= 61) return null;
  const wall = date / 1000 + hour * 3600 + minute * 60 + second;
  if (match[7]) return wall - (match[8] === "-" ? -1 : 1) * (zoneHours * 3600 + zoneMinutes * 60);
  return wall - platformOffset(wall - platformOffset(wall));
}

/** Sorts a Map from time to value, and inserts a gap wherever an interval is much longer than the median. */
export function withGaps(samples) {
  const points = [...samples].sort(([a], [b]) => a - b);
  const intervals = points.slice(1).map(([at], index) => at - points[index][0]);
  const median = [...intervals].sort((a, b) => a - b)[(intervals.length - 1) >> 1];
  return points.flatMap((point, index) => (intervals[index] > GAP_INTERVALS * median ? [point, [point[0] + intervals[index] / 2, null]] : [point]));
}

/** One series per key, or per value of the field `by`. Also counts the records that cannot be drawn. */
export function toSeries(records, { field, time, by }) {
  const groups = new Map();
  let skipped = 0, overlapping = 0;
  for (const { key, at: timestamp, fields } of records) {
    const at = time === "timestamp" ? timestamp : toTime(fields.get(time));
    if (at === null || at >= EPOCH_S_MAX || !fields.has(field)) { skipped++; continue; }
    const name = by === "none" ? field : String((by === "key" ? key : fields.get(by)) ?? field);
    if (!groups.has(name)) groups.set(name, new Map());
    if (groups.get(name).has(at)) overlapping++;
    groups.get(name).set(at, fields.get("value.quality") === "bad" ? null : toNumber(fields.get(field)));
  }
  return { series: [...groups.keys()].sort().map((name) => ({ name, points: withGaps(groups.get(name)) })), skipped, overlapping };
}
