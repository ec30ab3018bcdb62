// Lists of episodes, and the lanes that show them on a time axis.

import { episodeLink, headlineOf, severityBadge, styledHeadline } from "./alerts.js";
import { now } from "./connection.js";
import { h, many, measured, short, span, time, when } from "./parts.js";

export const LANES_MAX = 10;
/** @type {Record<string, string>} by the prefix of the ID */
const STAGE_ALERTS = { stage: "outage of", "stage-warning": "warning of", gateway: "outage of" };

/**
 * As in `GET /v1/alerts/history`.
 * @typedef {object} Episode
 * @property {string} id
 * @property {string} about
 * @property {string} text
 * @property {string} headline
 * @property {string} severity
 * @property {string} rule
 * @property {string} key
 * @property {string} node
 * @property {number} since_at
 * @property {number} raised_at
 * @property {number | null} resolved_at
 * @property {string} outcome
 * @property {string} topic
 * @property {string} by
 * @property {string | null} record_key
 * @property {string} field
 * @property {string} reading
 * @property {number | null} limit
 * @property {number | null} peak
 * @property {number | null} peak_at
 * @property {boolean} silenced
 * @property {boolean} awaits_ack
 * @property {string} taken_by
 * @property {number | null} taken_at
 * @property {string} note
 * @property {string[]} acknowledged_by
 * @property {number | null} acknowledged_at
 * @property {{ at: number, by: string, kind: string, note: string }[]} actions
 * @property {Record<string, string>} labels
 * @property {{ at: number, by: string, text: string }[]} notes
 * @property {{ at: number, destination: string, kind: string }[]} notified
 *
 * @typedef {{ about: string, rule: string, key: string, count: number, total_s: number }} Frequency
 */

/** @param {{ about: string, rule: string, key: string }} alert */
export function alertName({ about, rule, key }) {
  if (rule) return key ? `${rule} on ${key}` : rule;
  if (key) return `failure of ${key}`;
  const [prefix, ...subject] = short(about).split(":");
  const description = subject.length > 0 && STAGE_ALERTS[prefix];
  return description ? `${description} ${subject.join(":")}` : short(about);
}

/** @param {Episode} episode */
export const duration = ({ since_at, resolved_at }) => exactSpan(Math.max(0, (resolved_at ?? now()) - since_at));

/** @param {number} seconds */
function exactSpan(seconds) {
  const rest = seconds > 60 && seconds < 3600 ? Math.floor(seconds % 60) : 0;
  return rest ? `${span(seconds)} ${rest} s` : span(seconds);
}

/** @param {Episode} episode */
function handledText({ acknowledged_by, taken_by, note, awaits_ack, silenced }) {
  if (acknowledged_by.length) {
    const text = `acknowledged by ${acknowledged_by.join(", ")}`;
    return h("span", {}, text, note && `: ${note}`, !taken_by && " (no longer in effect)");
  }
  if (awaits_ack) return h("span", { class: "warn" }, "not acknowledged");
  return silenced && h("span", {}, "silenced");
}

/** @param {Episode} episode */
function episodeRow(episode) {
  const note = episode.notes.at(-1);
  const summary = h(
    "div",
    { class: "what" },
    h("a", { href: episodeLink(episode) }, styledHeadline(episode)),
    h("p", { class: "meta" }, severityBadge(episode), handledText(episode)),
    note && h("p", { class: "small note" }, h("b", {}, note.by), ` ${note.text}`),
  );
  return h(
    "li",
    { class: "episode", "data-key": episode.id || null },
    time(episode.since_at),
    summary,
    h("span", { class: "peak" }, episode.peak !== null && ["peak ", h("b", {}, measured(episode.peak))]),
    h("span", { class: "lasted" }, episode.resolved_at ? `lasted ${duration(episode)}` : h("b", {}, "still open")),
  );
}

/** @param {Episode[]} episodes */
export const episodeList = (episodes) =>
  h("ol", { class: "episodes", "aria-label": "Occurrences" }, episodes.map(episodeRow));

/**
 * The most frequent alerts, each with its episodes between `since` and `until`.
 * @param {Frequency[]} ranking
 * @param {Episode[]} episodes
 * @param {{ since: number, until: number }} period
 * @param {(entry: Frequency) => string} linkOf
 */
export function lanes(ranking, episodes, { since, until }, linkOf) {
  const percent = (/** @type {number} */ at) => Math.min(100, Math.max(0, (100 * (at - since)) / (until - since)));

  /** @param {Episode} episode */
  function bar(episode) {
    const left = percent(episode.since_at);
    const style = { left: `${left}%`, width: `${percent(episode.resolved_at ?? now()) - left}%` };
    const title = `${when(episode.since_at)} ${headlineOf(episode)}`;
    return h("a", { class: episode.severity, href: episodeLink(episode), style, title, tabindex: -1 });
  }

  /** @param {Frequency} entry */
  function lane(entry) {
    const bars = episodes.filter(({ about }) => about === entry.about).map(bar);
    return h(
      "li",
      { "data-key": entry.about },
      h("a", { href: linkOf(entry) }, alertName(entry)),
      h("div", { class: "alarm-lane", "aria-hidden": "true" }, bars),
      h("span", { class: "soft num" }, `${many(entry.count, "time")}, ${exactSpan(entry.total_s)}`),
    );
  }

  const ticks = [0, 0.25, 0.5, 0.75, 1].map((fraction) => since + fraction * (until - since));
  const labels = ticks.map((at) => time(at, when(at).replace(/:\d\d$/, "")));
  return h(
    "div",
    { class: "alarm-lanes" },
    h("ol", { "aria-label": "Most frequent" }, ranking.slice(0, LANES_MAX).map(lane)),
    h("div", { class: "alarm-lane-axis" }, h("p", {}, labels)),
  );
}
