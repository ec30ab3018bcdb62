// The application shell: menu, clock, login and connection banners. Start reading here; `console/__init__.py` explains how to add
// a page.

import { isLost, isOutdated, isRefused, known, loadMe, loadZones, now, on, setLive } from "./connection.js";
import { updateButtons } from "./act.js";
import { remembered } from "./choices.js";
import { Dialog, faultText } from "./dialog.js";
import { showKeys } from "./keys.js";
import { followLoginLink, isLoginLink, logOut, resumeSession } from "./login.js";
import { lastSeen, lostNodes } from "./nodes.js";
import { Notice } from "./notices.js";
import { PAGES } from "./pages.js";
import { clock, count, h, s, span, time, zone } from "./parts.js";
import { patch } from "./patch.js";
import { about, loadPauses, pauseOfAll, pausedOn, resumeAll } from "./pauses.js";
import { timeField } from "./times.js";
import { View } from "./view.js";

const YEAR_S = 365 * 86400;
const main = document.getElementById("main");
const byId = (id) => document.getElementById(id);
const SLOW_MS = 500; // before a loading indicator appears
const NODES_MAX = 5; // named in a banner
const ICON_COUNT_MAX = 99;
const NOT_LIVE = "A reverse proxy must forward WebSockets, and `console: {url: …}` must be set to this address. ";
const PLANT_ROLES = ["viewer", "responder", "controller"]; // their menu shows the engineering pages on request
let view = null;
let platform = "Headworks";

// --- the menu

/** A data URL, because the icon must also change while the server is unreachable. */
const iconWith = (text, colour) => `data:image/svg+xml,${encodeURIComponent(new XMLSerializer().serializeToString(s("svg", { viewBox: "0 0 16 16" },
  s("rect", { width: 16, height: 16, rx: 3, fill: colour }), s("text", { x: 8, y: 12, fill: "#fff", "text-anchor": "middle", "font-size": 11, "font-weight": 700, "font-family": "sans-serif" }, text))))}`;

/** A phone shows the rest of the menu on request. */
const showMore = (isShown) => byId("more").setAttribute("aria-expanded", isShown);
byId("more").addEventListener("click", () => showMore(byId("more").getAttribute("aria-expanded") !== "true"));
for (const element of [byId("nav"), main]) element.addEventListener("click", () => showMore(false));

function drawMenu() {
  document.documentElement.toggleAttribute("data-plant-menu", PLANT_ROLES.includes(known.me?.role));
  const current = view && (view.name.within ?? view.name.name);
  const wrong = Math.max(known.alerts?.all ?? 0, lostNodes().length); // a lost node is noticed before it is a condition
  const counts = { overview: wrong, units: known.counts?.all };
  patch(byId("nav"), PAGES.filter((page) => page.title && (!page.role || page.role === known.me?.role)).map(({ name, title }) =>
    h("a", { "data-key": name, href: `#/${name}`, "aria-current": name === current && "page" }, title,
      counts[name] ? h("span", { class: name === "overview" ? "count bad" : "count" }, count(counts[name])) : null)));
  const page = view?.args[0] ?? view?.name.title ?? "";
  const title = `${isOutdated() ? "OFFLINE · " : wrong ? `(${wrong}) ` : ""}${page ? `${page} · ` : ""}${platform}`;
  if (document.title !== title) document.title = title;
  const icon = isOutdated() ? iconWith("×", "#56616b") : wrong ? iconWith(Math.min(wrong, ICON_COUNT_MAX), "#b42a20") : "icon.svg";
  if (byId("icon").getAttribute("href") !== icon) byId("icon").href = icon;
}

async function drawPauses() {
  try {
    await loadPauses();
    drawState();
  } catch { /* reported by the banner */ }
}

function drawPlatform() {
  drawPauses();
  if (!known.me) return;
  platform = known.me.platform;
  byId("platform").textContent = platform;
  byId("host").textContent = known.me.host;
  drawMenu();
}

// --- pages

/** Decode part of the URL, or return it unchanged if a link was truncated within an escape. */
function decoded(text) {
  try {
    return decodeURIComponent(text);
  } catch {
    return text;
  }
}

async function route(event) {
  if (isLoginLink()) await followLoginLink();
  if (!known.me) return;
  const [path, words] = location.hash.replace(/^#\/?/, "").split("?");
  const [name, ...args] = path.split("/").map(decoded);
  if (name === "main") return; // the skip link
  const page = PAGES.find((entry) => entry.name === name) ?? PAGES[0];
  const wasScrolled = scrollY > 0;
  view?.end();
  const mine = new View(main, page.page, args, Object.fromEntries(new URLSearchParams(words)));
  mine.name = page;
  view = mine;
  document.documentElement.toggleAttribute("data-wall", name === "dashboards" && Boolean(mine.query.wall));
  drawMenu();
  if (event) main.focus({ preventScroll: true });
  main.setAttribute("aria-busy", "true"); // the previous page stays visible, but ignores clicks
  setTimeout(() => { if (view === mine && main.hasAttribute("aria-busy")) main.replaceChildren(h("h1", {}, page.title ?? args[0]), h("p", { class: "soft" }, "Loading …")); }, SLOW_MS);
  await mine.draw();
  if (event && wasScrolled) scrollTo(0, 0);
}

// --- connection state

function drawState() {
  const banner = byId("banner");
  const text = isLost()
    ? [isRefused() ? "The console is reachable, but live updates are failing. " : "The connection to the console is lost. ", `${isRefused() ? NOT_LIVE : ""}This page is ${span((performance.now() - known.lost) / 1000)} old. New alerts are not shown. Reconnecting automatically.`]
    : known.away ? ["The platform is not responding. ", `Units keep running, but this page may be out of date. (${known.away})`] : null;
  banner.hidden = !text;
  if (text) banner.replaceChildren(h("strong", {}, text[0]), text[1]);
  document.documentElement.toggleAttribute("data-old", Boolean(text));
  const [all, lost] = [pauseOfAll(), lostNodes()];
  patch(byId("notes"), [
    known.stopped && h("div", { class: "banner note", "data-key": "stopped" }, h("strong", {}, "Live updates are paused. "), "Last updated at ", time(known.stopped), ". ", h("button", { type: "button", class: "small", onclick: () => setLive(true) }, "Resume")),
    lost.length > 0 && h("div", { class: "banner note", "data-key": "nodes" }, h("strong", {}, lost.length > 1 ? `${lost.length} nodes are unreachable` : `${lost[0].name} is unreachable`),
      lost.length > 1 ? `: ${lost.slice(0, NODES_MAX).map((node) => node.name).join(", ")}${lost.length > NODES_MAX ? " …" : ""}` : lastSeen(lost[0]), ". Data from unreachable nodes is missing."),
    all && h("div", { class: "banner note", "data-key": "paused" }, h("strong", {}, `All schedules are paused${pausedOn()}`), about(all), " ", resumeAll()),
  ].filter(Boolean));
  byId("live").replaceChildren(known.stopped ? "Resume" : "Pause", h("span", { class: "long" }, " updates"));
  byId("leave").hidden = !known.me || known.me.is_vouched_for;
  byId("leave").title = known.me ? `${known.me.name}, ${known.me.role}` : "";
  updateButtons();
  drawMenu();
}

/** An ended login leaves nothing of the platform on screen. */
function clearPage() {
  view?.end();
  view = null;
  main.replaceChildren();
  byId("host").textContent = "";
  byId("platform").textContent = platform = "Headworks";
  document.documentElement.removeAttribute("data-wall");
}

let wasOld = false, wasIn = false;
on("state", () => {
  const hasEntered = known.me && !wasIn;
  wasIn = Boolean(known.me);
  if (!known.me) clearPage();
  drawState();
  if (hasEntered) { route(); drawPlatform(); }
  const old = isOutdated();
  if (wasOld && !old && known.me) { view?.soon(); drawPlatform(); }
  wasOld = old;
});
on("units", drawMenu);
on("alerts", drawMenu);
on("nodes", () => { drawState(); drawPauses(); view?.soon(0); });
let asking = 0;
on("events", (events) => {
  const has = (...kinds) => events.some((event) => kinds.includes(event.kind));
  if (has("ConfigApplied")) loadMe().then(drawPlatform, () => {}); // the platform may have been renamed
  else if (has("TriggersPaused", "TriggersResumed")) {
    clearTimeout(asking);
    asking = setTimeout(() => drawPauses().then(() => view?.soon()), 250); // thousands of units may be paused together
  }
});

// --- theme, clock, keys

function paint(theme) {
  document.documentElement.dataset.theme = theme;
  byId("theme").textContent = theme === "dark" ? "Light" : "Dark";
  byId("theme").setAttribute("aria-label", `Use ${theme === "dark" ? "light" : "dark"} colours`);
}
const preferred = matchMedia("(prefers-color-scheme: dark)");
let chosen = document.documentElement.dataset.theme; // set by the server from the cookie, so the first paint has the right theme
const paintPreferred = () => { if (!chosen) paint(preferred.matches ? "dark" : "light"); };
preferred.addEventListener("change", paintPreferred);
if (chosen) paint(chosen);
else paintPreferred();
byId("theme").addEventListener("click", () => {
  chosen = document.documentElement.dataset.theme === "dark" ? "light" : "dark";
  document.cookie = `theme=${chosen}; max-age=${YEAR_S}; samesite=strict`;
  paint(chosen);
});
byId("leave").addEventListener("click", logOut);
byId("keys").addEventListener("click", showKeys);
byId("live").addEventListener("click", () => {
  const live = known.stopped > 0;
  setLive(live);
  if (live) view?.soon();
});

addEventListener("keydown", (event) => {
  if (!["/", "?"].includes(event.key) || event.ctrlKey || event.metaKey || event.target.closest("input, select, textarea, dialog")) return;
  if (event.key === "?") { showKeys(); return; }
  const search = main.querySelector("input[type=search]");
  if (search) { event.preventDefault(); search.focus(); }
});

/** The choice is stored in a cookie, so that the server sends that zone's transitions with the page. */
async function chooseZone() {
  const all = await loadZones().catch((fault) => new Notice().show("bad", faultText(fault)));
  if (!all || document.querySelector("dialog[open]")) return;
  const choice = h("select", {}, h("option", { value: "" }, `Platform default (${all.default})`),
    all.zones.map((name) => h("option", { selected: name === known.zone && name !== all.default }, name)));
  const use = () => {
    document.cookie = `zone=${choice.value}; max-age=${choice.value ? YEAR_S : 0}; samesite=strict`;
    location.reload();
  };
  new Dialog("Time zone", [h("label", {}, "Show times in", choice), h("p", { class: "soft" }, "The setting is saved in this browser and does not affect schedules.")], { label: "Apply", run: use });
}

function drawClock() {
  const text = [clock(now()).slice(0, 5), h("span", { class: "long" }, clock(now()).slice(5)), ` ${zone(now())}`];
  const isFree = known.me?.zone_fixed === false;
  patch(byId("clock"), [isFree ? h("button", { type: "button", class: "quiet", onclick: chooseZone }, text, h("span", { class: "hidden" }, ", choose the time zone")) : h("span", {}, text)]);
  byId("clock").title = isFree ? `Time zone: ${known.zone}. Click to choose another.` : `Platform time zone: ${known.zone}`;
}

setInterval(() => {
  if (known.heard && !document.hidden) drawClock();
  if (isLost()) drawState();
}, 1000);

byId("unloaded").remove();
addEventListener("hashchange", route);
const me = byId("me").textContent;
byId("me").remove();
await (isLoginLink() ? followLoginLink() : resumeSession(me ? JSON.parse(me) : null));
setTimeout(() => { remembered("log-wrap"); timeField("", null); }); // warm up these slow APIs before the user opens a unit
