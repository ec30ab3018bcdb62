// The panels that show a report: `table` and `bars`.

import { count, h, nothing } from "../parts.js";
import { reportBars } from "../reports/bars.js";
import { loadReport } from "../reports/loading.js";
import { newestFirst, reportTable, shownColumns, TABLE_LEGEND } from "../reports/table.js";
import { Panel } from "./panel.js";

const ROWS_MAX = 100;
const WALL_ROWS_MAX = 12;
const ROW_EM = 1.8; // as in console.css

/** @type {Promise<unknown>} Panels take turns, because each request holds one of the browser's few connections. */
let previous = Promise.resolve();

/** @extends {Panel<import("../reports/loading.js").Report>} */
class ReportPanel extends Panel {
  pollMs = 30_000;
  progress = "";
  name = this.spec.table || this.spec.bars?.split(".")[0] || "";
  options = { from: this.spec.period_s ? `${Math.round(this.spec.period_s)}s` : "", per: this.spec.per ?? "" };
  /** @type {AbortSignal} */
  left = this.view.keep("left", () => {
    const controller = new AbortController();
    this.view.leave(() => controller.abort());
    return controller.signal;
  });

  load() {
    const loading = previous.then(() =>
      loadReport(this, this.left, (progress) => {
        this.progress = progress;
      }),
    );
    previous = loading.catch(() => {});
    return loading;
  }

  notes() {
    if (!this.data) return this.fault || !this.progress ? super.notes() : [`Computing: ${this.progress}`];
    return this.isOverdue ? ["Out of date.", ...super.notes()] : [];
  }

  heading() {
    const query = new URLSearchParams(Object.entries(this.options).filter(([, value]) => value));
    return h("a", { href: `#/reports/${this.name}?${query}` }, this.spec.title);
  }

  tools() {
    return this.data && h("span", { class: "soft small", title: this.data.zone }, this.data.range);
  }

  /** @param {string[]} remarks */
  caption(...remarks) {
    const text = [...remarks, ...(this.data?.warnings ?? [])].join(" · ");
    return text && h("p", { class: "report-caption", title: text }, text);
  }
}

export class BarsPanel extends ReportPanel {
  shape() {
    return { items: 1, width: 30, height: 15, stretches: true };
  }

  body() {
    if (!this.data) return null;
    const measure = this.spec.bars?.slice(this.name.length + 1) ?? "";
    return [h("div", { class: "in" }, reportBars(this.data, measure)), this.caption()];
  }
}

export class TablePanel extends ReportPanel {
  shape() {
    const { rows = [], columns = [] } = this.data ?? {};
    const width = shownColumns(columns, rows).reduce((sum, { name, unit }) => sum + 6 + (name + unit).length / 4, 6);
    const lines = Math.min(rows.length, WALL_ROWS_MAX) + 2; // with the headings and the caption
    return { items: 1, width, height: Math.max(6, ROW_EM * lines), stretches: false };
  }

  /** @param {import("./panel.js").Slot} slot */
  body({ fontPx }) {
    if (!this.data) return null;
    const { columns, row_count } = this.data;
    const rows = newestFirst(this.data).slice(0, fontPx ? WALL_ROWS_MAX : ROWS_MAX);
    if (!rows.length) return [nothing("No readings in this range."), this.caption()];
    const isComplete = rows.every((row) => row.coverage === 1);
    const shown = columns.filter(({ type }) => type !== "coverage" || !isComplete);
    const omitted = rows.length < row_count ? [`${rows.length} of ${count(row_count)} rows`] : [];
    return [reportTable(this.spec.title, shown, rows), this.caption(...omitted, TABLE_LEGEND)];
  }
}
