// Arranges panels in rows and pages, in their order, so that a wall display never scrolls. Pure.
// Lengths are in em, and match the section "Wall display" of console.css.

const GAP = 0.7; // between panels
const FRAME_WIDTH = 1;
const FRAME_HEIGHT = 3.2;
const NOTE_HEIGHT = 1.6;
const PANEL_WIDTH_MIN = 18;
const ROW_PANELS_MAX = 4;
const ZOOMS = [2, 1.7, 1.5, 1.35, 1.2, 1.1, 1];

/**
 * A panel's body is a grid of `items`, each at least `width` by `height`. One that `stretches` gets the spare height.
 * @typedef {{ items: number, width: number, height: number, stretches: boolean, hasNote?: boolean }} Shape
 * @typedef {Shape & { panel: number, from: number }} Part a panel, or as much of it as fits on a page
 * @typedef {{ parts: (Part & { columns: number })[], height: number }} Row
 */

/** @param {Shape} shape */
const frameHeight = (shape) => FRAME_HEIGHT + (shape.hasNote ? NOTE_HEIGHT : 0);

/** @param {Row[]} rows */
const heightOf = (rows) => rows.reduce((sum, row) => sum + row.height + GAP, -GAP);

/**
 * @param {Shape} shape
 * @param {number} width
 */
const columnsIn = (shape, width) => Math.max(1, Math.floor((width - FRAME_WIDTH) / shape.width));

/**
 * Panels side by side, or null if they would be too narrow.
 * @param {Part[]} parts
 * @param {number} width
 * @returns {Row | null}
 */
function rowOf(parts, width) {
  const share = (width + GAP) / parts.length - GAP;
  const isTooNarrow = parts.some((part) => share < Math.max(PANEL_WIDTH_MIN, part.width + FRAME_WIDTH));
  if (parts.length > 1 && isTooNarrow) return null;
  const needed = parts.map((part) => frameHeight(part) + part.height * Math.ceil(part.items / columnsIn(part, share)));
  const height = Math.max(...needed);
  const balanced = parts.map((part) => {
    const lines = Math.ceil(part.items / columnsIn(part, share));
    return { ...part, columns: Math.ceil(part.items / lines) };
  });
  return { parts: balanced, height };
}

/**
 * The lowest arrangement in which every row fits on a page.
 * @param {Part[]} parts
 * @param {number} width
 * @param {number} height
 */
function arrange(parts, width, height) {
  /** @type {Row[][]} the best rows for each number of leading parts */
  const best = [[]];
  for (let end = 1; end <= parts.length; end++) {
    const candidates = [];
    for (let size = 1; size <= Math.min(end, ROW_PANELS_MAX); size++) {
      const row = rowOf(parts.slice(end - size, end), width);
      if (row && (size === 1 || row.height <= height)) candidates.push([...best[end - size], row]);
    }
    best.push(candidates.reduce((a, b) => (heightOf(b) < heightOf(a) ? b : a)));
  }
  return best[parts.length];
}

/**
 * Divide the panels that exceed a page into equal parts.
 * @param {Shape[]} shapes
 * @param {number} width
 * @param {number} height
 * @returns {Part[]}
 */
function divide(shapes, width, height) {
  return shapes.flatMap((shape, panel) => {
    const items = Math.max(1, shape.items);
    const lines = Math.max(1, Math.floor((height - frameHeight(shape)) / shape.height));
    const pages = Math.ceil(items / (lines * columnsIn(shape, width)));
    const size = Math.ceil(items / pages);
    const starts = Array.from({ length: pages }, (_, page) => page * size);
    return starts.map((from) => ({ ...shape, panel, from, items: Math.min(size, items - from) }));
  });
}

/**
 * @param {Shape[]} shapes
 * @param {number} width
 * @param {number} height
 */
function paginate(shapes, width, height) {
  /** @type {Row[][]} */
  const pages = [];
  for (const row of arrange(divide(shapes, width, height), width, height)) {
    const page = pages.at(-1);
    if (page && heightOf([...page, row]) <= height) page.push(row);
    else pages.push([row]);
  }
  return pages;
}

/**
 * The fewest pages, at the largest zoom that needs no more.
 * @param {Shape[]} shapes
 * @param {number} width
 * @param {number} height
 */
export function layOut(shapes, width, height) {
  const layouts = ZOOMS.map((zoom) => ({ zoom, pages: paginate(shapes, width / zoom, height / zoom) }));
  const fitting = layouts.filter(
    ({ zoom, pages }) => zoom === 1 || pages.every((rows) => heightOf(rows) <= height / zoom),
  );
  return fitting.reduce((a, b) => (b.pages.length < a.pages.length ? b : a));
}
