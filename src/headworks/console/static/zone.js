// The time zone of the page. The console has told its clock changes of some years; `Intl` knows all others, but it is slow.

import { known } from "./connection.js";

const QUARTER_S = 900; // clocks change only there
const FIELDS = { year: "numeric", month: "numeric", day: "numeric", hour: "numeric", minute: "numeric", hourCycle: "h23", timeZoneName: "short" };
const OFFSETS_MAX = 20_000;

const formats = new Map(), offsets = new Map();

function ask(at, zone = known.zone) {
  if (!formats.has(zone)) formats.set(zone, new Intl.DateTimeFormat("en-GB", { timeZone: zone, ...FIELDS }));
  const begin_ms = Math.floor(at / QUARTER_S) * QUARTER_S * 1000;
  const part = Object.fromEntries(formats.get(zone).formatToParts(begin_ms).map(({ type, value }) => [type, value]));
  return [0, (Date.UTC(part.year, part.month - 1, part.day, part.hour, part.minute) - begin_ms) / 1000, part.timeZoneName];
}

/** The UTC offset of the platform's zone in seconds. */
export function platformOffset(at) {
  const zone = known.me?.platform_zone ?? known.zone, key = `${zone} ${Math.floor(at / QUARTER_S)}`;
  if (zone === known.zone) return Math.round(local(at).date / 1000 - at);
  if (offsets.size > OFFSETS_MAX) offsets.clear();
  if (!offsets.has(key)) offsets.set(key, zone === "UTC" ? 0 : ask(at, zone)[1]);
  return offsets.get(key);
}

/** This time as a clock in that zone shows it: the UTC fields of `date` are the local ones; `name` is that of the zone. */
export function local(at) {
  const { until = 0, periods = [] } = known.me?.clocks ?? {};
  const [, ahead_s, name] = (at < until && periods.findLast(([begin]) => begin <= at)) || ask(at);
  return { date: new Date((at + ahead_s) * 1000), name };
}
