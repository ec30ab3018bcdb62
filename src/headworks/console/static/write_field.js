// The button and the dialog that write a value to a field of a device.

import { act, button } from "./act.js";
import { Fault, now } from "./connection.js";
import { h } from "./parts.js";

const WRITE_S = 5;
const DIGITS_MAX = 15; // a JavaScript number may round more
const NOTE_CHARS_MAX = 500;
const HEADINGS = {
  refused: "Refused: nothing was changed",
  accepted: "The device accepted the write, but has not confirmed the value",
  unknown: "It is not known whether the device has the value",
};

/**
 * @typedef {number | boolean | string} Value
 * @typedef {{ min: number | null, max: number | null, values: Value[] }} Limits
 * @typedef {{ key: string, stage: string, node?: string, writable?: Record<string, Limits> }} Device
 * @typedef {{ field: string, value: Value | null, unit?: string, state: string, at: number }} Reading
 */

/**
 * The value that the last write to each field has read from its device. The page lacks it until the next poll.
 * @type {Map<string, { value: Value, at: number }>}
 */
const readByWrites = new Map();

/** @param {Value | null} value */
const word = (value) =>
  /^[\w@.+-]+$/.test(String(value)) ? String(value) : `'${String(value).replaceAll("'", "'\\''")}'`;

/**
 * @param {Value | null} value
 * @param {string} [unit]
 */
const withUnit = (value, unit) => (unit && typeof value === "number" ? `${value} ${unit}` : String(value));

/**
 * The value that a text stands for. The platform checks the range.
 * @param {string} text
 * @param {Limits} limits
 */
function parsed(text, { values }) {
  const listed = values.find((value) => String(value) === text);
  if (listed !== undefined) return listed;
  if (!/^[+-]?(\d+\.?\d*|\.\d+)$/.test(text)) throw new Fault({ message: "Enter a number, with a decimal point." });
  if (text.replace(/\D/g, "").replace(/^0+/, "").length > DIGITS_MAX)
    throw new Fault({ message: `Enter at most ${DIGITS_MAX} digits.` });
  return Number(text);
}

/**
 * No value is preselected, so that a stray confirmation writes nothing.
 * @param {Limits} limits
 * @param {string} [unit]
 * @returns {{ input: HTMLInputElement, label: string }}
 */
function inputFor({ min, max, values }, unit) {
  if (min === null) {
    const options = ["", ...values].map((value) => h("option", { value: String(value) }, withUnit(value, unit)));
    return { input: h("select", { required: true }, options), label: "New value" };
  }
  const permitted = [`${min} to ${withUnit(max, unit)}`, ...values].join(", or ");
  return { input: h("input", { required: true, autocomplete: "off" }), label: `New value (${permitted})` };
}

/**
 * @param {Device} device
 * @param {Reading} reading
 * @param {Limits} limits
 * @param {() => unknown} done
 */
function change({ key, stage, node = "" }, { field, value: shown, unit, at }, limits, done) {
  const signal = JSON.stringify([node, stage, key, field]);
  const read = readByWrites.get(signal);
  const expect = read && read.at > at ? read.value : shown;
  const { input, label } = inputFor(limits, unit);
  const note = h("input", { maxlength: NOTE_CHARS_MAX, autocomplete: "off" });
  const name = node ? `${key}@${node}` : key;
  /** @type {number | null} */
  let deadline = null; // kept while a response is missing, so that a repetition is the same request

  /** @param {import("./act.js").Attempt} attempt */
  async function run({ send }) {
    const value = parsed(input.value.trim(), limits);
    deadline ??= now() + WRITE_S;
    const body = { device: key, field, value, expect, note: note.value.trim(), stage, node, not_after: deadline };
    /** @type {{ outcome: "confirmed" | keyof typeof HEADINGS, reason: string, before: Value?, after: Value? }} */
    const { outcome, reason, before, after } = await send("v1/writes", body).catch((fault) => {
      if (fault.status && fault.code !== "key_reused") deadline = null;
      throw fault;
    });
    const current = outcome === "refused" ? before : after;
    if (current !== null) readByWrites.set(signal, { value: current, at: now() });
    if (outcome === "confirmed") return `Confirmed: ${field} of ${name} is ${withUnit(value, unit)}`;
    return { text: HEADINGS[outcome], more: reason, isFailure: true };
  }

  act({
    title: `Change ${field} of ${name}`,
    label: "Write",
    text: "It is written once, and only if the device still has the current value.",
    fields: [
      h("p", {}, "Current value: ", h("b", {}, withUnit(expect, unit))),
      h("label", {}, label, input),
      h("label", {}, "Note (optional)", note),
    ],
    line: () => `${commandOf(name, field)} ${word(input.value.trim() || "VALUE")} --expect ${word(expect)}`,
    run,
    done,
  });
}

/**
 * @param {string} name
 * @param {string} field
 */
const commandOf = (name, field) => `hw values write ${word(name)} ${word(field)}`;

/**
 * The button for a reading, or null unless its field is writable.
 * @param {Device} device
 * @param {Reading} reading
 * @param {() => unknown} [done]
 */
export function changeButton(device, reading, done = () => {}) {
  const { key, node, writable = {} } = device;
  if (!Object.hasOwn(writable, reading.field)) return null;
  const line = `${commandOf(node ? `${key}@${node}` : key, reading.field)} VALUE`;
  const isKnown = reading.state === "good" && reading.value !== null;
  return button("Change", line, () => change(device, reading, writable[reading.field], done), {
    needs: "controller",
    refused: isKnown ? "" : "The current value is not known.",
    class: "quiet",
    "aria-label": `Change ${reading.field} of ${key}`,
  });
}
