// Past alerts, and a ranking of the most frequent ones.

import { alertLink, alertTabs, episodeList, incomplete } from "../alerts.js";
import { now } from "../connection.js";
import { chips, command, count, h, head, many, nothing, panel, searchField, short, span } from "../parts.js";
import { escapeGlob } from "../thresholds.js";

const PERIODS = { 43200: "12 h", 86400: "24 h", 604800: "7 d", 2592000: "30 d" };
const EPISODES = 100;

const rank = (entry, most) => h("li", { "data-key": entry.about }, h("a", { href: alertLink(entry.about) }, entry.rule ? [entry.rule, entry.key && ` on ${entry.key}`] : short(entry.about)),
  h("span", { class: "soft num" }, `${many(entry.count, "time")}, ${span(entry.total_s)}`), h("div", { class: "meter" }, h("i", { style: { width: `${100 * entry.count / most}%` } })));

export async function page(view) {
  view.refresh({ every_s: 30 });
  const { filter } = view.query, period = Object.hasOwn(PERIODS, view.query.period) ? view.query.period : "86400";
  const response = await view.get(`v1/alerts/history?${new URLSearchParams({ since: Math.floor(now() - period), limit: EPISODES, ...(filter && { pattern: `*${escapeGlob(filter)}*` }) })}`);
  const { episodes, ranking, total, more } = response;
  return [head("Alert history", `${more ? "At least " : ""}${many(total, "alert")} in the last ${PERIODS[period]}.`, alertTabs("history")),
    h("div", { class: "tools" }, searchField(view, "Filter the history", "Search"), chips("Period", PERIODS, period, (chosen) => { view.set({ period: chosen }); view.draw(); })),
    incomplete(response),
    episodes.length ? h("div", { class: "two" },
      panel(total > episodes.length ? `The newest ${count(episodes.length)}` : "Newest first", command("hw alert history"), episodeList(episodes)),
      panel("Most frequent", null, h("ol", { class: "list ranking", "aria-label": "Most frequent" }, ranking.map((entry) => rank(entry, ranking[0].count)))))
      : h("section", { class: "panel" }, nothing("No alerts in this period."))];
}
