// The units of an app: their health, traffic, variables, bindings and output.

import { action } from "./actions.js";
import { Fault, nodeIn } from "./connection.js";
import { Log } from "./log.js";
import { badge, command, count, h, linkTo, many, panel, short, state } from "./parts.js";

const INSTANCES_MAX = 200;
const SPECS_MAX = 12;

const unitOf = (row) => `${row.app}/${row.name}`;
const instanceOf = (row) => `${unitOf(row)}${row.instance ? `.${row.instance}` : ""}${row.here === false ? `@${row.node}` : ""}`;
const unlessGone = (empty) => (fault) => { if (fault instanceof Fault && [404, 503].includes(fault.status)) return empty; throw fault; };

/** An app's instances on all nodes. */
export const instancesOf = (view, app) => view.get(`v1/units?filter=${encodeURIComponent(`${app}/`)}&brief=1&limit=${INSTANCES_MAX}&node=every`)
  .then(({ units }) => units.filter((row) => row.app === app), unlessGone([]));

/** Whether an app's units are stopped, so that its addresses do not respond. */
export function isStopped(rows) {
  const services = rows.filter((row) => row.kind === "service");
  return services.length ? services.every((row) => row.wanted !== "up") : rows.every((row) => row.wanted === "held");
}

export function health(rows) {
  const unhealthy = rows.filter((row) => !row.ok).length;
  if (!rows.length) return badge("idle", "no units");
  if (isStopped(rows)) return badge("idle", "stopped");
  return unhealthy ? badge("trouble", `${count(unhealthy)} of ${count(rows.length)} unhealthy`) : badge("fine", "healthy");
}

/** The recent requests of some services on this node. */
export function traffic(services) {
  if (!services.length) return null;
  const [requests, errors] = ["requests", "errors"].map((key) => services.reduce((sum, service) => sum + service[key], 0));
  const slowest = Math.max(...services.map((service) => service.latency_p95_s ?? 0));
  return [many(requests, "request"), errors > 0 && [", ", h("span", { class: "bad" }, many(errors, "error"))], slowest > 0 && `, 95 % within ${count(slowest * 1000)} ms`];
}

export function actions(rows) {
  const services = rows.filter((row) => row.kind === "service");
  const verbs = services.some((row) => row.wanted === "held") ? ["unhold"] : isStopped(rows) ? ["start"] : ["restart", "stop"];
  return services.length > 0 && verbs.map((verb) => action(verb, services.map(instanceOf)));
}

export function unitsPanel(app, rows) {
  const row = (unit, index) => {
    const recent = rows.findIndex((other) => unitOf(other) === unitOf(unit)) === index && app.traffic?.[unitOf(unit)];
    const requestLog = recent?.requests > 0 && [" ", h("a", { href: `#/logs?find=%2F&filter=${encodeURIComponent(`${unitOf(unit)}-requests`)}` }, "request log")];
    return h("tr", { "data-key": instanceOf(unit) }, h("td", { class: "names" }, h("a", { href: linkTo(instanceOf(unit)) }, short(instanceOf(unit)))),
      h("td", {}, state(unit.found)), h("td", { class: "off" }, recent && traffic([recent]), requestLog), h("td", { class: "soft off" }, short(unit.reason)),
      h("td", { class: "n" }, unit.kind === "task" && unit.wanted !== "held" && action("run", [instanceOf(unit)], { class: "small" })));
  };
  return rows.length > 0 && h("section", { class: "panel wide", "data-key": "units" }, h("table", { "aria-label": "Units" },
    h("thead", {}, h("tr", {}, h("th", {}, "Unit"), h("th", {}, "State"), h("th", { class: "off" }, "Last 5 minutes"), h("th", { class: "off" }, "Details"), h("th", {}, h("span", { class: "hidden" }, "Action")))),
    h("tbody", {}, rows.map(row))));
}

/** The bindings and environment of the first units. Viewers receive no values. */
export async function settingsPanel(view, app, rows) {
  const first = rows.filter((row, index) => rows.findIndex((other) => unitOf(other) === unitOf(row)) === index).slice(0, SPECS_MAX);
  const details = await Promise.all(first.map((row) => view.get(`v1/units/${instanceOf(row)}?brief=1`).catch(unlessGone({}))));
  const specs = details.map(({ spec }) => spec).filter(Boolean);
  const distinct = (texts) => [...new Set(texts)].sort();
  const binding = ({ client }) => `${short(client.service)}${client.namespace === app ? "" : ` (data of ${client.namespace})`}${client.read_only ? ", read-only" : ""}`;
  const bindings = distinct(specs.flatMap((spec) => (spec.bindings ?? []).map(binding)));
  const variables = distinct(specs.flatMap((spec) => Object.entries(spec.env).map((pair) => pair.join("="))));
  return bindings.length + variables.length > 0 && panel("Settings", command(`hw app set ${app}`), h("dl", { class: "in pairs small" },
    bindings.length > 0 && [h("dt", {}, "bindings"), h("dd", {}, bindings.map((text) => h("p", {}, h("a", { href: "#/services" }, text))))],
    variables.length > 0 && [h("dt", {}, "variables"), h("dd", { class: "mono" }, variables.join("\n"))]));
}

/** The output of the app's first service on this node. Each unit's page has its own. */
export function output(view, rows) {
  const name = rows.filter((row) => row.kind === "service").map(instanceOf).find((instance) => !nodeIn(instance));
  return name && view.keep(`log ${name}`, () => new Log(view, name)).node;
}
