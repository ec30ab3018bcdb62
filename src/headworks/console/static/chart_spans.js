// Shaded time spans on a chart, such as alarms. They are elements above the canvas, so that each can be a link.

import { h } from "./parts.js";
import { patch } from "./patch.js";

const SPANS_MAX = 200;

/**
 * Times are Unix seconds, and a span without `to` is still open.
 * @typedef {{ from: number, to?: number | null, label: string, severity?: string, href?: string }} Span
 * @typedef {{ left: number, top: number, width: number, height: number }} Box
 */

/**
 * @param {Span} span
 * @param {number} start
 * @param {number} end
 */
function band({ from, to, label, severity = "info", href }, start, end) {
  const percent = (/** @type {number} */ seconds) => `${(100 * seconds) / (end - start)}%`;
  const left = Math.max(from, start);
  const right = Math.min(to ?? end, end);
  const style = { left: percent(left - start), width: percent(right - left) };
  const flag = href ? h("a", { href, title: label, "aria-label": label }) : h("span", { title: label });
  return h("div", { class: `span ${severity}`, style }, flag);
}

/**
 * Place `layer` on the plotting area of a uPlot, and fill it with the newest visible spans.
 * @param {HTMLElement} layer
 * @param {{ bbox: Box, scales: { x: { min: number, max: number } } }} plot
 * @param {Span[]} spans
 */
export function drawSpans(layer, plot, spans) {
  for (const [side, pixels] of Object.entries(plot.bbox)) {
    layer.style.setProperty(side, `${pixels / devicePixelRatio}px`);
  }
  const { min: start, max: end } = plot.scales.x;
  const visible = spans.filter(({ from, to }) => from <= end && (to ?? end) >= start);
  const newest = visible.sort((a, b) => a.from - b.from).slice(-SPANS_MAX);
  const bands = newest.map((span) => band(span, start, end));
  patch(layer, bands);
}
