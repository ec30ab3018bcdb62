// The chart of signals, on every page that has one: stacked lanes on one time axis, with limits, alarms, notes and a cursor.
//
//     const chart = view.keep("chart", () => new SignalChart(view, { onrange }));
//     chart.show({ traces, range, marks });   // returns its element
//
// Its height is the CSS variable `--chart-height`. `traces.js` describes the data, and `loading.js` loads it.

import { h } from "../parts.js";
import { keep, patch } from "../patch.js";
import { aheadOf } from "../zone.js";
import { timeText, timeTicks } from "./calendar.js";
import { Gestures } from "./gestures.js";
import { alarmSpans, NO_MARKS, noteFlags, placeOf } from "./marks.js";
import { axesOf, COLOURS, colourName, Painter } from "./painter.js";
import { stateColours } from "./state_colours.js";
import { arrange, axisOf, earlierLine, extremesOf, numberText, PRESUMED, presumptionText, readAt } from "./traces.js";

const TICK_SPACING_PX = 84;
const LABEL_GAP_PX = 6;
const NARROW_PX = 600; // a narrower chart has two axes per lane
const READOUT_PX = 340; // with this much room, it leaves the time before the cursor visible
const READOUT_ROWS_MAX = 22; // per column
const MARGIN_PX = 8;
const BANDS_MAX = 6; // with more, their names move into them
const LISTED_LIMITS = 3; // of one rule in a legend
const LISTED_STATES = 6; // with more, only the cursor names them

/**
 * @typedef {import("./calendar.js").Range} Range
 * @typedef {import("./traces.js").Trace} Trace
 * @typedef {import("./traces.js").Lane} Lane
 * @typedef {object} Content
 * @property {Trace[]} traces
 * @property {Range} range
 * @property {import("./marks.js").Marks} [marks]
 * @property {string} [overlay] the period before this one that the traces also have
 * @property {number} [textScale]
 * @typedef {{ onrange?: (range: Range) => void, ontoggle?: (trace: Trace) => void }} Handlers
 */

/** @param {Trace} trace */
export function swatch(trace) {
  const style = { color: `var(--${trace.type === "text" ? "soft" : colourName(trace)})` };
  const kind = trace.draw === "bands" ? " band" : "";
  return h("i", { class: `swatch${(trace.colour ?? 0) < COLOURS ? kind : " dotted"}`, style });
}

/** @param {Trace[]} traces */
function limitKeys(traces) {
  const limits = traces.flatMap(({ limits = [], isHidden }) => (isHidden ? [] : limits));
  return [...new Set(limits.map(({ label }) => label))].map((label) => {
    const own = limits.filter((limit) => limit.label === label);
    const values = new Set(own.map(({ value }) => value));
    const texts = [...values].sort((a, b) => a - b).map((value) => numberText(value));
    const text = texts.length > LISTED_LIMITS ? `${texts[0]} to ${texts.at(-1)}` : texts.join(", ");
    const age = own.some(({ isCurrent }) => isCurrent) ? " (current limit)" : "";
    return h("span", {}, h("i", { class: "swatch limit" }), `${label}: ${text}${age}`);
  });
}

/**
 * A narrow band has no room for the name of its state.
 * @param {Trace} trace
 * @param {Map<string, number>} colours
 */
function stateKeys({ bands, isHidden }, colours) {
  const states = [...new Set(bands.map(([, , state]) => state))].filter((state) => typeof state === "string");
  if (isHidden || states.length > LISTED_STATES) return [];
  return states.sort().map((state) => {
    const style = { color: `var(--series-${colours.get(state)})` };
    return h("span", { class: "state-key" }, h("i", { class: "swatch band", style }), state);
  });
}

/**
 * @param {Lane} lane
 * @param {Range} range
 */
function description({ traces, isBand }, range) {
  if (isBand) return `States of ${traces[0].label}`;
  const [low, high] = extremesOf(traces, range);
  return `${traces.length} series${low <= high ? ` from ${numberText(low)} to ${numberText(high)}` : " without values"}`;
}

export class SignalChart {
  /** @type {Content} */
  content = { traces: [], range: [0, 1] };
  /** @type {Range | null} the range during a gesture */
  preview = null;
  /** @type {number | null} */
  hovered = null;
  /** @type {number | null} the time that was clicked, tapped or reached with the keyboard */
  pinned = null;
  area = { left: 0, width: 1 };
  /** @type {{ canvas: HTMLCanvasElement, spans: HTMLElement }[]} */
  plots = [];
  /** @type {Map<string, number>} the colours of texts */
  states = new Map();
  lanes = h("div", { class: "lanes" });
  axis = h("div", { class: "time-axis", "aria-hidden": "true" });
  notes = h("div", { class: "over" });
  selection = h("div", { class: "selection", hidden: true });
  cursor = h("div", { class: "over cursors" });
  /** Holds the readout on a phone, where it would cover a lane. */
  dock = h("div", { class: "readout-dock" });
  /** @type {HTMLElement} */
  node = keep(h("figure", { class: "signal-chart", "aria-label": "Time series", tabindex: 0 }));

  /**
   * @param {import("../view.js").View} view
   * @param {Handlers} [handlers] without `onrange`, the range is fixed, as a wall display must keep following the present
   */
  constructor(view, handlers = {}) {
    this.handlers = handlers;
    this.node.append(this.lanes, this.axis, this.notes, h("div", { class: "over" }, this.selection), this.cursor);
    this.node.append(this.dock);
    this.listen();
    const resize = new ResizeObserver(() => this.draw());
    const theme = new MutationObserver(() => this.draw());
    resize.observe(this.lanes);
    theme.observe(document.documentElement, { attributeFilter: ["data-theme"] });
    view.leave(() => resize.disconnect());
    view.leave(() => theme.disconnect());
  }

  get range() {
    return this.preview ?? this.content.range;
  }

  listen() {
    /** @param {Partial<SignalChart>} change */
    const point = (change) => Object.assign(this, change).drawCursor();
    new Gestures(this.node, {
      range: () => this.range,
      area: () => ({ ...this.area, left: this.node.getBoundingClientRect().left + this.area.left }),
      hover: (hovered) => point({ hovered }),
      pin: (pinned) => point({ pinned }),
      pinned: () => this.pinned,
      select: (range) => {
        this.selection.hidden = !range;
        if (range) Object.assign(this.selection.style, placeOf(...range, this.range));
      },
      preview: (preview) => preview !== this.preview && Object.assign(this, { preview }).draw(),
      choose: this.handlers.onrange,
    });
  }

  /** @param {Content} content */
  show(content) {
    this.content = { ...content, traces: content.traces.map((trace, colour) => ({ colour, ...trace })) };
    this.states = stateColours(content.traces);
    if (this.pinned !== null && !placeOf(this.pinned, this.pinned, content.range)) this.pinned = null;
    this.draw();
    return this.node;
  }

  /**
   * @param {Lane} lane
   * @param {boolean} isFirst
   */
  legend({ traces, axes, isBand }, isFirst) {
    const { ontoggle } = this.handlers;
    const hasOneUnit = traces.every(({ unit }) => unit === traces[0].unit);
    const entries = traces.map((trace) => {
      const unit = !hasOneUnit && trace.unit && ` (${trace.unit})`;
      const side = axes.indexOf(axisOf(trace)) > 0 && " (right axis)";
      const parts = [swatch(trace), h("span", {}, trace.label, unit, side)];
      if (!ontoggle) return h("span", { class: "name" }, parts);
      const toggle = { type: "button", "aria-label": `Show ${trace.label}`, "aria-pressed": !trace.isHidden };
      return h("button", { class: "name", ...toggle, onclick: () => ontoggle(trace) }, parts);
    });
    const { overlay } = this.content;
    const earlier = isFirst && overlay && h("span", {}, h("i", { class: "swatch earlier" }), `previous ${overlay}`);
    const unit = hasOneUnit && traces[0].unit && h("b", {}, traces[0].unit);
    const caveat = presumptionText(traces);
    const presumption = caveat && h("em", { title: PRESUMED }, caveat);
    const isUncertain = traces.some(({ isHidden, uncertain }) => !isHidden && uncertain?.length);
    const doubt = isUncertain && h("span", { class: "warn" }, "▔ uncertain values");
    const counters = traces.filter((trace) => !trace.isHidden && earlierLine(trace, this.range) !== trace.earlier);
    const names = counters.length < traces.length ? ` of ${counters.map(({ label }) => label).join(", ")}` : "";
    const alignment = counters.length > 0 && h("em", {}, `previous ${overlay}${names} moved to the same start`);
    const keys = [...(isBand ? stateKeys(traces[0], this.states) : []), ...limitKeys(traces)];
    return h("div", { class: "legend" }, unit, entries, keys, earlier, alignment, presumption, doubt);
  }

  /**
   * @param {Lane} lane
   * @param {number} index
   */
  laneElement(lane, index) {
    this.plots[index] ??= keep({ canvas: h("canvas", { role: "img" }), spans: h("div", { class: "over" }) });
    const { canvas, spans } = this.plots[index];
    canvas.setAttribute("aria-label", description(lane, this.range));
    const attributes = { class: lane.isBand ? "lane band" : "lane", "data-key": `lane ${index}` };
    return h("div", attributes, this.legend(lane, index === 0), h("div", { class: "plot" }, canvas, spans));
  }

  draw() {
    const { range, content } = this;
    const { marks = NO_MARKS } = content;
    const lanes = arrange(content.traces, this.node.clientWidth < NARROW_PX ? 2 : undefined);
    const flags = noteFlags(marks.notes, range);
    const isCrowded = lanes.filter(({ isBand }) => isBand).length > BANDS_MAX;
    const hasOnlyBands = lanes.every(({ isBand }) => isBand);
    const classes = { crowded: isCrowded, noted: flags.length > 0, "only-bands": hasOnlyBands };
    for (const [name, isSet] of Object.entries(classes)) this.node.classList.toggle(name, isSet);
    patch(
      this.lanes,
      lanes.map((lane, index) => this.laneElement(lane, index)),
    );
    patch(this.notes, flags);
    for (const [index, spans] of alarmSpans(marks.episodes, lanes, range).entries()) {
      patch(this.plots[index].spans, spans);
    }
    if (this.node.clientWidth > 0) this.paint(lanes, isCrowded);
    this.drawCursor();
  }

  /**
   * @param {Lane[]} lanes
   * @param {boolean} isCrowded
   */
  paint(lanes, isCrowded) {
    const { range, states } = this;
    const { textScale = 1 } = this.content;
    const axes = lanes.map((lane, index) => axesOf(lane, range, this.plots[index].canvas.clientHeight, textScale));
    const left = Math.max(MARGIN_PX, ...axes.map(([first]) => first?.widthPx ?? 0));
    const right = Math.max(MARGIN_PX, ...axes.map(([, ...more]) => more.reduce((sum, axis) => sum + axis.widthPx, 0)));
    this.area = { left, width: Math.max(1, this.node.clientWidth - left - right) };
    this.node.style.setProperty("--left", `${left}px`);
    this.node.style.setProperty("--right", `${right}px`);
    const ticks = timeTicks(range, this.area.width / (TICK_SPACING_PX * textScale) + 1, aheadOf);
    const times = ticks.map(({ at }) => at);
    const frame = { ...this.area, range, ticks: times, textScale, isCrowded, states, colour: this.palette() };
    for (const [index, lane] of lanes.entries()) {
      const painter = new Painter(this.plots[index].canvas, frame);
      if (lane.isBand) painter.band(lane.traces[0]);
      else painter.numbers(axes[index]);
    }
    patch(this.axis, this.timeLabels(ticks, range));
  }

  /**
   * A label at an edge moves inwards. One that would touch its predecessor is left out, and the next one gets its date.
   * @param {ReturnType<typeof timeTicks>} ticks
   * @param {number[]} range
   */
  timeLabels(ticks, [from, to]) {
    const fontPx = Number.parseFloat(getComputedStyle(this.axis).fontSize);
    const labels = [];
    let freePx = 0;
    let date = "";
    for (const { at, label, date: newDate } of ticks) {
      date = newDate || date;
      const halfPx = 0.33 * fontPx * Math.max(label.length, date.length);
      const tickPx = this.area.left + (this.area.width * (at - from)) / (to - from);
      const centrePx = Math.max(halfPx, Math.min(tickPx, this.node.clientWidth - halfPx));
      if (centrePx - halfPx < freePx) continue;
      freePx = centrePx + halfPx + LABEL_GAP_PX;
      labels.push(h("span", { style: { "--centre": `${centrePx}px` } }, label, h("b", {}, date)));
      date = "";
    }
    return labels;
  }

  /** Resolves CSS variables for the current theme, which a canvas cannot do. */
  palette() {
    /** @type {Map<string, string>} */
    const colours = new Map();
    return (/** @type {string} */ name) => {
      if (!colours.has(name)) {
        this.selection.style.color = `var(--${name})`;
        colours.set(name, getComputedStyle(this.selection).color);
      }
      return colours.get(name) ?? "";
    };
  }

  /**
   * @param {Trace} trace
   * @param {number} at
   */
  readoutRow(trace, at) {
    /** @param {import("./traces.js").Course} course */
    const text = (course) => {
      const { text, isValue } = readAt(course, at, trace.words);
      return isValue && trace.unit ? `${text} ${trace.unit}` : text;
    };
    const earlier = trace.earlier && h("span", { class: "soft" }, `before: ${text(trace.earlier)}`);
    return h("li", {}, swatch(trace), h("span", {}, trace.label), h("b", {}, text(trace)), earlier);
  }

  drawCursor() {
    const { range } = this;
    const line = (/** @type {number | null} */ at, /** @type {string} */ kind) =>
      at !== null && placeOf(at, at, range) && h("i", { class: kind, style: placeOf(at, at, range) });
    const at = this.hovered ?? this.pinned;
    if (at === null || !placeOf(at, at, range)) {
      patch(this.dock, []);
      return patch(this.cursor, []);
    }
    const fraction = (at - range[0]) / (range[1] - range[0]);
    const side = fraction < 0.5 || (1 - fraction) * this.area.width > READOUT_PX ? "right" : "left";
    const rows = this.content.traces.filter(({ isHidden }) => !isHidden).map((trace) => this.readoutRow(trace, at));
    const readout = h(
      "div",
      { class: `readout ${side}`, role: "status", style: { "--at": String(fraction) } },
      h("p", {}, timeText(at, (range[1] - range[0]) / 100, aheadOf)),
      h(
        "ul",
        { style: { "--rows": String(Math.ceil(rows.length / Math.ceil(rows.length / READOUT_ROWS_MAX))) } },
        rows,
      ),
    );
    const isDocked = innerWidth < NARROW_PX;
    patch(this.dock, isDocked ? [readout] : []);
    patch(this.cursor, [line(this.pinned, "pin"), line(this.hovered, "hover"), !isDocked && readout].filter(Boolean));
  }
}
