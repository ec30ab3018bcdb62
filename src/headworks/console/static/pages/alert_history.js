// The episodes of any period, and the most frequent alerts on a time axis.

import { shellLine } from "../actions.js";
import { alertTabs } from "../alerts.js";
import { now } from "../connection.js";
import { saveCsv } from "../csv.js";
import { episodeList, LANES_MAX, lanes } from "../episodes.js";
import { report } from "../notices.js";
import { chips, command, count, h, head, many, nothing, pager, panel, searchField, short, when } from "../parts.js";
import { timeField, timeWord } from "../times.js";
import { escapeGlob } from "../trends/state.js";

/** @type {Record<string, string>} */
const PERIODS = { 43200: "12 h", 86400: "24 h", 604800: "7 d", 2592000: "30 d", between: "Between …" };
const SEVERITIES = { all: "All", critical: "Critical" };
const DAY_S = 86400;
const LISTED = 50; // per page
const DRAWN = 1000; // in the lanes

/**
 * @typedef {import("../view.js").View & { query: Record<string, string> }} View
 * @typedef {{ choice: string, since: number, until: number }} Period
 */

/** @param {Record<string, string>} query */
function periodOf(query) {
  const choice = Object.hasOwn(PERIODS, query.period) ? query.period : String(DAY_S);
  if (choice !== "between") return { choice, since: Math.floor(now() - Number(choice)), until: Math.ceil(now()) };
  const end = Number(query.until) || Math.ceil(now());
  const [since, until] = [Number(query.since) || end - DAY_S, end].map((at) => Math.max(0, at)).sort((a, b) => a - b);
  return { choice, since, until };
}

/**
 * @param {Record<string, string>} query
 * @param {Period} period
 */
function filtersOf({ filter = "", about, severity }, { choice, since, until }) {
  const filters = new URLSearchParams({ since: String(since) });
  if (choice === "between") filters.set("until", String(until));
  if (severity === "critical") filters.set("severity", severity);
  if (about) filters.set("pattern", escapeGlob(about));
  else if (filter) filters.set("search", filter);
  return filters;
}

/** @param {URLSearchParams} filters */
function commandOf(filters) {
  const { pattern, search, severity, since, until } = Object.fromEntries(filters);
  const terms = [severity, search].filter(Boolean).join(" ");
  const line = shellLine([
    "hw",
    "alert",
    "history",
    ...(pattern ? [pattern] : []),
    ...(terms ? ["--search", terms] : []),
  ]);
  return `${line} --since ${timeWord(Number(since))}${until ? ` --until ${timeWord(Number(until))}` : ""}`;
}

/**
 * @param {View} view
 * @param {Period} period
 */
function controls(view, period) {
  const choose = (/** @type {string} */ name) => (/** @type {unknown} */ value) => {
    view.set({ [name]: value ?? "", offset: "" });
    view.draw();
  };
  const { about, severity = "all" } = view.query;
  const times = () => [
    timeField("From", period.since, choose("since")),
    timeField("To", period.until, choose("until")),
  ];
  return h(
    "div",
    { class: "tools history-tools", "data-key": "controls" },
    about
      ? h(
          "button",
          { type: "button", title: "Show all alerts", onclick: () => choose("about")("") },
          `${short(about)} ×`,
        )
      : searchField(view, "Filter the history", "Device, rule or line=2"),
    chips("Severity", SEVERITIES, severity, choose("severity")),
    chips("Period", PERIODS, period.choice, choose("period")),
    period.choice === "between" && view.keep("times", () => h("div", { class: "tools" }, times())),
  );
}

/**
 * @param {View} view
 * @param {URLSearchParams} filters
 */
function exportButton(view, filters) {
  async function save() {
    const { columns, rows } = await view.get(`v1/alerts/history/table?${filters}`);
    saveCsv("alert-history", [columns, ...rows]);
    return `Exported ${many(rows.length, "episode")}`;
  }
  return h("button", { type: "button", class: "small", onclick: () => report("Export", save) }, "Download CSV");
}

/** @param {View} view */
export async function page(view) {
  view.refresh({ every_s: 30 });
  const period = periodOf(view.query);
  const filters = filtersOf(view.query, period);
  const offset = Math.max(0, Number(view.query.offset) || 0);
  const history = await view.get(`v1/alerts/history?${filters}&limit=${DRAWN}`);
  const { episodes, ranking, total, more, unreachable, alert_count } = history;
  let listed = episodes.slice(offset, offset + LISTED);
  if (offset + LISTED > DRAWN) {
    listed = (await view.get(`v1/alerts/history?${filters}&offset=${offset}&limit=${LISTED}`)).episodes;
  }
  const during =
    period.choice === "between"
      ? `from ${when(period.since)} to ${when(period.until)}`
      : `in the last ${PERIODS[period.choice]}`;
  const lost = unreachable.map((/** @type {{ node: string }} */ { node }) => node).join(", ");
  const top = [
    head("Alert history", `${more ? "At least " : ""}${many(total, "episode")} ${during}.`, alertTabs("history")),
    controls(view, period),
    lost && h("p", { class: "warn" }, `The latest episodes of these nodes may be missing: ${lost}.`),
  ].filter(Boolean);
  const isFiltered = ["search", "pattern", "severity"].some((name) => filters.has(name));
  const absence = `No ${isFiltered ? "matching " : ""}alerts in this period.`;
  if (!total) return [...top, h("section", { class: "panel" }, nothing(absence))];
  const linkOf = (/** @type {{ about: string }} */ { about }) =>
    `#/history?${new URLSearchParams({ ...view.query, about, filter: "", offset: "" })}`;
  const omissions = [
    alert_count > LANES_MAX && `The top ${LANES_MAX} of ${count(alert_count)} alerts.`,
    total > DRAWN && `Bars show the newest ${count(DRAWN)} episodes.`,
  ].filter(Boolean);
  const partial = omissions.length > 0 && h("span", { class: "soft small" }, omissions.join(" "));
  const tools = h("div", { class: "tools" }, command(commandOf(filters)), exportButton(view, filters));
  return [
    ...top,
    panel("Most frequent", partial, lanes(ranking, episodes, period, linkOf)),
    panel("Newest first", tools, episodeList(listed), pager(view, offset, LISTED, total)),
  ];
}
