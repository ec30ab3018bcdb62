// The overview: all alerts by severity, followed by the units, recent events and upcoming runs.

import { AlarmTrends } from "../alarm_trends.js";
import { acknowledgeAll } from "../alert_actions.js";
import { alertRow } from "../alert_row.js";
import { alertTabs } from "../alerts.js";
import { Fault, known, loadAlerts, loadCounts, now, on } from "../connection.js";
import { chips, command, count, eventText, h, head, isRequest, linkTo, many, nothing, pager, panel, searchField, short, span, time, when } from "../parts.js";
import { lastSeen, lostNodes, nodesPanel, offlineNodes } from "../nodes.js";
import { pauseOfAll } from "../pauses.js";
import { inactiveRules, inactiveText } from "../thresholds.js";

const ALERTS = 25; // per page
const TREND_S = 3600;
const TREND_RECORDS_MAX = 200_000; // to scan for one field
const SHOWN = { all: "All", critical: "Critical", unacknowledged: "New", silenced: "Silenced" };
const EVENTS = 10;
const DETAILED_MAX = 3; // alerts whose details fit on the screen
const LAG_FIRST_MS = 2000; // after the page has loaded
const LAG_MS = 15_000;
const SIDE_MS = 15_000;
const BEHIND_MAX = 5;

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

function title({ alerts, counts: { all }, report: { unmet } }, counts, inactive) {
  const lost = lostNodes();
  if (lost.length) return `${lost.length > 1 ? `${lost.length} nodes are` : `${lost[0].name} is`} unreachable`;
  const deployments = alerts.filter(({ kind }) => kind === "deployment").length;
  const problem = all - deployments === 1 && alerts.find((alert) => alert.problem)?.problem;
  if (problem) return `${short(problem.instance)} ${problem.kind === "task" ? "failed" : problem.found === "inactive" ? "is stopped" : "is not running"}`;
  const isSuperseded = unmet > 0 && deployments === all; // by the one in progress
  if (all && !isSuperseded) return many(all, "alert");
  if (unmet) return "Deployment in progress"; // only units that are being deployed are unmet without being a problem
  if (inactive.length) return `${many(inactive.length, "rule is", "rules are")} not running`;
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

function alertsPanel(view, { alerts, counts, offset, total }, query) {
  const trends = view.keep("trends", () => new AlarmTrends(view, TREND_S, TREND_RECORDS_MAX));
  trends.watch(alerts);
  const isCompact = counts.all > DETAILED_MAX, done = () => view.draw();
  const labels = Object.fromEntries(Object.entries(SHOWN).map(([name, label]) => [name, `${label} ${count(counts[name])}`]));
  const unacknowledged = async () => (await loadAlerts({ ...query, show: query.show === "all" ? "unacknowledged" : query.show })).alerts;
  const none = counts.all ? nothing("No matching alerts.")
    : nothing(lostNodes().length + offlineNodes().length ? "No alerts on the reachable nodes." : "No alerts.", "Alarms of your rules, failed units and other problems appear here.");
  return h("section", { class: "panel", "aria-label": "Alerts", "data-key": "alerts" },
    (isCompact || query.filter || query.show !== "all") && h("header", {}, chips("Show", labels, query.show, (show) => { view.set({ show, offset: "" }); done(); }),
      h("div", { class: "tools" }, searchField(view, "Filter alerts", "Search"), counts.unacknowledged > 1 && acknowledgeAll(unacknowledged, done))),
    alerts.length ? alerts.map((alert) => alertRow(alert, { trend: trends.of(alert), isCompact, done })) : none, pager(view, offset, ALERTS, total));
}

function endedPanel(view, { ended = [], ended_total: total }, query) {
  const done = () => view.draw();
  return ended.length > 0 && h("section", { class: "panel", "aria-label": "Ended alarms", "data-key": "ended" },
    h("header", {}, h("h2", {}, "Ended, but not acknowledged"), total > 1 && acknowledgeAll(async () => (await loadAlerts(query)).ended, done, "Acknowledge these")),
    ended.map((alert) => alertRow(alert, { isCompact: true, done })),
    total > ended.length && h("footer", {}, h("a", { href: "#/history" }, `${count(total - ended.length)} more in the history`)));
}

export async function page(view) {
  view.refresh({ units: true, events: true, every_s: 4 }); // shows a machine fault within 5 s
  const query = { filter: view.query.filter ?? "", show: Object.hasOwn(SHOWN, view.query.show) ? view.query.show : "all" };
  const [listing, [{ events }, { firings }, apps]] = await Promise.all([loadAlerts({ ...query, offset: Number(view.query.offset) || 0, limit: ALERTS }), sidePanels(view), loadCounts()]);
  const { counts } = known, { report } = listing;
  if (!counts.all && !known.nodes.length && !listing.counts.all) {
    return [h("h1", {}, "No units yet"), h("section", { class: "panel" },
      nothing("This platform has no units.", "Define units in platform.yaml and apply the file.", "hw apply"))];
  }
  const late = behind(view).filter(({ unit }) => !listing.alerts.some(({ about }) => about === `stage:${unit}`)); // a blocked stage lags too
  const lost = lostNodes();
  const inactive = inactiveRules(view);
  const slow = (report.unreachable ?? []).map((node) => node.node).filter((name) => !known.nodes.some((node) => node.lost && node.name === name));
  return [
    head(title(listing, counts, inactive), !listing.counts.all ? listing.ended_total > 0 && `${many(listing.ended_total, "alarm has", "alarms have")} ended without an acknowledgement.` : [`${count(listing.counts.unacknowledged + (listing.ended_total ?? 0))} unacknowledged${listing.ended_total > 0 ? `, including ${count(listing.ended_total)} ended` : ""}. `,
      report.waiting > 0 && [h("a", { href: "#/units?show=waiting" }, many(report.waiting, "dependent unit is waiting", "dependent units are waiting")), ". "], `${many(counts.ok, "unit is", "units are")} healthy.`], alertTabs("overview")),
    inactive.length > 0 && h("p", { class: "warn", "data-key": "inactive rules" }, h("a", { href: linkTo(inactive[0].unit) }, inactiveText(inactive[0])),
      inactive.length > 1 && ` The same applies to ${many(inactive.length - 1, "other rule")}.`),
    alertsPanel(view, listing, query),
    endedPanel(view, listing, query),
    lost.length + late.length > 0 && h("section", { class: "panel", "aria-label": "Platform problems" },
      lost.map((node) => h("article", { class: "problem", "data-key": `@${node.name}` }, h("p", { class: "cause bad" }, `Node ${node.name} is unreachable`, lastSeen(node)),
        h("p", {}, `${node.lost}. Its units may still be running.`), command("hw node ls"))),
      late.map((reader) => h("article", { class: "problem", "data-key": `${reader.topic} ${reader.group}` }, h("p", { class: "cause warn" }, `${reader.group} is ${many(reader.lag, "record")} behind in `, h("a", { href: `#/topics/${encodeURIComponent(reader.topic)}` }, reader.topic),
        reader.rate > 0 && ` (${span(reader.lag / reader.rate)} at the current write rate)`), command(`hw topic lag --topic ${reader.topic}`)))),
    slow.length > 0 && h("p", { class: "warn" }, `The request to ${slow.join(", ")} timed out, so this list may be incomplete.`),
    report.upgrades?.length > 0 && h("section", { class: "panel", "aria-label": "Deployments" }, report.upgrades.map((upgrade) => h("p", { class: "in" }, `${short(upgrade)}. `, h("a", { href: "#/apps" }, "Releases")))),
    h("dl", { class: "panel facts" },
      fact("Healthy", count(counts.ok), `of ${many(counts.all, "unit")}`, "#/units?show=ok"),
      fact("With problems", count(counts.problems), counts.problems === 1 ? "unit" : "units", "#/units?show=problems"),
      fact("Running", count(counts.running), "now", "#/units?show=running"),
      fact("Restarted", count(counts.restarted), "after a failure", "#/units?show=restarted&sort=-restarts")),
    h("div", { class: "halves" },
      nodesPanel(),
      tolerancePanel(report.fault_tolerance),
      appsPanel(apps),
      panel("Recent events", command("hw events"), events.length ? h("ol", { class: "list" }, [...events].reverse().map((event) =>
        h("li", { "data-key": `${event.seq} ${event.node}` }, time(event.at), h("span", {}, h("b", {}, isRequest(event) ? "request" : short(event.about)), ` ${eventText(event)}`)))) : nothing("No events yet.")),
      panel("Upcoming runs", command("hw next"), firings.length ? h("ol", { class: "list" }, firings.map((firing) =>
        h("li", { "data-key": firing.unit }, time(firing.at, when(firing.at).replace(/:\d\d$/, "")), h("span", {}, h("a", { href: linkTo(firing.unit) }, short(firing.unit)), ` in ${span(Math.max(0, firing.at - now()))}`)))) : nothing(pauseOfAll() ? "All schedules are paused." : "No schedules."))),
    h("p", { class: "soft small" }, `Headworks ${report.version}`),
  ];
}
