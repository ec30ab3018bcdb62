// The charts of a topic or an archive, one for each field or one for all. The server downsamples, and the URL holds the whole view.

import { loadMarks } from "./alarm_marks.js";
import { loadChart, now } from "./connection.js";
import { csvButton } from "./csv.js";
import { errorTitle, h, many, span } from "./parts.js";
import { patch } from "./patch.js";
import { fieldNames, isTime, parseFields, toNumber, toPoints } from "./series.js";
import { SERIES_MAX, SeriesChart, fullTime, poll } from "./series_chart.js";
import { loadRules, thresholdsFor } from "./thresholds.js";

const FIELDS_MAX = 8;
const SAMPLES_MAX = 500;
const MARKS_S = 5; // between requests for alarms
const LAYOUTS = { "": "A chart per field", shared: "One chart", dual: "One chart, two axes" };
const EXACT_S = 0.001;

const label = (field) => field.replace(/^value\./, "");
// Lists in the URL are separated by commas, which names may contain too.
const split = (text) => (text ? text.split(",").map((name) => name.replaceAll("%2C", ",").replaceAll("%25", "%")) : []);
const join = (names) => [...names].map((name) => name.replaceAll("%", "%25").replaceAll(",", "%2C")).join(",");

export class TopicChart {
  /** `source`: { topic } or { archive }. */
  constructor(view, source) {
    Object.assign(this, { view, source, charts: new Map(), marks: new Map(), samples: [], listedSamples: [] });
    this.node = h("section", { class: "panel chart", "aria-label": "Chart" });
    this.refresh = poll(view, () => this.load(), (fault) => {
      const changed = fault !== this.fault || this.result !== this.shown;
      this.fault = fault;
      if (changed) this.show();
    });
  }

  /** `listed`: the records in the page's table, which supply the field names until a field is selected. */
  draw(listed = []) {
    this.listedSamples = listed.slice(0, SAMPLES_MAX).map(({ value }) => parseFields(value));
    this.change({});
    return this.node;
  }

  change(query) {
    this.view.set(query);
    this.show();
    if (this.loaded !== this.request()) this.refresh();
  }

  names(accepts) {
    return fieldNames([...this.listedSamples, ...this.samples], accepts);
  }

  selection() {
    this.timeField ??= this.names(isTime).find((name) => /^value\.((value_)?time|timestamp)$/i.test(name));
    const { chart, by = "key", time = this.timeField ?? "timestamp", key, where } = this.view.query;
    return { fields: [...new Set(split(chart))], time, by, key, where };
  }

  zoom() {
    const range = split(this.view.query.zoom).map(Number);
    return range.length === 2 && range[0] < range[1] ? range : null;
  }

  request() {
    const { partition, from, since, until } = this.view.query;
    const number = (text) => (text ? Number(text) : undefined);
    const period = from === "between" ? { since: number(since), until: number(until) } : { last_s: Number(from) || null };
    return JSON.stringify({ ...this.source, ...(this.source.topic && from && { history: true }), partition: number(partition), selection: this.selection(), ...period, zoom: this.zoom() });
  }

  /** An archive rarely changes and may have to be downloaded, so it is not polled. */
  async load() {
    const request = this.request(), at = now();
    if (this.source.archive ? request === this.loaded : !this.view.query.chart) return;
    while (!this.view.over && request === this.request()) {
      const [result] = await Promise.all([loadChart(request), loadRules()]);
      this.pending = result.pending;
      if (result.series) {
        Object.assign(this, { result, loaded: request, loadedAt: at });
        if (result.samples.length) this.samples = result.samples.map(parseFields);
        await this.loadMarks();
        break;
      }
      if (request !== this.loaded) this.show();
    }
    if (request !== this.request()) this.refresh();
  }

  /** The alarms and the limits of the charted devices. */
  async loadMarks() {
    if (this.marked?.request === this.loaded && now() - this.marked.at < MARKS_S) return;
    this.marked = { request: this.loaded, at: now() };
    const { topic, selection: { fields, by } } = JSON.parse(this.loaded), { series, extent } = this.result;
    const keys = [...new Set(series.map(({ name }) => name))];
    const load = async (field) => [field, await loadMarks(this.view, { topic, field: label(field), keys, since: extent[0], until: extent[1] + MARKS_S })];
    this.marks = new Map(topic && by === "key" && keys.length ? await Promise.all(fields.map(load)) : []);
  }

  select(title, chosen, fixed, fields, change) {
    const option = (value) => h("option", { value, "data-key": `=${value}`, selected: value === chosen }, Object.hasOwn(fixed, value) ? fixed[value] : label(value));
    const onchange = (event) => this.change(change(event.currentTarget.value));
    return h("label", { class: "small", "data-key": title }, `${title} `, h("select", { "aria-label": title, onchange }, [...new Set([...Object.keys(fixed), ...fields, chosen])].map(option)));
  }

  tools({ fields, time, by }) {
    const numbers = this.names((value) => toNumber(value) !== null);
    if (!fields.length && !numbers.length) return h("span", { class: "soft small" }, this.source.topic ? "Requires JSON records of up to 4 kB with a numeric field." : this.loaded ? "No numeric columns." : "");
    const unused = numbers.filter((name) => !fields.includes(name));
    const slots = unused.length && fields.length < FIELDS_MAX ? [...fields, ""] : fields;
    return [slots.map((field, index) => this.select(index ? `Field ${index + 1}` : "Field", field, { "": "None" }, numbers, (name) => ({ chart: join(slots.with(index, name).filter(Boolean)) }))),
      fields.length > 0 && [this.select("Time axis", time, { timestamp: "Record timestamp" }, this.names(isTime), (name) => ({ time: name, zoom: "" })),
        this.select("Series", by, { key: "Record key", none: "Single series" }, this.names((value) => typeof value === "string" || Number.isInteger(value)), (name) => ({ by: name, hide: "" }))],
      fields.length > 1 && this.select("Layout", this.view.query.layout ?? "", LAYOUTS, [], (layout) => ({ layout, hide: "" }))];
  }

  show() {
    this.shown = this.result;
    const selection = this.selection(), isCurrent = this.loaded === this.request();
    const status = this.fault ? h("p", { class: "warn small" }, `The chart is not updating. ${errorTitle(this.fault.message)}`)
      : h("p", { class: "soft small" }, isCurrent ? [this.notes(), " ", h("a", { href: this.link(selection) }, "Link to this view")] : `Loading … ${this.pending ? many(this.pending, "point") : ""}`);
    const groups = this.view.query.layout ? [selection.fields] : selection.fields.map((field) => [field]);
    const body = (selection.fields.length > 0 || this.fault) && h("div", { class: `in stack${isCurrent ? "" : " outdated"}` }, this.result && groups.map((group) => this.figure(group, selection)), status);
    patch(this.node, [h("header", {}, h("h2", {}, "Chart"), h("div", { class: "tools" }, this.tools(selection), isCurrent && this.result.count > 0 && csvButton(this.source.topic ?? this.source.archive, () => this.result.series))), body].filter(Boolean));
    for (const option of this.node.querySelectorAll("option[selected]")) if (!option.selected) option.selected = true; // removing a field shifts the others
  }

  /** The requested record times; an open end is undefined. */
  period() {
    const { last_s, since, until } = JSON.parse(this.loaded);
    return last_s ? [this.loadedAt - last_s, this.loadedAt] : [since, until];
  }

  /** The axis spans the requested period even where it has no data. */
  bounds(time) {
    const [since, until] = time === "timestamp" ? this.period() : [];
    const { series, extent: [, last] } = this.result;
    return [since ?? Math.min(...series.map(({ buckets }) => buckets[0][0])), Math.max(until ?? last, last)];
  }

  /** Pins a period that would move on. */
  link({ time }) {
    const [since, until] = this.period();
    const end = time === "timestamp" && this.result.count ? Math.max(until ?? 0, this.result.extent[1] + EXACT_S) : until ?? this.loadedAt;
    const query = { ...this.view.query, time, from: "between", since: since?.toFixed(3) ?? "", until: end.toFixed(3) };
    return `${location.hash.split("?")[0]}?${new URLSearchParams(Object.entries(query).filter(([, value]) => value !== ""))}`;
  }

  figure(group, { fields, time, by }) {
    const field = group.join(), isCombined = group.length > 1;
    const scaleOf = (member) => (this.view.query.layout === "dual" && member !== group[0] ? "right" : "y");
    const { series: all, interval_s } = this.result;
    const names = [...new Set(all.map(({ name }) => name))];
    const series = all.filter((line) => group.includes(line.field)).map(({ name, field: member, buckets, steps }) => ({ points: toPoints(buckets, interval_s, steps), scale: scaleOf(member),
      ...(isCombined ? { name: `${name} ${label(member)}${scaleOf(member) === "right" ? " (right)" : ""}`.trim() } : { name: name || field, colour: names.indexOf(name) }) }));
    if (!this.charts.has(field)) this.charts.set(field, new SeriesChart(this.view, ({ zoom, hidden }) => this.change({ zoom: zoom?.map((at) => at.toFixed(3)).join(), hide: join(hidden) })));
    const chart = Object.assign(this.charts.get(field), { interval_s, zoom: this.zoom(), hidden: new Set(split(this.view.query.hide)), bounds: all.length ? this.bounds(time) : null });
    const limitsOf = (member) => [...thresholdsFor(this.source.topic, label(member), by === "key" ? names : []), ...this.marks.get(member)?.limits ?? []];
    chart.thresholds = group.flatMap((member) => limitsOf(member).map((limit) => ({ ...limit, scale: scaleOf(member) })));
    chart.spans = group.flatMap((member) => this.marks.get(member)?.spans ?? []);
    const isDrawn = series.length > 0 || chart.zoom !== null;
    if (isDrawn) chart.update(series);
    return h("div", { "data-key": field }, fields.length > group.length && h("h3", { class: "mono" }, label(field)), isDrawn ? chart.node : h("p", { class: "soft" }, "No data."));
  }

  notes() {
    const { count, extent, interval_s, skipped, has_more_series, warning } = this.result;
    return [
      `${many(count, "point")}${count ? ` from ${extent.map((at) => fullTime(Math.floor(at))).join(" to ")}` : ""}. `,
      interval_s > EXACT_S && `Showing the minimum and maximum of every ${interval_s < 1 ? `${interval_s * 1000} ms` : span(interval_s)}; zoom in for detail. `,
      has_more_series && h("b", { class: "warn" }, `Showing only the first ${SERIES_MAX} series; use the filters to see others. `),
      skipped > 0 && `Skipped ${many(skipped, "record")} (field missing or invalid time). `,
      warning && `${warning}.`,
    ];
  }
}
