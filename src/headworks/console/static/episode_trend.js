// The trend around an episode, with the limit that applied at the time and the device's other alarms.

import { loadMarks, spanOf } from "./alarm_marks.js";
import { seriesIn } from "./alarm_trends.js";
import { now } from "./connection.js";
import { csvButton } from "./csv.js";
import { chips, h, nothing, panel } from "./parts.js";
import { poll } from "./series_chart.js";
import { escapeGlob, isSameField } from "./thresholds.js";
import { historyLink, loadTrend, pathOf, TrendChart } from "./trends.js";

const MARGINS = { 0: "Episode", 3600: "± 1 h", 43200: "± 12 h" };
const MARGIN_S_MIN = 120;
const CHART_PX = 260;
const POLL_MS = 10_000;

/** @typedef {import("./episodes.js").Episode} Episode */

export class EpisodeTrend {
  /**
   * @param {import("./view.js").View} view
   * @param {Episode} episode
   */
  constructor(view, episode) {
    this.view = view;
    this.episode = episode;
    this.margin = "0";
    this.chart = new TrendChart(view, CHART_PX);
    this.unit = "";
    this.problem = "";
    /** @type {Awaited<ReturnType<EpisodeTrend["read"]>> | undefined} */
    this.data = undefined;
    const loaded = (/** @type {Error | null} */ fault) => {
      this.problem = fault?.message ?? "";
      view.soon(0);
    };
    this.refresh = poll(view, () => this.load(), loaded, POLL_MS);
    this.refresh();
  }

  period() {
    const { since_at, resolved_at } = this.episode;
    const end = resolved_at ?? now();
    const margin_s = Number(this.margin) || Math.max(MARGIN_S_MIN, 1.5 * (end - since_at));
    return { since: Math.floor(since_at - margin_s), until: Math.ceil(Math.min(now(), end + margin_s)) };
  }

  async load() {
    const period = this.period();
    if (period.since !== this.data?.since || period.until !== this.data?.until) this.data = await this.read(period);
  }

  /** @param {{ since: number, until: number }} period */
  async read(period) {
    const { topic, field, key, record_key } = this.episode;
    const series = seriesIn({ topic, field, by: this.episode.by, key: record_key }, key);
    if (!series) return null;
    const { by, name } = series;
    const only = by === "key" ? { key: escapeGlob(name) } : by !== "none" && { names: [name] };
    const response = await loadTrend(this.view, topic, period, { fields: [pathOf(field)], by, ...only });
    const marks = await loadMarks(this.view, { topic, field, by, keys: [name], ...period });
    const { devices } = await this.view.get(`v1/devices?${new URLSearchParams({ topic, key: name })}`);
    this.unit = devices[0]?.readings.find((/** @type {{ field: string }} */ other) => other.field === field)?.unit;
    return { ...period, ...marks, response, link: historyLink(topic, [field], by === "key" && name) };
  }

  /** @param {Episode} episode */
  show(episode) {
    this.episode = episode;
    const tools = chips("Period", MARGINS, this.margin, (/** @type {string} */ margin) => {
      this.margin = margin;
      this.refresh();
    });
    const title = `Trend of ${episode.field}${episode.node && `, from this node's topic ${episode.topic}`}`;
    if (!this.data?.response.series.length) return panel(title, tools, nothing(this.problem || this.placeholder()));
    const { response, since, until, link } = this.data;
    const own = spanOf(episode);
    const spans = [own, ...this.data.spans.filter(({ href }) => href !== own.href)];
    const isOfField = episode.limit !== null && isSameField(episode.reading.replaceAll('"', ""), episode.field);
    const limits = isOfField ? [{ value: episode.limit, label: "limit" }] : this.data.limits;
    const options = /** @type {object} */ ({ spans, until });
    const footer = [h("a", { href: link }, "Explore the history"), csvButton(episode.topic, () => response.series)];
    return panel(
      title,
      tools,
      h("div", { class: "in" }, this.chart.show(response, until - since, limits, options)),
      this.problem && h("p", { class: "in warn" }, `The trend is not updating: ${this.problem}`),
      h("footer", { class: "head" }, footer),
    );
  }

  placeholder() {
    if (this.data === undefined) return "Loading …";
    return this.data
      ? "No readings of this period are stored."
      : "The readings of this device cannot be told apart in its topic.";
  }
}
