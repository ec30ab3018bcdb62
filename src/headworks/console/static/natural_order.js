// Sorts names as people count: `oven-2` precedes `oven-10`. `Intl.Collator` takes too long to initialize.

/** @param {string} name */
const sortKey = (name) => name.toLowerCase().replace(/\d+/g, (digits) => digits.padStart(20, "0"));

/**
 * @param {{ name: string }} first
 * @param {{ name: string }} second
 */
export function byName(first, second) {
  const [a, b] = [sortKey(first.name), sortKey(second.name)];
  return Number(a > b) - Number(a < b);
}
