// All apps, and their deployments in progress. `#/apps/APP` has the units, settings and releases of one.

import { actions, health, instancesOf, isStopped, output, settingsPanel, traffic, unitsPanel } from "../app_units.js";
import { buildLog } from "../build_log.js";
import { Fault, known } from "../connection.js";
import { badge, command, count, h, head, many, nothing, panel, short, time } from "../parts.js";
import { goTo, steer } from "../upgrades.js";

const OWN = "headworks", FILES = "main"; // the names in `hw releases` for Headworks itself and for platform.yaml
const LOOKS = { current: "fine", upgrading: "held", "going back": "held", "rolled back": "trouble" };
const LABELS = { upgrading: "deploying", "going back": "rolling back" };
const UNITS_MAX = 12;
const WAVES_MAX = 40;
const CHECKED_MAX = 50; // apps whose health the list shows
const ASKED = /^[^:]*: (asked|cancelled) by /; // an operator's rollback is no failure

const linkToApp = (name) => h("a", { href: `#/apps/${encodeURIComponent(name)}` }, name);
const addressLinks = ({ addresses = [] }, instances = []) => addresses.map((url) =>
  h("div", {}, url.includes("*") || (instances.length > 0 && isStopped(instances)) ? url : h("a", { href: url, target: "_blank", rel: "noreferrer" }, url)));

function summary(app, current, instances) {
  const rows = { health: instances.length > 0 && [health(instances)], address: addressLinks(app, instances), release: current?.name, source: current?.source };
  const pairs = Object.entries(rows).filter(([, value]) => value?.length).map(([label, value]) => [h("dt", {}, label), h("dd", {}, value)]);
  return pairs.length > 0 && h("section", { class: "panel", "data-key": "summary", "aria-label": "Current release" }, h("dl", { class: "in pairs" }, pairs));
}

function stateOf({ upgrade, rolled_back: failed }) {
  if (upgrade) return upgrade.paused ? badge("trouble", "paused") : badge("held", upgrade.goes_back ? "rolling back" : "deploying");
  return failed && !ASKED.test(failed) && badge("trouble", "last deployment failed");
}

/** A rollout in progress: its progress, blockers and controls. */
function rollout(app) {
  const { from, to, wave, waves, units, nodes, goes_back: isBack, reason, paused, waits, queued } = app.upgrade;
  const step = app.several_nodes ? "node" : "wave";
  const names = units.slice(0, UNITS_MAX).map((name, at) => [at > 0 && ", ", h("a", { href: `#/units?filter=${encodeURIComponent(short(name))}` }, short(name))]);
  const rows = {
    reason: isBack && short(reason), paused: short(paused), "waiting for": short(waits), nodes: nodes.join(", "),
    units: units.length > 0 && [names, units.length > UNITS_MAX && ` and ${count(units.length - UNITS_MAX)} more`], next: queued && `deployment of ${queued}`,
  };
  const title = isBack ? `Rolling back ${app.name} ${to}${from ? ` to ${from}` : ""}` : from ? `Updating ${app.name} from ${from} to ${to}` : `Deploying ${app.name} ${to}`;
  return h("section", { class: "panel", "data-key": `rollout ${app.name}`, "aria-label": `Deployment of ${app.name}` },
    h("header", {}, h("div", { class: "tools" }, h("h2", {}, title), stateOf(app)), !isBack && h("div", { class: "tools" }, steer(app))),
    h("div", { class: "in rollout" },
      waves <= WAVES_MAX && h("div", { class: "waves", "aria-hidden": "true" }, Array.from({ length: waves }, (_, at) => h("i", { class: at + 1 < wave ? "past" : at + 1 === wave && "now" }))),
      h("dl", { class: "pairs" }, h("dt", {}, step), h("dd", {}, `${wave} of ${waves}`),
        Object.entries(rows).filter(([, value]) => value).map(([name, value]) => [h("dt", {}, name), h("dd", {}, h("p", {}, value))]))));
}

function appRow(app, instances) {
  const notes = [app.rolled_back && `rolled back ${short(app.rolled_back)}`, app.stale, app.several_nodes && "cluster app"].filter(Boolean).join("; ");
  return h("tr", { "data-key": app.name }, h("td", { class: "names" }, linkToApp(app.name)),
    app.source === "file" ? h("td", { class: "soft" }, "platform.yaml") : h("td", { class: "names" }, app.release ?? "none"), h("td", {}, instances && h("div", {}, health(instances)), stateOf(app)),
    h("td", { class: "names off" }, addressLinks(app, instances)), h("td", { class: "off" }, traffic(Object.values(app.traffic ?? {}))), h("td", { class: "soft off" }, notes));
}

function candidate({ path, app, trouble }, apps) {
  const file = path.split("/").pop();
  return h("li", { "data-key": path }, h("span", {}, h("b", {}, file), trouble && h("span", { class: "bad" }, ` ${trouble}`)),
    !trouble && command(`hw app start ${apps.some((deployed) => deployed.name === app) ? file : app}`));
}

async function list(view, { apps, candidates }) {
  const checked = apps.filter((app) => app.source === "deployment").slice(0, CHECKED_MAX);
  const instances = new Map(await Promise.all(checked.map(async ({ name }) => [name, await instancesOf(view, name)])));
  const moving = apps.filter((deployed) => deployed.upgrade);
  return [
    head("Apps", moving.length ? `${many(moving.length, "deployment")} in progress.` : "No deployment in progress.", command("hw app ls")),
    moving.map(rollout),
    h("section", { class: "panel wide", "data-key": "apps" }, h("table", { class: "cards", "aria-label": "Apps" },
      h("thead", {}, h("tr", {}, h("th", {}, "App"), h("th", {}, "Release"), h("th", {}, "State"), h("th", { class: "off" }, "Address"), h("th", { class: "off" }, "Last 5 minutes"), h("th", { class: "off" }, "Details"))),
      h("tbody", {}, apps.map((app) => appRow(app, instances.get(app.name))),
        h("tr", { "data-key": "-own" }, h("td", {}, linkToApp(OWN)), h("td", {}, known.me?.version.split(" ")[0]), h("td", {}), h("td", { class: "off" }), h("td", { class: "off" }), h("td", { class: "soft off" }, "the platform itself"))))),
    candidates.length > 0 && panel("Archives ready to deploy", command("hw app ls"), h("ul", { class: "in readers" }, candidates.map((archive) => candidate(archive, apps)))),
    !apps.some((deployed) => deployed.source === "deployment") && h("section", { class: "panel" },
      nothing("No app is deployed.", "Deploy an app to get releases, rolling updates and automatic rollback.", "hw deploy --help")),
  ];
}

/** The button that deploys a release. In a command, a name refers to the newest release with that name. */
function wayTo(release, releases, app) {
  const current = releases.find((other) => other.state === "current");
  const isNamed = releases.findLast((other) => other.name === release.name) === release;
  if (!app || app.upgrade || !isNamed || !release.name || release.removed || release === current) return null;
  if (app.source === "file") return app.name === FILES && goTo(app.name, release, true);
  return goTo(app.name, release, Boolean(current) && release.number < current.number);
}

async function history(view, name, { apps }) {
  const app = apps.find((deployed) => deployed.name === name);
  const { releases } = await view.get(`v1/apps/${encodeURIComponent(name)}/releases`).catch((fault) => {
    if (name === OWN && fault instanceof Fault && fault.status === 404) return { releases: [] }; // it was never upgraded
    throw fault;
  });
  const instances = app?.source === "deployment" ? await instancesOf(view, name) : [];
  const row = (release) => h("tr", { "data-key": release.number }, h("td", { class: "n off" }, release.number),
    h("td", { class: "names" }, h("b", {}, release.name || "removed"), release.kept && h("span", { class: "soft" }, " kept"), release.removed && h("span", { class: "soft" }, " deleted"), h("span", { class: "under" }, time(release.at), release.reason && `: ${short(release.reason)}`)),
    h("td", {}, badge(LOOKS[release.state] ?? "idle", LABELS[release.state] ?? release.state)), h("td", { class: "num off" }, time(release.at)), h("td", { class: "off" }, release.by),
    h("td", { class: "soft off names" }, [short(release.reason ?? ""), release.source && `source: ${release.source}`].filter(Boolean).join("; ")), h("td", { class: "n" }, wayTo(release, releases, app)));
  return [
    h("div", { class: "head" }, h("div", {}, h("p", { class: "small" }, h("a", { href: "#/apps" }, "Apps")), h("h1", {}, name),
      app && h("p", {}, h("a", { href: name === FILES ? "#/units" : `#/units?filter=${encodeURIComponent(`${name}/`)}` }, many(app.units, "unit")), app.source === "file" && " from platform.yaml")),
    h("div", { class: "tools" }, actions(instances), command(`hw releases ${name}`))),
    app && summary(app, app.source === "file" ? null : releases.find((release) => release.state === "current"), instances),
    app?.upgrade && rollout(app),
    app && unitsPanel(app, instances),
    await settingsPanel(view, name, instances),
    h("section", { class: "panel wide", "data-key": "releases" }, releases.length ? h("table", { "aria-label": "Releases" },
      h("thead", {}, h("tr", {}, h("th", { class: "n off" }, "No."), h("th", {}, "Release"), h("th", {}, "State"), h("th", { class: "off" }, "Time"), h("th", { class: "off" }, "By"), h("th", { class: "off" }, "Details"), h("th", {}, h("span", { class: "hidden" }, "Action")))),
      h("tbody", {}, [...releases].reverse().map(row))) : nothing("No earlier versions.", "", name === OWN && "hw self-update --help"),
    name === OWN && releases.length > 1 && h("footer", { class: "head" }, h("span", { class: "soft small" }, "Use the command line to roll back Headworks."), command(`hw rollback ${OWN}`))),
    output(view, instances),
    name !== OWN && app?.source !== "file" && await buildLog(view, name),
  ];
}

export async function page(view) {
  view.refresh({ events: true, every_s: 3 });
  const apps = await view.get("v1/apps");
  return view.args[0] ? history(view, view.args[0], apps) : list(view, apps);
}
