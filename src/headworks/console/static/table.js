// A virtualized table for thousands of rows of equal height.
//
//     const table = view.keep("table", () => new Table(view, { label: "Units", columns, keyOf: (row) => row.id }));
//     table.show(rows);
//     return [h("h1", {}, "Units"), table.node];
//
// A column is `{ name, title, cell: (row) => …, sort: (row) => value, number: true, wide: true, width: "90px" }`. Phones omit
// `wide` columns, and show `under(row)` below the first cell. `select` makes rows selectable. `changing(row)` returns a string of
// everything that changes while the row object does not, such as durations; without it, every row is rebuilt each second.
//
// For a list that the server filters and sorts, `table.showPart({ rows, offset, count })` shows a range, `onrange(offset, limit)`
// is called when the user scrolls out of it, and `keysOfAll()` supplies the keys for selecting all rows.

import { h } from "./parts.js";
import { keep, patch } from "./patch.js";

const SPARE_ROWS = 6;
const narrow = matchMedia("(max-width: 600px)");
const rowHeight = () => (narrow.matches ? 58 : 38); // as in console.css

export class Table {
  constructor(view, { label, columns, keyOf, under, changing, select, sort = columns[0].name, onsort, onrange, keysOfAll }) {
    Object.assign(this, { columns, keyOf, under, changing, select, sort, onsort, onrange, keysOfAll });
    this.rows = []; // a range that starts at `offset`, out of `count`
    this.offset = this.count = 0;
    this.chosen = new Set();
    this.wanted = null; // the row to focus once it is loaded
    this.ranks = new Map(); // sort keys as of the last sort, so that rows do not jump
    this.body = h("tbody", { onkeydown: (event) => this.move(event), onclick: (event) => this.open(event) });
    this.top = h("thead", {});
    this.table = h("table", { class: "rows", "aria-label": label }, this.top, this.body);
    this.node = h("section", { class: "panel" }, this.table);
    keep(this);
    const draw = () => { this.frame ??= requestAnimationFrame(() => { this.frame = null; this.draw(); }); };
    addEventListener("scroll", draw, { passive: true });
    addEventListener("resize", draw, { passive: true });
    const timer = setInterval(() => { if (!document.hidden) draw(); }, 1000); // durations
    view.leave(() => { removeEventListener("scroll", draw); removeEventListener("resize", draw); clearInterval(timer); cancelAnimationFrame(this.frame); });
  }

  /** Show rows in the selected order. `again`: the user has changed the order or filter. */
  show(rows, again = false) {
    if (again) this.ranks.clear();
    const down = this.sort.startsWith("-");
    const column = this.columns.find((candidate) => candidate.name === this.sort.replace("-", "")) ?? this.columns[0];
    const rank = (row) => {
      const key = this.keyOf(row);
      if (!this.ranks.has(key)) this.ranks.set(key, [column.sort(row), key]);
      return this.ranks.get(key);
    };
    const compare = ([a, x], [b, y]) => (a < b ? -1 : a > b ? 1 : 0) * (down ? -1 : 1) || (x < y ? -1 : 1);
    this.showPart({ rows: rows.map((row) => [rank(row), row]).sort((a, b) => compare(a[0], b[0])).map(([, row]) => row), offset: 0, count: rows.length });
  }

  /** Show a range of a list that the server has filtered and sorted. */
  showPart({ rows, offset, count }) {
    Object.assign(this, { rows, offset, count });
    this.draw();
  }

  draw() {
    const height = rowHeight();
    const above = this.body.isConnected ? this.body.getBoundingClientRect().top : 0;
    const first = Math.max(0, Math.min(this.count, Math.floor(-above / height) - SPARE_ROWS));
    const last = Math.min(this.count, Math.ceil((innerHeight - above) / height) + SPARE_ROWS);
    const [from, to] = [Math.max(first, this.offset), Math.min(last, this.offset + this.rows.length)];
    const rows = from < to ? this.rows.slice(from - this.offset, to - this.offset) : [];
    const begin = rows.length ? from : first;
    patch(this.top, [this.drawHead()]);
    patch(this.body, [this.gap("above", begin * height), ...this.drawRows(rows, begin), this.gap("below", (this.count - begin - rows.length) * height)]);
    const [, ...shown] = this.body.children;
    rows.forEach((row, at) => Object.assign(shown[at], { row, text: this.textOf(row) }));
    this.table.setAttribute("aria-rowcount", this.count + 1);
    if (rows.length < last - first) this.onrange?.(first, last - first);
    if (this.wanted !== null) this.focusRow();
  }

  gap(key, height) {
    return h("tr", { "data-key": `-${key}`, class: "gap", "aria-hidden": "true", style: { height: `${height}px` } });
  }

  drawHead() {
    const all = this.count > 0 && this.chosen.size >= this.count && this.rows.every((row) => this.chosen.has(this.keyOf(row)));
    return h("tr", {},
      this.select && h("th", { class: "pick" }, h("input", { type: "checkbox", "aria-label": "Select all rows", checked: this.choosing ?? all, onchange: (event) => this.chooseAll(event.currentTarget.checked) })),
      this.columns.map((column) => {
        const is = this.sort.replace("-", "") === column.name;
        const down = this.sort.startsWith("-");
        return h("th", { class: classOf(column), style: column.width ? { width: column.width } : {}, "aria-sort": is && (down ? "descending" : "ascending") },
          column.sort ? h("button", { type: "button", class: "plain", onclick: () => this.onsort?.(is && !down ? `-${column.name}` : column.name) }, column.title, is ? (down ? " ↓" : " ↑") : "") : column.title || h("span", { class: "hidden" }, "Actions"));
      }));
  }

  /** The displayed state that is not part of the row object. */
  textOf(row) {
    return this.changing && `${narrow.matches} ${this.chosen.has(this.keyOf(row))} ${this.changing(row)}`;
  }

  /** Unchanged rows are reused, because building rows dominates the cost. */
  drawRows(rows, begin) {
    const shown = new Map(Array.from(this.body.children, (node) => [node.row, node]));
    return rows.map((row, at) => {
      const node = shown.get(row);
      if (!node || !this.changing || node.text !== this.textOf(row)) return this.drawRow(row, begin + at);
      node.setAttribute("aria-rowindex", begin + at + 2);
      return node;
    });
  }

  drawRow(row, at) {
    const key = this.keyOf(row);
    return h("tr", { "data-key": key, "aria-rowindex": at + 2, class: this.chosen.has(key) && "chosen" },
      this.select && h("td", { class: "pick" }, h("input", { type: "checkbox", "aria-label": `Select ${key}`, checked: this.chosen.has(key), onchange: (event) => this.choose([key], event.currentTarget.checked) })),
      this.columns.map((column, number) => h("td", { class: `${classOf(column)}${number ? "" : " lead"}` }, column.cell(row), number === 0 && this.under && narrow.matches && h("span", { class: "under" }, this.under(row)))));
  }

  choose(keys, chosen) {
    for (const key of keys) this.chosen[chosen ? "add" : "delete"](key);
    this.draw();
    this.select([...this.chosen]);
  }

  async chooseAll(chosen) {
    this.choosing = chosen; // keep the checkbox's state until the keys are loaded
    try {
      this.choose(this.keysOfAll ? await this.keysOfAll() : this.rows.map(this.keyOf), chosen);
    } finally {
      this.choosing = null;
      this.draw();
    }
  }

  /** A click beside a link opens the row, too. */
  open(event) {
    if (event.target.closest("a, button, input, .cmd") || getSelection()?.toString()) return;
    const link = event.target.closest("tr")?.querySelector("a");
    if (link && event.target.closest("td")?.className !== "pick") link.click();
  }

  /** Arrow keys move between rows, including those not yet drawn. */
  move(event) {
    const step = { ArrowDown: 1, ArrowUp: -1, PageDown: 15, PageUp: -15, Home: -1e9, End: 1e9 }[event.key];
    if (!step || !event.target.matches("a") || event.ctrlKey || event.metaKey || event.altKey) return;
    event.preventDefault();
    const at = Number(event.target.closest("tr").getAttribute("aria-rowindex")) - 2;
    this.focus(Math.max(0, Math.min(this.count - 1, at + step)));
  }

  focus(at) {
    if (!this.count) return;
    const height = rowHeight();
    const top = this.body.getBoundingClientRect().top + at * height;
    if (top < 60 || top + height > innerHeight - 20) scrollBy(0, top < 60 ? top - 60 : top + height - innerHeight + 20);
    this.wanted = at;
    this.draw();
  }

  focusRow() {
    const row = this.body.querySelector(`[aria-rowindex="${this.wanted + 2}"]`);
    if (!row) return; // the server has not sent it yet
    this.wanted = null;
    row.querySelector("a")?.focus({ preventScroll: true });
  }
}

const classOf = (column) => [column.number && "n", column.wide && "off", `is-${column.name}`].filter(Boolean).join(" ");
