// The table under the Trends page's chart: each signal's statistics for the range, and its lane.

import { errorTitle, h, many, when } from "../parts.js";
import { durationText } from "./calendar.js";
import { choice } from "./fields.js";
import { swatch } from "./signal_chart.js";
import { inheritedExtreme, numberText, PRESUMED, stateText } from "./traces.js";

const STATES_MAX = 4;
const MEAN_DIGITS = 4;

/**
 * @typedef {import("./workbench.js").PenTrace} PenTrace
 * @typedef {import("./traces.js").Stats} Stats
 * @typedef {{ remove: (id: string) => void, moveTo: ((id: string, lane: number) => void) | null }} Handlers
 */

/**
 * Never rounds an incomplete range to 100 %.
 * @param {number} share
 */
const percent = (share) => (share > 0 && share < 0.001 ? "<0.1 %" : `${Math.floor(1000 * share + 1e-6) / 10} %`);

/**
 * @param {Stats | null | undefined} stats
 * @param {boolean} isBand
 */
function valueCells(stats, isBand) {
  if (isBand) {
    const states = (stats?.states ?? []).map(
      ([state, seconds]) => `${stateText(state)}\u00a0${durationText(seconds).replaceAll(" ", "\u00a0")}`,
    );
    const text = [...states.slice(0, STATES_MAX), ...(states.length > STATES_MAX ? ["…"] : [])].join(" · ");
    return h("td", { colspan: 3, class: "states" }, text || "–");
  }
  const spread = (stats?.max ?? 0) - (stats?.min ?? 0);
  const extraDigits = spread ? Math.floor(Math.log10(Math.max(1, Math.abs(stats?.mean ?? 0) / spread))) : 2;
  /** @type {[string, number | null | undefined, number?][]} */
  const cells = [
    ["min", stats?.min],
    ["max", stats?.max],
    ["mean", stats?.mean, Math.min(15, MEAN_DIGITS + extraDigits)],
  ];
  return cells.map(([name, value, digits]) =>
    h("td", { class: "n", "data-name": name }, typeof value === "number" ? numberText(value, digits) : "–"),
  );
}

/** @param {Stats | null | undefined} stats */
const coverageCell = (stats) =>
  h(
    "td",
    { class: stats && stats.coverage < 0.999 ? "n warn" : "n", "data-name": "coverage" },
    stats ? percent(stats.coverage) : "–",
  );

/** @param {import("./traces.js").Course} course */
function remarks(course) {
  const uncertain = course.stats?.uncertain ?? 0;
  const extreme = inheritedExtreme(course);
  return [
    uncertain > 0 && h("p", { class: "warn small" }, `Includes ${many(uncertain, "uncertain reading")}.`),
    extreme && course.start && h("p", { class: "soft" }, `The ${extreme} is held from ${when(course.start[0])}.`),
  ];
}

/**
 * @param {PenTrace} trace
 * @param {number[]} lanes
 * @param {NonNullable<Handlers["moveTo"]>} moveTo
 */
function laneChoice({ id, label, lane }, lanes, moveTo) {
  /** @type {[string, string][]} */
  const options = lanes.map((number, index) => [String(number), `Lane ${index + 1}`]);
  const onchange = (/** @type {{ currentTarget: HTMLSelectElement }} */ { currentTarget }) =>
    moveTo(id, Number(currentTarget.value));
  const attributes = { "aria-label": `Lane of ${label}`, "data-key": `${lane} of ${lanes}`, onchange };
  return choice([...options, [String(Math.max(...lanes) + 1), "New lane"]], String(lane), attributes);
}

/**
 * @param {PenTrace} trace
 * @param {number[]} lanes
 * @param {Handlers} handlers
 */
function row(trace, lanes, { remove, moveTo }) {
  const { id, label, unit, stats, earlier, error, is_presumed, draw, topic } = trace;
  const removal = { type: "button", class: "quiet", "aria-label": `Remove ${label}`, onclick: () => remove(id) };
  const name = h(
    "th",
    { scope: "row" },
    h("span", { title: `Topic ${topic}` }, swatch(trace), label, unit && h("small", {}, unit)),
    error ? h("p", { class: "bad small" }, errorTitle(error)) : is_presumed && h("p", { class: "soft" }, PRESUMED),
    remarks(trace),
  );
  const tools = h(
    "td",
    { class: "n row-tools" },
    moveTo && laneChoice(trace, lanes, moveTo),
    h("button", removal, "×"),
  );
  const before = earlier && [
    h("td", {}, "before", remarks(earlier)),
    valueCells(earlier.stats, draw === "bands"),
    coverageCell(earlier.stats),
  ];
  return [
    h("tr", { "data-key": id }, name, valueCells(stats, draw === "bands"), coverageCell(stats), tools),
    before && h("tr", { "data-key": `${id}:`, class: "earlier" }, before, h("td", {})),
  ];
}

/**
 * @param {PenTrace[]} traces
 * @param {Handlers} handlers
 */
export function statisticsTable(traces, handlers) {
  const lanes = [...new Set(traces.map(({ lane }) => lane))].sort((a, b) => a - b);
  const titles = ["Minimum", "Maximum", "Mean", "Coverage"].map((title) => h("th", { class: "n" }, title));
  const head = h("tr", {}, h("th", {}, "Signal"), titles, h("th", {}, h("span", { class: "hidden" }, "Actions")));
  const rows = traces.map((trace) => row(trace, lanes, handlers));
  return h("table", { class: "statistics", "aria-label": "Statistics" }, h("thead", {}, head), h("tbody", {}, rows));
}
