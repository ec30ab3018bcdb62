// Formats the values of a panel for a glance.

const BOOLEANS = ["off", "on"];
const PLAIN_MIN = 1e-4;
const PLAIN_MAX = 1e15;

/**
 * At least three significant digits, and one decimal below 1,000.
 * @param {number} value
 */
function usefulDecimals(value) {
  const size = Math.abs(value);
  if (size >= 1000) return 0;
  return Math.max(1, 2 - Math.floor(Math.log10(size || 1)));
}

/** @param {number} value */
const isPlain = (value) => value === 0 || (Math.abs(value) >= PLAIN_MIN && Math.abs(value) < PLAIN_MAX);

/**
 * Numbers are padded with zeros to match their neighbours, but get no decimal that none of them has.
 * @param {(number | boolean | string | null)[]} values
 * @param {{ decimals?: number | null, words?: string[] }} options
 */
export function valueTexts(values, { decimals = null, words = [] }) {
  const numbers = values.filter((value) => typeof value === "number").filter(isPlain);
  const rounded = numbers.map((value) => String(Number(value.toFixed(usefulDecimals(value)))));
  const decimalsInUse = Math.max(0, ...rounded.map((text) => text.split(".")[1]?.length ?? 0));
  const numberText = (/** @type {number} */ value) => {
    if (decimals === null && !isPlain(value)) return value.toExponential(2);
    const text = value.toFixed(decimals ?? Math.min(decimalsInUse, usefulDecimals(value)));
    return Number(text) === 0 ? text.replace("-", "") : text;
  };
  return values.map((value) => {
    if (value === null || typeof value === "string") return value ?? "–";
    return words[Number(value)] ?? (typeof value === "boolean" ? BOOLEANS[Number(value)] : numberText(value));
  });
}
