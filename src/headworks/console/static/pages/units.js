// All units: filter, sort, and act on one or many. The server filters and sorts; the page has the rows that are visible, and
// some more.

import { action } from "../actions.js";
import { Fault, known, now, showRows } from "../connection.js";
import { bytes, chips, command, count, h, head, linkTo, many, marked, nothing, say, short, since, span, state } from "../parts.js";
import { pauseOf } from "../pauses.js";
import { Table } from "../table.js";

const FIRST = 60; // rows that are asked for at once …
const SPARE = 40; // … and beyond those that are visible after scrolling
const FILTER_CHARS_MAX = 200;
const RUNS_MS = 30_000; // upcoming runs are asked for so often
const SHOWN = { all: "All", problems: "Problems", ok: "As configured", running: "Running", services: "Services", tasks: "Tasks", restarted: "Restarted", waiting: "Waiting" };
const RARE = new Set(["restarted", "waiting"]); // only links lead there

/** What there is to say about a unit, as `hw ps` does, and when it runs next. */
function info(unit, next) {
  const reason = unit.found === "ready" || unit.found === "done" ? "" : unit.reason;
  const at = next.get(unit.id);
  return [
    unit.wanted === "held" && !reason?.startsWith("held") && "held",
    unit.late && `late: ${unit.late}`, unit.hangs && `hangs: ${unit.hangs}`, reason,
    unit.update && `update ${unit.update}: ${unit.update_reason || "it is the next one"}`,
    unit.again_at && `next try in ${span(Math.max(0, unit.again_at - now()))}`,
    pauseOf(unit.id) && "its schedule is paused",
    at && unit.ok && !unit.pid && `runs in ${span(Math.max(0, at - now()))}`,
    unit.ok && unit.description,
  ].filter(Boolean).map(short).join("; ");
}

const columns = (words, next) => [
  { name: "name", title: "Name", width: "21%", sort: true, cell: (unit) => h("a", { href: linkTo(unit.id), title: unit.description }, marked(short(unit.id), words())) },
  { name: "state", title: "State", width: "112px", sort: true, cell: (unit) => state(unit.found) },
  { name: "since", title: "For", width: "98px", number: true, sort: true, cell: (unit) => since(unit.since_at) },
  { name: "restarts", title: "Restarts", width: "92px", number: true, wide: true, sort: true, cell: (unit) => count(unit.restarts ?? 0) },
  { name: "cpu", title: "CPU", width: "76px", number: true, wide: true, sort: true, cell: (unit) => (unit.pid && unit.rss_bytes ? `${(unit.cpu_percent ?? 0).toFixed(1)} %` : "") },
  { name: "memory", title: "Memory", width: "88px", number: true, wide: true, sort: true, cell: (unit) => (unit.rss_bytes ? bytes(unit.rss_bytes) : "") },
  { name: "info", title: "Information", wide: true, cell: (unit) => { const text = info(unit, next); return h("span", { title: text }, marked(text, words())); } },
  { name: "act", title: "", width: "104px", cell: (unit) => action(unit.wanted === "held" ? "unhold" : unit.kind === "task" ? "run" : unit.wanted === "down" ? "start" : "restart", [unit.id], { class: "small" }) },
];

const shownIn = ({ query }) => (SHOWN[query.show] ? query.show : "all");

/** Ask for these rows in the order and with the filter that the address has. `again`: these have changed. */
function ask(view, one, offset = 0, limit = FIRST, again = true) {
  if (!again && one.offset === offset && one.limit === limit) return;
  Object.assign(one, { offset, limit, again: one.again || again });
  showRows({ filter: view.query.filter ?? "", show: shownIn(view), sort: one.table.sort, offset, limit }, (list) => {
    one.list = list;
    one.table.showPart(list);
    if (one.again) say(many(list.count, "unit"));
    one.again = false;
    lookAtSchedules(view, one);
    view.draw();
  }).catch((fault) => { if (!(fault instanceof Fault)) throw fault; }); // the banner tells why
}

function prepare(view) {
  const one = { next: new Map(), list: null, bulk: h("div", { class: "bulk", hidden: true, role: "group", "aria-label": "Selected units" }) };
  const words = () => view.query.filter ?? "";
  const shown = columns(words, one.next);
  one.table = new Table(view, {
    label: "Units",
    columns: shown,
    keyOf: (unit) => unit.id,
    under: (unit) => info(unit, one.next),
    changing: (unit) => `${since(unit.since_at)} ${words()} ${info(unit, one.next)}`,
    sort: shown.some(({ name, sort }) => sort && name === view.query.sort?.replace("-", "")) ? view.query.sort : "state",
    onsort: (sort) => { one.table.sort = sort; view.set({ sort: sort === "state" ? "" : sort }); ask(view, one); },
    onrange: (offset, limit) => ask(view, one, Math.max(0, offset - SPARE), limit + 2 * SPARE, false),
    select: (chosen) => drawBulk(one, chosen),
    keysOfAll: () => namesThatFit(view),
  });
  one.search = h("input", { type: "search", value: words(), maxlength: FILTER_CHARS_MAX, placeholder: "Name, state or reason", "aria-label": "Filter units",
    oninput: (event) => { view.set({ filter: event.currentTarget.value.trim() }); ask(view, one); },
    onkeydown: (event) => { if (["ArrowDown", "Enter"].includes(event.key)) { event.preventDefault(); one.table.focus(0); } } });
  view.leave(() => showRows(null));
  ask(view, one);
  return one;
}

/** The names of all units that fit, also of those that are not in the page. */
async function namesThatFit(view) {
  try {
    return (await view.get(`v1/units?${new URLSearchParams({ names: 1, filter: view.query.filter ?? "", show: shownIn(view) })}`)).names;
  } catch (fault) {
    if (!(fault instanceof Fault)) throw fault;
    return []; // the banner tells why
  }
}

function drawBulk({ bulk, table }, chosen) {
  bulk.hidden = !chosen.length;
  bulk.replaceChildren(h("strong", {}, `${count(chosen.length)} selected`), ...["start", "restart", "stop", "hold", "unhold"].map((verb) => action(verb, chosen)),
    h("button", { type: "button", class: "quiet", onclick: () => { table.chosen.clear(); table.draw(); drawBulk({ bulk, table }, []); } }, "Clear"));
}

/** When those that are shown and do not run start next. */
async function lookAtSchedules(view, one) {
  const names = one.list.rows.filter((unit) => unit.ok && !unit.pid).map((unit) => unit.id);
  const asked = names.join();
  if (!names.length || (asked === one.asked && performance.now() - one.askedAt < RUNS_MS)) return;
  Object.assign(one, { asked, askedAt: performance.now() });
  try {
    const { firings } = await view.get(`v1/next?each=1&count=${names.length}&${names.map((name) => `name=${encodeURIComponent(name)}`).join("&")}`);
    for (const name of names) one.next.delete(name);
    for (const firing of firings) one.next.set(firing.unit, firing.at);
    one.table.draw();
  } catch (fault) {
    if (!(fault instanceof Fault)) throw fault; // a unit has just gone, or the banner tells why
  }
}

export function page(view) {
  const one = view.keep("parts", () => prepare(view));
  if (known.counts?.all === 0) return [head("Units"), h("section", { class: "panel" }, nothing("This platform has no units.", "Describe them in platform.yaml and apply it.", "hw apply"))];
  const { list } = one;
  const shown = shownIn(view);
  const kinds = Object.entries(SHOWN).filter(([kind]) => kind === shown || !RARE.has(kind));
  const missing = () => h("section", { class: "panel" }, list ? nothing("No unit fits.", view.query.filter ? `Nothing has “${view.query.filter}” in its name, state or reason.` : "") : nothing("Loading …"));
  return [
    head("Units", "", command("hw ps")),
    h("div", { class: "tools" }, one.search, chips("Show", Object.fromEntries(kinds.map(([kind, title]) => [kind, list ? `${title} ${count(list.counts[kind])}` : title])), shown,
      (kind) => { view.set({ show: kind === "all" ? "" : kind }); ask(view, one); })),
    list?.count ? one.table.node : missing(),
    one.bulk,
  ];
}
