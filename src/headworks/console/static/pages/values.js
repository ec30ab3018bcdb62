// Live values. The platform stores only the latest reading, so the chart's history is collected while the page is open.

import { now } from "../connection.js";
import { csvButton } from "../csv.js";
import { stateBadge } from "../device_state.js";
import { command, count, errorTitle, h, head, nothing, panel, qualityBadge, time } from "../parts.js";
import { poll } from "../polling.js";
import { toNumber } from "../series.js";
import { SignalChart } from "../trends/signal_chart.js";

const SERIES_MAX = 8;
const ROWS_MAX = 200;
const SAMPLES_MAX = 3600;
const SPAN_S_MIN = 60;
const FAILED = ["stale", "disconnected"];

class LiveValues {
  constructor(view) {
    const names = (view.query.chart ?? "").split(",").filter(Boolean).slice(0, SERIES_MAX);
    Object.assign(this, { view, rows: null, chart: new SignalChart(view), samples: new Map(names.map((name) => [name, new Map()])) });
    this.refresh = poll(view, () => this.load(), (fault) => { this.fault = fault; view.draw(); });
    this.search = h("input", { type: "search", value: view.query.filter ?? "", maxlength: 200, placeholder: "Name or state", "aria-label": "Filter values",
      oninput: (event) => { view.set({ filter: event.currentTarget.value.trim() }); this.refresh(); } });
    this.refresh();
  }

  async load() {
    const get = (query) => this.view.get(`v1/values?limit=${ROWS_MAX}&${new URLSearchParams(query)}`);
    for (const { name, at, value, quality, state } of this.samples.size ? (await get([...this.samples.keys()].map((name) => ["name", name]))).values : []) {
      const samples = this.samples.get(name)?.set(at, quality === "bad" ? null : toNumber(value));
      if (FAILED.includes(state)) samples?.set(at + 0.001, null);
      if (samples?.size > SAMPLES_MAX) samples.delete(samples.keys().next().value);
    }
    const { values, total } = await get({ search: this.view.query.filter ?? "" });
    Object.assign(this, { rows: values, total });
  }

  recorded() {
    return [...this.samples].map(([name, samples]) => ({ name, field: "value", points: [...samples].sort(([a], [b]) => a - b).map(([at, value]) => [at, value, value, value]) }));
  }

  toggle(name) {
    if (!this.samples.delete(name)) this.samples.set(name, new Map());
    this.view.set({ chart: [...this.samples.keys()].join(",") });
    this.view.draw();
    this.refresh();
  }

  row({ name, value, quality, state, at }) {
    const checked = this.samples.has(name);
    const disabled = !checked && (typeof value === "string" || this.samples.size >= SERIES_MAX);
    return h("tr", { "data-key": name }, h("td", {}, h("label", { class: "mono" }, h("input", { type: "checkbox", "aria-label": `Chart ${name}`, checked, disabled, onchange: () => this.toggle(name) }), name)),
      h("td", { class: "num" }, String(value)), h("td", {}, FAILED.includes(state) ? stateBadge(state) : qualityBadge(quality)), h("td", { class: "num off" }, time(at)));
  }
}

export function page(view) {
  const values = view.keep("values", () => new LiveValues(view));
  const { rows, total, chart, fault } = values;
  const series = values.recorded().filter(({ points }) => points.length), end = Math.max(now(), ...series.map(({ points }) => points.at(-1)[0]));
  const traces = series.map(({ name, points }) => ({ label: name, draw: "records", points, bands: [], gaps: [], end }));
  if (series.length) chart.show({ traces, range: [Math.min(end - SPAN_S_MIN, ...series.map(({ points }) => points[0][0])), end] });
  return [
    head("Live values", total > ROWS_MAX ? `The first ${ROWS_MAX} of ${count(total)}. Search to see others.` : "", values.search, command("hw values watch")),
    panel("Chart", h("span", { class: `small ${fault ? "warn" : "soft"}` }, fault ? errorTitle(fault.message) : "Sampled while this page is open"),
      h("div", { class: "in" }, series.length ? [chart.node, csvButton("values", () => values.recorded())] : h("p", { class: "soft" }, `Select up to ${SERIES_MAX} values below.`))),
    rows && h("section", { class: "panel wide" }, rows.length
      ? h("table", { class: "live-values", "aria-label": "Live values" }, h("thead", {}, h("tr", {}, h("th", {}, "Name"), h("th", {}, "Value"), h("th", {}, "Quality"), h("th", { class: "off" }, "Time"))),
        h("tbody", {}, rows.map((reading) => values.row(reading))))
      : nothing("No live values.", view.query.filter ? "None matches the search." : ["Units and Modbus stages publish them. The readings of all sources are under ", h("a", { href: "#/devices" }, "Devices"), "."])),
  ];
}
