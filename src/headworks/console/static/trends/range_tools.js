// The controls that choose a chart's range.

import { Dialog } from "../dialog.js";
import { h, zone } from "../parts.js";
import { aheadOf } from "../zone.js";
import { rangeText } from "./calendar.js";
import { choice, rangeFields } from "./fields.js";
import { panned, zoomed } from "./gestures.js";
import { bounded } from "./state.js";

/** @type {Record<string, string>} by length in seconds */
export const PERIODS = {
  900: "15 min",
  3600: "1 h",
  28800: "8 h",
  86400: "24 h",
  604800: "7 d",
  2592000: "30 d",
  31536000: "1 y",
};

/**
 * @typedef {import("./calendar.js").Range} Range
 * @typedef {(range: Range) => void} Choose
 */

/**
 * @param {string} label
 * @param {number | null} seconds the chosen period
 * @param {Record<string, string>} others further options, which come first
 * @param {(seconds: number) => void} choose
 */
export function periodChoice(label, seconds, others, choose) {
  const periods = Object.entries({ ...PERIODS, ...others }).map(
    ([value, text]) => /** @type {[string, string]} */ ([value, value ? `Last ${text}` : text]),
  );
  const onchange = (/** @type {{ currentTarget: HTMLSelectElement }} */ { currentTarget }) =>
    currentTarget.value && choose(Number(currentTarget.value));
  const chosen = String(seconds ?? "");
  return choice(periods, chosen, { "aria-label": label, "data-key": `period ${chosen}`, onchange });
}

/**
 * @param {() => Range} range
 * @param {Choose} choose
 * @param {(factor: number) => void} [zoom]
 */
export function moveButtons(range, choose, zoom = (factor) => choose(zoomed(range(), factor))) {
  /** @type {[string, string, () => void][]} */
  const buttons = [
    ["Earlier", "‹", () => choose(panned(range(), -0.5))],
    ["Zoom out", "−", () => zoom(2)],
    ["Zoom in", "+", () => zoom(0.5)],
    ["Later", "›", () => choose(panned(range(), 0.5))],
  ];
  const elements = buttons.map(([title, sign, onclick]) =>
    h("button", { type: "button", title, "aria-label": title, onclick }, sign),
  );
  return h("div", { class: "group moves" }, elements);
}

/**
 * A new start moves the end with it, until the end is edited.
 * @param {Range} range
 * @param {Choose} choose
 */
function askForRange([from, to], choose) {
  const { start, end, node, read } = rangeFields(from, to);
  const lengthMs = Date.parse(`${end.value}Z`) - Date.parse(`${start.value}Z`);
  function moveEnd() {
    const moved = new Date(Date.parse(`${start.value}Z`) + lengthMs);
    if (moved.getUTCFullYear() <= 9999) end.value = moved.toISOString().slice(0, 19);
  }
  start.addEventListener("input", moveEnd);
  end.addEventListener("input", () => start.removeEventListener("input", moveEnd));
  const run = () => choose(bounded(/** @type {Range} */ (read())));
  new Dialog("Go to a time", h("div", { class: "fields columns" }, node), { label: "Show", run });
}

/**
 * @param {Range} range
 * @param {Choose} choose
 */
export const rangeButton = (range, choose) =>
  h(
    "button",
    { type: "button", class: "range num", title: "Go to a time", onclick: () => askForRange(range, choose) },
    `${rangeText(range, aheadOf)} ${zone(range[1])}`,
  );
