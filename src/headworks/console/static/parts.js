// Shared components and formatting. Strings are always inserted as text, never as HTML.

import { now, withoutNode } from "./connection.js";
import { dispatch, standIn } from "./patch.js";
import { valueTexts } from "./value_text.js";
import { local } from "./zone.js";

const SVG = "http://www.w3.org/2000/svg";

function fill(node, attributes, children) {
  for (const [name, value] of Object.entries(attributes ?? {})) {
    if (name.startsWith("on")) {
      (node.handlers ??= {})[name.slice(2)] = value;
      node.addEventListener(name.slice(2), dispatch);
    } else if (name === "style") for (const [property, setting] of Object.entries(value)) node.style.setProperty(property, setting);
    else if (name === "checked" || name === "value" || name === "indeterminate") node[name] = value;
    else if (name === "aria-pressed" || name === "aria-checked") node.setAttribute(name, String(value));
    else if (value !== false && value != null) node.setAttribute(name, value === true ? "" : value);
  }
  put(node, children);
  return node;
}
function put(node, children) {
  for (const child of children) {
    if (Array.isArray(child)) put(node, child);
    else if (child != null && child !== false && child !== "") node.append(standIn(child));
  }
}
/** An element: `h("a", { href: "#/units", onclick: open }, "Units")`. */
export const h = (tag, attributes, ...children) => fill(document.createElement(tag), attributes, children);
/** The same for SVG. */
export const s = (tag, attributes, ...children) => fill(document.createElementNS(SVG, tag), attributes, children);

// --- names and numbers

/** Names and sentences without the app `main`, as `hw` prints them. */
export const short = (text) => text.replace(/(^|[^\w./-])main\//g, "$1");
/** An alert's ID, or a pattern of IDs, for display. */
export function shownId(id) {
  try {
    return short(/^(rule|device|gateway):/.test(id) ? decodeURIComponent(id) : id);
  } catch {
    return short(id); // a typed pattern with a stray `%`
  }
}
/** An event's text without the leading unit name. */
export function eventText({ about, text }) {
  const name = withoutNode(short(about));
  const rest = short(text).replace(/^([^\s@]+)@[\w-]+/, "$1");
  return rest.startsWith(name) && /[ #:]/.test(rest.charAt(name.length)) ? rest.slice(name.length).replace(/^:/, "").trim() : rest;
}
/** The subject of these events is a request ID, which is not worth showing. */
export const isRequest = ({ kind }) => kind.startsWith("Request");
/** `#17` for `main/web#17@edge-1`. */
export const runNumber = (run) => `#${withoutNode(run).split("#")[1]}`;
export const linkTo = (name) => `#/unit/${encodeURIComponent(name)}`;
/** Avoids `Intl.NumberFormat`, which takes 100 ms to initialize. */
export const count = (number) => String(Math.round(number)).replace(/\B(?=(\d{3})+$)/g, ",");
export const many = (number, word, words = `${word}s`) => `${count(number)} ${number === 1 ? word : words}`;
/** Capitalises "cannot …" only: other messages may start with a case-sensitive name. */
export const errorTitle = (text) => text.replace(/^cannot /, "Cannot ");
/** For fixed words only, never for text that may start with a name. */
export const capital = (text) => text.charAt(0).toUpperCase() + text.slice(1);

export function span(seconds) {
  if (seconds < 1) return `${Math.max(0, Math.round(seconds * 1000))} ms`;
  if (seconds < 60) return `${Math.floor(seconds)} s`;
  if (seconds < 3600) return `${Math.floor(seconds / 60)} min`;
  const [big, small, size] = seconds < 86400 ? ["h", "min", 3600] : ["d", "h", 86400];
  const rest = Math.floor((seconds % size) / (size === 3600 ? 60 : 3600));
  return `${Math.floor(seconds / size)} ${big}${rest ? ` ${rest} ${small}` : ""}`;
}
export const since = (at) => span(Math.max(0, now() - at));

/** A reading with the precision that suits a glance. */
export const reading = (value) => (typeof value === "number" ? String(Number(Math.abs(value) >= 1000 ? value.toFixed(1) : value.toPrecision(5))) : valueTexts([value ?? null], {})[0]);
export const measured = (value, unit) => [reading(value), unit && h("small", {}, ` ${unit}`)];

export function bytes(number) {
  if (!number) return "0 B";
  const power = Math.min(4, Math.floor(Math.log10(number) / 3));
  return `${Number((number / 1000 ** power).toPrecision(3))} ${["B", "kB", "MB", "GB", "TB"][power]}`;
}

const DAYS = ["Sunday", "Monday", "Tuesday", "Wednesday", "Thursday", "Friday", "Saturday"];
const MONTHS = ["January", "February", "March", "April", "May", "June", "July", "August", "September", "October", "November", "December"];
const clockOf = (date) => date.toISOString().slice(11, 19);
const dayOf = (date) => `${date.getUTCDate()} ${MONTHS[date.getUTCMonth()].slice(0, 3)}`;
/** A time of day in the time zone of the page, not the browser's. */
export const clock = (at) => clockOf(local(at).date);
/** The short name of that zone at this time: `CET`, `GMT+9`. */
export const zone = (at) => local(at).name;
/** The same, with the date unless it is today. */
export function when(at) {
  const [{ date }, { date: today }] = [local(at), local(now())];
  const isToday = date.toISOString().slice(0, 10) === today.toISOString().slice(0, 10);
  return isToday ? clockOf(date) : `${dayOf(date)} ${clockOf(date)}`;
}
function inFull(at) {
  const { date, name } = local(at);
  return `${DAYS[date.getUTCDay()]} ${date.getUTCDate()} ${MONTHS[date.getUTCMonth()]} ${date.getUTCFullYear()}, ${clockOf(date)} ${name}`;
}
/** `<time>` with the full date and the zone as its title. */
export const time = (at, text = when(at)) => h("time", { datetime: new Date(at * 1000).toISOString(), title: inFull(at) }, text);

// --- states

const LOOKS = {
  ready: "fine", done: "fine", reloading: "fine", inactive: "idle", offline: "idle", starting: "held", stopping: "held", waiting: "held", skipped: "held",
};
/** fine, held back, idle or trouble. */
export const look = (status) => LOOKS[status] ?? "trouble";
const SHAPES = { fine: "M1 5a4 4 0 1 0 8 0a4 4 0 1 0-8 0", held: "M1 1h3v8H1zM6 1h3v8H6z", idle: "M1 4h8v2H1z", trouble: "M5 0L10 9.5H0z", warning: "M5 0L10 5L5 10L0 5z", info: "M1 1h8v8H1z" };
/** A state as a shape and a word, so that it does not depend on colour. */
export const badge = (kind, word) => h("span", { class: `state ${kind}` },
  s("svg", { viewBox: "0 0 10 10", "aria-hidden": "true" }, s("path", { d: SHAPES[kind], fill: "currentColor" })), word);
export const state = (status) => badge(look(status), status);
export const qualityBadge = (quality) => badge({ good: "fine", uncertain: "held" }[quality] ?? "trouble", quality);
export const age = (at) => time(at, now() - at < 1 ? "now" : `${since(at)} ago`);

// --- components

/** Announce a text to screen readers. */
export const say = (text) => { document.getElementById("said").textContent = text; };

async function copy(text) {
  try {
    await navigator.clipboard.writeText(text);
    return true;
  } catch { // the Clipboard API is unavailable over plain HTTP
    const area = h("textarea", { class: "hidden", "aria-hidden": "true" }, text);
    (document.querySelector("dialog[open]") ?? document.body).append(area);
    area.select();
    const done = document.execCommand("copy");
    area.remove();
    return done;
  }
}

/** A button that copies the result of `text()`. */
export const copyButton = (label, text, attributes = {}) => h("button", { type: "button", ...attributes, onclick: async ({ currentTarget: target }) => {
  target.tells = true; // the page may be redrawn meanwhile
  target.textContent = (await copy(text())) ? "Copied" : "Copy failed";
  say(target.textContent);
  setTimeout(() => { target.tells = false; target.textContent = label; }, 1500);
} }, label);

/** An equivalent command, with a copy button. */
export const command = (text) => h("span", { class: "cmd" }, h("code", { tabindex: "0" }, text), copyButton("Copy", () => text, { class: "quiet", "aria-label": `Copy ${text}` }));

export const panel = (title, tools, ...body) => h("section", { class: "panel" }, h("header", {}, h("h2", {}, title), tools), body);

/** The placeholder for an empty list. */
export const nothing = (title, text, line) => h("div", { class: "none" }, h("strong", {}, title), text && h("span", {}, text), line && command(line));

/** The placeholder for a page that failed to load. */
export const faulty = ({ message, hint }) => [h("h1", {}, "Page unavailable"), h("section", { class: "panel", role: "alert" }, nothing(errorTitle(message), hint))];

/** A heading with its description and tools. */
export const head = (title, text, ...tools) => h("div", { class: "head" }, h("div", {}, h("h1", {}, title), text && h("p", {}, text)), h("div", { class: "tools" }, tools));

/** A single-choice button group: `{ all: "All 9", … }`. */
export const chips = (label, options, chosen, choose) => h("div", { class: "group", role: "group", "aria-label": label },
  Object.entries(options).map(([key, text]) => h("button", { type: "button", "aria-pressed": key === chosen, onclick: () => choose(key) }, text)));

/** A search field for the `filter` in the URL. It returns to the first page. */
export const searchField = (view, label, placeholder) => view.keep("search", () => h("input", { type: "search", value: view.query.filter ?? "", maxlength: 200, placeholder, "aria-label": label,
  oninput: (event) => { view.set({ filter: event.currentTarget.value.trim(), offset: "" }); view.soon(); } }));

/** The footer of a list with several pages. It sets `offset` in the URL. */
export function pager(view, offset, limit, total) {
  const step = (label, to, disabled) => h("button", { type: "button", disabled, onclick: async () => { view.set({ offset: Math.max(0, to) || "" }); await view.draw(); scrollTo(0, 0); } }, label);
  return (total > limit || offset > 0) && h("footer", { class: "head" }, h("span", { class: "soft small" }, `${count(Math.min(total, offset + 1))}–${count(Math.min(total, offset + limit))} of ${count(total)}`),
    h("div", { class: "tools" }, step("Previous", offset - limit, offset === 0), step("Next", offset + limit, offset + limit >= total)));
}

/** Highlight a search term in `text`. */
export function marked(text, wanted) {
  const parts = [];
  const below = text.toLowerCase();
  const word = (wanted ?? "").toLowerCase();
  let from = 0;
  for (let at = word ? below.indexOf(word) : -1; at >= 0; at = below.indexOf(word, from)) {
    parts.push(text.slice(from, at), h("mark", {}, text.slice(at, at + word.length)));
    from = at + word.length;
  }
  return [...parts, text.slice(from)];
}
