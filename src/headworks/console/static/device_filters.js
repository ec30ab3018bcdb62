// The filters of the device list. They are kept in the URL: `filter`, `state`, and `labels` with a selector per line.

import { stateBadge } from "./device_state.js";
import { count, h } from "./parts.js";

/**
 * @typedef {object} View the part of `view.js` that the filters use
 * @property {Record<string, string | undefined>} query
 * @property {(changes: Record<string, string>) => void} set
 * @property {() => void} draw
 * @property {<T>(name: string, create: () => T) => T} keep
 */

const MENUS_MAX = 4;
const MENU_VALUES_MAX = 50;
const NAME = /^[^\s!=,()]+$/;

/** @param {View} view */
function chosenLabels(view) {
  return (view.query.labels ?? "").split("\n").filter(Boolean);
}

/**
 * The platform interprets the search. One with a label, such as `line=2`, also provides the `terms` of a silence.
 * @param {View} view
 */
export function selectionOf(view) {
  const typed = view.query.filter ?? "";
  const state = view.query.state ?? (view.query.quality ? "failed" : "");
  return { search: typed, selectors: chosenLabels(view), terms: /[=!]/.test(typed) ? typed : "", state };
}

/**
 * @param {View} view
 * @param {Record<string, string>} changes
 */
function choose(view, changes) {
  view.set({ ...changes, offset: "" });
  view.draw();
}

/**
 * The number of devices in each state. Each toggles a filter.
 * @param {View} view
 * @param {Record<string, number>} counts
 */
export function stateCounts(view, counts) {
  const buttons = Object.entries(counts).map(([state, number]) => {
    const isChosen = view.query.state === state;
    const onclick = () => choose(view, { state: isChosen ? "" : state, quality: "" });
    const attributes = { type: "button", class: number ? "" : "zero", "aria-pressed": String(isChosen), onclick };
    return h("button", attributes, h("b", { class: "num" }, count(number)), stateBadge(state));
  });
  return h("div", { class: "state-counts", role: "group", "aria-label": "States" }, buttons);
}

/**
 * A menu for each label that is chosen, or that divides the devices into a few groups.
 * @param {View} view
 * @param {Record<string, string[]>} matching the values among the matching devices
 */
export function labelFilters(view, matching) {
  /** @type {Map<string, string[]>} the longest list so far, so that a menu keeps its other choices */
  const known = view.keep("label values", () => new Map());
  for (const [name, values] of Object.entries(matching)) {
    if (NAME.test(name) && values.length >= (known.get(name)?.length ?? 0)) known.set(name, values);
  }
  const grouping = [...known].filter(([, values]) => values.length > 1 && values.length <= MENU_VALUES_MAX);
  const names = new Set([...grouping.slice(0, MENUS_MAX).map(([name]) => name), ...chosenLabels(view).map(nameOf)]);
  return [...names].map((name) => labelMenu(view, name, known.get(name) ?? []));
}

/** @param {string} selector */
function nameOf(selector) {
  return selector.split("=")[0];
}

/**
 * @param {View} view
 * @param {string} name
 * @param {string[]} values
 */
function labelMenu(view, name, values) {
  const chosen = chosenLabels(view).find((selector) => nameOf(selector) === name) ?? "";
  const selectors = new Set(["", ...values.map((value) => `${name}=${value}`), chosen]);
  const options = [...selectors].map((value) =>
    h("option", { value, selected: value === chosen }, value ? value.replace("=", " ") : `Any ${name}`),
  );
  /** @param {{ currentTarget: HTMLSelectElement }} event */
  const onchange = (event) => {
    const others = chosenLabels(view).filter((selector) => nameOf(selector) !== name);
    choose(view, { labels: [...others, event.currentTarget.value].filter(Boolean).join("\n") });
  };
  return h("select", { class: "label-filter", "data-key": name, "aria-label": `Label ${name}`, onchange }, options);
}
