// The fields of the dialogs on the Trends page.

import { Fault, known } from "../connection.js";
import { h } from "../parts.js";
import { instant } from "../times.js";
import { local } from "../zone.js";

/**
 * @param {string} label
 * @param {HTMLElement} control
 */
export const labelled = (label, control) => h("label", {}, label, control);

/**
 * @param {[string, string][]} options the value and the text of each
 * @param {string} chosen
 * @param {Record<string, unknown>} [attributes]
 * @returns {HTMLSelectElement}
 */
export const choice = (options, chosen, attributes = {}) =>
  h(
    "select",
    attributes,
    options.map(([value, text]) =>
      h("option", { value, selected: value === chosen, "data-key": value || "none" }, text),
    ),
  );

/**
 * Fields for the start and the end of a range, in the page's zone.
 * @param {number} from
 * @param {number | null} until
 * @param {{ isEndOptional?: boolean }} [options]
 */
export function rangeFields(from, until, { isEndOptional = false } = {}) {
  const typed = (/** @type {number | null} */ at) => (at === null ? "" : local(at).date.toISOString().slice(0, 19));
  /** @type {HTMLInputElement[]} */
  const [start, end] = [from, until].map((at, index) =>
    h("input", { type: "datetime-local", step: 1, value: typed(at), required: index === 0 || !isEndOptional }),
  );
  /** An unchanged field keeps its time, which may be in the hour that a clock change repeats. */
  const timeIn = (/** @type {HTMLInputElement} */ { value }, /** @type {number | null} */ at) =>
    at !== null && Date.parse(`${value}Z`) === Date.parse(`${typed(at)}Z`) ? at : instant(value);
  /** @returns {[number, number | null]} */
  function read() {
    const [since, before] = [timeIn(start, from), timeIn(end, until)];
    if (since !== null && since >= 0 && (before === null || before > since)) return [since, before];
    throw new Fault({ message: "The start must be after 1970, and before the end." });
  }
  const labels = [`From (${known.zone})`, isEndOptional ? "Until (optional)" : "Until"];
  return { start, end, read, node: [labelled(labels[0], start), labelled(labels[1], end)] };
}
