// The recent history of one field, for alarms and dashboards: its data, a sparkline and a chart without controls.

import { loadChart, now } from "./connection.js";
import { h, s } from "./parts.js";
import { patch } from "./patch.js";
import { toPoints } from "./series.js";
import { SeriesChart } from "./series_chart.js";
import { escapeGlob } from "./thresholds.js";
import { valueTexts } from "./value_text.js";

const HISTORY_S = 3600;
const [SPARK_WIDTH, SPARK_HEIGHT] = [120, 32];

/** The path of a field in chart requests. */
export const pathOf = (field) => `value.${field}`;

/** A reading with the precision that suits a glance. */
const reading = (value) => (typeof value === "number" ? String(Number(Math.abs(value) >= 1000 ? value.toFixed(1) : value.toPrecision(5))) : valueTexts([value ?? null], {})[0]);

export const measured = (value, unit) => [reading(value), unit && h("small", {}, ` ${unit}`)];

/** The topic's page with a chart of these fields. `key` is one exact key. */
export const historyLink = (topic, fields, key) => `#/topics/${encodeURIComponent(topic)}?${new URLSearchParams({
  chart: fields.map((field) => pathOf(field).replaceAll("%", "%25").replaceAll(",", "%2C")).join(), from: HISTORY_S, ...(key && { key: escapeGlob(key) }) })}`;

/** Load a chart response. `selection` is as in `historian/charts/request.py`. A long scan takes several requests, until `isWanted` is false.
 *  `period_s` is a duration until now, or `{ since, until }`. */
export async function loadTrend(view, topic, period_s, selection, isWanted = () => true) {
  const request = JSON.stringify({ topic, history: true, ...(typeof period_s === "number" ? { last_s: period_s } : period_s), selection });
  while (!view.over && isWanted()) {
    const result = await loadChart(request);
    if (result.series) return result;
  }
  return { series: [] };
}

/** A small line from the first bucket until now, with a dashed line for each limit. */
export function sparkline(buckets, limits = [], steps = null) {
  const points = toPoints(buckets, 0, steps);
  const values = points.map(([, value]) => value).filter((value) => value !== null);
  if (!values.length) return null;
  const [low, high] = [Math.min(...values, ...limits), Math.max(...values, ...limits)];
  const [start, end] = [points[0][0], Math.max(now(), points.at(-1)[0] + 1)];
  const x = (at) => (SPARK_WIDTH * (at - start) / (end - start)).toFixed(1);
  const y = (value) => (SPARK_HEIGHT * (high === low ? 0.5 : (high - value) / (high - low))).toFixed(1);
  const line = points.map(([at, value], index) => (value === null ? "" : `${points[index - 1]?.[1] == null ? "M" : "L"}${x(at)} ${y(value)}h0`)).join("");
  return s("svg", { class: "spark", viewBox: `-2 -2 ${SPARK_WIDTH + 4} ${SPARK_HEIGHT + 4}`, preserveAspectRatio: "none", role: "img", "aria-label": `Trend from ${reading(values[0])} to ${reading(values.at(-1))}` },
    limits.map((limit) => s("path", { class: "limit", d: `M0 ${y(limit)}H${SPARK_WIDTH}` })), s("path", { d: line }),
    s("path", { class: "last", d: `M${x(points.findLast(([, value]) => value !== null)[0])} ${y(values.at(-1))}h0` }));
}

export class TrendChart extends SeriesChart {
  constructor(view, height) {
    super(view, undefined, height);
  }

  /** `series` and `interval_s` are those of a chart response. `spans` are as in `chart_spans.js`, and the period ends at `until`. */
  show({ series, interval_s, warning = "" }, period_s, thresholds, options = {}) {
    const { spans = [], until = now() } = options;
    Object.assign(this, { interval_s, warning, thresholds, spans, bounds: [until - period_s, until] });
    this.update(series.map(({ name, buckets, steps, scale, interval_s: own_s }) => ({ name, scale, points: toPoints(buckets, own_s ?? interval_s, steps) })));
    return this.node;
  }

  describe() {
    patch(this.caption, [h("div", { class: "legend" }, this.series.length > 1 && this.series.map(({ name, scale }, index) => h("span", {}, this.swatch(index), name, scale === "right" && " (right axis)")), this.thresholdLegend(), this.warning && h("span", { class: "warn" }, this.warning))]);
  }

  /** A display that someone has touched must keep following the present. */
  setZoom() {}
}
