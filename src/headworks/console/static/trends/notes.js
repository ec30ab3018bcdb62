// The list of a trend's notes and alarms, and the dialog that adds or edits a note.

import { act, hasRole } from "../act.js";
import { episodeLink, severityBadge, styledHeadline } from "../alerts.js";
import { Fault } from "../connection.js";
import { duration } from "../episodes.js";
import { h, nothing, panel, time } from "../parts.js";
import { durationText } from "./calendar.js";
import { labelled, rangeFields } from "./fields.js";
import { devicesOf } from "./loading.js";
import { authorOf } from "./marks.js";

const TEXT_CHARS_MAX = 500;
const ROWS_MAX = 50;

/**
 * @typedef {import("./marks.js").Note} Note
 * @typedef {import("./marks.js").Device} Device
 * @typedef {{ goTo: (since: number, until: number | null) => void, done: () => void }} Handlers
 */

/**
 * @param {Device} device
 * @param {Device[]} all
 */
function deviceName({ topic, key, node }, all) {
  const isAmbiguous = all.some((other) => other.key === key && other.topic !== topic);
  return `${key || topic}${node ? ` @${node}` : ""}${key && isAmbiguous ? ` in ${topic}` : ""}`;
}

/**
 * @param {Pick<Note, "since" | "until" | "devices"> & Partial<Note>} note new unless it has an `id`
 * @param {() => void} done
 */
export function editNote(note, done) {
  const text = h("input", { value: note.text ?? "", required: true, maxlength: TEXT_CHARS_MAX, autocomplete: "off" });
  const period = rangeFields(note.since, note.until, { isEndOptional: true });
  const devices = devicesOf(note.devices);
  const boxes = devices.map(() => h("input", { type: "checkbox", checked: true }));
  const choices = devices.map((device, index) =>
    h("label", { class: "check" }, boxes[index], deviceName(device, devices)),
  );
  /** @param {import("../act.js").Attempt} attempt */
  async function run({ send }) {
    const [since, until] = period.read();
    const chosen = devices.filter((_, index) => boxes[index].checked);
    if (!chosen.length) throw new Fault({ message: "Select at least one device." });
    const path = note.id ? `v1/notes/${encodeURIComponent(note.id)}` : "v1/notes";
    await send(path, { since, until, devices: chosen, text: text.value.trim() });
    return "Saved the note";
  }
  const fields = [
    labelled("Note", text),
    h("div", { class: "fields columns" }, period.node),
    h("fieldset", {}, h("legend", {}, "Show it on every trend of"), choices),
  ];
  act({ title: note.id ? "Edit note" : "Add note", label: "Save", text: "Everyone can read it.", fields, run, done });
}

/**
 * @param {Note} note
 * @param {() => void} done
 */
function deleteNote({ id, text }, done) {
  act({
    title: "Delete this note",
    label: "Delete",
    text: "It disappears from all trends.",
    fields: h("p", { class: "user-text" }, text),
    run: ({ send }) => send(`v1/notes/${encodeURIComponent(id)}/remove`).then(() => "Deleted the note"),
    done,
  });
}

/**
 * @param {number} since
 * @param {number | null} until
 * @param {Handlers} handlers
 */
const timeButton = (since, until, { goTo }) =>
  h(
    "button",
    { type: "button", class: "plain", title: "Show this time", onclick: () => goTo(since, until) },
    time(since),
  );

/**
 * @param {Note} note
 * @param {Handlers} handlers
 */
function noteRow(note, handlers) {
  const { id, since, until, text, devices } = note;
  const tool = (/** @type {string} */ label, /** @type {typeof deleteNote} */ open) =>
    h("button", { type: "button", class: "plain", onclick: () => open(note, handlers.done) }, label);
  const names = devices.map((device) => deviceName(device, devices)).join(", ");
  const facts = [authorOf(note), until && durationText(until - since), names].map(
    (fact) => fact && h("span", {}, fact),
  );
  const badge = h("span", { class: "state info" }, note.isWrite ? "write" : "note");
  const tools = !note.isWrite && hasRole("responder") && [tool("Edit", editNote), tool("Delete", deleteNote)];
  return h(
    "li",
    { "data-key": `note ${id}` },
    timeButton(since, until, handlers),
    h("div", {}, h("p", {}, text), h("p", { class: "meta" }, badge, facts, tools)),
  );
}

/**
 * @param {import("../episodes.js").Episode} episode
 * @param {Handlers} handlers
 */
function alarmRow(episode, handlers) {
  const { id, since_at, resolved_at, actions = [], notes = [] } = episode;
  const remarks = [...actions.filter(({ note }) => note).map(({ by, note }) => ({ by, text: note })), ...notes];
  return h(
    "li",
    { "data-key": `episode ${id}` },
    timeButton(since_at, resolved_at, handlers),
    h(
      "div",
      {},
      h("a", { href: episodeLink(episode) }, styledHeadline(episode)),
      h("p", { class: "meta" }, severityBadge(episode), h("span", {}, duration(episode))),
      remarks.map(({ by, text }) => h("p", { class: "small" }, text, h("span", { class: "soft" }, ` · ${by}`))),
    ),
  );
}

/**
 * @param {import("./marks.js").Marks} marks
 * @param {Handlers} handlers
 */
export function marksPanel({ episodes, notes }, handlers) {
  const entries = [
    ...notes.map((note) => ({ at: note.since, row: () => noteRow(note, handlers) })),
    ...episodes.map((episode) => ({ at: episode.since_at, row: () => alarmRow(episode, handlers) })),
  ].sort((a, b) => b.at - a.at);
  const rows = entries.slice(0, ROWS_MAX).map(({ row }) => row());
  const more = entries.length > ROWS_MAX && h("span", { class: "soft small" }, `The newest ${ROWS_MAX}`);
  const list = h("ul", { class: "trend-marks", "aria-label": "Notes and alarms" }, rows);
  return panel("Notes and alarms", more, rows.length ? list : nothing("None in this range."));
}
