// The graph of data flow, dependencies and triggers. Levels are columns, or rows on a narrow screen.

import { known, loadNames } from "../connection.js";
import { command, count, h, head, linkTo, look, nothing, s, short } from "../parts.js";

const narrow = matchMedia("(max-width: 1000px)");
/** `1.2K` for 1,234. */
function brief(number) {
  const power = Math.min(3, Math.floor(Math.log10(Math.max(1, number)) / 3));
  return `${Number((number / 1000 ** power).toFixed(1))}${["", "K", "M", "B"][power]}`;
}
const LETTERS = 16;
const SCALE_MIN = 0.75; // a wider graph scrolls
const PASS = 0.25; // the space for an edge between two boxes, in boxes
const cut = (text) => (text.length > LETTERS ? `${text.slice(0, LETTERS - 1)}…` : text);

const nameOf = (id) => id.slice(id.indexOf(":") + 1);

/** The word and the look of a running unit that has a condition. */
function conditionLook({ kind, severity, failed }) {
  if (kind === "stage") return ["blocked", "trouble"];
  if (kind === "rule") return ["in alarm", severity === "critical" ? "trouble" : "held"];
  return failed ? ["fault", "trouble"] : ["warning", "held"];
}

/** A device, table or directory. It links to its stage. */
function externalNode(id, edges, conditions) {
  const address = nameOf(id);
  const stages = edges.filter(({ from, to }) => from === id || to === id).map(({ from, to }) => (from === id ? to : from));
  const blocked = stages.find((stage) => conditions[stage]?.kind === "stage" && conditions[stage].text.includes(address));
  const [scheme] = address.split(":");
  const name = address.match(/\?tables?=(.*)/)?.[1] ?? (nameOf(address).replace(/^\/\//, "") || scheme);
  return { id, kind: id.split(":")[0], name, text: blocked ? `${scheme}, failing` : scheme, look: blocked && "trouble", href: linkTo(nameOf(blocked ?? stages[0])) };
}

/** A topic's box shows its rate and the lag of its slowest reader. */
function nodeOf(id, { states, rates, edges, conditions }) {
  const name = nameOf(id), condition = conditions[id];
  if (/^(source|target):/.test(id)) return externalNode(id, edges, conditions);
  if (id.startsWith("topic:")) {
    const read = edges.filter((edge) => edge.from === id);
    const lag = Math.max(0, ...read.map((edge) => edge.lag));
    const rate = rates[name] >= 1 ? brief(rates[name]) : rates[name];
    const text = [rate !== undefined && `${rate}/s`, lag > 0 && `${brief(lag)} behind`].filter(Boolean).join(", ") || "topic";
    if (condition) return { id, kind: "topic", name, text: "dead letters", look: "held", href: `#/dead-letters/${encodeURIComponent(name)}` };
    return { id, kind: "topic", name, text, look: read.some((edge) => edge.late) ? "trouble" : "", href: `#/topics/${encodeURIComponent(name)}` };
  }
  const status = states[name] ?? "";
  const [text, colour] = condition && look(status) === "fine" ? conditionLook(condition) : [status, status && look(status)];
  return { id, kind: "unit", name: short(name), text, look: colour, href: linkTo(name) };
}

/** Set each node's `level`: its longest path from a source, or higher if that does not lengthen its edges. */
function setLevels(nodes, links) {
  const open = new Set();
  const level = (node) => {
    if (node.level !== undefined || open.has(node)) return node.level ?? -1; // breaks cycles
    open.add(node);
    node.level = Math.max(-1, ...links.filter(({ to }) => to === node).map(({ from }) => level(from))) + 1;
    return node.level;
  };
  nodes.forEach(level);
  for (const node of [...nodes].sort((a, b) => b.level - a.level)) {
    const next = links.filter(({ from }) => from === node).map(({ to }) => to.level);
    if (next.length && next.length >= links.filter(({ to }) => to === node).length) node.level = Math.max(node.level, Math.min(...next) - 1);
  }
}

/** Give each node a `place` in its level, near its predecessors. An edge that crosses a level gets one too (`via`), so that it
 *  passes behind no box. Returns everything that was placed. */
function arrange(nodes, links) {
  setLevels(nodes, links);
  const spots = nodes.map((node) => Object.assign(node, { before: [], size: 1 }));
  const passes = new Map(); // edges from one node are bundled
  for (const link of links) {
    link.via = [];
    for (let level = link.from.level + 1; level < link.to.level; level++) {
      const key = `${link.from.id} ${level}`;
      if (!passes.has(key)) passes.set(key, { level, before: [link.via.at(-1) ?? link.from], size: PASS });
      link.via.push(passes.get(key));
    }
    link.to.before.push(link.via.at(-1) ?? link.from);
  }
  spots.push(...passes.values());
  const levels = [];
  for (const spot of spots) (levels[spot.level] ??= []).push(spot);
  for (const group of levels.filter(Boolean)) {
    const ideals = new Map(group.map((spot) => {
      const before = spot.before.filter((other) => other.place !== undefined);
      return [spot, before.length ? before.reduce((sum, other) => sum + other.place, 0) / before.length : Infinity];
    }));
    group.sort((a, b) => ideals.get(a) - ideals.get(b) || 0);
    let free = null;
    for (const spot of group) {
      const ideal = Number.isFinite(ideals.get(spot)) ? ideals.get(spot) : 0;
      spot.place = free === null ? ideal : Math.max(ideal, free + spot.size / 2);
      free = spot.place + spot.size / 2;
    }
  }
  return spots;
}

function draw(nodes, edges, room) {
  const down = narrow.matches;
  const byId = new Map(nodes.map((node) => [node.id, node]));
  const links = edges.filter((edge) => edge.from !== edge.to).map((edge) => ({ edge, from: byId.get(edge.from), to: byId.get(edge.to) }));
  const spots = arrange(nodes, links);
  const last = Math.max(...nodes.map((node) => node.level));
  const least = Math.min(...spots.map((spot) => spot.place));
  const most = Math.max(...spots.map((spot) => spot.place)) - least;
  const [wide, high] = [144, 48];
  const along = down ? 96 : Math.max(wide + 32, Math.min(280, (room - wide - 8) / Math.max(1, last)));
  const across = down ? 156 : 72;
  const corner = (spot) => (down ? [(spot.place - least) * across + 4, spot.level * along + 4] : [spot.level * along + 4, (spot.place - least) * across + 4]);
  const enter = (spot) => { const [x, y] = corner(spot); return down ? [x + wide / 2, y] : [x, y + high / 2]; };
  const leave = (spot) => { const [x, y] = corner(spot); return down ? [x + wide / 2, y + high] : [x + wide, y + high / 2]; };
  const curve = (a, b) => (down ? `C${a[0]},${(a[1] + b[1]) / 2} ${b[0]},${(a[1] + b[1]) / 2} ${b}` : `C${(a[0] + b[0]) / 2},${a[1]} ${(a[0] + b[0]) / 2},${b[1]} ${b}`);
  const width = (down ? most * across : last * along) + wide + 8;
  const height = (down ? last * along : most * across) + high + 8;
  const lines = links.sort((a, b) => a.edge.late - b.edge.late).map(({ edge, from, to, via }) => {
    const steps = [...via, to].map((spot, at) => `${curve(leave(via[at - 1] ?? from), enter(spot))}${spot === to ? "" : `L${leave(spot)}`}`);
    return s("path", { class: `line ${["needs", "after"].includes(edge.kind) ? "needs" : ""} ${edge.late ? "late" : ""}`, "marker-end": "url(#tip)", d: `M${leave(from)}${steps.join("")}` });
  });
  const scale = Math.max(SCALE_MIN, Math.min(1, room / width));
  return s("svg", { class: "graph", width: width * scale, height: height * scale, viewBox: `0 0 ${width} ${height}`, role: "group", "aria-label": "Units and topics" },
    s("defs", {}, s("marker", { id: "tip", viewBox: "0 0 8 8", refX: 7, refY: 4, markerWidth: 10, markerHeight: 10, markerUnits: "userSpaceOnUse", orient: "auto" }, s("path", { d: "M1 1L7 4L1 7" }))),
    lines, nodes.map((node) => {
      const [x, y] = corner(node);
      return s("a", { "data-key": node.id, href: node.href, class: `${node.kind} ${node.look ?? ""}` }, s("title", {}, `${node.kind} ${node.name}, ${node.text}`),
        s("rect", { class: "box", x, y, width: wide, height: high, rx: { unit: 6, topic: 0 }[node.kind] ?? 16 }), s("text", { class: "title", x: x + 10, y: y + 20 }, cut(node.name)), s("text", { class: "sub", x: x + 10, y: y + 37 }, node.text));
    }));
}

/** Labels for the text alternative to the picture. */
const WORDS = { needs: "depends on", after: "runs after", starts: "is triggered by records in", reads: "reads", writes: "is written by" };
const sentence = (edge) => `${short(nameOf(edge.to))} ${WORDS[edge.kind]} ${short(nameOf(edge.from))}${edge.condition ? ` (${edge.condition})` : ""}${edge.lag ? `, ${count(edge.lag)} records behind` : ""}`;

export async function page(view) {
  view.refresh({ units: true, every_s: 10 });
  view.keep("layout", () => {
    const again = () => view.soon();
    narrow.addEventListener("change", again);
    view.leave(() => narrow.removeEventListener("change", again));
    return true;
  });
  const { around = "" } = view.query;
  const [graph] = await Promise.all([view.get(`v1/graph?external=1&around=${encodeURIComponent(around)}`), loadNames()]);
  const choose = view.keep("choose", () => h("select", { "aria-label": "Focus on", onchange: (event) => { view.set({ around: event.currentTarget.value }); view.draw(); } },
    h("option", { value: "" }, "Everything"), [...new Set([...known.names].map((id) => id.replace(/\.\d+$/, "")))].sort().map((id) => h("option", { value: id, selected: id === around }, short(id)))));
  const title = head("Graph", graph.around ? `Around ${short(nameOf(graph.around))}: ${graph.nodes.length} of ${count(graph.count)} units and topics` : known.nodes.length ? `Units on ${known.nodes.find((node) => node.here).name}` : "", choose, command("hw graph"));
  if (!graph.nodes.length) return [title, h("section", { class: "panel" }, nothing("No dependencies.", "Units appear here when they depend on or trigger each other, or share a topic."))];
  const nodes = graph.nodes.map((id) => nodeOf(id, graph));
  return [title,
    h("section", { class: "panel" }, h("div", { class: "in wide" }, draw(nodes, graph.edges, view.main.clientWidth - 98)),
      h("footer", { class: "head" }, h("div", { class: "legend" }, h("span", {}, "blue: device, table or file"), h("span", {}, "round: unit"), h("span", {}, "square: topic, with records per second"), h("span", {}, "dashed: depends on or runs after"), h("span", {}, "thick line: lagging consumer")))),
    graph.alone.length > 0 && h("p", { class: "small soft" }, "Not connected: ", graph.alone.map((id, at) => [at > 0 && ", ", h("a", { href: linkTo(id) }, short(id))])),
    h("details", { class: "small" }, h("summary", {}, "Show as a list"), h("ul", { class: "plain" }, graph.edges.map((edge) => h("li", {}, sentence(edge)))))];
}
