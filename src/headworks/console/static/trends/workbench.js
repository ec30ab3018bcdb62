// The state of the Trends page and the data that it has loaded. `pages/trends.js` draws it.

import { loadSignals, now } from "../connection.js";
import { poll } from "../polling.js";
import { zoomed } from "./gestures.js";
import { loadCompared, loadDeviceLimits, loadMarks } from "./loading.js";
import { NO_MARKS } from "./marks.js";
import { UNSHARED } from "./search.js";
import { bare, bounded, idOf, lanesOf, namesOf, parseState, queryOf, SIGNALS_MAX } from "./state.js";

const POLL_MS = 2000;
const RELOAD_MS_MAX = 30_000; // a fixed range also changes, through late data and notes
const STEPS = 720; // a live range is reloaded when it has advanced by this fraction
const ENTRIES_MS = 60_000;
const HISTORY_STEP_MS = 1000; // faster changes share an entry in the browser's history
const NO_COURSE = { draw: "steps", points: [], bands: [], gaps: [], end: 0 };

/**
 * @typedef {import("./calendar.js").Range} Range
 * @typedef {import("./state.js").State} State
 * @typedef {import("./search.js").Entry} Entry
 * @typedef {import("./traces.js").Trace & import("./state.js").Pen & { id: string, error?: string }} PenTrace
 */

export class Workbench {
  /** @type {Map<string, Entry>} the units and limits, by signal */
  entries = new Map();
  /** @type {Map<string, import("./loading.js").Series>} */
  series = new Map();
  /** @type {Map<string, import("./traces.js").Limit[]>} */
  deviceLimits = new Map();
  marks = NO_MARKS;
  /** @type {{ request: string, range: Range | null, at: number, warning?: string }} */
  loaded = { request: "", range: null, at: -Infinity };
  /** @type {Error | null} */
  fault = null;
  entriesAt = -Infinity;
  changedAt = -Infinity;

  /** @param {import("../dashboard/panel.js").View} view */
  constructor(view) {
    this.view = view;
    this.state = parseState(view.query);
    const show = (/** @type {Error | null} */ fault) => {
      if (fault !== this.fault) view.soon(0);
      this.fault = fault;
    };
    this.refresh = poll(view, () => this.load(), show, POLL_MS);
    this.refresh();
  }

  get request() {
    const { pens, range, lastS, overlay } = this.state;
    const period = range ? { since: range[0], until: range[1] } : { last_s: lastS };
    return JSON.stringify([{ signals: pens.map(bare), ...period }, overlay]);
  }

  /** Whether the data belongs to the state. */
  get isCurrent() {
    return this.loaded.request === this.request;
  }

  /** @returns {Range} */
  get range() {
    const { range, lastS } = this.state;
    return range ?? ((this.isCurrent && this.loaded.range) || [now() - lastS, now()]);
  }

  /** @param {Partial<State>} change */
  change(change) {
    this.state = { ...this.state, ...change };
    const isNewStep = performance.now() - this.changedAt > HISTORY_STEP_MS;
    this.changedAt = performance.now();
    if (!this.view.over) history[isNewStep ? "pushState" : "replaceState"](null, "", `#/trends?${queryOf(this.state)}`);
    if (!this.isCurrent) this.refresh();
    this.view.draw();
  }

  /** @param {number} lastS */
  follow(lastS) {
    this.change({ range: null, lastS: Math.max(1, Math.round(lastS)) });
  }

  /**
   * A live range stays live.
   * @param {number} factor
   */
  zoom(factor) {
    if (this.state.range) this.change({ range: zoomed(this.range, factor) });
    else this.follow(Math.min(now() / 2, factor * this.state.lastS));
  }

  /**
   * Show a time span with some context.
   * @param {number} since
   * @param {number | null} until
   */
  goTo(since, until) {
    const margin = Math.max(900, (until ?? since) - since);
    this.change({ range: bounded([since - margin, (until ?? since) + margin]) });
  }

  /** @param {Entry[]} entries */
  add(entries) {
    const ids = this.state.pens.map(idOf);
    const added = entries.filter((entry) => !ids.includes(idOf(entry)));
    for (const entry of added) this.entries.set(idOf(entry), entry);
    const pens = added.map((entry) => ({ ...bare(entry), lane: 0, isHidden: false }));
    this.change({ pens: [...this.state.pens, ...pens].slice(0, SIGNALS_MAX) });
  }

  /** @param {string} id */
  remove(id) {
    this.change({ pens: this.state.pens.filter((pen) => idOf(pen) !== id) });
  }

  /** @param {string} id */
  toggle(id) {
    this.change({ pens: this.state.pens.map((pen) => ({ ...pen, isHidden: pen.isHidden !== (idOf(pen) === id) })) });
  }

  /**
   * @param {string} id
   * @param {number} target
   */
  moveTo(id, target) {
    const lanes = this.traces().map((trace) => (trace.id === id ? target : trace.lane));
    const order = [...new Set(lanes)].sort((a, b) => a - b);
    this.change({ pens: this.state.pens.map((pen, index) => ({ ...pen, lane: order.indexOf(lanes[index]) + 1 })) });
  }

  /** @returns {PenTrace[]} */
  traces() {
    const { pens, isCombined, overlay } = this.state;
    const labels = namesOf(pens);
    const traces = pens.map((pen, colour) => {
      const id = idOf(pen);
      const { unit = "", limits: rules = [], type, unshared } = this.entries.get(id) ?? {};
      const series = this.series.get(id);
      const limits = [
        ...rules.map(({ rule, value }) => ({ label: rule, value, isCurrent: true })),
        ...(this.deviceLimits.get(id) ?? []),
      ];
      const look = {
        label: labels[colour],
        colour,
        unit,
        limits,
        ...(unshared && { error: UNSHARED }),
      };
      return { ...NO_COURSE, type, ...series, ...pen, id, ...look, earlier: overlay ? series?.earlier : undefined };
    });
    const lanes = lanesOf(traces);
    return traces.map((trace, index) => ({ ...trace, lane: isCombined ? 1 : lanes[index] }));
  }

  reload() {
    this.loaded.at = -Infinity;
    this.refresh();
  }

  async load() {
    const { request, state } = this;
    const followsPresent = !state.range || state.range[1] > now();
    const lengthMs = 1000 * (this.range[1] - this.range[0]);
    const reloadMs = Math.min(RELOAD_MS_MAX, followsPresent ? lengthMs / STEPS : Infinity);
    if (!state.pens.length || (this.isCurrent && performance.now() - this.loaded.at < reloadMs)) return;
    const isWanted = () => request === this.request;
    const at = performance.now();
    const isKnown = state.pens.every((pen) => this.entries.has(idOf(pen))); // otherwise the lanes would jump
    const [history] = await Promise.all([
      loadCompared(this.view, JSON.parse(request)[0], state.overlay, isWanted),
      isKnown || this.loadEntries(),
    ]);
    if (!isWanted() || this.view.over) return;
    this.series = new Map(history.series.map((series, index) => [idOf(state.pens[index]), series]));
    this.loaded = { request, range: history.range, at, warning: history.warning };
    this.view.draw();
    [this.marks, this.deviceLimits] = await Promise.all([
      loadMarks(this.view, state.pens, history.range, history.series),
      this.loadDeviceLimits(history.range),
      performance.now() - this.entriesAt > ENTRIES_MS && this.loadEntries(),
    ]);
    this.view.soon(0);
  }

  /** A chart is useful without units, so a failure only causes another attempt. */
  async loadEntries() {
    const { pens } = this.state;
    const response = await loadSignals({ signals: JSON.stringify(pens.map(bare)) }).catch(() => null);
    for (const [index, entry] of (response?.signals ?? []).entries()) this.entries.set(idOf(pens[index]), entry);
    if (response && !response.pending) this.entriesAt = performance.now();
  }

  /** @param {Range} range */
  async loadDeviceLimits(range) {
    const { pens } = this.state;
    /** @type {Workbench["deviceLimits"]} */
    const limits = new Map();
    for (const pen of pens) {
      const { topic, field, node } = pen;
      const alike = pens.filter((other) => idOf({ ...other, key: pen.key }) === idOf(pen));
      const limitsOf = await loadDeviceLimits(
        this.view,
        { topic, field, node, keys: alike.map(({ key }) => key) },
        range,
      );
      limits.set(idOf(pen), limitsOf(pen.key));
    }
    return limits;
  }
}
