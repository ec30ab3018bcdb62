// One measure of a report as bars: stacked if its groups add up, and otherwise side by side.

import { count, h, nothing } from "../parts.js";
import { formatOf, hasOnlyDates, headingOf, isDoubtful, NO_VALUE, numberText, remarksOf } from "./cells.js";

const GROUPS_MAX = 12;
const COLUMNS_MAX = 200; // stacks, or bars side by side
const LABELS_MAX = 8;
const STEPS_MAX = 5;
const FILLED = 0.76; // of a period's width

/**
 * @typedef {import("./loading.js").Column} Column
 * @typedef {import("./loading.js").Report} Report
 * @typedef {import("./loading.js").Row} Row
 * @typedef {{ row: Row, group: number, from: number, to: number }} Bar
 * @typedef {{ time: string, bars: Bar[] }} Period
 */

/**
 * @param {Row[]} rows
 * @param {(row: Row) => string} keyOf
 */
function grouped(rows, keyOf) {
  /** @type {Map<string, Row[]>} */
  const groups = new Map();
  for (const row of rows) {
    const members = groups.get(keyOf(row)) ?? [];
    members.push(row);
    groups.set(keyOf(row), members);
  }
  return [...groups];
}

/**
 * The largest groups and the latest periods, with a note on the rest.
 * @param {Report} report
 * @param {Column} measure
 */
function arrange({ rows, columns, per, additive, row_count }, { name }) {
  const hasTime = columns.some((column) => column.name === "time" && column.type === "time");
  const ignored = per === "shift" && hasTime ? ["notes", "shift"] : ["notes"];
  const by = columns.filter((column) => column.type === "text" && !ignored.includes(column.name));
  const groupOf = (/** @type {Row} */ row) => by.map((column) => row[column.name] || NO_VALUE).join(", ") || name;
  const sizes = grouped(rows, groupOf).map(([group, members]) => ({
    group,
    size: members.reduce((sum, row) => sum + Math.abs(row[name] ?? 0), 0),
  }));
  const largest = sizes.toSorted((a, b) => b.size - a.size).slice(0, GROUPS_MAX);
  const groups = sizes.filter((entry) => largest.includes(entry)).map(({ group }) => group);
  const all = grouped(rows, (row) => (hasTime && row.time) || "").sort(([a], [b]) => Date.parse(a) - Date.parse(b));
  const addsUp = additive.includes(name) && groups.length === sizes.length && rows.every((row) => row[name] >= 0);
  const isStacked = addsUp && all.length > 1;
  const latest = all.slice(-Math.floor(COLUMNS_MAX / (isStacked ? 1 : groups.length)));
  const periods = latest.map(([time, members]) => {
    let top = 0;
    const shown = members.filter((row) => groups.includes(groupOf(row))).slice(0, GROUPS_MAX);
    const bars = shown.map((row) => {
      const from = isStacked ? top : 0;
      top = from + (row[name] ?? 0);
      return { row, group: groups.indexOf(groupOf(row)), from, to: top };
    });
    return { time, bars };
  });
  const omissions = [
    groups.length < sizes.length && `the largest ${groups.length} of ${count(sizes.length)} groups`,
    (latest.length < all.length || rows.length < row_count) && `the latest ${latest.length} periods`,
  ].filter(Boolean);
  return { groups, periods, isStacked, note: omissions.length > 0 && `Showing ${omissions.join(" and ")}` };
}

/**
 * An axis that includes zero, with round steps.
 * @param {number[]} values
 */
function axisOf(values) {
  const least = Math.min(0, ...values);
  const most = Math.max(0, ...values) || Number(least === 0);
  const rough = (most - least) / STEPS_MAX;
  const power = 10 ** Math.floor(Math.log10(rough));
  const step = power * ([1, 2, 5].find((factor) => factor * power >= rough) ?? 10);
  const first = Math.floor(least / step);
  const steps = Math.ceil(most / step) - first;
  const decimals = Math.min(20, Math.max(0, -Math.floor(Math.log10(step))));
  const ticks = Array.from({ length: steps + 1 }, (_, index) => numberText((first + index) * step, decimals));
  return { ticks, steps, share: (/** @type {number} */ value) => (value / step - first) / steps };
}

/**
 * @param {Report} report
 * @param {Period[]} periods
 * @returns {(period: Period, index: number) => unknown}
 */
function labelsOf({ per }, periods) {
  const every = Math.ceil(periods.length / LABELS_MAX);
  const isDaily = ["day", "week", "total"].includes(per) || hasOnlyDates(periods, "time");
  return ({ time, bars }, index) => {
    if (index % every || !time) return null;
    const detail = (per === "shift" && bars[0]?.row.shift) || (isDaily ? "" : time.slice(11, 16));
    const date = { year: time.slice(0, 4), month: time.slice(0, 7) }[per] ?? time.slice(5, 10);
    const isMinor = periods.length > LABELS_MAX / 2 && (index / every) % 2;
    return h("span", { class: isMinor ? "label minor" : "label" }, `${date}\n${detail}`);
  };
}

/** @param {number} share */
const length = (share) => `${(100 * share).toFixed(3)}%`;

/** @param {number} group */
const colour = (group) => ({ "--colour": `var(--series-${group})` });

/**
 * @param {Report} report
 * @param {string} name
 */
export function reportBars(report, name) {
  const measure = report.columns.find((column) => column.name === name && column.type === "number");
  if (!measure) return nothing(`The report has no numeric column ${name}.`);
  if (!report.rows.length) return nothing("No readings in this range.");
  const { groups, periods, isStacked, note } = arrange(report, measure);
  const bars = periods.flatMap((period) => period.bars);
  const { ticks, steps, share } = axisOf(bars.map(({ to }) => to));
  const format = formatOf(measure, report.rows);
  const width = FILLED / (isStacked ? 1 : groups.length);
  const label = labelsOf(report, periods);

  /** @param {Bar} bar */
  const describe = ({ row, group }) => {
    const value = row[name] === null ? "no data" : `${format(row)}\u00a0${measure.unit}`.trim();
    const remarks = remarksOf(measure, row);
    return `${groups[group]}: ${value}${remarks && ` (${remarks})`}`;
  };
  /** @param {Bar} bar */
  const draw = ({ row, group, from, to }) => {
    const place = { left: length((1 - FILLED) / 2 + (isStacked ? 0 : group * width)), width: length(width) };
    if (row[name] === null)
      return h("span", { class: "absent", style: { ...place, "--zero": length(share(from)) } }, "×");
    const extent = { bottom: length(share(Math.min(from, to))), height: length(Math.abs(share(to) - share(from))) };
    return h("i", {
      class: isDoubtful(measure, row) && "incomplete",
      style: { ...place, ...extent, ...colour(group) },
    });
  };
  // A tap focuses a period, which shows its title.
  const columns = periods.map((period, index) => {
    const title = [period.time.slice(0, 16).replace("T", " "), ...period.bars.map(describe)].join("\n");
    return h(
      "div",
      { class: index < periods.length / 2 ? "period" : "period late", title, tabindex: "-1" },
      period.bars.map(draw),
      label(period, index),
    );
  });
  const scale = ticks.map((tick) => h("span", {}, tick));
  const plot = h(
    "div",
    { class: "plot", role: "img", "aria-label": `Bars of ${headingOf(measure)} per ${report.per}` },
    h("div", { class: "ticks num" }, scale),
    h("div", { class: "periods", style: { "--steps": steps } }, columns),
  );
  const legend = h(
    "figcaption",
    { class: "legend" },
    h("b", {}, headingOf(measure)),
    groups.map((group, index) => h("span", {}, h("i", { class: "key", style: colour(index) }), group)),
    bars.some(({ row }) => isDoubtful(measure, row)) &&
      h("span", {}, h("i", { class: "key incomplete" }), "incomplete or guessed"),
    bars.some(({ row }) => row[name] === null) && h("span", {}, "× no data"),
    note && h("span", { class: "warn" }, note),
  );
  return h("figure", { class: "bars" }, plot, legend);
}
