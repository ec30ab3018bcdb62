// The dialog that exports the visible signals, as a file or as a URL for spreadsheets.

import { known } from "../connection.js";
import { Dialog } from "../dialog.js";
import { copyButton, h, many } from "../parts.js";
import { saveResponse } from "../reports/loading.js";
import { typed } from "../times.js";
import { aheadOf } from "../zone.js";
import { rangeText } from "./calendar.js";
import { choice, labelled } from "./fields.js";
import { bare } from "./state.js";

const ROWS_SUGGESTED_MAX = 2000;
/** @type {[string, string, number][]} */
const INTERVALS = [
  ["1s", "1 second", 1],
  ["10s", "10 seconds", 10],
  ["1m", "1 minute", 60],
  ["5m", "5 minutes", 300],
  ["15m", "15 minutes", 900],
  ["1h", "1 hour", 3600],
  ["day", "1 day", 86400],
  ["week", "1 week", 604800],
  ["month", "1 month", Infinity],
];
const METHODS = {
  mean: "Mean",
  last: "Last value",
  min: "Minimum",
  max: "Maximum",
  interpolate: "Interpolated",
};

/**
 * Such as `oven-3.celsius_and_2_more_2027-01-09_0600`.
 * @param {{ label: string }[]} signals
 * @param {import("./calendar.js").Range} range
 */
function fileName([{ label }, ...others], [start]) {
  const more = others.length > 0 ? `_and_${others.length}_more` : "";
  const name = label.replace(/[^\p{L}\p{N}.-]+/gu, "_").slice(0, 80);
  return `${name}${more}_${typed(start).replace("T", "_").replace(":", "")}`;
}

/**
 * @param {(import("./state.js").Signal & { label: string, unit?: string })[]} signals
 * @param {import("./calendar.js").Range} range
 * @param {boolean} isLive whether the URL should always cover the most recent time
 */
export function askToExport(signals, range, isLive) {
  const lengthS = range[1] - range[0];
  const suggested = INTERVALS.find(([, , seconds]) => lengthS / seconds <= ROWS_SUGGESTED_MAX)?.[0] ?? "";
  /** @type {[string, string][]} */
  const intervals = INTERVALS.map(([value, text]) => [value, text]);
  const every = choice([["", "Raw readings"], ...intervals], suggested);
  const method = choice(Object.entries(METHODS), "mean");
  const format = choice(Object.entries({ csv: "CSV", xlsx: "Excel (XLSX)" }), "csv");
  const columns = signals.map((signal) => {
    const name = `${signal.label}${signal.unit ? ` (${signal.unit})` : ""}`;
    return { ...bare(signal), name: name.slice(0, 200) };
  });
  const fixed = { from: range[0].toFixed(3), until: range[1].toFixed(3) };
  /** @param {Record<string, string>} period */
  function path(period) {
    const resampling = every.value ? { every: every.value, method: method.value } : undefined;
    const query = { signals: JSON.stringify(columns), ...period, zone: known.zone, ...resampling };
    return `export.${format.value}?${new URLSearchParams(query)}`;
  }
  const url = h("input", { readonly: true, "aria-label": "URL", onfocus: () => url.select() });
  function update() {
    method.disabled = !every.value;
    url.value = new URL(`api/v1/${path(isLive ? { from: `${Math.round(lengthS)}s` } : fixed)}`, location.href).href;
  }
  update();
  const fields = [labelled("Interval", every), labelled("Value", method), labelled("Format", format)];
  const body = [
    h(
      "p",
      {},
      `${many(signals.length, "signal")}, ${rangeText(range, aheadOf)} (${known.zone}). Means are weighted by time, and invalid time is empty.`,
    ),
    h("div", { class: "fields columns", onchange: update }, fields),
    h(
      "p",
      { class: "soft small" },
      "Excel, Power BI and Grafana read this URL, with a viewer's token as the password.",
    ),
    h(
      "div",
      { class: "copyable" },
      url,
      copyButton("Copy URL", () => url.value),
    ),
  ];
  const download = new AbortController();
  const run = () => saveResponse(path(fixed), `${fileName(signals, range)}.${format.value}`, download.signal);
  new Dialog("Export", body, { label: "Download", run }).element.addEventListener("close", () => download.abort());
}
