// The page's time zone. The server supplies the transitions of a few years; other times fall back to the slower `Intl`.

import { known } from "./connection.js";

const QUARTER_S = 900; // transitions occur only on quarter hours
const FIELDS = { year: "numeric", month: "numeric", day: "numeric", hour: "numeric", minute: "numeric", hourCycle: "h23", timeZoneName: "short" };

const formats = new Map();

function ask(at) {
  const { zone } = known;
  if (!formats.has(zone)) formats.set(zone, new Intl.DateTimeFormat("en-GB", { timeZone: zone, ...FIELDS }));
  const begin_ms = Math.floor(at / QUARTER_S) * QUARTER_S * 1000;
  const part = Object.fromEntries(formats.get(zone).formatToParts(begin_ms).map(({ type, value }) => [type, value]));
  return [0, (Date.UTC(part.year, part.month - 1, part.day, part.hour, part.minute) - begin_ms) / 1000, part.timeZoneName];
}

/** Convert to the page's zone: the UTC fields of `date` hold the local time, and `name` is the zone's abbreviation. */
export function local(at) {
  const { until = 0, periods = [] } = known.me?.clocks ?? {};
  const [, ahead_s, name] = (at < until && periods.findLast(([begin]) => begin <= at)) || ask(at);
  return { date: new Date((at + ahead_s) * 1000), name };
}
