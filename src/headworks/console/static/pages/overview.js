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

const reasonOf = (entry, text) => text.replace(`${short(entry.instance)} is ${entry.found}: `, "");

/** The suggested action. A task that is still running is late or hung. */
function verbFor({ kind, wanted, found }) {
  if (kind === "task") return found === "ready" ? "stop" : "run";
  return wanted === "up" ? "restart" : "start";
}

/** A compact list of many problems and their causes. */
const glance = (problems) => h("ol", { class: "panel glance", "aria-label": "All problems" }, problems.map((entry) => {
  const [shape, [first]] = stateAndCauses(entry);
  const detail = !entry.because.some((text) => /^it (hangs|is late):/.test(text)) && entry.output.at(-1)?.trim();
  return h("li", { "data-key": entry.instance }, h("a", { href: linkTo(entry.instance) }, short(entry.instance)), shape, h("span", {}, coded(entry.cause ?? ""), !entry.cause && (detail || coded(reasonOf(entry, first)))));
}));

function problem(entry) {
  const name = short(entry.instance);
  const [shape, [first, ...roots]] = stateAndCauses(entry);
  return h("article", { class: "problem", "data-key": entry.instance },
    h("div", { class: "name" }, h("h2", {}, h("a", { href: linkTo(entry.instance) }, name)), shape,
      entry.instances > 1 && h("span", { class: "soft" }, `and ${many(entry.instances - 1, "other instance")}`),
      h("span", { class: "since" }, entry.failures > 1 ? `failed ${count(entry.failures)} times in a row` : `for ${since(entry.since_at)}`)),
    entry.cause && h("p", { class: "cause" }, coded(entry.cause)),
    entry.output.length > 0 && h("div", {}, h("p", { class: "soft small" }, `Last output of ${short(entry.output_of)}`), words(entry.output)),
    h("dl", { class: "pairs" },
      h("dt", {}, "reason"), h("dd", {}, h("p", {}, coded(reasonOf(entry, first))), roots.map((text) => h("p", { class: "soft" }, coded(text)))),
      h("dt", {}, "next"), h("dd", {}, entry.again_at ? `restarts in ${span(Math.max(0, entry.again_at - now()))}` : entry.next),
      entry.alert && [h("dt", {}, "alert"), h("dd", { class: "tools" }, care(entry.alert, () => {}))],
      entry.try && [h("dt", {}, "try"), h("dd", {}, command(short(entry.try)))],
      h("dt", {}, "actions"), h("dd", { class: "tools" }, action(verbFor(entry), [entry.instance]), h("a", { href: linkTo(entry.instance) }, "Output"))),
    entry.waiting_count > 0 && h("ul", { class: "follow", "aria-label": `Units waiting for ${name}` }, entry.waiting.map((other) =>
      h("li", { "data-key": other.instance }, h("a", { href: linkTo(other.instance) }, short(other.instance)), state(other.found),
        h("span", { class: "soft" }, `blocked by ${name} for ${since(other.since_at)}`))),
    entry.waiting_count > entry.waiting.length && h("li", {}, h("a", { href: "#/units?show=waiting" }, `and ${count(entry.waiting_count - entry.waiting.length)} more`))));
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
      seen.found = topics.flatMap((topic) => topic.readers.filter((reader) => reader.reads && reader.late).map((reader) => ({ ...reader, topic: topic.name, rate: topic.rate }))).slice(0, BEHIND_MAX);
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
    const [entry] = problems;
    return `${short(entry.instance)} ${entry.kind === "task" ? "failed" : entry.found === "inactive" ? "is stopped" : "is not running"}`;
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
  const deployed = apps.filter((app) => app.source === "deployment");
  if (!deployed.length && !candidates.length) return false;
  const names = new Set(apps.map((app) => app.name));
  const file = (archive) => archive.path.split("/").pop();
  return panel("Apps", command("hw app ls"), h("ul", { class: "list apps" },
    deployed.map((app) => h("li", { "data-key": app.name }, h("a", { href: `#/apps/${encodeURIComponent(app.name)}` }, app.name), h("span", {}, appState(app)))),
    candidates.map((archive) => h("li", { "data-key": archive.path }, h("b", {}, archive.app || file(archive)),
      h("span", {}, archive.trouble || [`${file(archive)} can be started: `, command(`hw app start ${names.has(archive.app) ? file(archive) : archive.app}`)])))));
}

/** Whether the cluster survives the loss of a node. A standalone platform has no such panel. */
const tolerancePanel = (tolerance) => Boolean(tolerance) && panel("Fault tolerance", command("hw status"), h("div", { class: "in" },
  h("p", { class: tolerance.survives_node_loss ? "" : "warn" }, `The cluster ${tolerance.summary}.`),
  tolerance.details.map((text) => h("p", { class: "soft" }, text))));

const fact = (name, number, text, href) => h("div", {}, h("dt", {}, name), h("dd", {}, h("a", { href }, number), " ", h("span", {}, text)));

/** Events, upcoming runs and apps change only together with an event, or slowly. */
async function sidePanels(view) {
  const seen = view.keep("side", () => {
    const cache = { at: -Infinity };
    for (const kind of ["events", "units", "state"]) view.leave(on(kind, () => { cache.at = -Infinity; }));
    return cache;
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
  const [report, [{ events }, { firings }, apps]] = await Promise.all([view.get("v1/problems"), sidePanels(view), loadCounts()]);
  const { counts } = known;
  report.platform = report.platform.filter((problem) => !problem.id?.startsWith("node:")); // shown with the nodes
  if (!counts.all && !known.nodes.length && !report.platform.length) {
    return [h("h1", {}, "No units yet"), h("section", { class: "panel" },
      nothing("This platform has no units.", "Define units in platform.yaml and apply the file.", "hw apply"))];
  }
  const [late, lost] = [behind(view), lostNodes()];
  const slow = (report.unreachable ?? []).map((node) => node.node).filter((name) => !known.nodes.some((node) => node.lost && node.name === name));
  const waiting = report.problems.reduce((sum, entry) => sum + entry.waiting_count, 0);
  return [
    h("div", { class: "head" }, h("div", {}, h("h1", {}, title(report, counts)),
      report.count > 0 && h("p", {}, waiting > 0 && [h("a", { href: "#/units?show=waiting" }, many(waiting, "dependent unit is waiting", "dependent units are waiting")), ". "], counts.ok === 1 ? "1 unit is healthy." : `${count(counts.ok)} units are healthy.`))),
    lost.length + report.platform.length + late.length > 0 && h("section", { class: "panel", "aria-label": "Platform problems" },
      lost.map((node) => h("article", { class: "problem", "data-key": `@${node.name}` }, h("p", { class: "cause bad" }, `Node ${node.name} is unreachable`, lastSeen(node)),
        h("p", {}, `${node.lost}. Its units may still be running.`), command("hw node ls"))),
      report.platform.map((entry) => h("article", { class: "problem" }, h("p", { class: entry.failed === false ? "cause warn" : "cause bad" }, entry.text), entry.fix && h("p", {}, coded(entry.fix)), command(entry.try))),
      late.map((reader) => h("article", { class: "problem", "data-key": `${reader.topic} ${reader.group}` }, h("p", { class: "cause warn" }, `${reader.group} is ${many(reader.lag, "record")} behind in `, h("a", { href: `#/topics/${encodeURIComponent(reader.topic)}` }, reader.topic),
        reader.rate > 0 && ` (${span(reader.lag / reader.rate)} at the current write rate)`), command(`hw topic lag --topic ${reader.topic}`)))),
    slow.length > 0 && h("p", { class: "warn" }, `The request to ${slow.join(", ")} timed out, so this list may be incomplete.`),
    report.upgrades?.length > 0 && h("section", { class: "panel", "aria-label": "Deployments" }, report.upgrades.map((upgrade) => h("p", { class: "in" }, `${short(upgrade)}. `, h("a", { href: "#/apps" }, "Releases")))),
    h("dl", { class: "panel facts" },
      fact("Healthy", count(counts.ok), `of ${many(counts.all, "unit")}`, "#/units?show=ok"),
      fact("With problems", count(counts.problems), counts.problems === 1 ? "unit" : "units", "#/units?show=problems"),
      fact("Running", count(counts.running), "now", "#/units?show=running"),
      fact("Restarted", count(counts.restarted), "after a failure", "#/units?show=restarted&sort=-restarts")),
    h("div", { class: "two" },
      h("div", { class: "stack" },
        report.problems.length > GLANCE && glance(report.problems),
        report.problems.length > 0 ? h("section", { class: "panel", "aria-label": "Problems" }, report.problems.map(problem))
          : h("section", { class: "panel" }, nothing(lost.length + offlineNodes().length ? "No problems on the reachable nodes." : report.platform.length ? "No other problems." : "No problems.", "When a unit fails, the reason and its last output appear here."))),
      h("div", { class: "stack" },
        nodesPanel(),
        tolerancePanel(report.fault_tolerance),
        appsPanel(apps),
        panel("Recent events", command("hw events"), events.length ? h("ol", { class: "list" }, [...events].reverse().map((event) =>
          h("li", { "data-key": `${event.seq} ${event.node}` }, time(event.at), h("span", {}, h("b", {}, isRequest(event) ? "request" : short(event.about)), ` ${eventText(event)}`)))) : nothing("No events yet.")),
        panel("Upcoming runs", command("hw next"), firings.length ? h("ol", { class: "list" }, firings.map((firing) =>
          h("li", { "data-key": firing.unit }, time(firing.at, when(firing.at).replace(/:\d\d$/, "")), h("span", {}, h("a", { href: linkTo(firing.unit) }, short(firing.unit)), ` in ${span(Math.max(0, firing.at - now()))}`)))) : nothing(pauseOfAll() ? "All schedules are paused." : "No schedules.")))),
    h("p", { class: "soft small" }, `Headworks ${report.version}`),
  ];
}
