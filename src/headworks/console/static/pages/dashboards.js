// The dashboards of platform.yaml. `#/dashboards/NAME?wall=1` hides the menu and fills the screen.

import { alarmBadge, alarmsOf } from "../alerts.js";
import { Fault, known, now } from "../connection.js";
import { csvButton } from "../csv.js";
import { age, badge, clock, errorTitle, h, head, many, nothing, qualityBadge, span } from "../parts.js";
import { SERIES_MAX, poll } from "../series_chart.js";
import { inactiveRulesFor, inactiveText, loadRules, thresholdsFor } from "../thresholds.js";
import { TrendChart, historyLink, loadTrend, measured, pathOf } from "../trends.js";

const POLL_MS = 3000;
const TREND_STEPS = 720; // a trend is reloaded when its period has advanced by this fraction
const CHART_PX = 220;
const WALL_CHART_FRACTION = 0.3; // of the screen's height
const EXAMPLE = "dashboards:\n  pumps:\n    topic: readings\n    panels:\n      - {value: celsius, key: pump-*}\n      - {trend: celsius, key: pump-*}";

/** Devices report their unit and quality, also after a long silence. Any other topic is read like a trend. */
async function loadPanel(view, { topic, field, key, trend }, period_s) {
  const { devices, total } = await view.get(`v1/devices?${new URLSearchParams({ topic, limit: SERIES_MAX, ...(key && { key }) })}`);
  let values = devices.flatMap((device) => device.readings.filter((entry) => entry.field === field).map((entry) => ({ ...entry, key: device.key, stopped: !device.running })));
  const unit = values.every((entry) => entry.unit === values[0].unit) ? values[0]?.unit : "";
  const chart = trend || !values.length ? await loadTrend(view, topic, period_s, { fields: [pathOf(field)], key }) : null;
  if (chart) values = chart.series.map(({ name, last: [at, value] }) => ({ key: name, at, value, quality: value === null ? "bad" : "good" }));
  return { values, chart, unit, at: now(), hasMore: chart ? chart.has_more_series : total > SERIES_MAX, alarms: trend ? null : await alarmsOf(values.map((entry) => entry.key)) };
}

/** The data by panel. Values and trends are polled separately, so that a slow trend delays no value. */
function follow(view, dashboard, isCurrent) {
  const results = [];
  const load = async (trend) => {
    if (!isCurrent()) return;
    await loadRules();
    for (const [index, spec] of dashboard.panels.entries()) {
      if (spec.trend !== trend) continue;
      results[index] = await loadPanel(view, spec, dashboard.period_s).catch((fault) => { if (fault instanceof Fault) return { ...results[index], fault }; throw fault; });
      view.soon();
    }
  };
  poll(view, () => load(false), () => {}, POLL_MS)();
  poll(view, () => load(true), () => {}, Math.max(POLL_MS, 1000 * dashboard.period_s / TREND_STEPS))();
  return results;
}

function tile(spec, entry, result, period_s) {
  const alarms = result.alarms(spec.topic, entry.key).filter(({ reading }) => !reading.field || reading.field === spec.field);
  const isStale = entry.stopped || result.fault || now() - entry.at > period_s;
  return h("li", { class: `tile ${alarms[0]?.severity ?? ""}${isStale || entry.quality === "bad" ? " stale" : ""}` },
    h("a", { href: historyLink(spec.topic, [spec.field], entry.key) }, h("span", {}, entry.key || spec.field), h("b", {}, measured(entry.value, spec.unit || entry.unit))),
    h("p", { class: "meta" }, alarms.map(alarmBadge), entry.quality !== "good" && qualityBadge(entry.quality), isStale && badge("idle", "stale"), age(entry.at)));
}

function drawPanel(view, { period_s }, spec, index, result = {}) {
  const { values, chart, fault } = result, unit = spec.unit || result.unit;
  const keys = values?.map(({ key }) => key), thresholds = thresholdsFor(spec.topic, spec.field, keys);
  const figure = () => view.keep(`chart ${index}`, () => new TrendChart(view, Math.max(CHART_PX, view.query.wall ? Math.round(innerHeight * WALL_CHART_FRACTION) : 0)));
  const notes = [...inactiveRulesFor(view, spec.topic, spec.field, keys).map(inactiveText),
    fault && errorTitle(fault.message), chart?.warning, result.hasMore && `Showing only the first ${SERIES_MAX} keys.`].filter(Boolean);
  return h("section", { class: "panel", "data-key": `panel ${index}` },
    h("header", {}, h("h2", {}, spec.title, spec.trend && unit && h("span", { class: "soft" }, ` (${unit})`)),
      spec.trend ? chart && csvButton(`${spec.topic}-${spec.field}`, () => chart.series) : h("span", { class: "soft small" }, thresholds.map(({ label, value }) => `${label}: ${value}`).join(" · "))),
    notes.map((text) => h("p", { class: "in warn" }, text)),
    !values?.length ? !fault && nothing(values ? `No ${spec.field} in ${spec.topic} during the last ${span(period_s)}.` : "Loading …")
      : spec.trend ? h("div", { class: "in" }, figure().show(chart, period_s, thresholds)) : h("ul", { class: "in tiles" }, values.map((entry) => tile(spec, entry, result, period_s))));
}

export async function page(view) {
  view.refresh({ every_s: 10 });
  // Only the first draw waits, so that the ages keep counting while the platform hangs.
  const dashboards = view.background("v1/dashboards", POLL_MS).dashboards ?? (await view.get("v1/dashboards")).dashboards;
  if (!dashboards.length) return [head("Dashboards"), h("section", { class: "panel" }, nothing("No dashboards yet.", "Define one in platform.yaml and apply the file:"), h("div", { class: "in" }, h("pre", { class: "source" }, EXAMPLE)))];
  const dashboard = view.args[0] ? dashboards.find(({ name }) => name === view.args[0]) : dashboards[0];
  if (!dashboard) throw new Fault({ message: `cannot find the dashboard ${view.args[0]}`, hint: "It is not in the applied configuration." });
  const current = view.keep("current", () => ({})), definition = JSON.stringify(dashboard);
  current.definition = definition; // a wall display follows changes of the configuration
  const results = view.keep(definition, () => follow(view, dashboard, () => current.definition === definition));
  const href = `#/dashboards/${dashboard.name}`, open = known.alerts?.all;
  const tools = view.query.wall
    ? [open > 0 && h("a", { href: "#/overview" }, badge("trouble", many(open, "alert"))), h("b", { class: "num" }, clock(now()).slice(0, 5)), h("a", { class: "button", href }, "Exit")]
    : [dashboards.length > 1 && h("nav", { class: "tabs", "aria-label": "Dashboards" }, dashboards.map(({ name, title }) => h("a", { href: `#/dashboards/${name}`, "aria-current": name === dashboard.name && "page" }, title))),
      h("a", { class: "button off", href: `${href}?wall=1` }, "Wall display")];
  return [head(dashboard.title, `Last ${span(dashboard.period_s)}`, tools),
    h("div", { class: "dashboard" }, dashboard.panels.map((spec, index) => drawPanel(view, dashboard, spec, index, results[index])))];
}
