// One entry of the overview (`console/alert_list.py`): severity, text, time, current value, trend and actions.

import { action } from "./actions.js";
import { seriesOf } from "./alarm_trends.js";
import { acknowledge } from "./alert_actions.js";
import { endSilence, silence } from "./silence_dialog.js";
import { alertLink, coded, currentValue, episodeLink, handling, remedy, severityBadge, splitText, stateAndCauses, styledHeadline } from "./alerts.js";
import { now } from "./connection.js";
import { exploreLink } from "./episode_trend.js";
import { command, count, h, linkTo, many, short, since, span, state, time } from "./parts.js";
import { sparkline } from "./trends/sparkline.js";

const reasonOf = (problem, text) => text.replace(`${short(problem.instance)} is ${problem.found}: `, "");

/** The suggested action. A task that is still running is late or hung. */
function verbFor({ kind, wanted, found }) {
  if (kind === "task") return found === "ready" ? "stop" : "run";
  return wanted === "up" ? "restart" : "start";
}

/** The last line usually has the cause. */
export const lastOutput = (output) => h("pre", { class: "words", tabindex: "0" }, output.slice(0, -1).map((line) => `${line}\n`), h("b", {}, output.at(-1)));

/** A unit's name, state and most telling cause. */
function unitHeading(problem, isCompact) {
  const [shape, [first]] = stateAndCauses(problem);
  const lastLine = !problem.because.some((text) => /^it (hangs|is late):/.test(text)) && problem.output.at(-1)?.trim();
  return [h("div", { class: "name" }, h("h2", {}, h("a", { href: linkTo(problem.instance) }, short(problem.instance))), shape,
    problem.instances > 1 && h("span", { class: "soft" }, `and ${many(problem.instances - 1, "other instance")}`)),
  problem.cause ? h("p", { class: "cause" }, coded(problem.cause)) : isCompact && h("p", {}, lastLine || coded(reasonOf(problem, first)))];
}

function unitDetails(problem) {
  const name = short(problem.instance);
  const [, [first, ...roots]] = stateAndCauses(problem);
  return [
    problem.output.length > 0 && h("div", {}, h("p", { class: "soft small" }, `Last output of ${short(problem.output_of)}`), lastOutput(problem.output)),
    h("dl", { class: "pairs" },
      h("dt", {}, "reason"), h("dd", {}, h("p", {}, coded(reasonOf(problem, first))), roots.map((text) => h("p", { class: "soft" }, coded(text)))),
      h("dt", {}, "next"), h("dd", {}, problem.again_at ? `restarts in ${span(Math.max(0, problem.again_at - now()))}` : problem.next),
      problem.try && [h("dt", {}, "try"), h("dd", {}, command(short(problem.try)))],
      h("dt", {}, "actions"), h("dd", { class: "tools" }, action(verbFor(problem), [problem.instance]), h("a", { href: linkTo(problem.instance) }, "Output"))),
    problem.waiting_count > 0 && h("ul", { class: "follow", "aria-label": `Units waiting for ${name}` }, problem.waiting.map((other) =>
      h("li", { "data-key": other.instance }, h("a", { href: linkTo(other.instance) }, short(other.instance)), state(other.found),
        h("span", { class: "soft" }, `blocked by ${name} for ${since(other.since_at)}`))),
    problem.waiting_count > problem.waiting.length && h("li", {}, h("a", { href: "#/units?show=waiting" }, `and ${count(problem.waiting_count - problem.waiting.length)} more`))),
  ];
}

function trendLink(alert, trend) {
  const { threshold } = alert.reading, source = seriesOf(alert), line = sparkline(trend, threshold === null ? [] : [threshold]);
  return source && line && h("a", { href: exploreLink(source), title: "Explore the history" }, line);
}

/** `trend`: from `AlarmTrends`, once it has loaded. A compact row leaves the details to the linked page. */
export function alertRow(alert, { trend, isCompact, done }) {
  const { problem, reading, since_at: began } = alert;
  const headline = styledHeadline(alert), [, cause] = splitText(alert);
  const hasEnded = alert.state === "ended";
  const facts = [began && time(began), began && (hasEnded ? `lasted ${span(alert.resolved_at - began)}` : `for ${since(began)}`), alert.occurrences > 1 && h("b", {}, `${count(alert.occurrences)} times`), alert.rule && `rule ${alert.rule}`, alert.node, problem?.failures > 1 && `failed ${count(problem.failures)} times in a row`];
  const details = !isCompact && !alert.rule && (problem ? unitDetails(problem) : remedy(alert));
  return h("article", { class: `alert ${alert.severity}${alert.taken_by || alert.silence || hasEnded ? " handled" : ""}`, "data-key": alert.about },
    h("div", { class: "what" }, problem ? unitHeading(problem, isCompact) : [h("h2", {}, h("a", { href: hasEnded ? episodeLink({ id: alert.episode }) : alertLink(alert.about) }, headline)), cause],
      h("p", { class: "meta" }, severityBadge(alert), facts.filter(Boolean).map((fact) => h("span", {}, fact))), handling(alert)),
    reading?.field && h("div", { class: "now" }, currentValue(reading, trend), trend?.points && trendLink(alert, trend)),
    h("div", { class: "tools" }, alert.raised_at > 0 && acknowledge(alert, done), alert.silence ? endSilence(alert.silence, done) : !hasEnded && silence(alert, done)),
    details && h("div", { class: "details" }, details));
}
