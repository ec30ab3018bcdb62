// Paints one lane of a chart on a canvas: its axes, gaps, limits, and lines or band.

import {
  axisOf,
  bandText,
  earlierLine,
  extremesOf,
  isHeld,
  numberText,
  outline,
  REASONS,
  valueScale,
} from "./traces.js";

export const COLOURS = 16; // in console.css; further traces repeat them with dashes
const DASHES = [[], [8, 4], [2, 3], [8, 3, 2, 3]];
const FONT_PX = 12;
const TICK_SPACING_EM = 2.4;
const DOT_SPACING_PX = 8; // records that are closer get no dots
const DENSE_RATIO = 10; // of a line's length to its width. Beyond it, a thin line shows more, and is much faster to draw.
const HATCH_PX = 7;
const STRIP_PX = 4; // marks an uncertain time

/**
 * @typedef {import("./traces.js").Trace} Trace
 * @typedef {import("./traces.js").Course} Course
 * @typedef {ReturnType<typeof valueScale> & { traces: Trace[], labels: string[], widthPx: number }} Axis
 * @typedef {object} Frame what the lanes of a chart share
 * @property {import("./calendar.js").Range} range
 * @property {number} left of the plotting area, in pixels
 * @property {number} width of the plotting area
 * @property {number[]} ticks the times of the grid lines
 * @property {number} textScale
 * @property {boolean} isCrowded whether the names of bands cover their states
 * @property {(name: string) => string} colour resolves a CSS variable
 * @property {Map<string, number>} states the colours of texts
 */

/** @param {Trace} trace */
export const colourName = ({ colour = 0 }) => `series-${colour % COLOURS}`;

/**
 * @param {import("./traces.js").Lane} lane
 * @param {import("./calendar.js").Range} range
 * @param {number} heightPx
 * @param {number} textScale
 * @returns {Axis[]}
 */
export function axesOf(lane, range, heightPx, textScale) {
  const fontPx = FONT_PX * textScale;
  return lane.axes.map((name) => {
    const traces = lane.traces.filter((trace) => !trace.isHidden && axisOf(trace) === name);
    const courses = traces.flatMap((trace) => [trace, earlierLine(trace, range) ?? trace]);
    const [low, high] = extremesOf(courses, range);
    const limits = traces.flatMap(({ limits = [] }) => limits.map(({ value }) => value));
    const ticksMax = Math.min(9, Math.max(4, Math.floor(heightPx / (TICK_SPACING_EM * fontPx))));
    const scale = valueScale([Math.min(low, ...limits), Math.max(high, ...limits)], ticksMax);
    const labels = scale.ticks.map((tick) => numberText(tick, 14));
    const chars = Math.max(2, ...labels.map(({ length }) => length));
    return { ...scale, traces, labels, widthPx: Math.ceil(10 + 0.62 * fontPx * chars) };
  });
}

/** @param {number[][]} line */
const verticalLength = (line) => line.slice(1).reduce((sum, [, y], index) => sum + Math.abs(y - line[index][1]), 0);

export class Painter {
  /** Whether the lane has a single trace. */
  isAlone = false;

  /**
   * Clears the canvas.
   * @param {HTMLCanvasElement} canvas
   * @param {Frame} frame
   */
  constructor(canvas, frame) {
    this.frame = frame;
    this.height = canvas.clientHeight;
    canvas.width = Math.round(canvas.clientWidth * devicePixelRatio);
    canvas.height = Math.round(this.height * devicePixelRatio);
    this.context = /** @type {CanvasRenderingContext2D} */ (canvas.getContext("2d"));
    this.context.scale(devicePixelRatio, devicePixelRatio);
    this.context.font = `${FONT_PX * frame.textScale}px system-ui, sans-serif`;
    this.context.textBaseline = "middle";
    this.context.lineJoin = "bevel";
  }

  /** @param {number} at */
  x(at) {
    const { left, width, range } = this.frame;
    return left + (width * (at - range[0])) / (range[1] - range[0]);
  }

  /**
   * @param {number} value
   * @param {Axis} axis
   */
  y(value, { low, high }) {
    return (this.height * (high / 2 - value / 2)) / (high / 2 - low / 2); // halved, so that no difference overflows
  }

  /**
   * The visible part of a time span, at least a pixel wide; null if there is none.
   * @param {number} start
   * @param {number} end
   */
  box(start, end) {
    const [from, to] = this.frame.range;
    if (end < from || start > to) return null;
    const left = this.x(Math.max(from, start));
    return { left, width: Math.max(1, this.x(Math.min(to, end)) - left) };
  }

  /**
   * @param {Path2D} path
   * @param {string} colour
   * @param {{ width?: number, dash?: number[], alpha?: number }} [style]
   */
  stroke(path, colour, { width = 1, dash = [], alpha = 1 } = {}) {
    Object.assign(this.context, { strokeStyle: this.frame.colour(colour), lineWidth: width, globalAlpha: alpha });
    this.context.setLineDash(dash);
    this.context.stroke(path);
  }

  /**
   * @param {string} colour
   * @param {number} [alpha]
   */
  filling(colour, alpha = 1) {
    return Object.assign(this.context, { fillStyle: this.frame.colour(colour), globalAlpha: alpha });
  }

  /**
   * Write a text in the middle of a box, if it fits.
   * @param {string} text
   * @param {{ left: number, width: number }} box
   * @param {number} y
   * @param {string} colour
   */
  caption(text, { left, width }, y, colour) {
    if (width < 16 || this.context.measureText(text).width + 8 > width) return;
    this.context.textAlign = "center";
    this.filling(colour).fillText(text, left + width / 2, y);
  }

  clip() {
    this.context.beginPath();
    this.context.rect(this.frame.left, 0, this.frame.width, this.height);
    this.context.clip();
  }

  /** @param {Axis[]} axes the first is on the left, and has the grid */
  numbers(axes) {
    const { left, width, ticks } = this.frame;
    const rows = axes[0].ticks.map((tick) => `M${left} ${Math.round(this.y(tick, axes[0])) + 0.5}h${width}`);
    const columns = ticks.map((at) => `M${Math.round(this.x(at)) + 0.5} 0v${this.height}`);
    this.stroke(new Path2D([...rows, ...columns].join("")), "line", { alpha: 0.6 });
    this.stroke(new Path2D(`M${left} ${this.height - 0.5}h${width}`), "line");
    let right = left + width + 6;
    for (const [index, axis] of axes.entries()) {
      const colour = axes.length > 1 && axis.traces.length === 1 ? colourName(axis.traces[0]) : "soft";
      this.context.textAlign = index ? "left" : "right";
      this.labels(axis, index ? right : left - 6, colour);
      if (index) right += axis.widthPx;
    }
    this.clip();
    this.gaps(axes.flatMap(({ traces }) => traces));
    for (const axis of axes) this.limits(axis);
    const placed = axes.flatMap((axis) => axis.traces.map((trace) => ({ trace, axis })));
    this.isAlone = placed.length === 1;
    for (const { trace, axis } of placed) {
      const earlier = earlierLine(trace, this.frame.range);
      if (earlier) this.line(trace, axis, earlier);
    }
    for (const { trace, axis } of placed.toReversed()) this.line(trace, axis, trace);
  }

  /**
   * @param {Axis} axis
   * @param {number} x
   * @param {string} colour
   */
  labels(axis, x, colour) {
    const edge = (FONT_PX * this.frame.textScale) / 2;
    for (const [index, tick] of axis.ticks.entries()) {
      const y = Math.min(this.height - edge, Math.max(edge, this.y(tick, axis)));
      this.filling(colour).fillText(axis.labels[index], x, y);
    }
  }

  /** @param {Axis} axis */
  limits(axis) {
    const values = new Set(axis.traces.flatMap(({ limits = [] }) => limits.map(({ value }) => value)));
    const lines = [...values].map((value) => `M${this.frame.left} ${this.y(value, axis)}h${this.frame.width}`);
    this.stroke(new Path2D(lines.join("")), "bad", { width: 1.25 * this.frame.textScale, dash: [6, 4] });
  }

  /**
   * @param {Trace} trace
   * @param {Axis} axis
   * @param {Course} course the trace itself, or its earlier period
   */
  line(trace, axis, course) {
    const isEarlier = course !== trace;
    const { range, width, textScale } = this.frame;
    const lines = outline(course, range).map((line) => line.map(([at, value]) => [this.x(at), this.y(value, axis)]));
    const corners = lines.reduce((sum, { length }) => sum + length, 0);
    const hasDots = course.draw === "dots" || (!isHeld(course) && corners * DOT_SPACING_PX < width);
    const path = new Path2D();
    for (const line of lines) {
      path.moveTo(line[0][0], line[0][1]);
      for (const [x, y] of line) path.lineTo(x, y);
    }
    const dots = new Path2D();
    const dotted = lines.filter((line) => hasDots || line[line.length - 1][0] - line[0][0] < 2);
    for (const [x, y] of dotted.flat()) dots.roundRect(x - 2, y - 2, 4, 4, 2);
    const alpha = isEarlier ? 0.4 : 1;
    const dash = DASHES[Math.floor((trace.colour ?? 0) / COLOURS) % DASHES.length];
    const thickness = (isEarlier ? 1.25 : 1.75) * textScale;
    const isDense = lines.reduce((sum, line) => sum + verticalLength(line), 0) > DENSE_RATIO * width;
    const style = { width: isDense ? 1 : thickness, dash, alpha };
    if (this.isAlone && !isEarlier && isHeld(course)) this.tint(lines, colourName(trace));
    if (course.draw !== "dots") this.stroke(path, colourName(trace), style);
    this.filling(colourName(trace), alpha).fill(dots);
  }

  /**
   * Fill the area under some lines with a colour that fades downwards.
   * @param {number[][][]} lines in pixels
   * @param {string} colour
   */
  tint(lines, colour) {
    const area = new Path2D();
    for (const line of lines) {
      area.moveTo(line[0][0], this.height);
      for (const [x, y] of line) area.lineTo(x, y);
      area.lineTo(line[line.length - 1][0], this.height);
    }
    const fillStyle = this.context.createLinearGradient(0, 0, 0, this.height);
    fillStyle.addColorStop(0, this.frame.colour(colour));
    fillStyle.addColorStop(1, this.frame.colour("panel"));
    Object.assign(this.context, { fillStyle, globalAlpha: 0.16 }).fill(area);
  }

  /**
   * The more of a lane's traces lack a value, the darker is the shading.
   * @param {Trace[]} traces
   */
  gaps(traces) {
    this.uncertainTimes(traces);
    const isShared = traces.length > 1;
    const affected = traces.filter(({ gaps }) => gaps.some(([, , reason]) => reason !== "none"));
    for (const [index, trace] of affected.entries()) {
      const middle = (this.height * (1 + (index % 4))) / 5;
      for (const [start, end, reason] of trace.gaps) {
        const box = reason !== "none" && this.box(start, end);
        if (!box) continue;
        this.hatch(box, reason === "invalid" ? "warn" : "soft", 1 / traces.length);
        const cause = REASONS[reason] ?? reason;
        if (isShared) this.caption(`${trace.label}: ${cause}`, box, middle, colourName(trace));
        else this.caption(cause, box, this.height / 2, "text");
      }
    }
  }

  /** @param {Trace[]} traces */
  uncertainTimes(traces) {
    for (const [start, end] of traces.flatMap(({ uncertain = [] }) => uncertain)) {
      const box = this.box(start, end);
      if (box) this.filling("warn", 0.8).fillRect(box.left, 0, Math.max(box.width, STRIP_PX), STRIP_PX);
    }
  }

  /**
   * @param {{ left: number, width: number }} box
   * @param {string} colour
   * @param {number} strength
   */
  hatch({ left, width }, colour, strength) {
    this.filling(colour, (width < HATCH_PX ? 0.25 : 0.08) * strength).fillRect(left, 0, width, this.height);
    if (width < HATCH_PX) return;
    const path = new Path2D();
    for (let x = left - (left % HATCH_PX) - this.height; x < left + width; x += HATCH_PX) {
      const [start, end] = [Math.max(left, x), Math.min(left + width, x + this.height)];
      if (start >= end) continue;
      path.moveTo(start, this.height - (start - x));
      path.lineTo(end, this.height - (end - x));
    }
    this.stroke(path, colour, { alpha: 0.3 * strength });
  }

  /** @param {Trace} trace */
  band(trace) {
    if (trace.isHidden) return;
    this.clip();
    const height = trace.earlier ? Math.round(0.72 * this.height) : this.height;
    this.gaps([trace]);
    this.states(trace, trace, 0, height);
    if (trace.earlier) this.states(trace, trace.earlier, height + 2, this.height - height - 2);
  }

  /**
   * @param {Trace} trace
   * @param {import("./traces.js").Value} state
   */
  stateColour(trace, state) {
    if (typeof state !== "string") return state ? colourName(trace) : "line";
    return `series-${this.frame.states.get(state)}`;
  }

  /**
   * Where states alternate too fast to be drawn, only the share of the longest one is filled.
   * @param {Trace} trace
   * @param {Course} course
   * @param {number} top
   * @param {number} height
   */
  states(trace, course, top, height) {
    for (const band of course.bands) {
      const [start, end, state, share] = band;
      const box = this.box(start, end);
      if (!box) continue;
      const filled = share < 1 ? Math.min(height - 3, share * height) : height;
      const rest = typeof state === "string" ? "soft" : this.stateColour(trace, !state);
      this.filling(this.stateColour(trace, state), 0.42).fillRect(box.left, top + height - filled, box.width, filled);
      if (share < 1) this.filling(rest, 0.42).fillRect(box.left, top, box.width, height - filled);
      const text = bandText(band, trace.words);
      if (course === trace && !this.frame.isCrowded) this.caption(text, box, top + height / 2 + 1, "text");
    }
  }
}
