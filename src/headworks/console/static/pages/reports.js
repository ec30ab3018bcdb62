// A report with a choice of range and period: `#/reports/NAME?from=30d&per=day`.

import { Fault, now } from "../connection.js";
import { chips, clock, command, count, errorTitle, h, head, nothing, pager, panel, span, zone } from "../parts.js";
import { reportBars } from "../reports/bars.js";
import { download, loadList, loadReport, pathOf } from "../reports/loading.js";
import { newestFirst, reportTable, TABLE_LEGEND } from "../reports/table.js";

const PAGE_ROWS = 100;
const TOTALS_MAX = 500;
const PERIODS = ["15m", "hour", "shift", "day", "week", "month", "year", "total"];
const FORMATS = { xlsx: "Excel", csv: "CSV", json: "JSON" };
const DEFAULT_PERIOD_S = 7 * 86_400;
const YEAR_S = 365 * 86_400;
const CUSTOM = "custom";
const RANGES = {
  "from=24h": "Last 24 hours",
  "from=7d": "Last 7 days",
  "from=30d": "Last 30 days",
  "from=365d": "Last 365 days",
  "last=shift": "Previous shift",
  "last=day": "Yesterday",
  "last=week": "Previous week",
  "last=month": "Previous month",
  "last=year": "Previous year",
  "from=earliest": "Whole history",
};

/**
 * @typedef {import("../dashboard/panel.js").View} View
 * @typedef {import("../reports/loading.js").Report} Report
 * @typedef {import("../reports/loading.js").Request} Request
 * @typedef {import("../reports/loading.js").Summary} Summary
 */

/** The result for the current choices. A new choice cancels the request, and discards its result. */
class Computation {
  path = "";
  controller = new AbortController();
  /** @type {{ report?: Report, at?: number, fault?: Fault, progress?: string, saving?: string }} */
  state = {};

  /** @param {View} view */
  constructor(view) {
    this.view = view;
    view.leave(() => this.controller.abort());
  }

  /** @param {Request} request */
  follow(request) {
    if (this.path === pathOf(request, "view")) return;
    this.path = pathOf(request, "view");
    this.controller.abort();
    this.controller = new AbortController();
    this.state = {};
    const update = this.updater();
    const at = now();
    loadReport(request, this.controller.signal, (progress) => update({ progress })).then(
      (report) => update({ report, at }),
      (fault) => update({ fault }),
    );
  }

  restart() {
    this.path = "";
    this.view.draw();
  }

  /**
   * @param {Request} request
   * @param {string} format
   */
  async save(request, format) {
    const update = this.updater();
    update({ saving: format, fault: undefined });
    await download(request, format, this.controller.signal).catch((fault) => update({ fault }));
    update({ saving: "" });
  }

  updater() {
    const { state } = this;
    return (/** @type {Computation["state"]} */ changes) => {
      Object.assign(state, changes);
      this.view.soon(0);
    };
  }
}

/**
 * @param {View} view
 * @param {Record<string, string>} query
 */
function choose(view, query) {
  view.set({ offset: "", ...query });
  view.draw();
}

/**
 * The default `period` would show a monthly report with only one month.
 * @param {Summary} summary
 * @param {string} [per]
 */
function opensWithYear(summary, per) {
  return ["month", "year"].includes(per || summary.per) && summary.period_s === DEFAULT_PERIOD_S;
}

/** @param {Event} event */
const chosenValue = (event) => /** @type {HTMLInputElement} */ (event.currentTarget).value;

/**
 * @param {string} label
 * @param {string[][]} options
 * @param {string} chosen
 * @param {(value: string) => void} onChoice
 */
function select(label, options, chosen, onChoice) {
  const entries = options.map(([value, text]) => h("option", { value, selected: value === chosen }, text));
  const onchange = (/** @type {Event} */ event) => onChoice(chosenValue(event));
  return h("label", {}, label, h("select", { "aria-label": label, onchange }, entries));
}

/**
 * @param {View} view
 * @param {Summary} summary
 * @param {boolean} hasShifts
 */
function choices(view, summary, hasShifts) {
  const { from = "", until, last, per, custom } = view.query;
  const relative = last ? `last=${last}` : from && `from=${from}`;
  const range = custom || until || /^\d{4}-/.test(from) ? CUSTOM : relative;
  const isOffered = (/** @type {string} */ choice) => hasShifts || !choice.endsWith("shift");
  const defaultS = opensWithYear(summary, per) ? YEAR_S : summary.period_s;
  const ranges = [["", `Default (${span(defaultS)})`], ...Object.entries(RANGES), [CUSTOM, "Custom"]];
  if (!ranges.some(([value]) => value === range)) {
    ranges.push([range, /^\d+s$/.test(from) ? `Last ${span(Number.parseInt(from, 10))}` : last || from]);
  }
  const chooseRange = (/** @type {string} */ value) => {
    const chosen = value === CUSTOM ? { custom: "1" } : Object.fromEntries(new URLSearchParams(value));
    choose(view, { from: "", until: "", last: "", custom: "", ...chosen });
  };
  const date = (/** @type {string} */ label, /** @type {string} */ name) => {
    const onchange = (/** @type {Event} */ event) => choose(view, { [name]: chosenValue(event), custom: "1" });
    return h("label", {}, label, h("input", { type: "date", value: view.query[name] ?? "", onchange }));
  };
  const periods = [...new Set([...PERIODS, summary.per, per || summary.per])]
    .filter(isOffered)
    .map((name) => [name, name]);
  const offered = ranges.filter(([value]) => isOffered(value));
  return [
    select("Range", offered, range, chooseRange),
    range === CUSTOM && [date("From", "from"), date("Before", "until")],
    select("Per", periods, per || summary.per, (value) => choose(view, { per: value })),
  ];
}

/**
 * @param {View} view
 * @param {Report} report
 */
function barsPanel(view, report) {
  const measures = report.columns.filter(({ type }) => type === "number");
  const names = measures.map(({ name }) => name);
  if (!names.length) return null;
  const measure = names.includes(view.query.measure) ? view.query.measure : names[0];
  const options = Object.fromEntries(measures.map(({ name, title }) => [name, title ?? name]));
  const onChoice = (/** @type {string} */ name) => choose(view, { measure: name });
  const tools = names.length > 1 && chips("Measure", options, measure, onChoice);
  const title = report.per === "total" ? "Whole range" : `Per ${report.per}`;
  return panel(title, tools, h("div", { class: "in" }, reportBars(report, measure)));
}

/**
 * @param {number} shown
 * @param {number} total
 */
function tableNote(shown, total) {
  const omitted = shown < total && `Showing ${count(shown)} of ${count(total)} rows; downloads have all. `;
  return h("span", { class: "soft small" }, omitted, TABLE_LEGEND);
}

/**
 * The row for all groups together, if there are several and some measure has such a total.
 * @param {Report} report
 * @param {Report["columns"]} columns
 */
function grandTotal({ grand_total: [total], total_count }, columns) {
  const hasValue = total && columns.some(({ name, type }) => type === "number" && (total[name] ?? null) !== null);
  if (total_count < 2 || !hasValue) return [];
  const { name: group = "" } = columns.find(({ type }) => type === "text") ?? {};
  return [{ ...Object.fromEntries(columns.map(({ name }) => [name, null])), ...total, [group]: "All" }];
}

/**
 * @param {View} view
 * @param {Report} report
 */
function results(view, report) {
  const warnings = report.warnings.map((warning) => h("li", {}, warning));
  const notice = warnings.length > 0 && h("ul", { class: "warn small", "aria-label": "Warnings" }, warnings);
  if (!report.rows.length) return [notice, h("section", { class: "panel" }, nothing("No readings in this range."))];
  const totals = report.totals.slice(0, TOTALS_MAX);
  const totalColumns = report.columns.filter(({ name }) => name !== "time" && name in (totals[0] ?? {}));
  const rows = newestFirst(report);
  const offset = Math.max(0, Number(view.query.offset) || 0);
  return [
    notice,
    barsPanel(view, report),
    totals.length > 0 &&
      panel(
        "Totals",
        tableNote(totals.length, report.total_count),
        reportTable("Totals", totalColumns, [...grandTotal(report, totalColumns), ...totals]),
      ),
    panel(
      "Periods",
      tableNote(rows.length, report.row_count),
      reportTable("Periods", report.columns, rows.slice(offset, offset + PAGE_ROWS)),
      pager(view, offset, PAGE_ROWS, rows.length),
    ),
  ];
}

/**
 * @param {Computation} computation
 * @param {Request} request
 */
function actions(computation, request) {
  const { saving, report } = computation.state;
  const buttons = Object.entries(FORMATS).map(([format, label]) => {
    const onclick = () => computation.save(request, format);
    const attributes = { type: "button", disabled: !report || Boolean(saving), title: `Download ${label}`, onclick };
    return h("button", attributes, saving === format ? "Preparing …" : label);
  });
  return h(
    "div",
    { class: "tools" },
    h("button", { type: "button", onclick: () => computation.restart() }, "Refresh"),
    h("div", { class: "group", role: "group", "aria-label": "Download" }, buttons),
  );
}

/** @param {View} view */
export async function page(view) {
  const loaded = view.keep("list", () => ({}));
  loaded.list ??= await loadList();
  /** @type {Awaited<ReturnType<typeof loadList>>} */
  const { reports, shifts } = loaded.list;
  if (!reports.length) {
    const empty = nothing("No reports yet.", "Add reports: to platform.yaml for totals per shift, day or month.");
    return [head("Reports"), h("section", { class: "panel" }, empty)];
  }
  const [name = reports[0].name] = /** @type {View & { args: string[] }} */ (view).args;
  const summary = reports.find((report) => report.name === name);
  if (!summary) throw new Fault({ message: `cannot find the report ${name}` });
  const { from, until, last, per } = view.query;
  const start = from || until || last || !opensWithYear(summary, per) ? from : "365d";
  const request = { name, options: { from: start, until, last, per } };
  /** @type {Computation} */
  const computation = view.keep("computation", () => new Computation(view));
  computation.follow(request);
  const { report, at, fault, progress } = computation.state;
  const links = reports.map((item) =>
    h("a", { href: `#/reports/${item.name}`, "aria-current": item === summary && "page" }, item.title),
  );
  const tabs = reports.length > 1 && h("nav", { class: "tabs", "aria-label": "Reports" }, links);
  const subtitle = report ? `${report.range}, ${report.zone} · computed at ${clock(at)} ${zone(at)}` : "\u00a0";
  const controls = h("div", { class: "tools report-choices" }, choices(view, summary, shifts.length > 0));
  const hint = /** @type {{ hint?: string } | undefined} */ (fault)?.hint;
  const url = new URL(`api/v1/${pathOf(request, "csv")}`, location.href).href;
  const usage = "Excel, Power BI and Grafana read this URL, with a viewer's token as the password.";
  return [
    head(summary.title, subtitle, tabs),
    h("div", { class: "head" }, controls, actions(computation, request)),
    fault && h("section", { class: "panel", role: "alert" }, nothing(errorTitle(fault.message), hint)),
    !report && !fault && h("section", { class: "panel", role: "status" }, nothing("Computing …", progress)),
    report && results(view, report),
    report &&
      h(
        "div",
        { class: "head" },
        h("p", { class: "small" }, usage),
        h("div", { class: "tools report-url" }, command(url)),
      ),
  ];
}
