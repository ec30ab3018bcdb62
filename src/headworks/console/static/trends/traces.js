// A trace is a series of a chart response, prepared for drawing. This module reads traces and arranges them in lanes. Pure.
// Where a value is valid is decided by the server alone (`historian/charts/tracing.py`).

const AXES_MAX = 4; // of one lane
const NAMED_MAX = 2; // traces in a caveat

export const PRESUMED = "Unknown interval: each value is held until the next, even if the device was silent.";

/** @type {Record<string, string>} */
export const REASONS = {
  invalid: "invalid",
  uncollected: "not collected",
  overdue: "device silent",
  lost: "lost",
  expired: "expired",
  none: "no data",
};

/**
 * @typedef {import("./calendar.js").Range} Range
 * @typedef {number | boolean | string} Value
 * @typedef {[at: number, low: number, high: number, last: number] | [number, null, null, null]} Point null ends a line
 * @typedef {[start: number, end: number, state: Value, share: number]} Band
 * @typedef {[start: number, end: number, reason: string]} Gap
 * @typedef {{ min: number | null, max: number | null, mean: number | null, coverage: number, uncertain?: number, states?: [Value, number][] }} Stats
 * @typedef {{ value: number, label: string, isCurrent?: boolean }} Limit `isCurrent`: today's, whatever the range
 *
 * @typedef {object} Course the values of a signal in a range
 * @property {string} draw `steps` or `bands`. Values that are not held are `records`, which are joined, or `dots`.
 * @property {Point[]} points
 * @property {Band[]} bands
 * @property {Gap[]} gaps
 * @property {number} end of the time that the server has examined
 * @property {number} [intervalS] of a point
 * @property {Stats | null} [stats]
 * @property {[number, Value] | null} [start] the reading before the range, if its value still holds at the start
 * @property {Range[]} [uncertain] the times of uncertain values
 * @property {boolean} [is_presumed] whether values are held only because nothing says when they expire
 *
 * @typedef {{ topic: string, key: string, node: string, name: string, field: string, type: string, kind: string, former_keys?: import("./marks.js").FormerKey[] }} Identity
 * @typedef {Course & Identity & { last: [number, Value | null] | null, is_valid: boolean | null, error?: string }} Series
 *
 * @typedef {object} Look
 * @property {string} label
 * @property {number} [colour] by default, the position in the chart
 * @property {string} [unit]
 * @property {string} [axis] traces of a lane share an axis if this is equal; by default, the unit
 * @property {number} [lane]
 * @property {Limit[]} [limits]
 * @property {string[]} [words] for false and true
 * @property {boolean} [isHidden]
 * @property {Course} [earlier] an earlier period, moved onto this one
 *
 * @typedef {Course & Partial<Identity> & Look} Trace
 * @typedef {{ traces: Trace[], axes: string[], isBand: boolean }} Lane
 */

/** @param {Course} course */
export const isHeld = ({ draw }) => draw !== "records" && draw !== "dots";

/**
 * The caveat of a lane whose values may be guesses, or "".
 * @param {Trace[]} traces
 */
export function presumptionText(traces) {
  const shown = traces.filter(({ isHidden }) => !isHidden);
  const presumed = shown.filter(({ is_presumed, earlier }) => is_presumed || earlier?.is_presumed);
  if (!presumed.length) return "";
  if (presumed.length === shown.length) return "unknown interval: values are held";
  const names =
    presumed.length > NAMED_MAX ? `${presumed.length} series` : presumed.map(({ label }) => label).join(", ");
  return `unknown interval: values of ${names} are held`;
}

/**
 * Which extreme of a range is only the value of the reading before it: "minimum", "maximum" or "".
 * @param {Course} course
 */
export function inheritedExtreme({ start, points }) {
  const own = points.slice(1).filter(([, low]) => low !== null);
  const value = start?.[1];
  if (typeof value !== "number" || !own.length) return "";
  if (own.every(([, low]) => Number(low) > value)) return "minimum";
  return own.every(([, , high]) => Number(high) < value) ? "maximum" : "";
}

/** @param {Trace} trace */
export const axisOf = ({ axis, unit }) => axis ?? unit ?? "";

/**
 * The index of the last entry that begins at or before a time, or -1.
 * @param {[number, ...unknown[]][]} entries
 * @param {number} at
 */
export function indexAt(entries, at) {
  let low = 0;
  let high = entries.length;
  while (low < high) {
    const middle = (low + high) >> 1;
    if (entries[middle][0] <= at) low = middle + 1;
    else high = middle;
  }
  return low - 1;
}

/**
 * Six significant digits, but all of a large number's integer part.
 * @param {number} value
 * @param {number} [digits]
 */
export function numberText(value, digits = 6) {
  const size = Math.abs(value);
  if (size >= 1e15 || (size > 0 && size < 1e-5)) return value.toExponential(3);
  return String(size >= 10 ** (digits - 1) ? Number(value.toFixed(1)) : Number(value.toPrecision(digits)));
}

/**
 * @param {Value} state
 * @param {string[]} [words]
 */
export function stateText(state, words = []) {
  if (typeof state === "string") return state;
  return words[Number(state)] ?? (state ? "on" : "off");
}

/**
 * @param {Band} band
 * @param {string[]} [words]
 */
export const bandText = ([, , state, share], words) => `${share < 1 ? "mostly " : ""}${stateText(state, words)}`;

/**
 * @param {Course} course
 * @param {number} at
 */
function doubtText({ uncertain = [] }, at) {
  const latest = uncertain[indexAt(uncertain, at)];
  return latest && at <= latest[1] ? " (uncertain)" : "";
}

/**
 * What a cursor reads: the value, the extremes of an interval that has several, or why there is none.
 * @param {Course} course
 * @param {number} at
 * @param {string[]} [words]
 * @returns {{ text: string, isValue: boolean }}
 */
export function readAt(course, at, words) {
  const missing = (reason = "none") => ({ text: REASONS[reason] ?? reason, isValue: false });
  const gap = course.gaps[indexAt(course.gaps, at)];
  if (gap && at < gap[1]) return missing(gap[2]);
  if (isHeld(course) && at > course.end) return missing();
  const doubt = doubtText(course, at);
  if (course.draw === "bands") {
    const band = course.bands[indexAt(course.bands, at)];
    if (!band || at > band[1]) return missing();
    return { text: bandText(band, words) + doubt, isValue: true };
  }
  const point = course.points[indexAt(course.points, at)];
  if (!point || point[1] === null) return missing();
  const [since, low, high, last] = point;
  const isAfterInterval = isHeld(course) && at - since > (course.intervalS ?? Infinity);
  const extremes = low === high || isAfterInterval ? [last] : [low, high];
  return { text: extremes.map((value) => numberText(value)).join(" to ") + doubt, isValue: true };
}

/**
 * The points that a range shows, with a neighbour on each side.
 * @param {Course} course
 * @param {Range} range
 */
export const pointsIn = ({ points }, [from, to]) =>
  points.slice(Math.max(0, indexAt(points, from)), indexAt(points, to) + 2);

/**
 * The lowest and the highest value in a range; infinite if there is none.
 * @param {Course[]} courses
 * @param {Range} range
 * @returns {Range}
 */
export function extremesOf(courses, range) {
  let lowest = Infinity;
  let highest = -Infinity;
  for (const [, low, high] of courses.flatMap((course) => pointsIn(course, range))) {
    lowest = Math.min(lowest, low ?? Infinity);
    highest = Math.max(highest, high ?? -Infinity);
  }
  return [lowest, highest];
}

/**
 * The first and the last value in a range, or null if the values ever fall.
 * @param {Course} course
 * @param {Range} range
 * @returns {Range | null}
 */
function riseOf(course, range) {
  let previous = -Infinity;
  for (const [, low, high, last] of pointsIn(course, range)) {
    if (low === null) continue;
    if (low < previous || last !== high) return null;
    previous = high;
  }
  return previous === -Infinity ? null : extremesOf([course], range);
}

/**
 * The earlier period as it is drawn. A counter that rose from 100 to 110 last week, and from 5000 to 5008 now, would be
 * two flat lines. So if neither period falls, and they are further apart than either rises, they get the same start.
 * @param {Trace} trace
 * @param {Range} range
 * @returns {Course | undefined} `trace.earlier` itself, unless it is moved
 */
export function earlierLine(trace, range) {
  const { earlier } = trace;
  const current = earlier && riseOf(trace, range);
  const before = earlier && riseOf(earlier, range);
  if (!current || !before) return earlier;
  const rise = Math.max(current[1] - current[0], before[1] - before[0]);
  if (rise === 0 || current[0] - before[1] <= rise) return earlier;
  const offset = current[0] - before[0];
  const points = earlier.points.map(([at, ...values]) => {
    return /** @type {Point} */ ([at, ...values.map((value) => (value === null ? null : value + offset))]);
  });
  return { ...earlier, points };
}

/**
 * A scale with a margin around its values, and round ticks.
 * @param {Range} extremes
 * @param {number} ticksMax
 */
export function valueScale([lowest, highest], ticksMax) {
  if (lowest > highest) return { low: 0, high: 1, ticks: [] };
  const isLevel = highest - lowest <= Math.abs(highest) * 1e-12;
  const margin = isLevel ? Math.abs(highest) / 10 || 1 : highest / 12 - lowest / 12;
  const [low, high] = [lowest - margin, highest + margin];
  const shortest = high / ticksMax - low / ticksMax;
  const power = 10 ** Math.floor(Math.log10(shortest));
  const step = power * ([1, 2, 2.5, 5].find((factor) => factor * power >= shortest) ?? 10);
  const first = Math.ceil(low / step);
  const ticks = Array.from({ length: ticksMax + 1 }, (_, index) => Number(((first + index) * step).toPrecision(14)));
  return { low, high, ticks: ticks.filter((tick) => tick <= high) };
}

/**
 * Move a course in time. The order is kept where `move` repeats an hour or a day.
 * @param {Course} course
 * @param {(at: number) => number} move
 * @returns {Course}
 */
export function moved(course, move) {
  let previous = -Infinity;
  const points = course.points.map(([at, ...values]) => {
    previous = Math.max(previous, move(at));
    return /** @type {Point} */ ([previous, ...values]);
  });
  return {
    ...course,
    points,
    bands: course.bands.map(([start, end, state, share]) => [move(start), move(end), state, share]),
    gaps: course.gaps.map(([start, end, reason]) => [move(start), move(end), reason]),
    uncertain: course.uncertain?.map(([start, end]) => [move(start), move(end)]),
    end: move(course.end),
  };
}

/**
 * Each band has a lane of its own. Numbers continue in another lane if theirs has too many axes.
 * @param {Trace[]} traces
 * @param {number} [axesMax]
 */
export function arrange(traces, axesMax = AXES_MAX) {
  /** @type {Lane[]} */
  const lanes = [];
  for (const trace of traces.toSorted((a, b) => (a.lane ?? 0) - (b.lane ?? 0))) {
    const axis = axisOf(trace);
    const isBand = trace.draw === "bands";
    const candidates = lanes.filter((lane) => !isBand && !lane.isBand && lane.traces[0].lane === trace.lane);
    const lane =
      candidates.find(({ axes }) => axes.includes(axis)) ?? candidates.find(({ axes }) => axes.length < axesMax);
    if (!lane) {
      lanes.push({ traces: [trace], axes: isBand ? [] : [axis], isBand });
      continue;
    }
    lane.traces.push(trace);
    if (!lane.axes.includes(axis)) lane.axes.push(axis);
  }
  return lanes;
}

/**
 * The outline of a course, as lines of [time, value]. Each passes through both extremes of every interval.
 * It stays level until the next point, because the cursor and the statistics hold each value too.
 * @param {Course} course
 * @param {Range} range
 */
export function outline(course, range) {
  /** @type {[number, number][][]} */
  const lines = [[]];
  const points = pointsIn(course, range);
  const isOpen = isHeld(course) && points.at(-1) === course.points.at(-1);
  /** @type {Point[]} */
  const closed = isOpen ? [...points, [course.end, null, null, null]] : points;
  for (const point of closed) {
    const line = lines[lines.length - 1];
    const before = line.at(-1)?.[1];
    const staysLevel = point[1] !== null || isHeld(course);
    if (before !== undefined && staysLevel) line.push([point[0], before]);
    if (point[1] === null) lines.push([]);
    else line.push(...strokeOf(point, before));
  }
  return lines.filter((line) => line.length > 0);
}

/**
 * @param {[number, number, number, number]} point
 * @param {number} [before] the nearer extreme comes first
 * @returns {[number, number][]}
 */
function strokeOf([at, low, high, last], before = low) {
  if (low === high) return [[at, last]];
  const extremes = before > (low + high) / 2 ? [high, low] : [low, high];
  return [...extremes, last].map((value) => [at, value]);
}
