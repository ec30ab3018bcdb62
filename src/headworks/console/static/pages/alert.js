// `#/alerts/ID`: one alert, as linked from its notifications. Acknowledging it takes one tap.

import { seriesOf } from "../alarm_trends.js";
import { acknowledge, retire } from "../alert_actions.js";
import { endSilence, silence } from "../silence_dialog.js";
import { lastOutput } from "../alert_row.js";
import { currentValue, episodeLink, handling, remedy, severityBadge, splitText } from "../alerts.js";
import { loadAlerts, withoutNode } from "../connection.js";
import { labelList } from "../device_state.js";
import { EpisodeTrend } from "../episode_trend.js";
import { episodeList } from "../episodes.js";
import { h, linkTo, nothing, panel, short, since, time } from "../parts.js";
import { loadRules } from "../thresholds.js";
import { escapeGlob } from "../trends/state.js";
import { episodePage } from "./episode.js";

const EPISODES = 10;
const HISTORY_MS = 30_000;

/** The pages on which the cause can be examined. */
function related({ about, rule, key, kind, episode }) {
  const unit = rule ? null : about.match(/(?:^|:)([\w-]+\/[\w.@-]+)$/)?.[1];
  return h("p", { class: "links" }, episode && h("a", { href: episodeLink({ id: episode }) }, "Timeline and notes"), rule && key && h("a", { href: `#/devices?${new URLSearchParams({ filter: key })}` }, `Latest readings of ${key}`),
    key && h("a", { href: `#/trends?${new URLSearchParams({ search: key })}` }, `Trends of ${key}`), unit && h("a", { href: linkTo(unit) }, `Open ${short(unit)}`),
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
  const trend = view.keep("trend", () => new EpisodeTrend(view, { isRecent: true }));
  if (alert.reading?.field) await loadRules();
  const done = () => view.draw();
  const [headline, cause] = splitText(alert);
  return [heading(headline),
    h("section", { class: `panel alert alone ${alert.severity}`, "data-key": "alert" },
      h("div", { class: "what" }, h("p", { class: "meta" }, severityBadge(alert), alert.since_at && h("span", {}, "since ", time(alert.since_at), ` (${since(alert.since_at)})`), alert.rule && h("span", {}, `rule ${alert.rule}`), alert.occurrences > 1 && h("b", {}, `${alert.occurrences} times`), alert.node, labelList(alert.labels)), cause, handling(alert)),
      alert.reading?.field && currentValue(alert.reading, { ...trend.data?.series[0], unit: trend.unit }),
      h("div", { class: "tools", "data-key": "actions" }, raised && acknowledge(alert, done, { class: "first" }), alert.silence ? endSilence(alert.silence, done) : silence(alert, done), alert.key && retire(alert.key, done)),
      alert.output?.length > 0 && lastOutput(alert.output), !alert.rule && remedy(alert), related(alert)),
    alert.reading?.field && trend.show(seriesOf(alert), episodes?.find((episode) => episode.id === alert.episode)), history];
}
