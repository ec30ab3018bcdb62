// The parts that all pages use to show an alert. `alert_actions.js` has its buttons.

import { acknowledge } from "./alert_actions.js";
import { loadAlerts } from "./connection.js";
import { stateBadge } from "./device_state.js";
import { age, badge, command, h, measured, short, state, time } from "./parts.js";

const HEADLINE_CHARS = 80;
const LOOKS = { critical: "trouble", warning: "warning", info: "info" };
const STATES = { recovering: "No longer active; the alert ends shortly.", stale: "Last known state: its rule is stopped or its node is offline." };
const TABS = { overview: "Open", history: "History", silences: "Silences" };

export const alertLink = (id) => `#/alerts/${encodeURIComponent(id)}`;
export const episodeLink = ({ id, about }) => (id ? `#/episodes/${encodeURIComponent(id)}` : alertLink(about));
export const severityBadge = ({ severity }, word = severity) => badge(LOOKS[severity] ?? "trouble", word);
export const alarmBadge = (alert) => h("a", { href: alertLink(alert.about), title: alert.severity }, severityBadge(alert, `${alert.rule}${alert.silence ? ", silenced" : ""}`));
export const alertTabs = (current) => h("nav", { class: "tabs", "aria-label": "Alert pages" }, Object.entries(TABS).map(([name, title]) => h("a", { href: `#/${name}`, "aria-current": name === current && "page" }, title)));

/** An alarm's text names its device, and omits the rule, which is shown separately. */
function alertText({ text, rule, key, headline, node }) {
  if (headline) return node ? `${headline} (on ${node})` : headline;
  if (!rule) return short(text);
  const message = text.replace(`rule ${rule}: `, "");
  return message.includes(key) ? message : `${key}: ${message}`;
}

/** The headline and the rest. A long message from the platform is split before its cause. */
export function splitText(alert) {
  const text = alertText(alert);
  const [, headline = text, rest = ""] = (!alert.rule && text.length > HEADLINE_CHARS && text.match(/^(.{24,}?)[:;] (.*)$/)) || [];
  return [headline, rest && h("p", { class: "small" }, coded(rest))];
}

export const headlineOf = (alert) => splitText(alert)[0];
export const styledHeadline = (alert) => (alert.rule ? headlineOf(alert) : coded(headlineOf(alert)));

/** Resolves to a function that returns the open alarms for a topic and one of these keys. */
export async function alarmsOf(keys) {
  const { alerts = [] } = keys.length ? await loadAlerts({ keys }) : {};
  return (topic, key) => alerts.filter((alert) => alert.reading?.topic === topic && [alert.key, alert.reading.key].includes(key));
}

/** A warning about the nodes that a response lacks. */
export const incomplete = ({ unreachable }) => unreachable?.length > 0 && h("p", { class: "warn" }, `Not included, because unreachable: ${unreachable.map(({ node }) => node).join(", ")}.`);

/** The newer of the rule's last reading and the end of the trend, which has no value after a failed poll. */
export function currentValue(reading, trend) {
  const [at, value] = trend?.last?.[1] != null && trend.last[0] > (reading.at ?? 0) ? trend.last : [reading.at, reading.value];
  return h("p", { class: "current" }, h("b", {}, measured(value, trend?.unit)), h("span", {}, !trend?.unit && `${reading.field} `, at && age(at)), reading.device_state && reading.device_state !== "good" && stateBadge(reading.device_state));
}

/** Render the parts of a text between backticks as code. */
export const coded = (text) => text.split("`").map((part, at) => (at % 2 ? h("code", {}, part) : part));

/** The state of a problem, and its causes. For a hung or late task, the state `running` is of little interest. */
export function stateAndCauses({ found, because }) {
  const stopped = because.map((text) => text.match(/^it keeps the previous configuration: its update is stopped, because (.*)/)).find(Boolean);
  if (stopped) return [badge("trouble", "update stopped"), [stopped[1], ...because.slice(1).filter((text) => text !== stopped[0])].map(short)];
  const [, late] = because.map((text) => text.match(/^it (hangs|is late):/)).find(Boolean) ?? [];
  if (!late) return [state(found), because.map(short)];
  const reason = because.find((text) => text.startsWith(`it ${late}:`));
  return [badge("trouble", late === "hangs" ? "hung" : "late"), [reason, ...because.slice(1).filter((text) => text !== reason)].map(short)];
}

const acknowledgement = ({ taken_by: by, taken_at: at, note }) => ["acknowledged by ", h("b", {}, by), at && [" at ", time(at)], note && `: ${note}`];

/** Who has acknowledged or silenced an alert, and whether it is current. */
export const handling = ({ silence, ...alert }) => [
  STATES[alert.state === "active" && alert.resolved_at ? "recovering" : alert.state], alert.taken_by && acknowledgement(alert), silence && ["silenced until ", time(silence.until_at), " by ", h("b", {}, silence.by), silence.note && `: ${silence.note}`],
].filter(Boolean).map((line) => h("p", { class: "soft small" }, line));

/** Advice on an alert about the platform. */
export function remedy({ about, kind, key, fix, command: line }) {
  if (kind === "device") return [fix && h("p", {}, coded(fix)), h("p", {}, h("a", { href: `#/devices?${new URLSearchParams(key ? { filter: key } : { state: "failed" })}` }, key ? "Show the device" : "Show the failed devices"))];
  if (kind === "dead-letters" && !about.includes("@")) return h("p", {}, h("a", { href: `#/dead-letters/${encodeURIComponent(about.split(":")[1])}` }, "Inspect and redrive"));
  return [fix && h("p", {}, coded(fix)), line && h("div", {}, command(line))];
}

/** An alert's summary, with a button to acknowledge it or withdraw that. `done` is called after a change. */
export const care = (alert, done) => [h("span", {}, alert.taken_by ? acknowledgement(alert) : ["raised at ", time(alert.raised_at)]), acknowledge(alert, done)];
