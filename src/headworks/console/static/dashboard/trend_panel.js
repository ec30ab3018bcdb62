// A chart of one or more fields, with their limits and alarms.

import { loadMarks } from "../alarm_marks.js";
import { now } from "../connection.js";
import { csvButton } from "../csv.js";
import { badge, h, nothing, span } from "../parts.js";
import { SERIES_MAX } from "../series_chart.js";
import { loadRules, thresholdsFor } from "../thresholds.js";
import { TrendChart } from "../trends.js";
import { Panel } from "./panel.js";
import { historyNotes, historyQueue, loadReadings, ruleNotes } from "./sources.js";

const POLL_MS_MIN = 5000;
const STEPS = 720; // a trend is reloaded when its period has advanced by this fraction
const HEIGHT_PX = 220;
const loadHistory = historyQueue();

/**
 * @typedef {import("./panel.js").Source} Source
 * @typedef {Awaited<ReturnType<typeof loadLayer>>} Layer
 */

/**
 * The lines, limits and alarms of one field.
 * @param {import("./panel.js").View} view
 * @param {Source} source
 * @param {number} periodS
 */
async function loadLayer(view, source, periodS) {
  const { topic, field } = source;
  const history = await loadHistory(view, source, periodS);
  const keys = history.series.map(({ name }) => name);
  const { readings } = await loadReadings(view, source, SERIES_MAX);
  const units = new Set(readings.map(({ unit }) => unit));
  const unit = source.unit || (units.size === 1 && readings[0].unit) || "";
  if (!keys.length) return { source, history, keys, unit, spans: [], limits: [] };
  const { spans, limits } = await loadMarks(view, { topic, field, keys, since: now() - periodS });
  return { source, history, keys, unit, spans, limits: [...thresholdsFor(topic, field, keys), ...limits] };
}

/** @extends {Panel<Layer[]>} */
export class TrendPanel extends Panel {
  pollMs = Math.max(POLL_MS_MIN, (1000 * this.periodS) / STEPS);
  chart = new TrendChart(this.view, HEIGHT_PX);
  /** @type {Layer[] | undefined} */
  drawn;

  async load() {
    await loadRules();
    const sources = [this.spec, ...(this.spec.compare ?? [])];
    return Promise.all(sources.map((source) => loadLayer(this.view, source, this.periodS)));
  }

  get layers() {
    return this.data ?? [];
  }

  /**
   * A field with a unit other than the first field's uses the right axis.
   * @param {Layer} layer
   */
  scaleOf({ unit }) {
    return unit && unit !== this.layers[0].unit ? "right" : "y";
  }

  /**
   * A line is named by whatever distinguishes it from the others.
   * @param {Layer} layer
   * @param {string} key
   */
  lineName({ source }, key) {
    if (this.layers.length === 1) return key;
    const others = this.layers.map((layer) => layer.source);
    const isAmbiguous = others.some(({ topic, field }) => field === source.field && topic !== source.topic);
    const fieldName = isAmbiguous ? `${source.field} in ${source.topic}` : source.field;
    const name = (source !== this.spec && source.title) || fieldName;
    const hasOtherKeys = this.layers.some(({ keys }) => keys.some((other) => other !== key));
    return hasOtherKeys && key ? `${key} ${name}` : name;
  }

  lines() {
    return this.layers.flatMap((layer) =>
      layer.history.series.map((series) => ({
        ...series,
        name: this.lineName(layer, series.name),
        scale: this.scaleOf(layer),
        interval_s: layer.history.interval_s ?? 0,
      })),
    );
  }

  notes() {
    const notes = super.notes();
    for (const { source, keys, history } of this.layers) {
      notes.push(...ruleNotes(this.view, source, keys), ...historyNotes(history));
      if (!keys.length && this.layers.length > 1) notes.push(`No ${source.field} in ${source.topic}.`);
    }
    return [...new Set(notes)];
  }

  heading() {
    const units = [...new Set(this.layers.map(({ unit }) => unit))].filter(Boolean).join(", ");
    const keys = this.layers[0]?.keys ?? [];
    const namesDevice = this.spec.title === this.spec.field && keys.length === 1 && keys[0];
    return [namesDevice && `${keys[0]} `, this.spec.title, units && h("span", { class: "soft" }, ` (${units})`)];
  }

  tools() {
    if (!this.data) return null;
    if (this.isOverdue) return badge("warning", "not updating");
    return csvButton(`${this.spec.topic}-${this.spec.field}`, () => this.lines());
  }

  /** @returns {import("./layout.js").Shape} */
  shape() {
    const width = 30;
    const legendWidth = this.lines().reduce((sum, { name }) => sum + 2.5 + 0.45 * name.length, 0);
    return { items: 1, width, height: 11 + 1.3 * Math.ceil(legendWidth / width), stretches: true };
  }

  /** @param {import("./panel.js").Slot} slot */
  body({ fontPx = 0 }) {
    const series = this.lines();
    const { field, topic } = this.spec;
    if (!series.length) return nothing(`No ${field} in ${topic} during the last ${span(this.periodS)}.`);
    const textScale = Math.max(1, fontPx / 16);
    if (this.drawn !== this.data || this.chart.textScale !== textScale) {
      this.drawn = this.data;
      this.chart.textScale = textScale;
      const limits = this.layers.flatMap((layer) =>
        layer.limits.map((limit) => ({ ...limit, scale: this.scaleOf(layer) })),
      );
      const spans = this.layers.flatMap((layer) => layer.spans);
      this.chart.show({ series, interval_s: series[0].interval_s }, this.periodS, limits, { spans });
    }
    return h("div", { class: "in trend" }, this.chart.node);
  }
}
