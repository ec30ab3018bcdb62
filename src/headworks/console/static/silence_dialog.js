// The buttons that add and end a silence. The dialog shows what the platform would cover before it is saved.

import { act, button } from "./act.js";
import { shellLine } from "./actions.js";
import { Fault, get } from "./connection.js";
import { count, h, many, shownId, when } from "./parts.js";
import { timeField, timeWord } from "./times.js";
import { escapeGlob } from "./trends/state.js";

const NOTE_CHARS_MAX = 500;
const TYPING_MS = 250;
const RESPONDER = { needs: "responder" };
/** @type {Record<string, [string, number]>} */
const UNITS = { s: ["seconds", 1], m: ["minutes", 60], h: ["hours", 3600], d: ["days", 86400] };

/**
 * @typedef {object} Subject an alert, `key` and `labels` of a device, the filters of a list, or nothing
 * @property {string} [about]
 * @property {string} [rule]
 * @property {string} [key]
 * @property {Record<string, string>} [labels]
 * @property {string[]} [selectors]
 * @property {string} [terms]
 *
 * @typedef {{ pattern: string, exact: boolean, labels: string[] }} Scope
 * @typedef {{ names: string[], count: number }} Covered
 * @typedef {{ alerts: Covered, devices: Covered, rules: Covered, units: Covered }} Coverage
 */

/** @param {Subject} subject */
const nameOf = ({ rule, key, about = "" }) => (rule ? `${rule}${key ? ` on ${key}` : ""}` : shownId(about));

/**
 * The choices for a subject, narrowest first.
 * @param {Subject} subject
 */
function scopesOf({ about, rule, key, labels = {}, selectors, terms = "" }) {
  /** @type {[string, Scope][]} */
  const scopes = [];
  if (about) scopes.push(["Only this alert", { pattern: about, exact: true, labels: [] }]);
  if (key) scopes.push([`All alarms of ${key}`, { pattern: key, exact: true, labels: [] }]);
  if (rule && key)
    scopes.push([`Rule ${rule} for all devices`, { pattern: `rule:${rule}:*`, exact: false, labels: [] }]);
  const own = Object.entries(labels).filter(([name]) => !/[\s!=,()]/.test(name));
  for (const chosen of selectors ? [selectors] : own.map((pair) => [pair.join("=")])) {
    const title = `All devices with ${[...chosen, terms].filter(Boolean).join(" and ")}`;
    scopes.push([title, { pattern: terms || "*", exact: false, labels: chosen }]);
  }
  return scopes;
}

/**
 * @param {Covered} covered
 * @param {string} noun
 */
function coveredLine({ names, count: all }, noun) {
  const more = all > names.length ? ` and ${count(all - names.length)} more` : "";
  return (
    all > 0 && h("p", { class: "user-text" }, h("b", {}, `${many(all, noun)}: `), names.map(shownId).join(", ") + more)
  );
}

/**
 * @param {Coverage} coverage
 * @param {boolean} isOneAlert
 */
function coverageOf({ alerts, devices, rules, units }, isOneAlert) {
  const open = coveredLine(alerts, "open alert") || h("p", {}, "No open alert matches.");
  if (isOneAlert) return [open, h("p", { class: "soft" }, "It also covers this alert if it occurs again.")];
  const later = [coveredLine(devices, "device"), coveredLine(rules, "rule"), coveredLine(units, "unit")];
  return [open, later.some(Boolean) && [h("p", { class: "soft" }, "It covers later alerts of:"), later]];
}

/** @param {number} at */
const startLine = (at) => h("p", {}, `It starts at ${when(at)}. Notifications continue until then.`);

/**
 * @param {() => Scope & { start: number | null }} current
 * @param {boolean} isTyped
 * @param {string} [about] the alert from which the dialog was opened
 * @returns {import("./act.js").Preview}
 */
function previewOf(current, isTyped, about) {
  /** @param {ReturnType<typeof current>} scope */
  async function load({ pattern, exact, labels, start }) {
    if (isTyped && !pattern) throw new Fault({ message: "Enter a device, a rule, a unit or a label." });
    if (isTyped) await new Promise((resume) => setTimeout(resume, TYPING_MS));
    if (current().pattern !== pattern) throw new Fault({ message: "The input has changed." });
    const query = new URLSearchParams({ pattern, exact: exact ? "1" : "0" });
    for (const label of labels) query.append("label", label);
    const preview = await get(`v1/silences/preview?${query}`);
    const node = preview.warning
      ? h("p", { class: "warn" }, "Nothing matches: no open alert, and no known device, rule or unit.")
      : coverageOf(preview.coverage, pattern === about);
    const value = { pattern: preview.pattern, exact, labels: preview.labels };
    return { node: [start !== null && startLine(start), node], value };
  }
  return { input: current, load };
}

/** The fields for the start and the duration. */
function periodFields() {
  const amount = h("input", { type: "number", min: 1, required: true, value: 1 });
  const options = Object.entries(UNITS).map(([value, [label]]) =>
    h("option", { value, selected: value === "h" }, label),
  );
  const unit = h("select", { "aria-label": "Unit of time" }, options);
  /** @type {number | null} */
  let start = null;
  const startField = timeField("Start", null, (/** @type {number | null} */ at) => {
    start = at;
  });
  return {
    nodes: [
      h("div", { class: "pair" }, h("label", {}, "Duration", amount), unit),
      h("details", {}, h("summary", {}, "Start later"), startField),
    ],
    request: () => ({ from_at: start, duration_s: amount.value * UNITS[unit.value][1] }),
    options: () => shellLine(["--for", amount.value + unit.value]) + (start ? ` --from ${timeWord(start)}` : ""),
  };
}

/**
 * @param {Subject} subject
 * @param {() => unknown} done
 */
function askToSilence(subject, done) {
  const scopes = scopesOf(subject);
  const isTyped = scopes.length === 0;
  const options = scopes.map(([label]) => h("option", {}, label));
  const choice = isTyped
    ? h("input", { required: true, placeholder: "pump-3, pump-*, a rule or line=2", autocapitalize: "off" })
    : h("select", {}, options);
  /** @returns {Scope} */
  const scope = () =>
    isTyped ? { pattern: choice.value.trim(), exact: false, labels: [] } : scopes[choice.selectedIndex][1];
  const period = periodFields();
  const note = h("input", { maxlength: NOTE_CHARS_MAX, autocomplete: "off" });
  function line() {
    const { pattern, exact, labels } = scope();
    const words = ["hw", "alert", "silence", exact ? escapeGlob(pattern) : pattern || "TERMS"];
    words.push(...labels.flatMap((selector) => ["-l", selector]));
    if (note.value.trim()) words.push("--note", note.value.trim());
    return `${shellLine(words)} ${period.options()}`;
  }
  act({
    title: "Silence notifications",
    label: "Silence",
    text: "Alerts stay visible, and are sent again if they outlast the silence.",
    fields: [
      h("label", {}, isTyped ? "Device, rule, unit or label" : "Scope", choice),
      period.nodes,
      h("label", {}, "Note (visible to everyone)", note),
    ],
    preview: previewOf(() => ({ ...scope(), start: period.request().from_at }), isTyped, subject.about),
    line,
    done,
    run: async ({ send, previewed }) => {
      const saved = await send("v1/silences", { ...previewed, ...period.request(), note: note.value.trim() });
      const { pattern, state, from_at, until_at } = saved.silence;
      const name = pattern === subject.about ? nameOf(subject) : shownId(pattern);
      if (saved.warning) return `Saved the silence of ${name}, but it matches nothing`;
      if (state === "pending") return `Planned a silence of ${name} from ${when(from_at)} until ${when(until_at)}`;
      return `Silenced ${name} until ${when(until_at)}`;
    },
  });
}

/**
 * @param {Subject} subject
 * @param {() => unknown} done
 */
export function silence(subject, done) {
  const line = shellLine(["hw", "alert", "silence", subject.about || subject.key || "TERMS"]);
  return button("Silence …", line, () => askToSilence(subject, done), RESPONDER);
}

/**
 * @param {{ id: string, pattern: string, state: string }} stored
 * @param {() => unknown} done
 */
export function endSilence({ id, pattern, state }, done) {
  const line = shellLine(["hw", "alert", "unsilence", id]);
  const name = `silence of ${shownId(pattern)}`;
  /** @param {import("./act.js").Attempt} attempt */
  async function run({ send }) {
    const { warning } = await send(`v1/silences/${encodeURIComponent(id)}`);
    return warning ? `The ${name} had already ended` : `Ended the ${name}`;
  }
  async function load() {
    const { coverage, still_silenced } = await get(`v1/silences/preview?${new URLSearchParams({ ending: id })}`);
    const kept = state === "active" && coveredLine(still_silenced, "open alert");
    return {
      node: [coverageOf(coverage, false), kept && [h("p", { class: "warn" }, "Another silence still covers:"), kept]],
    };
  }
  const text =
    state === "pending"
      ? "It has not started yet."
      : "Its open alerts are sent again, unless another silence covers them.";
  const ask = () => act({ title: `End the ${name}`, label: "End silence", text, preview: { load }, line, done, run });
  return button("End silence", line, ask, RESPONDER);
}
