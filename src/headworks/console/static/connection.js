// The connection to the console server: requests with `get` and `post`, and live updates over one WebSocket. Pages get all their
// data through this module.

import { byName } from "./natural_order.js";

const SILENT_MS = 4500; // the server sends a heartbeat every two seconds
const DEAD_MS = 15_000; // a half-open connection, as after a laptop's suspend, never closes by itself
const RETRY_MS = [300, 700, 1500];
const ANSWER_MS = 100_000; // without a timeout, a request over a dead link would hang forever

export class Fault extends Error {
  constructor({ message = "Unknown error.", hint = "", code = "", status = 0, detail = {} }) {
    super(message);
    Object.assign(this, { hint, code, status, detail });
  }
}

/** The client's state. `counts`: units by kind, or null until loaded. `names`: all unit names, after `loadNames`. `lost`: when
 *  contact was lost, in ms. `stopped`: when the user disabled live updates, in seconds. `paused`: units with paused schedules, and
 *  who paused them. `nodes`: `{ name, here, lost, seen_at, units, problems }` for each node; empty on a standalone platform.
 *  `alerts`: the counts of `console/alert_list.py`. `reconnected`: when the last outage ended, in ms. */
export const known = { counts: null, alerts: null, names: new Set(), me: null, zone: "UTC", away: "", lost: 0, reconnected: 0, heard: 0, stopped: 0, paused: new Map(), pauses: [], nodes: [] };

/** `edge-1` for `main/web@edge-1`; empty for a local name. */
export const nodeIn = (name) => name.split("@")[1] ?? "";
export const withoutNode = (name) => name.split("@")[0];
/** A unit's entry in `known.nodes`; undefined on a standalone platform. */
export const nodeOf = (name) => known.nodes.find((node) => (nodeIn(name) ? node.name === nodeIn(name) : node.here));
/** Qualify an instance with its node. In a deployed app, the bare name would match instances on all nodes. */
export const exactly = (name) => (known.nodes.length && !nodeIn(name) ? `${name}@${nodeOf(name).name}` : name);

const listeners = { units: new Set(), events: new Set(), output: new Set(), state: new Set(), nodes: new Set(), alerts: new Set(), reconnected: new Set() };
/** Subscribe to changes of `units` (with their names, or null for many, and whether this is the initial update), new `events`, new
 *  `output` of the followed unit, the connection `state`, `nodes`, the counts of `alerts`, or the end of an outage (`reconnected`). */
export function on(kind, listener) {
  listeners[kind].add(listener);
  return () => listeners[kind].delete(listener);
}
const tell = (kind, ...about) => listeners[kind].forEach((listener) => listener(...about));

let clockAt = Date.now() / 1000;
let clockSet = performance.now();
/** Unix time on the platform's clock. */
export const now = () => clockAt + (performance.now() - clockSet) / 1000;

let reads = new AbortController();

/** A read that is pending at the end of an outage may be stuck on a dead connection, so it is sent again.
 *  @returns {Promise<any>} */
async function read(path) {
  const { signal } = reads;
  const attempt = new AbortController();
  const abort = () => attempt.abort();
  const timer = setTimeout(abort, ANSWER_MS);
  signal.addEventListener("abort", abort);
  try {
    return await call(path, { signal: attempt.signal });
  } catch (fault) {
    if (signal.aborted) return read(path);
    throw fault;
  } finally {
    clearTimeout(timer);
    signal.removeEventListener("abort", abort);
  }
}

function resume() {
  known.reconnected = performance.now();
  reads.abort();
  reads = new AbortController();
  tell("reconnected");
}

let logins = 0;

async function call(path, options) {
  const login = logins;
  let answer;
  try {
    answer = await fetch(path, { credentials: "same-origin", signal: AbortSignal.timeout(ANSWER_MS), ...options });
  } catch {
    throw new Fault({ message: "The console is not responding.", code: "no_answer" });
  }
  let body = {};
  try {
    body = await answer.json();
  } catch {
    if (answer.ok) throw new Fault({ message: "The response is incomplete.", code: "no_answer" });
  }
  if (answer.ok) return body;
  const fault = new Fault({ message: `The console returned HTTP status ${answer.status}.`, ...body, status: answer.status });
  if (fault.status === 401 && login === logins) forgetSession(); // a late response to an earlier login does not end this one
  throw fault;
}

/** Query the platform's API: `get("v1/units")`. */
export const get = (path) => read(`api/${path}`);
/** Post to the platform's API. Changes go through `act.js`. */
export const post = (path, body, headers = {}) => call(`api/${path}`, { method: "POST", body: JSON.stringify(body), headers });

/** A page of the alert list. `query` is as in `console/alert_list.py`. */
export const loadAlerts = (query) => read(`alerts?${new URLSearchParams({ query: JSON.stringify(query) })}`);
/** Sample the records of a stage: `{ stage, input }`. */
export const preview = (body) => call("preview", { method: "POST", body: JSON.stringify(body) });

/** The time zones that a user can choose. */
export const loadZones = () => call("zones");
/** `request`: JSON, as in `historian/charts/request.py`. */
export async function loadChart(request) {
  const result = await read(`chart?${new URLSearchParams({ request })}`);
  if (!JSON.parse(request).signals) result.series?.sort(byName);
  return result;
}
/** Search signals with `{ search, limit }`, or look them up with `{ signals }`. */
export const loadSignals = (query) => read(`signals?${new URLSearchParams(query)}`);

/** Load the current user and platform, unless the page has embedded them. */
export async function loadMe(me = null) {
  known.me = me || await call("session", { signal: AbortSignal.timeout(DEAD_MS) }); // a request that a proxy drops must not delay the next attempt
  known.zone = known.me.zone;
  version ||= known.me.version; // the console may be replaced before the page is connected
}
export async function logIn(secret) {
  const me = await call("session", { method: "POST", body: JSON.stringify({ secret }) });
  logins++;
  if (known.me) forgetSession(); // the link may be another person's
  await loadMe(me);
  connect();
}
export const endSession = () => call("session", { method: "DELETE", signal: AbortSignal.timeout(DEAD_MS) });
/** Drop everything that the login has given access to. */
export function forgetSession() {
  const old = socket;
  socket = null;
  old?.close();
  clearTimeout(retry);
  Object.assign(known, { me: null, counts: null, alerts: null, lost: 0, away: "", stopped: 0, pauses: [], nodes: [] });
  tell("state");
}

let socket = null;
let version = "";
let failures = 0;
let retry = 0;
let opened = 0;
let answered = 0; // consecutive attempts in which HTTP worked but the WebSocket failed

/** Disable live updates to save bandwidth, or enable them again. */
export function setLive(live) {
  known.stopped = live ? 0 : now();
  known.lost = 0;
  clearTimeout(retry);
  if (live) connect();
  else {
    const old = socket;
    socket = null;
    old?.close();
  }
  tell("state");
}

export function connect() {
  clearTimeout(retry);
  if (known.stopped) return;
  tell("state");
  socket?.close();
  const mine = new WebSocket(new URL("live", document.baseURI).href.replace(/^http/, "ws"));
  socket = mine;
  opened = performance.now();
  mine.onopen = () => {
    if (mine !== socket) return;
    if (followed) follow(followed);
    if (list) askForRows();
  };
  mine.onmessage = (event) => { if (mine === socket) take(JSON.parse(event.data)); };
  mine.onclose = () => {
    if (mine !== socket) return;
    socket = null;
    again();
  };
}

const send = (message) => { if (socket?.readyState === WebSocket.OPEN) socket.send(JSON.stringify(message)); };

let followed = "";
/** Subscribe to this instance's output, replacing any earlier subscription. */
export function follow(name) {
  followed = name;
  send({ follow: name });
}

// --- units

/** The names of all units that match `{ filter, show, node }`. */
export const namesOf = async (query) => (await call(`names?${new URLSearchParams(query)}`)).names;

let named = null, roster = 0;
/** Load `known.names`, for pages that link to units. They are reloaded when units are added or removed. */
export function loadNames() {
  named ??= namesOf({}).then((names) => { known.names = new Set(names); }, (fault) => { named = null; throw fault; });
  return named;
}

const COUNTS_MS = 2000;
/** Wait for the number of units of each kind. */
export function loadCounts() {
  if (known.counts) return known.counts;
  return new Promise((done, fail) => {
    const end = on("units", () => { end(); done(known.counts); });
    setTimeout(() => { if (!known.counts) get("v1/units?limit=0").then(({ counts }) => done(known.counts ??= counts), fail); }, COUNTS_MS); // for proxies without WebSockets
  });
}

let list = null, turn = 0;
/** A hidden tab receives no rows, which saves work on both sides. */
const askForRows = () => send({ rows: list && !document.hidden ? { ...list.query, turn } : null });
document.addEventListener("visibilitychange", () => { if (list) askForRows(); });
/** Subscribe to the unit rows `{ filter, show, sort, offset, limit, node }`. `take` receives `{ rows, offset, count, counts }` now
 *  and, with live updates, after each change. */
export async function showRows(query, take) {
  list = query && { query, take, rows: list?.rows ?? new Map() };
  const mine = ++turn;
  if (!known.stopped) { askForRows(); return; }
  if (!query) return;
  const answer = await get(`v1/units?${new URLSearchParams(query)}`);
  const rows = answer.units.map((unit) => ({ ...unit, id: `${unit.app}/${unit.name}${unit.instance === null ? "" : `.${unit.instance}`}${unit.here === false ? `@${unit.node}` : ""}` }));
  if (mine === turn) take({ ...answer, rows, offset: query.offset });
}

function takeRows(message) {
  if (!list) return;
  const changed = new Map(message.units.map((unit) => [unit.id, unit]));
  list.rows = new Map(message.names.map((name) => [name, changed.get(name) ?? list.rows.get(name)]).filter(([, unit]) => unit));
  if (message.turn === turn) list.take({ ...message, rows: [...list.rows.values()] });
}

async function again() {
  if (known.stopped || !known.me) return;
  known.lost ||= performance.now();
  retry = setTimeout(async () => {
    try {
      const me = await call("session", { signal: AbortSignal.timeout(DEAD_MS) });
      if (!known.me) return; // logged out meanwhile
      await loadMe(me);
      answered++;
      connect();
    } catch (fault) {
      answered = 0;
      if (fault.status !== 401) again();
    }
  }, RETRY_MS[Math.min(failures++, RETRY_MS.length - 1)]);
}

function take(message) {
  known.heard = performance.now();
  if (message.type === "hello") {
    if (version && version !== message.version) return location.reload(); // a new version of the console
    version = message.version;
    failures = answered = 0;
    known.me = message;
    known.zone = message.zone;
    tell("state");
  } else if (message.type === "units") {
    const isFirst = !known.counts;
    known.counts = message.counts;
    if (roster !== message.roster) named = null;
    roster = message.roster;
    const states = () => known.nodes.map((node) => `${node.name} ${Boolean(node.lost)}`).join();
    const before = states();
    known.nodes = message.nodes;
    tell("units", message.names ?? null, isFirst);
    if (states() !== before) tell("nodes");
  } else if (message.type === "alerts") {
    known.alerts = message.counts;
    tell("alerts");
  } else if (message.type === "rows") {
    takeRows(message);
  } else if (message.type === "events") {
    tell("events", message.events);
  } else if (message.type === "output") {
    tell("output", message);
  } else if (message.type === "beat") {
    clockAt = message.at;
    clockSet = performance.now();
    if (known.lost || known.away !== message.away) {
      known.lost = 0;
      known.away = message.away;
      if (!known.away) resume();
      tell("state");
    }
  }
  return undefined;
}

/** Whether the page may be stale. */
export const isLost = () => known.lost > 0 && performance.now() - known.lost > 1000;

export const isOutdated = () => isLost() || Boolean(known.away);

/** Whether HTTP works but the WebSocket does not. */
export const isRefused = () => answered > 2;

let wasLost = false;
setInterval(() => {
  if (socket && known.heard && performance.now() - known.heard > SILENT_MS) known.lost ||= known.heard;
  if (socket && performance.now() - Math.max(known.heard, opened) > DEAD_MS) {
    socket.close();
    socket = null;
    again();
  }
  if (isLost() !== wasLost) {
    wasLost = isLost();
    tell("state");
  }
}, 500);
addEventListener("offline", () => { if (known.me && !known.stopped) known.lost ||= known.heard || 1; });
addEventListener("online", () => { if (known.me) connect(); });
