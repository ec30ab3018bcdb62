// Time input in the page's zone. `<input type="datetime-local">` has no zone of its own.

import { known } from "./connection.js";
import { h } from "./parts.js";
import { local } from "./zone.js";

export const PERIODS = [["60", "Last minute"], ["3600", "Last hour"], ["86400", "Last day"], ["604800", "Last week"], ["2592000", "Last 30 days"], ["between", "Between …"]];

/** Format Unix time for the field: `2026-12-24T14:05`. */
export const typed = (at) => local(at).date.toISOString().slice(0, 16);

/** Format it for a command, which may run in another zone: `'2026-12-24 14:05+09:00'`. */
export function timeWord(at) {
  const here = typed(at);
  const ahead = Math.round((Date.parse(`${here}Z`) / 1000 - at) / 900) * 15; // in minutes; all offsets are multiples of 15
  const [hours, minutes] = [Math.floor(Math.abs(ahead) / 60), Math.abs(ahead) % 60].map((number) => String(number).padStart(2, "0"));
  return `'${here.replace("T", " ")}${ahead < 0 ? "-" : "+"}${hours}:${minutes}'`;
}

/** Parse the field's value to Unix time; null if it is empty. */
export function instant(text) {
  const wanted = Date.parse(`${text}Z`) / 1000;
  if (Number.isNaN(wanted)) return null;
  let at = wanted;
  for (let step = 0; step < 2; step++) at += wanted - Date.parse(`${typed(at)}Z`) / 1000; // a second step is needed near a DST transition
  return at;
}

/** A time field; `change` receives Unix time or null. */
export const timeField = (label, at, change) => h("label", {}, `${label} (${known.zone})`,
  h("input", { type: "datetime-local", value: at ? typed(at) : "", onchange: (event) => change(instant(event.currentTarget.value)) }));
