// The text of a report's cells. Times are cut from the server's text, so they stay in the report's zone.

/**
 * @typedef {import("./loading.js").Column} Column
 * @typedef {import("./loading.js").Row} Row
 */

export const NO_VALUE = "–";

/** @param {Column} column */
export const headingOf = ({ name, title = name, unit }) => (unit ? `${title} (${unit})` : title);

/**
 * @param {Column} column
 * @param {Row} row
 */
const isIncomplete = ({ coverage }, row) => Boolean(coverage) && (row[coverage] ?? 1) < 1;

/**
 * Whether a value is incomplete or a guess.
 * @param {Column} column
 * @param {Row} row
 */
export const isDoubtful = (column, row) => isIncomplete(column, row) || Boolean(row.$guessed?.includes(column.name));

/**
 * Rounds down, so that an incomplete value never has 100 %.
 * @param {number} share
 */
export function percent(share) {
  const tenths = Math.min(Math.floor(share * 1000 + 1e-6), share < 1 ? 999 : Infinity);
  return share > 0 && tenths === 0 ? "<0.1 %" : `${tenths / 10} %`;
}

/**
 * @param {number} value
 * @param {number} decimals
 */
export const numberText = (value, decimals) =>
  value.toFixed(decimals).replace(/\d+/, (whole) => whole.replace(/\B(?=(\d{3})+$)/g, ","));

/**
 * @param {Row[]} rows
 * @param {string} name
 */
export const hasOnlyDates = (rows, name) => rows.every((row) => !row[name] || row[name].slice(11, 16) === "00:00");

/**
 * @param {Column} column
 * @param {Row[]} rows
 * @returns {(row: Row) => string}
 */
export function formatOf({ name, type, decimals }, rows) {
  const timeLength = type === "time" && hasOnlyDates(rows, name) ? 10 : 16;
  return (row) => {
    const value = row[name];
    if (value === null || value === "") return name === "notes" ? "" : NO_VALUE;
    if (type === "time") return value.slice(0, timeLength).replace("T", " ");
    if (type === "coverage") return percent(value);
    return type === "number" ? numberText(value, decimals ?? 0) : value;
  };
}

/**
 * How far a value can be trusted; empty if there is no doubt.
 * @param {Column} column
 * @param {Row} row
 */
export function remarksOf(column, row) {
  const coverage = isIncomplete(column, row) && `coverage ${percent(row[column.coverage])}`;
  return [coverage, row.notes].filter(Boolean).join("; ");
}
