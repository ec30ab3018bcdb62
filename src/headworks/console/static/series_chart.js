// A chart of several series, with zoom and a legend that shows the values under the cursor.

import { Chart } from "./chart.js";
import { drawSpans } from "./chart_spans.js";
import { Fault, known, on } from "./connection.js";
import { h, many, zone } from "./parts.js";
import { patch } from "./patch.js";
import { local } from "./zone.js";

export const SERIES_MAX = 64; // as on the server
const COLOURS = 16; // in console.css; further series repeat them with dashes
const DASHES = [[], [8, 4], [2, 3], [8, 3, 2, 3]];
const DENSE_POINTS = 500; // a series with more gets a thin line
const LISTED_LIMITS = 3; // of one rule in a legend
const HEIGHT_PX = 280;
const POLL_MS = 1000;
const REST_FACTOR = 4; // two slow polls in a row are followed by a longer pause; one may be a stall
const RETRY_MS = 5000;
const STALL_MS = 4000; // after a longer poll, live data is polled faster for as long, because its sources are catching up too
const CATCH_UP_MS = 400;
const POLL_MS_MAX = 300_000;
const SPAN_S_MIN = 0.01;
const DAY_S = 86400;
const NULL_EXPAND = 2; // uPlot.join extends a gap over the timestamps of other series

const stamp = (at) => local(at + 0.0005).date.toISOString().replace("T", " ").slice(0, -1);
export const fullTime = (at) => stamp(at).replace(".000", "");
const format = (value) => (Math.abs(value) >= 1e15 ? value.toExponential(3) : String(Number(value.toPrecision(15))));

/** Shows the date under the first tick and wherever it changes. */
function timeLabels(ticks, step_s) {
  const stamps = ticks.map(stamp);
  return stamps.map((text, index) => {
    const day = text.slice(0, 10);
    if (step_s >= DAY_S) return day;
    return text.slice(11, step_s < 1 ? 23 : step_s < 60 ? 19 : 16) + (stamps[index - 1]?.startsWith(day) ? "" : `\n${day}`);
  });
}

/** Calls `load` and then `show(fault)` repeatedly while the page is visible and live. Returns a function that polls at once. */
export function poll(view, load, show, every_ms = POLL_MS) {
  let timer = 0, busy = false, requested = false, previous_ms = 0, stalled = -Infinity;
  async function run() {
    if (busy || view.over) return;
    clearTimeout(timer);
    const began = performance.now();
    let pause_ms = Math.min(every_ms, RETRY_MS);
    if (requested || !(known.stopped || document.hidden)) {
      [busy, requested] = [true, false];
      const fault = await load().then(() => null, (error) => { if (error instanceof Fault) return error; throw error; });
      busy = false;
      const took_ms = began < known.reconnected ? 0 : performance.now() - began;
      if (performance.now() - began > STALL_MS) stalled = performance.now();
      const isCatchingUp = every_ms < STALL_MS && performance.now() - stalled < STALL_MS;
      if (!fault) pause_ms = isCatchingUp ? CATCH_UP_MS : every_ms;
      pause_ms = Math.max(pause_ms, REST_FACTOR * Math.min(took_ms, previous_ms));
      previous_ms = took_ms;
      if (!view.over) show(fault);
    }
    timer = setTimeout(run, requested ? 0 : Math.min(POLL_MS_MAX, pause_ms));
  }
  const refresh = () => { requested = true; run(); };
  view.leave(on("reconnected", () => { if (!document.hidden) refresh(); }));
  return refresh;
}

export class SeriesChart extends Chart {
  /** `onchange` gets the chart after the user has zoomed or hidden a series. */
  constructor(view, onchange = () => {}, height = HEIGHT_PX) {
    super(view, { title: "Time series", format, height });
    Object.assign(this, { series: [], thresholds: [], spans: [], hidden: new Set(), zoom: null, bounds: null, interval_s: 0, onchange });
    this.textScale = 1;
    this.caption = h("figcaption", { class: "stack" });
    this.spanLayer = h("div", { class: "spans" });
    this.node.replaceChildren(this.area, this.spanLayer, this.caption);
    this.node.kept = true;
    this.area.addEventListener("dblclick", () => this.setZoom(null));
  }

  /** `series`: [{ name, points, colour, scale }], with points as from `withGaps` or `toPoints`. The scale "right" has its own axis. */
  async update(series) {
    const names = JSON.stringify(series.map(({ name, colour, points, scale }) => [name, colour, scale, this.textScale, this.hidden.has(name), points.length > DENSE_POINTS]));
    if (names !== this.names) { this.plot?.destroy(); this.plot = null; }
    Object.assign(this, { series, names });
    const values = series.flatMap(({ points }) => points.map(([, value]) => value)).filter((value) => value !== null);
    const range = values.length ? ` from ${format(values.reduce((a, b) => Math.min(a, b)))} to ${format(values.reduce((a, b) => Math.max(a, b)))}` : "";
    this.area.setAttribute("aria-label", `${series.length} series, ${many(values.length, "value")}${range}`);
    await this.render();
    this.describe();
  }

  data(uPlot) {
    if (!this.series.length) return [[]];
    return uPlot.join(this.series.map(({ points }) => [points.map(([at]) => at), points.map(([, value]) => value)]), this.series.map(() => [0, NULL_EXPAND]));
  }

  range() {
    if (this.zoom) return this.zoom;
    const first = Math.min(this.bounds?.[0] ?? Infinity, ...this.series.map(({ points }) => points[0][0]));
    const last = Math.max(this.bounds?.[1] ?? -Infinity, ...this.series.map(({ points }) => points.at(-1)[0]));
    return last - first < SPAN_S_MIN ? [first - 30, last + 30] : [first, last];
  }

  /** A zoomed range stays in place while new data arrives. */
  setZoom(range) {
    if (range && range[1] - range[0] < SPAN_S_MIN) return;
    this.zoom = range;
    if (range || this.series.length) this.plot?.setData(this.plot.data);
    this.describe();
    this.onchange(this);
  }

  /** Moves the ends of the visible range by fractions of its length. */
  move(left, right) {
    const [from, to] = this.range();
    this.setZoom([from + left * (to - from), to + right * (to - from)]);
  }

  toggle(name, index) {
    if (!this.hidden.delete(name)) this.hidden.add(name);
    this.plot?.setSeries(index + 1, { show: !this.hidden.has(name) });
    this.describe();
    this.onchange(this);
  }

  limits(scale = "y") {
    return [...new Set(this.thresholds.filter((limit) => (limit.scale ?? "y") === scale).map(({ value }) => value))];
  }

  swatch(index) {
    return h("i", { class: "swatch", style: { color: `var(--series-${index % COLOURS})`, "border-top-style": index < COLOURS ? "solid" : "dotted" } });
  }

  thresholdLegend() {
    return [...Map.groupBy(this.thresholds, ({ label }) => label)].map(([label, limits]) => {
      const values = [...new Set(limits.map(({ value }) => value))].sort((a, b) => a - b).map(format);
      return h("span", {}, h("i", { class: "swatch limit" }), `${label}: ${values.length > LISTED_LIMITS ? `${values[0]} to ${values.at(-1)}` : values.join(", ")}`);
    });
  }

  describe() {
    if (!this.series.length && !this.zoom) return;
    const [from, to] = this.range();
    const entry = ({ name, points, colour }, index) => {
      const hovered = this.plot?.cursor.left >= 0 ? this.plot.cursor.idxs[index + 1] : null;
      const cursor = hovered == null ? to : this.plot.data[0][hovered];
      const [at, value, extremes] = hovered != null && this.plot.data[index + 1][hovered] == null ? [cursor] : points.findLast(([time]) => time <= cursor) ?? [];
      return h("label", {}, h("input", { type: "checkbox", "aria-label": `Show ${name}`, checked: !this.hidden.has(name), onchange: () => this.toggle(name, index), style: { "accent-color": `var(--series-${(colour ?? index) % COLOURS})` } }),
        h("span", { class: "mono", title: name }, name), h("b", { class: "num" }, value == null ? "no data" : (extremes ?? [value]).map(format).join(" to ")), h("span", { class: "soft num" }, at !== undefined && fullTime(at)));
    };
    const control = (text, onclick, disabled = false) => h("button", { type: "button", onclick, disabled }, text);
    patch(this.caption, [h("div", { class: "series" }, this.series.map(entry), this.thresholds.length > 0 && h("div", { class: "legend" }, this.thresholdLegend())), h("div", { class: "tools" },
      control("Zoom in", () => this.move(0.25, -0.25)), control("Zoom out", () => this.move(-0.5, 0.5)), control("Earlier", () => this.move(-0.5, -0.5)), control("Later", () => this.move(0.5, 0.5)), control("Reset", () => this.setZoom(null), !this.zoom),
      h("span", { class: "soft num" }, `${fullTime(Math.floor(from))} to ${fullTime(Math.ceil(to))} ${zone(to)}`))]);
  }

  options(uPlot) {
    const { axes: [x, y], hooks, ...options } = super.options(uPlot);
    const select = (plot) => {
      const { left, width } = plot.select;
      plot.setSelect({ width: 0, height: 0 }, false);
      if (width > 0) this.setZoom([plot.posToVal(left, "x"), plot.posToVal(left + width, "x")]);
    };
    const { textScale } = this, font = x.font.replace(/\d+/, (px) => Math.round(px * textScale));
    const hasRight = this.series.some(({ scale }) => scale === "right");
    const valueScale = (scale) => ({ range: (_plot, low, high) => (low === null ? [null, null] : uPlot.rangeNum(Math.min(low, ...this.limits(scale)), Math.max(high, ...this.limits(scale)), 0.1, true)) });
    const valueAxis = { ...y, font, space: 36 * textScale, size: (_plot, labels) => 16 + 8 * textScale * Math.max(3, ...(labels ?? []).map((label) => label.length)) };
    const drawMarks = (plot) => {
      for (const limit of this.limits("right")) this.drawLimit(plot, limit, "right");
      drawSpans(this.spanLayer, plot, this.spans);
    };
    return { // the x-axis has room for the intervals at its ends
      ...options,
      padding: [10, hasRight ? 0 : 36, 0, 0],
      tzDate: (at) => uPlot.tzDate(new Date(at * 1000), known.zone),
      cursor: { y: false, drag: { x: true, setScale: false, dist: 5 }, hover: { skip: [undefined] } },
      scales: { x: { range: () => this.range().map((at, side) => at + (side ? 1 : -1) * this.interval_s) },
        y: valueScale("y"), right: valueScale("right") },
      axes: [{ ...x, font, size: 48 * textScale, space: 80 * textScale, values: (_plot, ticks, _axis, _space, step_s) => timeLabels(ticks, step_s) },
        valueAxis, ...(hasRight ? [{ ...valueAxis, scale: "right", side: 1, grid: { show: false } }] : [])],
      series: [{}, ...this.series.map(({ name, points, colour: given, scale = "y" }, index) => {
        const number = given ?? index, colour = () => this.colour(`series-${number % COLOURS}`);
        return { scale, stroke: colour, width: points.length > DENSE_POINTS ? 1 : 2, dash: DASHES[Math.floor(number / COLOURS) % DASHES.length], show: !this.hidden.has(name), points: { size: 5, fill: colour, filter: (plot, column, all) => (all ? null : isolated(plot.data[column])) } };
      })],
      hooks: { ...hooks, draw: [...hooks.draw, drawMarks], setSelect: [select] },
    };
  }
}

/** Points between two gaps have no line, so they need a marker. `undefined` stands for the timestamps of other series. */
function isolated(values) {
  const own = [...values.keys()].filter((index) => values[index] !== undefined);
  return own.filter((index, position) => values[index] !== null && values[own[position - 1]] == null && values[own[position + 1]] == null);
}
