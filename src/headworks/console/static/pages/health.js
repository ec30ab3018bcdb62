// The health of the machine and the platform, now or at any minute of the last day.

import { Fault, known, now, withoutNode } from "../connection.js";
import { badge, bytes, capital, clock, command, count, errorTitle, h, head, linkTo, many, nothing, panel, short, span, time } from "../parts.js";
import { nodeChoice } from "../nodes.js";
import { timeWord } from "../times.js";

const LOOKS = { ok: "fine", degraded: "held", failed: "trouble", unknown: "idle" };
const TITLES = { compute: "CPU and memory", storage: "Disks", volumes: "Volumes", network: "Network", units: "Units", store: "Store", topics: "Topics", faults: "Platform faults" };
const DAY_MIN = 24 * 60;
const shape = (state) => badge(LOOKS[state] ?? "trouble", state);

const SAID = new Set(["up", "read_only", "found", "usage_ratio", "processors"]); // already part of the reason

/** Format a measurement. The suffix of its name gives the unit. */
function valued(name, value) {
  const [, word, unit] = name.match(/^(.*?)_?(ratio|bytes|seconds|per_second)?$/);
  const title = capital((word || name).replaceAll("_", " "));
  const text = { ratio: `${Number((value * 100).toPrecision(3))} %`, bytes: bytes(value), seconds: span(value), per_second: `${Number(value.toPrecision(3))}/s` }[unit];
  return [title, text ?? count(value)];
}

function part(check) {
  const values = Object.entries(check.values).filter(([name]) => check.state !== "ok" && !SAID.has(name)).map(([name, value]) => valued(name, value));
  const [name, reason] = [short(check.name), short(check.reason)];
  const share = check.values.usage_ratio ?? check.values.used_ratio;
  return h("li", { "data-key": check.id }, h("div", { class: "name" }, shape(check.state), h("b", {}, check.id.startsWith("units:") ? h("a", { href: linkTo(check.name) }, name) : name),
    h("div", { class: "told" },
      h("p", {}, reason.startsWith(`${name} `) ? reason.slice(name.length + 1) : reason, check.state !== "ok" && check.since_at && h("span", { class: "soft small" }, " since ", time(check.since_at))),
      share !== undefined && !check.parts.length && h("div", { class: `meter ${check.state}`, "aria-hidden": "true" }, h("i", { style: { width: `${Math.round(100 * share)}%` } })),
      values.length > 0 && h("dl", { class: "values small soft" }, values.map(([title, text]) => h("div", {}, h("dt", {}, title), h("dd", { class: "num" }, text)))),
      check.try && check.state !== "ok" && command(short(check.try)))),
    check.parts.length > 0 && h("ul", { class: "plain parts" }, check.parts.map(part)), others(check));
}

/** The number of omitted parts; the response lists only the worst. */
const others = ({ id, more, parts }) => more > 0 && parts.length > 0 && h("p", { class: "soft small others" }, withoutNode(id) === "units" ? ["and ", h("a", { href: "#/units" }, many(more, "other unit"))] : `and ${count(more)} more`);

const titleOf = (check) => TITLES[withoutNode(check.id)] ?? check.name;

function group(check) {
  return h("section", { class: "panel health", "data-key": check.id, "aria-label": titleOf(check) },
    h("header", {}, h("h2", {}, titleOf(check)), shape(check.state)),
    h("div", { class: "in" }, !check.parts.length && h("p", {}, short(check.reason)), check.parts.length > 0 && h("ul", { class: "plain parts" }, check.parts.map(part)), others(check)));
}

/** Selects a minute of the last day. The right end is the present. */
function slider(view) {
  const caption = h("output", { class: "num" }, "now");
  const ago = view.query.at ? Math.min(DAY_MIN, Math.max(0, Math.round((now() - Number(view.query.at)) / 60))) : 0;
  const tell = (value) => { caption.textContent = value < DAY_MIN ? clock(now() - (DAY_MIN - value) * 60).slice(0, 5) : "now"; };
  const input = h("input", { type: "range", min: 0, max: DAY_MIN, value: DAY_MIN - ago, "aria-label": "Time in the last 24 hours",
    oninput: (event) => tell(Number(event.currentTarget.value)),
    onchange: (event) => { const value = Number(event.currentTarget.value); view.set({ at: value < DAY_MIN ? Math.round(now() - (DAY_MIN - value) * 60) : "" }); view.draw(); } });
  tell(DAY_MIN - ago);
  return h("label", { class: "slider small" }, "24 h ago", input, caption);
}

export async function page(view) {
  view.refresh({ every_s: 1.2 }); // shows a fault within 5 s, even if measuring takes two
  const { at = "", node = "" } = view.query; // defaults to this node, which works even while the platform is unavailable
  const here = known.nodes.find((node) => node.here)?.name ?? "";
  const choose = [nodeChoice(node || here, (name) => { view.set({ node: name === here ? "" : name }); view.draw(); }), view.keep("time", () => slider(view))];
  const line = `hw health${(node || here) && ` --node ${node || here}`}${at && ` --at ${timeWord(Number(at))}`}`;
  const query = String(new URLSearchParams({ ...(at && { at }), ...(node && { node }) }));
  const seen = view.keep("seen", () => ({}));
  if (!at || seen.query !== query || seen.found instanceof Fault) Object.assign(seen, { query, found: await view.get(`v1/health${query && `?${query}`}`).catch((fault) => { if (query && fault.status) return fault; throw fault; }) }); // the past does not change
  const { found } = seen;
  if (found instanceof Fault) return [head("Health", "", choose, command(line)), h("section", { class: "panel" }, nothing(errorTitle(found.message), found.hint))];
  if (!found.enabled) return [head("Health", "", choose[0]), h("section", { class: "panel" }, nothing("Health monitoring is disabled.", "Remove health: off from platform.yaml to enable it.", "hw apply"))];
  const wrong = found.parts.filter((check) => !["ok", "unknown"].includes(check.state) && !check.transient).map(titleOf);
  return [
    head("Health", [at && ["As of ", time(found.at), ". "], wrong.length ? `Problems: ${wrong.join(", ")}` : found.parts.some((check) => check.transient) ? "No problems, but the machine is under high load." : "No problems."], h("a", { href: "#/volumes" }, "Volumes"), choose, command(line)),
    h("div", { class: "groups" }, found.parts.map(group)),
  ];
}
