// One unit: why it is as it is, its output, its runs and its settings.

import { action, runAgain, shellLine } from "../actions.js";
import { care, coded } from "../alerts.js";
import { remembered } from "../choices.js";
import { now } from "../connection.js";
import { Log } from "../log.js";
import { capital, command, eventText, h, linkTo, look, many, nothing, panel, short, since, span, state, time } from "../parts.js";
import { runForPast } from "../past_runs.js";
import { about, pauseOf } from "../pauses.js";

const ENDS = ["RunEnded", "RunFailed", "RunStopped"];
const KINDS = [...ENDS, "RunStarted"].map((kind) => `kind=${kind}`).join("&");
const RUNS = 12;
const INSTANCES_MAX = 100;
const BY_HAND = new Set(["manual", "on-start"]); // triggers that a pause does not hold back

function buttons({ unit }, { spec }, name) {
  const verbs = unit.kind === "task" ? ["run", ...(unit.pid ? ["stop"] : [])] : unit.wanted === "up" ? ["restart", ...(spec?.reload_signal ? ["reload"] : []), "stop"] : ["start"];
  const triggers = (spec?.triggers ?? []).filter((trigger) => !BY_HAND.has(trigger.type));
  const fitting = unit.wanted === "held" ? ["unhold"] : [...verbs, "hold"]; // a held unit takes no others
  return [...[...fitting, ...(triggers.length ? [pauseOf(name) ? "resume" : "pause"] : [])].map((verb) => action(verb, [name])),
    unit.kind === "task" && triggers.some((trigger) => ["cron", "every"].includes(trigger.type)) && runForPast(name)];
}

/** Links to the other instances of the same unit. */
async function instances(view, name) {
  const [, unit, number] = name.match(/^(.*)\.(\d+)$/) ?? [];
  if (!unit) return null;
  const { units } = await view.get(`v1/units?name=${encodeURIComponent(unit)}&brief=1&limit=${INSTANCES_MAX}`);
  return units.length > 1 && h("nav", { class: "instances", "aria-label": "Instances" }, units.map((one) =>
    h("a", { "data-key": one.instance, href: linkTo(`${unit}.${one.instance}`), "aria-current": one.instance === Number(number) && "page", class: look(one.found) }, `.${one.instance}`)));
}

/** While the user reads in the output below it, this panel keeps its height: else the lines would move with each restart. */
function steady(node, view, log) {
  const height = view.drawn && !log.following && view.main.querySelector(".why")?.getBoundingClientRect().height;
  node.classList.add("why");
  if (height) node.style.height = `${height}px`;
  return node;
}

function reasons(view, why, unit) {
  const name = short(why.instance);
  const [first, ...roots] = why.because.filter((text) => text !== why.cause).map((text) => short(text));
  return panel("Why", command(`hw why ${name}`), h("div", { class: "in" }, h("dl", { class: "pairs" },
    h("dt", {}, "state"), h("dd", {}, state(unit.found), ` for ${since(unit.since_at)}`, (unit.kind !== "task" || unit.wanted === "held") && `, wanted: ${unit.wanted}`),
    h("dt", {}, "because"), h("dd", {}, why.cause && h("p", { class: "cause" }, coded(capital(why.cause))), h("p", {}, coded(first.replace(`${name} is ${unit.found}: `, ""))), roots.map((text) => h("p", { class: "soft" }, coded(text)))),
    h("dt", {}, "next"), h("dd", {}, unit.again_at ? `it is started again in ${span(Math.max(0, unit.again_at - now()))}` : why.next),
    why.alert && [h("dt", {}, "alert"), h("dd", { class: "tools" }, care(why.alert, () => view.draw()))],
    why.try && [h("dt", {}, "try"), h("dd", {}, command(short(why.try)))])));
}

/** The newest runs, each with who or what started it. */
function runs({ unit, run, waiting }, events) {
  const causes = new Map(events.filter((event) => event.kind === "RunStarted").map((event) => [event.data.run, short(event.text.replace(/^.*? with pid \d+: /, ""))]));
  const ended = events.filter((event) => ENDS.includes(event.kind) && event.data.run).reverse().slice(0, RUNS);
  const repeated = new Set(events.map((event) => event.data.again)); // another run has done their work
  const again = ({ data }) => data.input && !repeated.has(data.run) && runAgain(`${unit.app}/${unit.name}`, data.run);
  const cause = (id) => causes.has(id) && h("div", { class: "soft" }, capital(causes.get(id)));
  const waits = waiting.length > 0 && h("footer", { class: "head" }, h("span", { class: "small" }, waiting.length === 1 ? `Waits to start: ${short(waiting[0])}` : `${many(waiting.length, "start")} wait`),
    unit.kind === "task" && action("cancel", [`${unit.app}/${unit.name}${unit.instance ? `.${unit.instance}` : ""}`], { class: "small" }));
  if (!run && !ended.length) return panel("Runs", null, nothing("It has never run."), waits);
  return panel("Runs", h("span", { class: "soft small" }, unit.restarts ? many(unit.restarts, "restart") : "no restarts"),
    h("table", { class: "small" }, h("thead", {}, h("tr", {}, h("th", {}, "Run"), h("th", {}, "Time"), h("th", {}, "End"))), h("tbody", {},
      run && h("tr", { "data-key": run.id }, h("td", {}, `#${run.id.split("#")[1]}`), h("td", {}, run.started_at ? time(run.started_at) : ""), h("td", {}, "runs", cause(run.id))),
      ended.map((event) => h("tr", { "data-key": event.seq }, h("td", {}, `#${event.data.run.split("#")[1]}`), h("td", {}, time(event.at)),
        h("td", { class: event.kind === "RunFailed" && "bad" }, capital(eventText(event).replace(/^#\d+ /, "")), " ", again(event), cause(event.data.run)))))), waits);
}

function settings({ name, spec, needs, next }, { version }) {
  if (!spec) return null;
  const pause = pauseOf(name);
  const rows = {
    release: spec.app !== "main" && h("a", { href: `#/versions/${encodeURIComponent(spec.app)}` }, version || spec.version || spec.app),
    command: shellLine(spec.command), folder: spec.directory, needs: Object.entries(needs).map(([name, condition]) => `${short(name)} ${condition}`).join("\n"),
    "next run": pause ? ["paused", about(pause)] : next.length ? time(next[0].at) : "", user: spec.user, labels: Object.entries(spec.labels).map((pair) => pair.join("=")).join(" "), "defined in": spec.origin,
  };
  return panel("Settings", command("hw config"), h("dl", { class: "in pairs small" }, Object.entries(rows).filter(([, value]) => value)
    .map(([name, value]) => [h("dt", {}, name), h("dd", { class: "mono" }, value)])));
}

export async function page(view) {
  const name = view.args[0] ?? "";
  const at = encodeURIComponent(name).replaceAll("%2F", "/");
  view.refresh({ units: name, every_s: 5 });
  const [detail, why, events] = await Promise.all([view.get(`v1/units/${at}?brief=1`), view.get(`v1/why/${at}`), view.get(`v1/events?about=${encodeURIComponent(name)}&${KINDS}&limit=${4 * RUNS}`)]);
  const shown = detail.instances.find((one) => one.unit.name && why.instance.endsWith(`/${one.unit.name}${one.unit.instance ? `.${one.unit.instance}` : ""}`)) ?? detail.instances[0];
  const log = view.keep(`log ${why.instance}`, () => new Log(view, why.instance));
  log.setEnds(new Map(events.events.filter((event) => ENDS.includes(event.kind)).map((event) => [event.data.run, { at: event.at, text: eventText(event).replace(/^#\d+ /, "") }])));
  return [
    h("div", { class: "head" },
      h("div", {}, h("p", { class: "small" }, h("a", { href: "#/units" }, "Units"), ` / ${capital(shown.unit.kind)}`), h("h1", {}, short(name)), shown.unit.description && h("p", {}, shown.unit.description)),
      h("div", { class: "tools" }, buttons(shown, detail, name))),
    await instances(view, why.instance),
    h("div", { class: remembered("log-large") ? "two large" : "two" },
      h("div", { class: "stack" }, steady(reasons(view, why, shown.unit), view, log), log.node),
      h("div", { class: "stack" }, runs(shown, events.events), settings(detail, shown.unit))),
  ];
}
