// Alarms and notes on a chart. They are elements above the canvas, so that each can be a link or have a tooltip.

import { episodeLink, headlineOf } from "../alerts.js";
import { now } from "../connection.js";
import { h, when } from "../parts.js";

const SPANS_MAX = 200; // per lane
const FLAG_SHARE = 0.4; // of the width, which suffices for a note

/**
 * @typedef {import("../episodes.js").Episode} Episode
 * @typedef {import("./calendar.js").Range} Range
 * @typedef {import("./traces.js").Lane} Lane
 * @typedef {{ topic: string, key: string, node?: string }} Device
 * @typedef {{ key: string, since: number, until: number }} FormerKey of renamed readings
 * @typedef {{ id: string, since: number, until: number | null, devices: Device[], text: string, by: string, edited_by?: string, isWrite?: boolean }} Note
 * @typedef {{ episodes: Episode[], notes: Note[], warning?: string }} Marks
 */

/** @type {Marks} */
export const NO_MARKS = { episodes: [], notes: [] };

/** @param {Note} note */
export const authorOf = ({ by, edited_by }) => (edited_by && edited_by !== by ? `${by}, edited by ${edited_by}` : by);

/**
 * A write to a device is shown like a note that nobody can edit.
 * @param {Record<string, any>} write
 * @returns {Note}
 */
export function writeMark({ id, at, by, device, node, field, before, value, unit, outcome, note }) {
  const change = `${field}: ${before === null ? "" : `${before} → `}${value} ${unit}`.trim();
  const text = [change, outcome !== "confirmed" && `outcome ${outcome}`, note].filter(Boolean).join(", ");
  return { id, since: at, until: null, devices: [{ topic: "", key: device, node }], text, by, isWrite: true };
}

/**
 * The place of a time span in a range, or null if it is outside.
 * @param {number} since
 * @param {number} until
 * @param {Range} range
 */
export function placeOf(since, until, [from, to]) {
  if (since > to || until < from) return null;
  const percent = (/** @type {number} */ seconds) => `${(100 * seconds) / (to - from)}%`;
  const start = Math.max(since, from);
  return { left: percent(start - from), width: percent(Math.min(until, to) - start) };
}

/**
 * An open alarm lasts until now.
 * @param {Episode} episode
 * @param {Range} range
 */
const placeOfEpisode = ({ since_at, resolved_at }, range) =>
  placeOf(since_at, resolved_at ?? Math.max(since_at, now()), range);

/**
 * An alarm shades the lanes of its field. If the chart has none, it is marked above the first lane of its device.
 * @param {Episode} episode
 * @param {Lane[]} lanes
 */
function lanesFor({ key, record_key, node, field }, lanes) {
  /** @param {import("./traces.js").Trace} trace */
  const isOfDevice = (trace) =>
    [trace.key, trace.name, ...(trace.former_keys ?? []).map((former) => former.key)].includes(record_key || key) &&
    (!trace.node || !node || trace.node === node);
  /** @param {import("./traces.js").Trace} trace */
  const isOfField = (trace) => trace.field?.replace(/^value\./, "").toLowerCase() === field.toLowerCase();
  const own = lanes.filter(({ traces }) => traces.some((trace) => isOfDevice(trace) && isOfField(trace)));
  if (own.length) return { targets: own, isShaded: true };
  return { targets: [lanes.find(({ traces }) => traces.some(isOfDevice)) ?? lanes[0]], isShaded: false };
}

/**
 * @param {Episode} episode
 * @param {Range} range
 * @param {boolean} isShaded
 */
function alarmSpan(episode, range, isShaded) {
  const style = placeOfEpisode(episode, range);
  const label = headlineOf(episode);
  const link = h("a", { href: episodeLink(episode), title: label, "aria-label": label });
  return h("div", { class: `span ${episode.severity}${isShaded ? " shaded" : ""}`, style }, link);
}

/**
 * The elements of each lane.
 * @param {Episode[]} episodes newest first
 * @param {Lane[]} lanes
 * @param {Range} range
 */
export function alarmSpans(episodes, lanes, range) {
  const placed = episodes
    .filter((episode) => placeOfEpisode(episode, range))
    .map((episode) => ({ episode, ...lanesFor(episode, lanes) }));
  return lanes.map((lane) =>
    placed
      .filter(({ targets }) => targets.includes(lane))
      .slice(0, SPANS_MAX)
      .reverse()
      .map(({ episode, isShaded }) => alarmSpan(episode, range, isShaded)),
  );
}

/**
 * A flag reaches at most to the next one. The last one points left if it has more room there.
 * @param {Note[]} notes
 * @param {Range} range
 */
export function noteFlags(notes, range) {
  const [from, to] = range;
  const visible = notes.filter(({ since, until }) => placeOf(since, until ?? since, range));
  const starts = visible.sort((a, b) => a.since - b.since).map(({ since }) => Math.max(0, since - from) / (to - from));
  const rooms = starts.map((start, index) => (starts[index + 1] ?? 1) - start);
  const last = visible.length - 1;
  const roomOnLeft = last > 0 ? rooms[last - 1] / 2 : starts[0];
  const isLastTurned = rooms[last] < Math.min(FLAG_SHARE, roomOnLeft);
  if (isLastTurned) rooms.fill(roomOnLeft, Math.max(0, last - 1));
  return visible.map((note, index) => {
    const pointsLeft = isLastTurned && index === last;
    const title = `${note.text} (${authorOf(note)}, ${when(note.since)})`;
    const style = { "max-width": `${100 * rooms[index]}cqw` };
    return h(
      "div",
      { class: "note-mark", style: placeOf(note.since, note.until ?? note.since, range) },
      h("p", { class: pointsLeft && "left", title, style }, note.text, h("span", {}, ` · ${authorOf(note)}`)),
    );
  });
}
