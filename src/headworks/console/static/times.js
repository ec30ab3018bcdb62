// Times that people type, in the time zone of the page: `<input type="datetime-local">` knows no zone.

import { known } from "./connection.js";
import { h } from "./parts.js";
import { local } from "./zone.js";

export const PERIODS = [["60", "Last minute"], ["3600", "Last hour"], ["86400", "Last day"], ["604800", "Last week"], ["2592000", "Last 30 days"], ["between", "Between …"]];

/** Seconds since 1970 as the field has them: `2026-12-24T14:05`. */
export const typed = (at) => local(at).date.toISOString().slice(0, 16);

/** The same for a command, which may be typed in another zone: `'2026-12-24 14:05+09:00'`. */
export function timeWord(at) {
  const here = typed(at);
  const ahead = Math.round((Date.parse(`${here}Z`) / 1000 - at) / 900) * 15; // minutes; no zone has others than quarters of an hour
  const [hours, minutes] = [Math.floor(Math.abs(ahead) / 60), Math.abs(ahead) % 60].map((one) => String(one).padStart(2, "0"));
  return `'${here.replace("T", " ")}${ahead < 0 ? "-" : "+"}${hours}:${minutes}'`;
}

/** What was typed, in seconds since 1970; null for nothing. */
export function instant(text) {
  const wanted = Date.parse(`${text}Z`) / 1000;
  if (Number.isNaN(wanted)) return null;
  let at = wanted;
  for (let step = 0; step < 2; step++) at += wanted - Date.parse(`${typed(at)}Z`) / 1000; // the second step: near a clock change
  return at;
}

/** A field for a time; `change` gets seconds since 1970, or null. */
export const timeField = (label, at, change) => h("label", {}, `${label} (${known.zone})`,
  h("input", { type: "datetime-local", value: at ? typed(at) : "", onchange: (event) => change(instant(event.currentTarget.value)) }));
