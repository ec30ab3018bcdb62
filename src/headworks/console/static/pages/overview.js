// The overview: current problems with their causes and remedies, followed by recent events and upcoming runs.

import { action } from "../actions.js";
import { Fault, known, loadCounts, now, on } from "../connection.js";
import { command, count, eventText, h, isRequest, linkTo, many, nothing, panel, short, since, span, state, time, when } from "../parts.js";
import { lastSeen, lostNodes, nodesPanel, offlineNodes } from "../nodes.js";
import { pauseOfAll } from "../pauses.js";
import { care, coded, stateAndCauses } from "../alerts.js";

const EVENTS = 10;
const GLANCE = 3; // problems that fit on the screen
const LAG_FIRST_MS = 2000; // after the page has loaded
const LAG_MS = 15_000;
const SIDE_MS = 15_000;
const BEHIND_MAX = 5;

const reasonOf = (one, text) => text.replace(`${short(one.instance)} is ${one.found}: `, "");

/** The suggested action. A task that is still running is late or hung. */
function verbFor({ kind, wanted, found }) {
  if (kind === "task") return found === "ready" ? "stop" : "run";
  return wanted === "up" ? "restart" : "start";
}

/** A compact list of many problems and their causes. */
const glance = (problems) => h("ol", { class: "panel glance", "aria-label": "All problems" }, problems.map((one) => {
  const [shape, [first]] = stateAndCauses(one);
  const said = !one.because.some((text) => /^it (hangs|is late):/.test(text)) && one.output.at(-1)?.trim();
  return h("li", { "data-key": one.instance }, h("a", { href: linkTo(one.instance) }, short(one.instance)), shape, h("span", {}, coded(one.cause ?? ""), !one.cause && (said || coded(reasonOf(one, first)))));
}));

function problem(one) {
  const name = short(one.instance);
  const [shape, [first, ...roots]] = stateAndCauses(one);
  return h("article", { class: "problem", "data-key": one.instance },
    h("div", { class: "name" }, h("h2", {}, h("a", { href: linkTo(one.instance) }, name)), shape,
      one.instances > 1 && h("span", { class: "soft" }, `and ${many(one.instances - 1, "other instance")}`),
      h("span", { class: "since" }, one.failures > 1 ? `failed ${count(one.failures)} times in a row` : `for ${since(one.since_at)}`)),
    one.cause && h("p", { class: "cause" }, coded(one.cause)),
    one.output.length > 0 && h("div", {}, h("p", { class: "soft small" }, `Last output of ${short(one.output_of)}`), words(one.output)),
    h("dl", { class: "pairs" },
      h("dt", {}, "reason"), h("dd", {}, h("p", {}, coded(reasonOf(one, first))), roots.map((text) => h("p", { class: "soft" }, coded(text)))),
      h("dt", {}, "next"), h("dd", {}, one.again_at ? `restarts in ${span(Math.max(0, one.again_at - now()))}` : one.next),
      one.alert && [h("dt", {}, "alert"), h("dd", { class: "tools" }, care(one.alert, () => {}))],
      one.try && [h("dt", {}, "try"), h("dd", {}, command(short(one.try)))],
      h("dt", {}, "actions"), h("dd", { class: "tools" }, action(verbFor(one), [one.instance]), h("a", { href: linkTo(one.instance) }, "Output"))),
    one.waiting_count > 0 && h("ul", { class: "follow", "aria-label": `Units waiting for ${name}` }, one.waiting.map((other) =>
      h("li", { "data-key": other.instance }, h("a", { href: linkTo(other.instance) }, short(other.instance)), state(other.found),
        h("span", { class: "soft" }, `blocked by ${name} for ${since(other.since_at)}`))),
    one.waiting_count > one.waiting.length && h("li", {}, h("a", { href: "#/units?show=waiting" }, `and ${count(one.waiting_count - one.waiting.length)} more`))));
}

/** The last line usually has the cause. */
const words = (output) => h("pre", { class: "words", tabindex: "0" }, output.slice(0, -1).map((line) => `${line}\n`), h("b", {}, output.at(-1)));

/** Running consumers that lag. The page does not wait for the broker. */
const behind = (view) => view.keep("behind", () => {
  const seen = { found: [] };
  const ask = async () => {
    if (known.stopped || document.hidden) return;
    try {
      const { topics } = await view.get("v1/records?sort=lag");
      const before = seen.found.length;
      seen.found = topics.flatMap((topic) => topic.readers.filter((one) => one.reads && one.late).map((one) => ({ ...one, topic: topic.name, rate: topic.rate }))).slice(0, BEHIND_MAX);
      if (before || seen.found.length) view.soon();
    } catch (fault) {
      if (!(fault instanceof Fault)) throw fault; // reported on the topics page
    }
  };
  const timers = [setTimeout(ask, LAG_FIRST_MS), setInterval(ask, LAG_MS)];
  view.leave(() => timers.forEach(clearTimeout));
  return seen;
}).found;

function title({ problems, platform, unmet }, counts) {
  const lost = lostNodes();
  if (lost.length) return `${lost.length > 1 ? `${lost.length} nodes are` : `${lost[0].name} is`} unreachable${problems.length ? `, and ${many(problems.length, "other problem")}` : ""}`;
  if (problems.length === 1) {
    const [one] = problems;
    return `${short(one.instance)} ${one.kind === "task" ? "failed" : one.found === "inactive" ? "is stopped" : "is not running"}`;
  }
  if (problems.length) return many(problems.length, "problem");
  const isSuperseded = unmet > 0 && platform.every((problem) => problem.kind === "deployment"); // by the one in progress
  if (platform.length && !isSuperseded) return many(platform.length, "platform problem");
  if (unmet) return "Deployment in progress"; // only units that are being deployed are unmet without being a problem
  const offline = offlineNodes();
  if (offline.length) return `${many(counts.ok, "unit is", "units are")} healthy; ${offline.length > 1 ? `${offline.length} edge nodes are` : `${offline[0].name} is`} offline`;
  return counts.all === 1 ? "1 unit is healthy" : `All ${count(counts.all)} units are healthy`;
}

/** An app's current release, or the state of its rollout. */
function appState({ release, upgrade, rolled_back: failed }) {
  if (!upgrade) return failed ? h("span", { class: !/: (asked|cancelled) by /.test(failed) && "bad" }, `${release}; rolled back ${short(failed)}`) : release;
  if (upgrade.paused) return h("span", { class: "bad" }, `deployment of ${upgrade.to} paused: ${short(upgrade.paused)}`);
  return `${upgrade.goes_back ? `rolling back${upgrade.from ? ` to ${upgrade.from}` : ""}` : `deploying ${upgrade.to}`}, step ${upgrade.wave} of ${upgrade.waves}`;
}

/** Deployed apps, and archives that await deployment. */
function appsPanel({ apps, candidates }) {
  const deployed = apps.filter((one) => one.source === "deployment");
  if (!deployed.length && !candidates.length) return false;
  const names = new Set(apps.map((one) => one.name));
  const file = (one) => one.path.split("/").pop();
  return panel("Apps", command("hw app ls"), h("ul", { class: "list apps" },
    deployed.map((one) => h("li", { "data-key": one.name }, h("a", { href: `#/apps/${encodeURIComponent(one.name)}` }, one.name), h("span", {}, appState(one)))),
    candidates.map((one) => h("li", { "data-key": one.path }, h("b", {}, one.app || file(one)),
      h("span", {}, one.trouble || [`${file(one)} can be started: `, command(`hw app start ${names.has(one.app) ? file(one) : one.app}`)])))));
}

/** Whether the cluster survives the loss of a node. A standalone platform has no such panel. */
const tolerancePanel = (tolerance) => Boolean(tolerance) && panel("Fault tolerance", command("hw status"), h("div", { class: "in" },
  h("p", { class: tolerance.survives_node_loss ? "" : "warn" }, `The cluster ${tolerance.summary}.`),
  tolerance.details.map((text) => h("p", { class: "soft" }, text))));

const fact = (name, number, text, href) => h("div", {}, h("dt", {}, name), h("dd", {}, h("a", { href }, number), " ", h("span", {}, text)));

/** Events, upcoming runs and apps change only together with an event, or slowly. */
async function sidePanels(view) {
  const seen = view.keep("side", () => {
    const one = { at: -Infinity };
    for (const kind of ["events", "units", "state"]) view.leave(on(kind, () => { one.at = -Infinity; }));
    return one;
  });
  if (performance.now() - seen.at > SIDE_MS) {
    seen.at = performance.now();
    seen.found = Promise.all([view.get(`v1/events?limit=${EVENTS}`), view.get("v1/next?each=1&count=6"), view.get("v1/apps")]);
    seen.found.catch(() => { seen.at = -Infinity; });
  }
  return seen.found;
}

export async function page(view) {
  view.refresh({ units: true, events: true, every_s: 4 }); // shows a machine fault within 5 s
  const [found, [{ events }, { firings }, apps]] = await Promise.all([view.get("v1/problems"), sidePanels(view), loadCounts()]);
  const { counts } = known;
  found.platform = found.platform.filter((problem) => !problem.id?.startsWith("node:")); // shown with the nodes
  if (!counts.all && !known.nodes.length && !found.platform.length) {
    return [h("h1", {}, "No units yet"), h("section", { class: "panel" },
      nothing("This platform has no units.", "Define units in platform.yaml and apply the file.", "hw apply"))];
  }
  const [late, lost] = [behind(view), lostNodes()];
  const slow = (found.unreachable ?? []).map((one) => one.node).filter((name) => !known.nodes.some((one) => one.lost && one.name === name));
  const waiting = found.problems.reduce((sum, one) => sum + one.waiting_count, 0);
  return [
    h("div", { class: "head" }, h("div", {}, h("h1", {}, title(found, counts)),
      found.count > 0 && h("p", {}, waiting > 0 && [h("a", { href: "#/units?show=waiting" }, many(waiting, "dependent unit is waiting", "dependent units are waiting")), ". "], counts.ok === 1 ? "1 unit is healthy." : `${count(counts.ok)} units are healthy.`))),
    lost.length + found.platform.length + late.length > 0 && h("section", { class: "panel", "aria-label": "Platform problems" },
      lost.map((one) => h("article", { class: "problem", "data-key": `@${one.name}` }, h("p", { class: "cause bad" }, `Node ${one.name} is unreachable`, lastSeen(one)),
        h("p", {}, `${one.lost}. Its units may still be running.`), command("hw node ls"))),
      found.platform.map((one) => h("article", { class: "problem" }, h("p", { class: one.failed === false ? "cause warn" : "cause bad" }, one.text), one.fix && h("p", {}, coded(one.fix)), command(one.try))),
      late.map((one) => h("article", { class: "problem", "data-key": `${one.topic} ${one.group}` }, h("p", { class: "cause warn" }, `${one.group} is ${many(one.lag, "record")} behind in `, h("a", { href: `#/topics/${encodeURIComponent(one.topic)}` }, one.topic),
        one.rate > 0 && ` (${span(one.lag / one.rate)} at the current write rate)`), command(`hw topic lag --topic ${one.topic}`)))),
    slow.length > 0 && h("p", { class: "warn" }, `The request to ${slow.join(", ")} timed out, so this list may be incomplete.`),
    found.upgrades?.length > 0 && h("section", { class: "panel", "aria-label": "Deployments" }, found.upgrades.map((one) => h("p", { class: "in" }, `${short(one)}. `, h("a", { href: "#/apps" }, "Releases")))),
    h("dl", { class: "panel facts" },
      fact("Healthy", count(counts.ok), `of ${many(counts.all, "unit")}`, "#/units?show=ok"),
      fact("With problems", count(counts.problems), counts.problems === 1 ? "unit" : "units", "#/units?show=problems"),
      fact("Running", count(counts.running), "now", "#/units?show=running"),
      fact("Restarted", count(counts.restarted), "after a failure", "#/units?show=restarted&sort=-restarts")),
    h("div", { class: "two" },
      h("div", { class: "stack" },
        found.problems.length > GLANCE && glance(found.problems),
        found.problems.length > 0 ? h("section", { class: "panel", "aria-label": "Problems" }, found.problems.map(problem))
          : h("section", { class: "panel" }, nothing(lost.length + offlineNodes().length ? "No problems on the reachable nodes." : found.platform.length ? "No other problems." : "No problems.", "When a unit fails, the reason and its last output appear here."))),
      h("div", { class: "stack" },
        nodesPanel(),
        tolerancePanel(found.fault_tolerance),
        appsPanel(apps),
        panel("Recent events", command("hw events"), events.length ? h("ol", { class: "list" }, [...events].reverse().map((event) =>
          h("li", { "data-key": `${event.seq} ${event.node}` }, time(event.at), h("span", {}, h("b", {}, isRequest(event) ? "request" : short(event.about)), ` ${eventText(event)}`)))) : nothing("No events yet.")),
        panel("Upcoming runs", command("hw next"), firings.length ? h("ol", { class: "list" }, firings.map((one) =>
          h("li", { "data-key": one.unit }, time(one.at, when(one.at).replace(/:\d\d$/, "")), h("span", {}, h("a", { href: linkTo(one.unit) }, short(one.unit)), ` in ${span(Math.max(0, one.at - now()))}`)))) : nothing(pauseOfAll() ? "All schedules are paused." : "No schedules.")))),
    h("p", { class: "soft small" }, `Headworks ${found.version}`),
  ];
}
