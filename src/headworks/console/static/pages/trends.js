// `#/trends`: find signals, chart them over any range, and keep or export the view. `trends/state.js` describes the URL.

import { hasRole } from "../act.js";
import { chips, errorTitle, h, nothing, panel } from "../parts.js";
import { durationText } from "../trends/calendar.js";
import { askToExport } from "../trends/export.js";
import { choice } from "../trends/fields.js";
import { editNote, marksPanel } from "../trends/notes.js";
import { moveButtons, PERIODS, periodChoice, rangeButton } from "../trends/range_tools.js";
import { askToOpen, askToSave, showSharing, viewList } from "../trends/saved_views.js";
import { SignalSearch } from "../trends/search.js";
import { SignalChart } from "../trends/signal_chart.js";
import { bounded, dashboardYaml, idOf, OVERLAYS, trendsLink } from "../trends/state.js";
import { statisticsTable } from "../trends/statistics.js";
import { Workbench } from "../trends/workbench.js";

/**
 * @typedef {import("../dashboard/panel.js").View} View
 * @typedef {import("../trends/calendar.js").Range} Range
 * @typedef {import("../trends/workbench.js").PenTrace} PenTrace
 */

/**
 * @param {string} label
 * @param {() => unknown} onclick
 */
const tool = (label, onclick) => h("button", { type: "button", onclick }, label);

/**
 * @param {Workbench} bench
 * @param {SignalChart} chart
 * @param {PenTrace[]} traces
 */
function actions(bench, chart, traces) {
  const { state, range, view } = bench;
  const shown = traces.filter(({ isHidden }) => !isHidden);
  const open = tool("Open", () => askToOpen(view));
  if (!shown.length) return h("div", { class: "tools actions" }, traces.length > 0 && open);
  const addNote = () => {
    const [since, until] = chart.pinned === null ? range : [chart.pinned, null];
    editNote({ since, until, devices: shown }, () => bench.reload());
  };
  const share = () => {
    const options = { periodS: range[1] - range[0], overlay: state.overlay };
    const link = trendsLink(state.pens, { ...state, range: bounded(range) });
    showSharing(link, dashboardYaml(state.name || "Trends", shown, options));
  };
  return h(
    "div",
    { class: "tools actions" },
    hasRole("responder") && tool("Add note", addNote),
    tool("Export", () => askToExport(shown, range, !state.range)),
    tool("Share", share),
    hasRole("operator") && tool("Save", () => askToSave(state, (name) => bench.change({ name }))),
    open,
  );
}

/** @param {Workbench} bench */
function rangeTools(bench) {
  const { state, range } = bench;
  const choose = (/** @type {Range} */ range) => bench.change({ range });
  const follow = (/** @type {number | string} */ seconds) => bench.follow(Number(seconds));
  const lastS = state.range ? null : state.lastS;
  /** @type {Record<string, string>} */
  const current = lastS === null ? { "": "Fixed range" } : { [lastS]: PERIODS[lastS] ?? durationText(lastS) };
  const toggleLive = () => (state.range ? follow(range[1] - range[0]) : choose(bounded(range)));
  const moves = moveButtons(
    () => bench.range,
    choose,
    (factor) => bench.zoom(factor),
  );
  return h(
    "div",
    { class: "tools range-tools" },
    chips("Period", PERIODS, String(lastS), follow),
    periodChoice("Period", lastS, current, follow),
    moves,
    h("button", { type: "button", class: "live", "aria-pressed": !state.range, onclick: toggleLive }, "Live"),
    rangeButton(range, choose),
  );
}

/** @param {Workbench} bench */
function displayTools(bench) {
  const { overlay, isCombined } = bench.state;
  /** @type {[string, string][]} */
  const periods = OVERLAYS.map((period) => [period, `Previous ${period}`]);
  const onchange = (/** @type {{ currentTarget: HTMLSelectElement }} */ { currentTarget }) =>
    bench.change({ overlay: currentTarget.value });
  const layOut = (/** @type {string} */ layout) => bench.change({ isCombined: layout === "one" });
  return h(
    "div",
    { class: "tools display-tools" },
    choice([["", "No comparison"], ...periods], overlay, { "aria-label": "Compare with", onchange }),
    chips("Layout", { lanes: "Lanes", one: "One chart" }, isCombined ? "one" : "lanes", layOut),
  );
}

/**
 * @param {Workbench} bench
 * @param {SignalChart} chart
 * @param {PenTrace[]} traces
 */
function chartPanel(bench, chart, traces) {
  const { range, marks, fault, loaded, state, isCurrent } = bench;
  const failure = fault && `The chart is not updating. ${errorTitle(fault.message)}`;
  const errors = traces.map(({ error }) => error && errorTitle(error));
  const warnings = new Set([failure, ...errors, isCurrent && loaded.warning, marks.warning].filter(Boolean));
  return h(
    "section",
    { class: "panel trend-panel", "aria-label": "Chart", "aria-busy": !isCurrent && !fault && "true" },
    rangeTools(bench),
    h(
      "div",
      { class: isCurrent && !fault ? "in" : "in outdated" },
      chart.show({ traces, range, marks, overlay: state.overlay }),
      [...warnings].map((warning) => h("p", { class: "warn small" }, warning)),
    ),
    displayTools(bench),
  );
}

/**
 * @param {Workbench} bench
 * @param {PenTrace[]} traces
 */
function details(bench, traces) {
  const current = traces.map((trace) => (bench.isCurrent ? trace : { ...trace, stats: null, earlier: undefined }));
  const table = statisticsTable(current, {
    remove: (id) => bench.remove(id),
    moveTo: bench.state.isCombined ? null : (id, lane) => bench.moveTo(id, lane),
  });
  const marks = marksPanel(bench.marks, {
    goTo: (since, until) => bench.goTo(since, until),
    done: () => bench.reload(),
  });
  return h("div", { class: "trend-details" }, h("section", { class: "panel wide" }, table), marks);
}

/**
 * @param {View} view
 * @param {SignalSearch} search
 */
async function start(view, search) {
  const { views } = await view.get("v1/views");
  const browse = () => {
    search.input.focus();
    search.open();
  };
  const text = "Search by device, field, label or unit, such as “oven-3”, “line=2 celsius” or “kW”.";
  const invitation = nothing("Choose the signals to chart.", [h("p", {}, text), tool("List all signals", browse)]);
  const saved = viewList(views, () => view.draw());
  return h(
    "div",
    { class: "trend-start stack" },
    h("section", { class: "panel" }, invitation),
    views.length > 0 && panel("Saved views", null, h("div", { class: "in" }, saved)),
  );
}

/** @param {View} view */
function assemble(view) {
  const bench = new Workbench(view);
  const chart = new SignalChart(view, {
    onrange: (range) => bench.change({ range }),
    ontoggle: (trace) => bench.toggle(/** @type {PenTrace} */ (trace).id),
  });
  const search = new SignalSearch(view, {
    chosen: () => bench.state.pens.map(idOf),
    add: (entries) => bench.add(entries),
    remove: (id) => bench.remove(id),
  });
  if (view.query.search) {
    search.input.value = view.query.search;
    search.open();
  }
  return { bench, chart, search };
}

/** @param {View} view */
export async function page(view) {
  /** @type {ReturnType<typeof assemble>} */
  const { bench, chart, search } = view.keep("parts", () => assemble(view));
  const traces = bench.traces();
  const body = traces.length
    ? [chartPanel(bench, chart, traces), actions(bench, chart, traces), details(bench, traces)]
    : await start(view, search);
  return [h("div", { class: "trends" }, h("h1", {}, bench.state.name || "Trends"), search.node, body)];
}
