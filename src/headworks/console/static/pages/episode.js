// `#/episodes/ID`: one episode of an alert, with its trend, its course and its notes.

import { seriesIn } from "../alarm_trends.js";
import { acknowledge, addNote } from "../alert_actions.js";
import { alertLink, severityBadge, splitText, styledHeadline } from "../alerts.js";
import { now } from "../connection.js";
import { labelList } from "../device_state.js";
import { EpisodeTrend } from "../episode_trend.js";
import { duration, episodeList } from "../episodes.js";
import { h, measured, nothing, panel, span, time } from "../parts.js";

const NEARBY_S = 1800;
const NEARBY_MAX = 8;
const NEARBY_MS = 30_000;
const DELAY_S_MIN = 2; // a shorter delay is not worth a line
/** @type {Record<string, string>} */
const ENDINGS = {
  recovered: "Back to normal",
  resolved: "Resolved",
  superseded: "Ended, and another violation of the rule began",
  retired: "Ended, because the device was retired",
  "rule changed": "Ended, because the rule was changed",
  "off hours": "Ended with the hours of the rule",
  unknown: "Ended without a reported recovery",
};
/** @type {Record<string, string>} */
const MESSAGES = { alert: "Sent to ", digest: "Sent in a digest to ", recovery: "Recovery sent to " };

/** @type {Record<string, string>} */
const ACTIONS = {
  acknowledged: "Acknowledged by ",
  withdrawn: "Acknowledgement withdrawn by ",
  silenced: "Silenced by ",
  unsilenced: "Silence ended by ",
};

/**
 * @typedef {import("../episodes.js").Episode} Episode
 * @typedef {import("../view.js").View} View
 * @typedef {{ at: number | null, look?: string, text: unknown, quote?: string }} Step
 */

/**
 * @param {string} name
 * @param {unknown} value
 * @param {unknown} detail
 */
const fact = (name, value, detail) => h("div", {}, h("dt", {}, name), h("dd", {}, value, h("p", {}, detail)));

/** @param {Episode} episode */
function acknowledgementFact({ acknowledged_by, acknowledged_at, taken_by, raised_at, awaits_ack, silenced }) {
  if (!acknowledged_at)
    return fact("Acknowledged", h("b", { class: awaits_ack && "warn" }, "No"), silenced && "silenced");
  const delay_s = acknowledged_at - raised_at;
  const delay = delay_s < 0 ? "for an earlier violation" : `after ${span(delay_s)}`;
  return fact("Acknowledged", acknowledged_by.join(", "), taken_by ? delay : `${delay}; no longer in effect`);
}

/**
 * @param {Episode} episode
 * @param {string} unit
 */
function facts(episode, unit) {
  const { since_at, resolved_at, peak, limit } = episode;
  return h(
    "dl",
    { class: "panel facts episode-facts" },
    fact("Began", time(since_at), `${span(Math.max(0, now() - since_at))} ago`),
    fact("Duration", duration(episode), resolved_at ? ["until ", time(resolved_at)] : "still open"),
    peak !== null && fact("Peak", measured(peak, unit), limit !== null && ["limit ", measured(limit, unit)]),
    acknowledgementFact(episode),
  );
}

/**
 * The deliveries of one message to several destinations share an entry.
 * @param {Episode} episode
 */
function messages({ notified }) {
  /** @type {{ at: number, kind: string, names: string[] }[]} */
  const entries = [];
  for (const { at, kind, destination } of notified) {
    const last = entries.at(-1);
    if (last?.kind === kind && at - last.at < DELAY_S_MIN) last.names.push(destination);
    else entries.push({ at, kind, names: [destination] });
  }
  return entries;
}

/**
 * @param {Episode} episode
 * @param {string} unit
 */
function course(episode, unit) {
  const { since_at, raised_at, severity } = episode;
  const bold = (/** @type {unknown} */ text) => h("b", {}, text);
  /** @type {Step[]} */
  const steps = [
    { at: since_at, look: severity, text: "Began" },
    { at: raised_at - since_at >= DELAY_S_MIN ? raised_at : null, text: "Alarm raised" },
    {
      at: episode.peak === null ? null : episode.peak_at,
      look: severity,
      text: ["Peak of ", bold(measured(episode.peak, unit))],
    },
    ...messages(episode).map(({ at, kind, names }) => ({ at, text: [MESSAGES[kind], bold(names.sort().join(", "))] })),
    ...episode.actions.map(({ at, by, kind, note }) => ({
      at,
      look: "person",
      text: [ACTIONS[kind], bold(by)],
      quote: note,
    })),
    { at: episode.resolved_at, look: "ended", text: ENDINGS[episode.outcome] ?? "Ended" },
    ...episode.notes.map(({ at, by, text }) => ({ at, look: "person", text: ["Note by ", bold(by)], quote: text })),
  ];
  const rows = steps
    .filter(({ at }) => at !== null)
    .sort((a, b) => Number(a.at) - Number(b.at))
    .map(({ at, look, text, quote }) =>
      h("li", { class: look }, time(at), h("div", {}, text, quote && h("p", { class: "note" }, quote))),
    );
  return h("ol", { class: "course", "aria-label": "Timeline" }, rows);
}

/** @param {Episode} episode */
function unsent({ notified, silenced }) {
  if (notified.some(({ kind }) => kind !== "recovery")) return null;
  return h("span", { class: "soft small" }, silenced ? "Silenced, so no message was sent" : "No message is recorded");
}

/**
 * @param {View} view
 * @param {Episode} episode
 */
const noteFooter = (view, { id }) =>
  h(
    "footer",
    { "data-key": "note" },
    addNote(id, () => view.draw()),
  );

/**
 * @param {View} view
 * @param {Episode} episode
 */
function nearby(view, { id, since_at }) {
  const period = `since=${Math.max(0, Math.floor(since_at - NEARBY_S))}&until=${Math.ceil(since_at + NEARBY_S)}`;
  /** @type {Episode[]} */
  const episodes = view.background(`v1/alerts/history?${period}`, NEARBY_MS).episodes ?? [];
  const closest = episodes
    .filter((other) => other.id !== id)
    .sort((a, b) => Math.abs(a.since_at - since_at) - Math.abs(b.since_at - since_at))
    .slice(0, NEARBY_MAX)
    .sort((a, b) => a.since_at - b.since_at);
  const link = h("a", { href: `#/history?period=between&${period}` }, "Open this hour");
  return panel("Around the same time", link, closest.length ? episodeList(closest) : nothing("No other alerts."));
}

/**
 * @param {View} view
 * @param {Episode} episode
 */
function heading(view, episode) {
  const { about, key, rule, node } = episode;
  const link = (/** @type {string} */ href, /** @type {string} */ text) => h("a", { class: "button", href }, text);
  const title = h(
    "div",
    {},
    h("p", { class: "small" }, h("a", { href: "#/history" }, "History"), " / Episode"),
    h("h1", {}, styledHeadline(episode)),
    splitText(episode)[1],
    h(
      "div",
      { class: "meta" },
      severityBadge(episode),
      rule && h("span", {}, `rule ${rule}`),
      node,
      labelList(episode.labels),
    ),
  );
  const tools = [
    episode.awaits_ack && acknowledge(episode, () => view.draw(), /** @type {object} */ ({ class: "first" })),
    !episode.resolved_at && link(alertLink(about), "Open alert"),
    key && link(`#/devices?${new URLSearchParams({ filter: episode.record_key || key })}`, "Device"),
    key &&
      !episode.field &&
      link(
        `#/trends?${new URLSearchParams({ search: key, from: String(episode.since_at - NEARBY_S), until: String(episode.since_at + NEARBY_S) })}`,
        "Trends",
      ),
    link(`#/history?${new URLSearchParams({ about, period: "2592000" })}`, "All occurrences"),
  ];
  return h("div", { class: "head episode-head" }, title, h("div", { class: "tools" }, tools));
}

/**
 * @param {View} view
 * @param {string} id
 */
export async function episodePage(view, id) {
  /** @type {{ episode: Episode, unreachable: { node: string }[] }} */
  const { episode, unreachable } = await view.get(`v1/episodes/${encodeURIComponent(id)}`);
  const trend = episode.field && view.keep(`trend ${id}`, () => new EpisodeTrend(view));
  const { topic, field, by, record_key, key, node } = episode;
  const unit = episode.reading === episode.field ? trend.unit : "";
  const timeline = panel("Timeline", unsent(episode), course(episode, unit), noteFooter(view, episode));
  return [
    heading(view, episode),
    unreachable.map(({ node }) =>
      h("p", { class: "warn" }, `${node} is unreachable, so this is the last known state.`),
    ),
    facts(episode, unit),
    trend ? trend.show(seriesIn({ topic, field, by, key: record_key }, key, node), episode) : null,
    h("div", { class: "episode-panels", "data-key": "panels" }, timeline, nearby(view, episode)),
  ].flat();
}

/** @param {View & { args: string[] }} view */
export function page(view) {
  view.refresh({ every_s: 5 });
  return episodePage(view, view.args[0] ?? "");
}
