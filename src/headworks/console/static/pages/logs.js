// The newest output of all units, or a search of all stored output. Each line links to its position in the unit's log.

import { Fault, known, loadCounts } from "../connection.js";
import { coloured, lineClass } from "../ansi.js";
import { quoted } from "../actions.js";
import { command, count, h, head, linkTo, many, nothing, say, short, time } from "../parts.js";

const NEWEST = 200;
const HITS = 5; // per unit
const UNITS_MAX = 100; // whose matches are shown
const TYPING_MS = 400;
const AGAIN_MS = 1000;
const KINDS = { "": "All output", stderr: "Standard error", warning: "Warnings and errors", error: "Errors" };

const instanceOf = (run) => run.replace(/#\d+/, "");
const filters = ({ find = "", kind = "" }) => ({ find, ...(kind === "stderr" ? { stream: kind } : kind && { level: kind }) });

/** The server returns results in pages, so a long search shows progress and can be cancelled. */
async function search(view, seen) {
  const turn = ++seen.turn;
  Object.assign(seen, { found: new Map(), searched: 0, count: 0, over: false, fault: null, missing: [] });
  await Promise.resolve(loadCounts()).catch(() => {}); // also loads the nodes
  await Promise.all(["", ...known.nodes.filter((node) => !node.here).map((node) => node.name)].map((node) => searchNode(view, seen, turn, node)));
  if (turn !== seen.turn || view.over) return;
  seen.over = true;
  view.soon();
  say(`${many(seen.found.size, "unit")} with matches`);
}

/** Each node searches its own output; an empty name is this one. */
async function searchNode(view, seen, turn, node) {
  let last = { searched: 0, count: 0, cursor: "" }, over = false;
  do {
    const query = { ...filters(view.query), filter: view.query.filter ?? "", limit: HITS, cursor: last.cursor, ...(node && { node }) };
    try {
      const part = await view.get(`v1/search?${new URLSearchParams(query)}`);
      if (turn !== seen.turn || view.over) return;
      for (const hit of part.hits) {
        const newer = seen.found.get(hit.name); // a large log spans several responses
        const lines = [...hit.lines, ...(newer?.lines ?? [])];
        seen.found.set(hit.name, { name: hit.name, lines: lines.slice(-HITS), more: hit.more || lines.length > HITS });
      }
      seen.searched += part.searched - last.searched;
      seen.count += part.count - last.count;
      [last, over] = [part, !part.cursor];
    } catch (fault) {
      if (!(fault instanceof Fault)) throw fault;
      if (turn !== seen.turn || view.over) return;
      over = fault.code !== "no_answer";
      if (!over) await new Promise((done) => setTimeout(done, AGAIN_MS)); // reported by the banner
      else if (node) seen.missing.push(node);
      else seen.fault = fault;
    }
    view.soon();
  } while (!over);
}

const row = (name, line, words, withName) => h("div", { class: `line ${lineClass(line)}`, "data-key": `${name}:${line.offset}` },
  h("a", { class: "at", href: `${linkTo(name)}?line=${line.offset}` }, time(line.at), h("span", { class: "hidden" }, `: show this line in the output of ${short(name)}`)),
  withName && h("a", { class: "of", href: linkTo(name), title: short(name) }, short(name)),
  h("code", {}, line.stream === "stderr" && h("span", { class: "hidden" }, "stderr: "), coloured(line.text, words)));

function tools(view, seen) {
  let timer = 0;
  const again = (query) => {
    view.set(query);
    clearTimeout(timer);
    timer = setTimeout(() => { seen.turn++; if (view.query.find || view.query.kind) search(view, seen); view.draw(); }, TYPING_MS);
  };
  view.leave(() => { clearTimeout(timer); seen.turn++; });
  const field = (query, label, placeholder) => h("input", { type: "search", value: view.query[query] ?? "", maxlength: 200, placeholder, "aria-label": label, oninput: (event) => again({ [query]: event.currentTarget.value }) });
  return [field("find", "Search all output", "Search"), field("filter", "Filter by unit name", "Unit"),
    h("select", { "aria-label": "Output filter", onchange: (event) => again({ kind: event.currentTarget.value }) }, Object.entries(KINDS).map(([value, text]) => h("option", { value, selected: value === (view.query.kind ?? "") }, text)))];
}

/** The matches, grouped by unit. */
function hits({ found, searched, count: all, over, fault, missing }, { find = "", kind = "" }) {
  if (fault) return h("section", { class: "panel", role: "alert" }, nothing(fault.message, fault.hint));
  const more = new URLSearchParams({ ...(find && { find }), ...(kind && { kind }) });
  const progress = over ? `Searched ${many(all, "unit")}: ${found.size ? `matches in ${count(found.size)}` : "no matches"}` : all ? `Searched ${count(searched)} of ${many(all, "unit")} …` : "Searching …";
  const newest = [...found.values()].sort((a, b) => b.lines.at(-1).at - a.lines.at(-1).at);
  return [
    h("p", { class: "small soft", role: "status" }, progress, missing.length > 0 && `. Not searched: ${missing.join(", ")}`, found.size > UNITS_MAX && `. Showing the ${UNITS_MAX} units with the latest matches.`),
    newest.slice(0, UNITS_MAX).map((hit) => h("section", { class: "panel", "data-key": hit.name, "aria-label": `Matches in ${short(hit.name)}` },
      h("header", {}, h("h2", {}, h("a", { href: linkTo(hit.name) }, short(hit.name))), hit.more && h("a", { class: "small", href: `${linkTo(hit.name)}?${more}` }, "All matches")),
      h("div", { class: "lines wrap" }, hit.lines.map((line) => row(hit.name, line, find))))),
    !found.size && over && h("section", { class: "panel" }, nothing("No matching lines.", missing.length ? "" : "All stored output was searched.")),
  ];
}

export async function page(view) {
  const seen = view.keep("seen", () => ({ turn: 0, found: null }));
  const bar = view.keep("tools", () => h("div", { class: "tools" }, tools(view, seen)));
  view.refresh({ every_s: 5 });
  const { find = "", kind = "", filter = "" } = view.query;
  const options = `${kind === "stderr" ? " --stderr" : kind && ` --level ${kind}`}${find && ` --find ${quoted(find)}`}${filter && ` --filter ${quoted(filter)}`}`;
  const title = head("Logs", "", command(`hw logs${options}`));
  if (find || kind) {
    if (!seen.found) search(view, seen);
    return [title, bar, hits(seen, view.query)];
  }
  seen.found = null;
  const { lines } = await view.get(`v1/logs?${new URLSearchParams({ tail: NEWEST, filter })}`);
  return [title, bar, h("section", { class: "panel" }, h("header", {}, h("h2", {}, "Recent output"), lines.length >= NEWEST && h("span", { class: "soft small" }, `The newest ${NEWEST} lines. A search covers all stored output.`)), lines.length
    ? h("div", { class: "tail" }, h("div", { class: "lines wrap" }, lines.map((line) => row(instanceOf(line.run), line, "", true)))) : nothing(filter ? "No matching unit has output." : "No output yet."))];
}
