// Calendar arithmetic in a time zone: the ticks of a time axis, and the same local time in an earlier period. Pure.

const [MINUTE_S, HOUR_S, DAY_S] = [60, 3600, 86400];
const MONTH_S = 30.44 * DAY_S;
const MONDAY_S = 4 * DAY_S; // the first one after the epoch
const STEPS_S = [
  ...[0.001, 0.005, 0.02, 0.1, 0.5, 1, 2, 5, 10, 15, 30],
  ...[1, 2, 5, 10, 15, 30].map((minutes) => minutes * MINUTE_S),
  ...[1, 2, 3, 6, 12].map((hours) => hours * HOUR_S),
  ...[1, 2, 7, 14].map((days) => days * DAY_S),
];
const STEPS_MONTHS = [1, 2, 3, 6, 12, 24, 60, 120, 600, 1200];
const DAYS = ["Sun", "Mon", "Tue", "Wed", "Thu", "Fri", "Sat"];
const MONTHS = ["Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec"];

/**
 * Times are Unix seconds. A wall time is the Unix time at which a clock in UTC shows the same as the local one.
 * @typedef {(at: number) => number} Zone the seconds by which local time is ahead of UTC
 * @typedef {[number, number]} Range
 * @typedef {{ at: number, label: string, date: string }} Tick `date` is empty unless it has changed
 */

/** @param {number} wall */
const dateOf = (wall) => new Date(Math.round(wall * 1000));

/**
 * A second step is needed near a clock change.
 * @param {number} wall
 * @param {Zone} zone
 */
const fromWall = (wall, zone) => wall - zone(wall - zone(wall));

/**
 * The same local time, a number of days, weeks or years later. 29 February becomes the 28th.
 * @param {number} at
 * @param {string} period
 * @param {number} count
 * @param {Zone} zone
 */
export function shifted(at, period, count, zone) {
  const date = dateOf(at + zone(at));
  if (period === "year") {
    const month = date.getUTCMonth();
    date.setUTCFullYear(date.getUTCFullYear() + count);
    if (date.getUTCMonth() !== month) date.setUTCDate(0);
  } else {
    date.setUTCDate(date.getUTCDate() + count * (period === "week" ? 7 : 1));
  }
  return fromWall(date.getTime() / 1000, zone);
}

/** @param {Date} date */
const dayText = (date) => `${DAYS[date.getUTCDay()]} ${date.getUTCDate()} ${MONTHS[date.getUTCMonth()]}`;

/**
 * @param {Date} date
 * @param {number} precisionS
 */
function clockText(date, precisionS) {
  const text = date.toISOString().slice(11, 23);
  if (precisionS < 1) return text;
  return text.slice(0, precisionS < MINUTE_S ? 8 : 5);
}

/**
 * `Tue 5 Jan 2027, 14:05`, with seconds or milliseconds if the precision requires them.
 * @param {number} at
 * @param {number} precisionS
 * @param {Zone} zone
 */
export function timeText(at, precisionS, zone) {
  const date = dateOf(at + zone(at));
  return `${dayText(date)} ${date.getUTCFullYear()}, ${clockText(date, precisionS)}`;
}

/**
 * The end has its date only if that differs.
 * @param {Range} range
 * @param {Zone} zone
 */
export function rangeText([from, to], zone) {
  const [start, end] = [from, to].map((at) => timeText(at, (to - from) / 10, zone));
  const [day, clock] = end.split(", ");
  return `${start} – ${start.startsWith(day) ? clock : end}`;
}

/**
 * @param {Range} range
 * @param {number} stepS
 * @param {Zone} zone
 */
function regularTimes([from, to], stepS, zone) {
  const origin = stepS >= 7 * DAY_S ? MONDAY_S : 0;
  const isUniform = stepS <= HOUR_S; // also in the hour that a clock change repeats
  const ahead = zone(from);
  const first = Math.floor((from + ahead - origin) / stepS);
  return Array.from({ length: Math.ceil((to - from) / stepS) + 3 }, (_, index) => {
    const wall = origin + (first + index) * stepS;
    return isUniform ? wall - ahead : fromWall(wall, zone);
  });
}

/**
 * @param {Range} range
 * @param {number} months
 * @param {Zone} zone
 */
function monthStarts([from, to], months, zone) {
  const date = dateOf(from + zone(from));
  const first = Math.floor((12 * date.getUTCFullYear() + date.getUTCMonth()) / months) * months - 12 * 1970;
  const length = Math.ceil((to - from) / (months * MONTH_S)) + 2;
  return Array.from({ length }, (_, index) => fromWall(Date.UTC(1970, first + index * months) / 1000, zone));
}

/**
 * @param {Date} date
 * @param {number} stepS
 */
function tickTexts(date, stepS) {
  if (stepS < DAY_S) return [clockText(date, stepS), dayText(date)];
  const year = String(date.getUTCFullYear());
  return [stepS < MONTH_S ? dayText(date) : MONTHS[date.getUTCMonth()], year];
}

/**
 * Up to about `countMax` ticks at round local times.
 * @param {Range} range
 * @param {number} countMax
 * @param {Zone} zone
 * @returns {Tick[]}
 */
export function timeTicks(range, countMax, zone) {
  const [from, to] = range;
  const shortestS = (to - from) / Math.max(1, countMax);
  const stepS = STEPS_S.find((step) => step >= shortestS);
  const months = STEPS_MONTHS.find((step) => step * MONTH_S >= shortestS) ?? Math.max(...STEPS_MONTHS);
  const times = stepS ? regularTimes(range, stepS, zone) : monthStarts(range, months, zone);
  let previous = "";
  return times
    .filter((at) => at >= from && at <= to)
    .map((at) => {
      const [label, date] = tickTexts(dateOf(at + zone(at)), stepS ?? MONTH_S);
      const isNew = date !== previous;
      previous = date;
      return { at, label, date: isNew ? date : "" };
    });
}

/**
 * A duration in its two largest units, of which the smaller is rounded.
 * @param {number} seconds
 */
export function durationText(seconds) {
  if (seconds < 0.9995) return `${Math.round(1000 * seconds)} ms`;
  const units = { d: 86400, h: 3600, min: 60, s: 1 };
  const [, stepS = 1] = Object.values(units).filter((unitS) => unitS <= seconds);
  let restS = stepS * Math.round(seconds / stepS);
  const parts = [];
  for (const [unit, unitS] of Object.entries(units)) {
    if (restS >= unitS) parts.push(`${Math.floor(restS / unitS)} ${unit}`);
    restS %= unitS;
  }
  return parts.join(" ");
}

/**
 * The elapsed part of a range, a day, week or year earlier. Null if the range is in the future.
 * @param {Range} range
 * @param {number} now
 * @param {string} period
 * @param {Zone} zone
 * @returns {Range | null}
 */
export function earlierRange([from, to], now, period, zone) {
  const elapsedS = Math.min(to, now) - from;
  if (elapsedS <= 0) return null;
  const [since, end] = [from, from + elapsedS].map((at) => shifted(at, period, -1, zone));
  return [since, end > since ? end : since + elapsedS]; // within a repeated hour or day
}
