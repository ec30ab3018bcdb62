// The unit list, with filters, sorting and bulk actions. The server filters and sorts, and the page holds only the visible rows
// plus a margin.

import { action } from "../actions.js";
import { Fault, exactly, known, loadNames, namesOf, nodeOf, now, on, showRows } from "../connection.js";
import { bytes, capital, chips, command, count, h, head, linkTo, many, marked, nothing, say, short, since, span, state, when } from "../parts.js";
import { nodeChoice } from "../nodes.js";
import { pauseOf } from "../pauses.js";
import { patch } from "../patch.js";
import { Table } from "../table.js";

const FIRST = 60; // rows in the first request …
const SPARE = 40; // … and the margin after scrolling
const FILTER_CHARS_MAX = 200;
const RUNS_MS = 30_000; // the refresh interval of upcoming runs
const HELD_MS = 250; // the delay before checking which selected units are held
const SHOWN = { all: "All", problems: "Problems", ok: "Healthy", running: "Running", services: "Services", tasks: "Tasks", restarted: "Restarted", waiting: "Waiting", held: "Held" };
const RARE = new Set(["restarted", "waiting", "held"]); // filters that only links select

/** A unit's details, as in `hw ps`, and its next run. */
function info(unit, next) {
  if (["unknown", "offline"].includes(unit.found) && nodeOf(unit.id)?.lost) return `last seen ${when(unit.since_at)}: ${unit.reason}`;
  const reason = unit.found === "ready" || unit.found === "done" ? "" : unit.reason;
  const at = next.get(unit.id);
  return [
    unit.wanted === "held" && !reason?.startsWith("held") && "held",
    unit.late && `late: ${unit.late}`, unit.hangs && `hung: ${unit.hangs}`, reason,
    unit.update && `update ${unit.update}: ${unit.update_reason || "next in line"}`,
    unit.again_at && `retrying in ${span(Math.max(0, unit.again_at - now()))}`,
    pauseOf(unit.id) && "schedule paused",
    at && unit.ok && !unit.pid && `runs in ${span(Math.max(0, at - now()))}`,
    unit.ok && unit.description,
  ].filter(Boolean).map(short).join("; ");
}

const columns = (words, next) => [
  { name: "name", title: "Name", width: "21%", sort: true, cell: (unit) => h("a", { href: linkTo(unit.id), title: unit.description }, marked(short(unit.id), words())) },
  { name: "state", title: "State", width: "124px", sort: true, cell: (unit) => state(unit.found) },
  { name: "since", title: "Duration", width: "98px", number: true, sort: true, cell: (unit) => since(unit.since_at) },
  { name: "restarts", title: "Restarts", width: "92px", number: true, wide: true, sort: true, cell: (unit) => count(unit.restarts ?? 0) },
  { name: "cpu", title: "CPU", width: "76px", number: true, wide: true, sort: true, cell: (unit) => (unit.pid && unit.rss_bytes ? `${(unit.cpu_percent ?? 0).toFixed(1)} %` : "") },
  { name: "memory", title: "Memory", width: "88px", number: true, wide: true, sort: true, cell: (unit) => (unit.rss_bytes ? bytes(unit.rss_bytes) : "") },
  { name: "info", title: "Details", wide: true, cell: (unit) => { const text = info(unit, next); return h("span", { title: text }, marked(text, words())); } },
  { name: "act", title: "", width: "104px", cell: (unit) => action(unit.wanted === "held" ? "unhold" : unit.kind === "task" ? "run" : unit.wanted === "down" ? "start" : "restart", [unit.id], { class: "small" }) },
];

const shownIn = ({ query }) => (SHOWN[query.show] ? query.show : "all");
const wantedIn = (view) => ({ filter: view.query.filter ?? "", show: shownIn(view), ...(view.query.node && { node: view.query.node }) });

/** Request these rows with the URL's filter and order. `again`: either has changed. */
function ask(view, parts, offset = 0, limit = FIRST, again = true) {
  if (!again && parts.offset === offset && parts.limit === limit) return;
  Object.assign(parts, { offset, limit, again: parts.again || again });
  showRows({ ...wantedIn(view), sort: parts.table.sort, offset, limit }, (list) => {
    parts.list = list;
    parts.table.showPart(list);
    if (parts.again) say(many(list.count, "unit"));
    parts.again = false;
    lookAtSchedules(view, parts);
    view.draw();
  }).catch((fault) => { if (!(fault instanceof Fault)) throw fault; }); // reported by the banner
}

function prepare(view) {
  const parts = { next: new Map(), list: null, held: new Set(), turn: 0, timer: 0, bulk: h("div", { class: "bulk", hidden: true, role: "group", "aria-label": "Selected units" }) };
  const words = () => view.query.filter ?? "";
  const shown = columns(words, parts.next);
  parts.table = new Table(view, {
    label: "Units",
    columns: shown,
    keyOf: (unit) => unit.id,
    under: (unit) => info(unit, parts.next),
    changing: (unit) => `${since(unit.since_at)} ${known.nodes.length} ${words()} ${info(unit, parts.next)}`,
    sort: shown.some(({ name, sort }) => sort && name === view.query.sort?.replace("-", "")) ? view.query.sort : "state",
    onsort: (sort) => { parts.table.sort = sort; view.set({ sort: sort === "state" ? "" : sort }); ask(view, parts); },
    onrange: (offset, limit) => ask(view, parts, Math.max(0, offset - SPARE), limit + 2 * SPARE, false),
    select: () => lookAtChosen(parts),
    keysOfAll: () => namesThatFit(view),
  });
  parts.search = h("input", { type: "search", value: words(), maxlength: FILTER_CHARS_MAX, placeholder: "Name, state or reason", "aria-label": "Filter units",
    oninput: (event) => { view.set({ filter: event.currentTarget.value.trim() }); ask(view, parts); },
    onkeydown: (event) => { if (["ArrowDown", "Enter"].includes(event.key)) { event.preventDefault(); parts.table.focus(0); } } });
  view.leave(on("units", () => { if (parts.table.chosen.size) parts.timer ||= setTimeout(() => { parts.timer = 0; lookAtChosen(parts); }, HELD_MS); }));
  view.leave(() => { showRows(null); clearTimeout(parts.timer); });
  ask(view, parts);
  return parts;
}

/** The names of all matching units, including those that are not loaded. */
async function namesThatFit(view) {
  try {
    return await namesOf(wantedIn(view));
  } catch (fault) {
    if (!(fault instanceof Fault)) throw fault;
    return []; // reported by the banner
  }
}

/** Check which selected units are held or removed. Most may not be loaded. */
async function lookAtChosen(parts) {
  const turn = ++parts.turn;
  const { chosen } = parts.table;
  if (!chosen.size || !(known.stopped || known.counts?.held !== 0)) drawBulk(Object.assign(parts, { held: new Set() }));
  if (!chosen.size) return;
  try {
    const [held] = await Promise.all([known.stopped || known.counts?.held !== 0 ? namesOf({ show: "held" }) : [], loadNames()]);
    if (turn !== parts.turn) return;
    parts.held = new Set(held);
    if (!known.stopped) for (const name of chosen) if (!known.names.has(name) && !parts.list.rows.some((unit) => unit.id === name)) chosen.delete(name);
  } catch (fault) {
    if (!(fault instanceof Fault)) throw fault; // reported by the banner
  }
  drawBulk(parts);
}

/** Each button applies to the selected units that accept its verb, and shows their number unless all do. */
function drawBulk(parts) {
  const { bulk, table } = parts;
  const chosen = [...table.chosen];
  const reached = chosen.filter((name) => !nodeOf(name)?.lost);
  const [held, free] = [true, false].map((is) => reached.filter((name) => parts.held.has(name) === is));
  const verbButton = (verb, names, reason) => action(verb, names, { "data-key": verb, label: `${capital(verb)}${names.length && names.length < chosen.length ? ` ${count(names.length)}` : ""}`,
    refused: names.length ? "" : reached.length ? reason : "The nodes of the selected units are unreachable." });
  const notes = [held.length > 0 && `${count(held.length)} held`, reached.length < chosen.length && `${count(chosen.length - reached.length)} unknown`].filter(Boolean);
  bulk.hidden = !chosen.length;
  patch(bulk, [h("strong", {}, `${count(chosen.length)} selected${notes.length ? ` (${notes.join(", ")})` : ""}`),
    ...["start", "restart", "stop", "hold"].map((verb) => verbButton(verb, free, "All selected units are held.")), verbButton("unhold", held, "No selected unit is held."),
    h("button", { type: "button", class: "quiet", onclick: () => { table.chosen.clear(); table.draw(); lookAtChosen(parts); } }, "Clear")]);
}

/** Load the next start times of the visible units that are not running. */
async function lookAtSchedules(view, parts) {
  const names = parts.list.rows.filter((unit) => unit.ok && !unit.pid).map((unit) => unit.id);
  const asked = names.join();
  if (!names.length || (asked === parts.asked && performance.now() - parts.askedAt < RUNS_MS)) return;
  Object.assign(parts, { asked, askedAt: performance.now() });
  try {
    const { firings } = await view.get(`v1/next?each=1&count=${names.length}&${names.map((name) => `name=${encodeURIComponent(exactly(name))}`).join("&")}`);
    for (const name of names) parts.next.delete(name);
    for (const firing of firings) parts.next.set(firing.unit, firing.at);
    parts.table.draw();
  } catch (fault) {
    if (!(fault instanceof Fault)) throw fault; // a unit was just removed, or the banner reports the error
  }
}

export function page(view) {
  const parts = view.keep("parts", () => prepare(view));
  if (known.counts?.all === 0 && !known.nodes.length) return [head("Units"), h("section", { class: "panel" }, nothing("This platform has no units.", "Define units in platform.yaml and apply the file.", "hw apply"))];
  const { list } = parts;
  const shown = shownIn(view);
  const kinds = Object.entries(SHOWN).filter(([kind]) => kind === shown || !RARE.has(kind));
  const missing = () => h("section", { class: "panel" }, list ? nothing("No matching units.", view.query.filter ? `No unit has “${view.query.filter}” in its name, state or reason.` : "") : nothing("Loading …"));
  return [
    head("Units", "", command(`hw ps${view.query.node ? ` --node ${view.query.node}` : ""}`)),
    h("div", { class: "tools" }, parts.search, nodeChoice(view.query.node, (node) => { view.set({ node }); ask(view, parts); }, "All nodes"), chips("Show", Object.fromEntries(kinds.map(([kind, title]) => [kind, list ? `${title} ${count(list.counts[kind])}` : title])), shown,
      (kind) => { view.set({ show: kind === "all" ? "" : kind }); ask(view, parts); })),
    list?.count ? parts.table.node : missing(),
    parts.bulk,
  ];
}
