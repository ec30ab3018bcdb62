// A report's rows or totals as a table.

import { h } from "../parts.js";
import { formatOf, headingOf, isDoubtful, remarksOf } from "./cells.js";

/**
 * @typedef {import("./loading.js").Column} Column
 * @typedef {import("./loading.js").Row} Row
 */

export const TABLE_LEGEND = "* incomplete or guessed, – no data";

/**
 * Keeps the order of the groups within each period.
 * @param {import("./loading.js").Report} report
 */
export function newestFirst({ rows, columns }) {
  if (!columns.some(({ name, type }) => name === "time" && type === "time")) return rows;
  return rows.toSorted((a, b) => Date.parse(b.time) - Date.parse(a.time));
}

/**
 * A mark on each value replaces the coverage of each measure.
 * @param {Column[]} columns
 * @param {Row[]} rows
 */
export function shownColumns(columns, rows) {
  return columns.filter(({ name, type }) => {
    if (name === "notes") return rows.some((row) => row.notes);
    return name !== "until" && (type !== "coverage" || name === "coverage");
  });
}

/** @param {Column} column */
const isNumeric = ({ type }) => type === "number" || type === "coverage";

/**
 * @param {Column} column
 * @param {Row} row
 * @param {string} text
 */
function cell(column, row, text) {
  if (column.name === "notes") return h("td", { class: "notes", title: text }, text);
  if (column.type !== "number") return h("td", { class: isNumeric(column) && "n soft" }, text);
  const isMarked = isDoubtful(column, row);
  const flag = isMarked && row[column.name] !== null && h("span", { class: "flag" }, "*");
  return h("td", { class: isMarked ? "n incomplete" : "n", title: remarksOf(column, row) || null }, text, flag);
}

/**
 * @param {string} label
 * @param {Column[]} columns
 * @param {Row[]} rows
 */
export function reportTable(label, columns, rows) {
  const shown = shownColumns(columns, rows);
  const formats = shown.map((column) => formatOf(column, rows));
  const headings = shown.map((column) => h("th", { class: isNumeric(column) && "n" }, headingOf(column)));
  const cells = (/** @type {Row} */ row) => shown.map((column, index) => cell(column, row, formats[index](row)));
  const lines = rows.map((row) => h("tr", {}, cells(row)));
  const table = h("table", {}, h("thead", {}, h("tr", {}, headings)), h("tbody", {}, lines));
  return h("div", { class: "wide report-table", role: "group", "aria-label": label, tabindex: "0" }, table);
}
