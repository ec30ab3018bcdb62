// One unit: the explanation of its state, its output, runs and settings.

import { action, runAgain, shellLine } from "../actions.js";
import { alertLink, care, coded, splitText } from "../alerts.js";
import { remembered } from "../choices.js";
import { Fault, known, namesOf, nodeIn, nodeOf, now, withoutNode } from "../connection.js";
import { Log } from "../log.js";
import { capital, command, eventText, h, linkTo, look, many, nothing, panel, runNumber, short, since, span, state, time } from "../parts.js";
import { lastSeen } from "../nodes.js";
import { runForPast } from "../past_runs.js";
import { patch } from "../patch.js";
import { about, pauseOf } from "../pauses.js";
import { pipeline } from "../stage.js";
import { UsagePanel } from "../usage.js";

const ENDS = ["RunEnded", "RunFailed", "RunStopped"];
const KINDS = [...ENDS, "RunStarted"].map((kind) => `kind=${kind}`).join("&");
const RUNS = 12;
const INSTANCES_MAX = 100;
const CONDITIONS_MAX = 5;
const OF_PIPELINES = new Set(["stage", "stage-warning", "device", "rule", "dead-letters"]); // kinds of conditions
const BY_HAND = new Set(["manual", "on-start"]); // triggers that a pause does not affect

/** The name of an instance's unit, or with `number` of the instance itself. */
const nameOf = (unit, node, number = false) => `${unit.app}/${unit.name}${number && unit.instance ? `.${unit.instance}` : ""}${node ? `@${node}` : ""}`;

function buttons({ unit }, { spec }, name) {
  const verbs = unit.kind === "task" ? ["run", ...(unit.pid ? ["stop"] : [])] : unit.wanted === "up" ? ["restart", ...(spec?.reload_signal ? ["reload"] : []), "stop"] : ["start"];
  const triggers = (spec?.triggers ?? []).filter((trigger) => !BY_HAND.has(trigger.type));
  const fitting = unit.wanted === "held" ? ["unhold"] : [...verbs, "hold"]; // a held unit accepts no other verbs
  return [...[...fitting, ...(triggers.length ? [pauseOf(name) ? "resume" : "pause"] : [])].map((verb) => action(verb, [name])),
    unit.kind === "task" && triggers.some((trigger) => ["cron", "every"].includes(trigger.type)) && runForPast(name)];
}

/** Links to the other instances of the same unit. Those of a deployed app may be on any node. */
async function instances(view, name) {
  const [, unit] = withoutNode(name).match(/^(.*)\.\d+$/) ?? [];
  if (!unit) return null;
  const node = unit.startsWith("main/") ? nodeIn(name) : "every";
  const { units } = await view.get(`v1/units?name=${encodeURIComponent(unit)}&brief=1&limit=${INSTANCES_MAX}${node && `&node=${node}`}`);
  return units.length > 1 && h("nav", { class: "instances", "aria-label": "Instances" }, units.map((instance) => {
    const id = nameOf(instance, instance.here === false && instance.node, true);
    return h("a", { "data-key": id, href: linkTo(id), title: short(id), "aria-current": id === name && "page", class: look(instance.found) }, `.${instance.instance}`);
  }));
}

/** Fix this panel's height while the user reads the output below it, which would otherwise shift with each restart. */
function steady(node, view, log) {
  const height = view.drawn && !log.following && view.main.querySelector(".why")?.getBoundingClientRect().height;
  node.classList.add("why");
  if (height) node.style.height = `${height}px`;
  return node;
}

function reasons(view, why, unit) {
  const name = short(why.instance);
  const conditions = (why.conditions ?? []).filter(({ kind }) => OF_PIPELINES.has(kind));
  const isBlocked = unit.found === "ready" && conditions.some(({ kind }) => kind === "stage");
  const [first, ...roots] = why.because.filter((text) => text !== why.cause).map((text) => short(text));
  return panel("Status", command(`hw why ${name}`), h("div", { class: "in" }, h("dl", { class: "pairs" },
    h("dt", {}, "state"), h("dd", {}, isBlocked ? state("blocked") : [state(unit.found), ` for ${since(unit.since_at)}`], (unit.kind !== "task" || unit.wanted === "held") && `, desired state: ${unit.wanted}`),
    h("dt", {}, "reason"), h("dd", {}, why.cause && h("p", { class: "cause" }, coded(why.cause)), h("p", {}, coded(first.replace(`${name} is ${unit.found}: `, ""))), roots.map((text) => h("p", { class: "soft" }, coded(text)))),
    h("dt", {}, "next"), h("dd", {}, unit.again_at ? `restarts in ${span(Math.max(0, unit.again_at - now()))}` : why.next),
    why.shared_store && [h("dt", {}, "store"), h("dd", { class: "bad" }, why.shared_store)],
    why.faults?.length > 0 && [h("dt", {}, "faults"), h("dd", {}, why.faults.map((fault) => h("p", { class: "bad" }, coded(fault.text))))],
    conditions.length > 0 && [h("dt", {}, "alerts"), h("dd", {}, conditions.slice(0, CONDITIONS_MAX).map(({ id, text, kind }) =>
      h("p", {}, h("a", { class: kind === "stage" ? "bad" : "warn", href: alertLink(nodeIn(why.instance) ? `${withoutNode(id)}@${nodeIn(why.instance)}` : id) }, splitText({ text })[0]))),
    conditions.length > CONDITIONS_MAX && h("p", {}, h("a", { href: "#/overview" }, "All alerts")))],
    why.alert && [h("dt", {}, "alert"), h("dd", { class: "tools" }, care(why.alert, () => view.draw()))],
    why.try && [h("dt", {}, "try"), h("dd", {}, command(short(why.try)))])));
}

/** The release that a run belongs to, and why it was started. */
const startReason = ({ text, data }) => [data.release && `release ${data.release}`, short(text.replace(/^.*? with pid \d+: /i, ""))].filter(Boolean).join(" · ");

/** The newest runs, each with its cause. */
function runs({ unit, run, waiting }, events, node) {
  const causes = new Map(events.filter((event) => event.kind === "RunStarted").map((event) => [event.data.run, startReason(event)]));
  const ended = events.filter((event) => ENDS.includes(event.kind) && event.data.run).reverse().slice(0, RUNS);
  const repeated = new Set(events.map((event) => event.data.again)); // runs that were already repeated
  const again = ({ data }) => data.input && !repeated.has(data.run) && runAgain(nameOf(unit, node), data.run);
  const cause = (id) => causes.has(id) && h("div", { class: "soft" }, causes.get(id));
  const waits = waiting.length > 0 && h("footer", { class: "head" }, h("span", { class: "small" }, waiting.length === 1 ? `Queued: ${short(waiting[0])}` : `${many(waiting.length, "run")} queued`),
    unit.kind === "task" && action("cancel", [nameOf(unit, node, true)], { class: "small" }));
  if (!run && !ended.length) return panel("Runs", null, nothing("No runs yet."), waits);
  return panel("Runs", h("span", { class: "soft small" }, unit.restarts ? many(unit.restarts, "restart") : "no restarts"),
    h("table", { class: "small" }, h("thead", {}, h("tr", {}, h("th", {}, "Run"), h("th", {}, "Time"), h("th", {}, "Result"))), h("tbody", {},
      run && h("tr", { "data-key": run.id }, h("td", {}, runNumber(run.id)), h("td", {}, run.started_at ? time(run.started_at) : ""), h("td", {}, "Running", cause(run.id))),
      ended.map((event) => h("tr", { "data-key": event.seq }, h("td", {}, runNumber(event.data.run)), h("td", {}, time(event.at)),
        h("td", { class: event.kind === "RunFailed" && "bad" }, capital(eventText(event).replace(/^#\d+ /, "")), " ", again(event), cause(event.data.run)))))), waits);
}

function settings({ name, spec, needs, next }, { version }) {
  if (!spec) return null;
  const pause = pauseOf(name);
  const rows = {
    release: spec.app !== "main" && h("a", { href: `#/apps/${encodeURIComponent(spec.app)}` }, version || spec.version || spec.app),
    command: !spec.stage && shellLine(spec.command), directory: spec.directory, "depends on": Object.entries(needs).map(([name, condition]) => `${short(name)} ${condition}`).join("\n"),
    "next run": pause ? ["paused", about(pause)] : next.length ? time(next[0].at) : "", user: spec.user, labels: Object.entries(spec.labels).map((pair) => pair.join("=")).join(" "), "defined in": spec.origin,
  };
  return panel("Settings", command("hw config"), h("dl", { class: "in pairs small" }, Object.entries(rows).filter(([, value]) => value)
    .map(([name, value]) => [h("dt", {}, name), h("dd", { class: "mono" }, value)])));
}

/** Replaces the page while the unit's node is unreachable. */
const unknown = (name, node, reason) => [
  h("div", {}, h("p", { class: "small" }, h("a", { href: "#/units" }, "Units")), h("h1", {}, short(name))),
  panel("Status", command("hw node ls"), h("dl", { class: "in pairs" }, h("dt", {}, "state"), h("dd", {}, state(node.edge && node.lost ? "offline" : "unknown"), lastSeen(node)), h("dt", {}, "reason"), h("dd", {}, reason))),
];

export async function page(view) {
  const name = view.args[0] ?? "";
  const at = encodeURIComponent(name).replaceAll("%2F", "/");
  view.refresh({ units: name, every_s: 5 });
  if (nodeOf(name)?.lost) return unknown(name, nodeOf(name), nodeOf(name).lost);
  let detail, why;
  try {
    [detail, why] = await Promise.all([view.get(`v1/units/${at}?brief=1`), view.get(`v1/why/${at}?brief=1`)]);
  } catch (fault) {
    if (fault.code === "node_away") return unknown(name, {}, fault.message);
    const moved = fault.code === "no_such_unit" && known.nodes.length > 0 && (await namesOf({ filter: withoutNode(name) })).find((other) => other !== name && withoutNode(other) === withoutNode(name));
    if (!moved) throw fault;
    return [h("h1", {}, short(name)), h("section", { class: "panel" }, nothing("This unit is on another node.", h("a", { href: linkTo(moved) }, short(moved))))];
  }
  const node = nodeIn(why.instance);
  const shown = detail.instances.find((instance) => nameOf(instance.unit, node, true) === why.instance) ?? detail.instances[0];
  const log = view.keep(`log ${why.instance}`, () => new Log(view, why.instance));
  const side = view.keep("side", () => h("div", { class: "stack" }));
  const usage = view.keep(`usage ${why.instance}`, () => new UsagePanel(view, why.instance));
  const history = view.get(`v1/events?about=${encodeURIComponent(name)}&${KINDS}&limit=${4 * RUNS}`).then(({ events }) => {
    log.setEnds(new Map(events.filter((event) => ENDS.includes(event.kind)).map((event) => [event.data.run, { at: event.at, text: eventText(event).replace(/^#\d+ /, "") }])));
    patch(side, [runs(shown, events, node), usage.node, settings(detail, shown.unit)].filter(Boolean));
    usage.refresh();
  });
  if (view.drawn) await history; // the first draw does not wait, because a quiet unit's last run may be far back in the history
  else history.catch((fault) => { if (!(fault instanceof Fault)) throw fault; view.soon(); });
  return [
    h("div", { class: "head" },
      h("div", {}, h("p", { class: "small" }, h("a", { href: "#/units" }, "Units"), ` / ${detail.spec?.stage ? "Stage" : capital(shown.unit.kind)}`), h("h1", {}, short(name)), shown.unit.description && h("p", {}, shown.unit.description)),
      h("div", { class: "tools" }, buttons(shown, detail, name))),
    await instances(view, why.instance),
    h("div", { class: remembered("log-large") ? "two large" : "two" },
      h("div", { class: "stack" }, steady(reasons(view, why, shown.unit), view, log), detail.spec?.stage && await pipeline(view, why.instance, detail.spec.stage), log.node),
      side),
  ];
}
