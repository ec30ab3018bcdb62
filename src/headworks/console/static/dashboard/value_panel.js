// A tile for the latest value of each key.

import { alarmBadge, alarmsOf } from "../alerts.js";
import { now } from "../connection.js";
import { stateBadge } from "../device_state.js";
import { badge, h, measured, nothing, qualityBadge, since, span, time } from "../parts.js";
import { isSameField, loadRules, thresholdsFor } from "../thresholds.js";
import { trendsLink } from "../trends/state.js";
import { valueTexts } from "../value_text.js";
import { changeButton } from "../write_field.js";
import { Panel } from "./panel.js";
import { historyNotes, historyQueue, loadOrigins, loadReadings, ruleNotes } from "./sources.js";

const TILES_MAX = 256;
const KEYS_PER_REQUEST = 64;
const AGE_SHOWN_S = 10;
const OVERDUE_INTERVALS = 3;
const TRANSIT_S = 10;
const loadHistory = historyQueue();

/**
 * @typedef {import("./sources.js").Reading} Reading
 * @typedef {{ severity: string, reading: { field?: string } }} Alarm
 * @typedef {Reading & { text: string, deviceUnit?: string, alarms: Alarm[] }} Tile
 * @typedef {{ tiles: Tile[], notes: string[] }} Tiles
 */

/**
 * The state of a series that a stage or a program writes, which may stop while its device works.
 * @param {import("../trends/traces.js").Series} series
 */
function seriesState({ points, start, last, is_valid }) {
  const [at, value] = last ?? start ?? [0, null];
  if (value === null) return "bad";
  if (typeof is_valid === "boolean") return is_valid ? "good" : "stale";
  const gaps = points.slice(1).map(([time], index) => time - points[index][0]);
  const longGapS = gaps.sort((a, b) => a - b)[Math.floor(0.9 * gaps.length)] ?? Infinity;
  return now() - at > OVERDUE_INTERVALS * longGapS + TRANSIT_S ? "stale" : "good";
}

/**
 * The width of a value and its unit, in a wide font such as DejaVu Sans.
 * @param {Tile} tile
 */
function valueWidthEm({ text, unit }) {
  const narrowChars = text.match(/[.-]/g)?.length ?? 0;
  return 1.12 * text.length - 0.5 * narrowChars + (unit ? 0.65 * unit.length + 0.3 : 0) + 0.5;
}

/** @extends {Panel<Tiles>} */
export class ValuePanel extends Panel {
  nameChars = 0;
  valueEm = 0;

  async load() {
    const [{ readings, notes }] = await Promise.all([this.loadValues(), loadRules()]);
    const alarms = await this.loadAlarms(readings.map(({ key }) => key));
    const values = readings.map(({ value }) => value);
    const texts = valueTexts(values, this.spec);
    const tiles = readings.map((reading, index) => ({
      ...reading,
      deviceUnit: reading.unit,
      unit: this.spec.unit || reading.unit || "",
      text: texts[index],
      alarms: alarms[index],
    }));
    // These only grow, so that the layout does not follow a fluctuating value.
    this.nameChars = Math.max(this.nameChars, ...tiles.map(({ key }) => key.length));
    this.valueEm = Math.max(this.valueEm, ...tiles.map(valueWidthEm));
    return { tiles, notes };
  }

  /** @returns {Promise<{ readings: Reading[], notes: string[] }>} */
  async loadValues() {
    const { readings, hasMore } = await loadReadings(this.view, this.spec, TILES_MAX);
    if (readings.length) return { readings, notes: hasMore ? [`Showing only the first ${TILES_MAX} keys.`] : [] };
    const history = await loadHistory(this.view, this.spec, this.periodS);
    const origins = await loadOrigins(this.view, this.spec);
    const failed = new Map(Object.entries(origins.states ?? {}).filter(([, state]) => state !== "good"));
    const latest = history.series.map((series) => {
      const [at, value] = series.last ?? series.start ?? [0, null];
      return { key: series.name, node: series.node, at, value, state: failed.get(series.name) ?? seriesState(series) };
    });
    return { readings: latest, notes: historyNotes(history) };
  }

  /** @param {string[]} keys */
  async loadAlarms(keys) {
    const { topic, field } = this.spec;
    const concernsField = (/** @type {Alarm} */ { reading }) => !reading.field || isSameField(reading.field, field);
    /** @type {Alarm[][]} */
    const alarms = [];
    for (let start = 0; start < keys.length; start += KEYS_PER_REQUEST) {
      const part = keys.slice(start, start + KEYS_PER_REQUEST);
      const find = await alarmsOf(part);
      alarms.push(...part.map((key) => find(topic, key).filter(concernsField)));
    }
    return alarms;
  }

  get keys() {
    return this.data?.tiles.map(({ key }) => key) ?? [];
  }

  notes() {
    return [...super.notes(), ...ruleNotes(this.view, this.spec, this.keys), ...(this.data?.notes ?? [])];
  }

  tools() {
    /** @type {{ label: string, value: number }[]} */
    const thresholds = thresholdsFor(this.spec.topic, this.spec.field, this.keys);
    return h("span", { class: "soft small" }, thresholds.map(({ label, value }) => `${label}: ${value}`).join(" · "));
  }

  /** @returns {import("./layout.js").Shape} */
  shape() {
    const textWidth = Math.max(6.2, 0.55 * this.nameChars, this.valueEm);
    const hasButtons = this.data?.tiles.some(({ device }) => Object.hasOwn(device?.writable ?? {}, this.spec.field));
    const height = hasButtons ? 7 : 5.2;
    return { items: this.keys.length, width: Math.min(20, textWidth + 1.6), height, stretches: false };
  }

  /** @param {import("./panel.js").Slot} slot */
  body({ from, to, columns }) {
    const tiles = this.data?.tiles.slice(from, to).map((tile) => this.tile(tile));
    const { field, topic } = this.spec;
    if (!tiles?.length) return nothing(`No ${field} in ${topic} during the last ${span(this.periodS)}.`);
    const style = { "--tile-width": `${this.shape().width - 0.8}em`, "--columns": columns ?? "" };
    return h("ul", { class: "in tiles", style }, tiles);
  }

  /** @param {Tile} tile */
  tile(tile) {
    const { key, node, text, unit, at, alarms } = tile;
    const { topic, field } = this.spec;
    const isCurrent = tile.state === "good" && !this.isOverdue;
    const isFailedPoll = tile.value === null && !this.isOverdue; // its age is not that of the failure
    const showsAge = !isFailedPoll && (!isCurrent || now() - at > AGE_SHOWN_S);
    const link = {
      href: trendsLink([{ topic, key, field, node }], { lastS: this.periodS }),
      title: `${key}: ${tile.value ?? "no value"}`,
    };
    const isOff = tile.value === false;
    const change = tile.device && changeButton(tile.device, { ...tile, field, unit: tile.deviceUnit });
    return h(
      "li",
      { class: ["tile", alarms[0]?.severity, !isCurrent && "stale", isOff && "is-off"].filter(Boolean).join(" ") },
      h("a", link, h("span", {}, key || field), h("b", {}, measured(text, unit))),
      h("p", { class: "meta" }, this.status(tile), alarms.map(alarmBadge), showsAge && time(at, since(at)), change),
    );
  }

  /** @param {Tile} tile */
  status({ state, reason, doubt, quality, alarms }) {
    if (this.isOverdue) return badge("warning", "not updating");
    if (state !== "good") return stateBadge(state, reason);
    if (quality === "uncertain") return qualityBadge(quality);
    if (doubt) return badge("warning", "unconfirmed");
    return alarms.length ? null : stateBadge(state);
  }
}
