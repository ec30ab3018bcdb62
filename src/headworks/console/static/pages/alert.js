// `#/alerts/ID`: one alert, as linked from its notifications. Acknowledging it takes one tap.

import { spanOf } from "../alarm_marks.js";
import { AlarmTrends, seriesOf } from "../alarm_trends.js";
import { acknowledge, endSilence, noteInput, retire, silence } from "../alert_actions.js";
import { lastOutput } from "../alert_row.js";
import { currentValue, episodeLink, handling, remedy, severityBadge, splitText } from "../alerts.js";
import { loadAlerts, withoutNode } from "../connection.js";
import { csvButton } from "../csv.js";
import { labelList } from "../device_state.js";
import { episodeList } from "../episodes.js";
import { chips, h, linkTo, nothing, panel, short, since, time } from "../parts.js";
import { escapeGlob, thresholdsFor } from "../thresholds.js";
import { TrendChart, historyLink } from "../trends.js";
import { episodePage } from "./episode.js";

const PERIODS = { 300: "5 min", 3600: "1 h", 86400: "24 h", 604800: "7 d" };
const CHART_PX = 220;
const EPISODES = 10;
const HISTORY_MS = 30_000;

function trendPanel(view, alert, trends, episodes = []) {
  const trend = trends.of(alert), source = seriesOf(alert);
  const choose = (period) => { trends.period_s = Number(period); trends.refresh(); };
  const tools = chips("Period", PERIODS, String(trends.period_s), choose);
  if (!trend?.buckets || !source) return panel("Trend", tools, nothing(trends.fault?.message ?? (!trend ? "Loading …" : source ? "No readings in this period." : "The readings are not available on this node.")));
  const { topic, field, by, name } = source;
  const limits = thresholdsFor(topic, field, [alert.reading.key ?? name]);
  const own = episodes.find((episode) => episode.id === alert.episode && episode.reading === field)?.limit;
  if (typeof own === "number" && !limits.some(({ value }) => value === own)) limits.push({ value: own, label: alert.rule });
  const chart = view.keep("chart", () => new TrendChart(view, CHART_PX));
  return panel("Trend", tools, h("div", { class: "in" }, chart.show({ ...trend, series: [trend] }, trends.period_s, limits, { spans: episodes.map(spanOf) }),
    trends.fault && h("p", { class: "warn" }, `The trend is not updating: ${trends.fault.message}`)),
  h("footer", { class: "head" }, h("a", { href: historyLink(topic, [field], by === "key" && name) }, "Explore the history"), csvButton(topic, () => [trend])));
}

/** The pages on which the cause can be examined. */
function related({ about, rule, key, kind, episode }) {
  const unit = rule ? null : about.match(/(?:^|:)([\w-]+\/[\w.@-]+)$/)?.[1];
  return h("p", { class: "links" }, episode && h("a", { href: episodeLink({ id: episode }) }, "Timeline and notes"), rule && key && h("a", { href: `#/devices?${new URLSearchParams({ filter: key })}` }, `Latest readings of ${key}`), unit && h("a", { href: linkTo(unit) }, `Open ${short(unit)}`),
    kind === "node" && h("a", { href: "#/machines" }, "Machines"));
}

export async function page(view) {
  view.refresh({ every_s: 3 });
  const id = view.args.join("/");
  const { alerts: [raised], unreachable = [] } = await view.get(`v1/alerts?${new URLSearchParams({ all: 1, about: id })}`);
  const alert = raised ?? (await loadAlerts({ filter: id })).alerts.find(({ about }) => about === id);
  const { episodes } = view.background(`v1/alerts/history?${new URLSearchParams({ pattern: escapeGlob(withoutNode(id)), limit: EPISODES })}`, HISTORY_MS);
  const heading = (title) => h("div", {}, h("p", { class: "small" }, h("a", { href: "#/overview" }, "Overview"), " / Alert"), h("h1", {}, title));
  const history = episodes?.length > (raised ? 1 : 0) && panel("Last 7 days", null, episodeList(episodes));
  if (!alert) {
    const { episodes: [last] } = await view.get(`v1/alerts/history?${new URLSearchParams({ pattern: escapeGlob(id), since: 0, limit: 1 })}`);
    if (last?.id) return episodePage(view, last.id);
    const lost = unreachable.find(({ node }) => id.endsWith(`@${node}`));
    return [heading(lost ? `${lost.node} is unreachable` : "This alert is not open"), history || h("section", { class: "panel" }, nothing(short(id), lost?.reason))];
  }
  const trends = view.keep("trends", () => new AlarmTrends(view, 3600));
  trends.watch([alert]);
  const note = view.keep("note", noteInput), done = () => view.draw();
  const [headline, cause] = splitText(alert);
  return [heading(headline),
    h("section", { class: `panel alert alone ${alert.severity}`, "data-key": "alert" },
      h("div", { class: "what" }, h("p", { class: "meta" }, severityBadge(alert), alert.since_at && h("span", {}, "since ", time(alert.since_at), ` (${since(alert.since_at)})`), alert.rule && h("span", {}, `rule ${alert.rule}`), alert.occurrences > 1 && h("b", {}, `${alert.occurrences} times`), alert.node, labelList(alert.labels)), cause, handling(alert)),
      alert.reading?.field && currentValue(alert.reading, trends.of(alert)),
      raised && !alert.taken_by && h("label", { "data-key": "note" }, "Note (optional)", note),
      h("div", { class: "tools", "data-key": "actions" }, raised && acknowledge(alert, done, { note, class: "first" }), alert.silence ? endSilence(alert.silence, done) : silence(alert, done), alert.key && retire(alert.key, done)),
      alert.output?.length > 0 && lastOutput(alert.output), !alert.rule && remedy(alert), related(alert)),
    alert.reading?.field && trendPanel(view, alert, trends, episodes), history];
}
