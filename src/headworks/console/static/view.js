// A page's context: its URL, API access and redraw schedule.

import { Fault, get, known, on } from "./connection.js";
import { keep, patch } from "./patch.js";
import { faulty } from "./parts.js";

const TOGETHER_MS = 250;
const COSTS = 5; // the minimum redraw interval, as a multiple of the last draw's duration
const WAIT_MS_MAX = 5000;
const BACKGROUND_MS = 2000;
const OPENED_MS = 2000; // the delay before showing changes that occurred during the initial load

export class View {
  /** `args`: the URL's segments after the page name; `query`: its filters. */
  constructor(main, page, args, query) {
    Object.assign(this, { main, page, args, query });
    this.kept = new Map();
    this.ends = [];
    this.over = false;
    this.get = get;
  }

  /** Create an element or other value once, and reuse it across redraws. */
  keep(name, make) {
    if (!this.kept.has(name)) this.kept.set(name, keep(make()));
    return this.kept.get(name);
  }

  /** The latest response, or `{ fault }`, for a request that must not delay the page; `{}` at first. Reloads it after `every_ms`. */
  background(path, every_ms = BACKGROUND_MS) {
    const entry = this.keep(path, () => ({ dueAt: 0 }));
    const store = (response) => {
      if (!entry.response) this.soon(0);
      Object.assign(entry, { response, dueAt: performance.now() + every_ms });
    };
    if (performance.now() >= entry.dueAt) {
      entry.dueAt = Infinity;
      get(path).then(store, (fault) => store({ fault }));
    }
    return entry.response ?? {};
  }

  /** Store the non-empty filters in the URL, so that a reload or a copied link reproduces the view. */
  set(query) {
    if (this.over) return; // the URL belongs to another page
    Object.assign(this.query, query);
    for (const [name, value] of Object.entries(this.query)) if (value === "" || value == null) delete this.query[name];
    const [path] = location.hash.split("?");
    const words = new URLSearchParams(this.query).toString();
    history.replaceState(null, "", `${path || "#/"}${words ? `?${words}` : ""}`);
  }

  /** Redraw after changes of `units` (all, or one by name), after `events`, and every `every_s` seconds. One call suffices. */
  refresh({ units = false, events = false, every_s = 0 } = {}) {
    const again = () => { if (!known.stopped) this.soon(Math.min(WAIT_MS_MAX, Math.max(TOGETHER_MS, COSTS * (this.cost ?? 0)))); };
    this.keep("refresh", () => {
      if (units) this.leave(on("units", (names, isFirst) => {
        if (isFirst) this.soon(OPENED_MS);
        else if (units === true || !names || names.some((name) => name === units || name.startsWith(`${units}.`))) again();
      }));
      if (events) this.leave(on("events", again));
      if (every_s) {
        const look = () => { if (!known.stopped && !this.drawing) this.soon(0); }; // a slow response must not delay later ones
        const timer = setInterval(look, every_s * 1000);
        this.leave(() => clearInterval(timer));
      }
      return true;
    });
  }

  /** Register a function to call when the user leaves the page. */
  leave(end) {
    if (this.over) end();
    else this.ends.push(end);
  }

  end() {
    this.over = true;
    for (const end of this.ends) end();
  }

  /** Schedule a redraw. Changes are coalesced, and a hidden page waits until it is visible. */
  soon(wait_ms = TOGETHER_MS) {
    const due = performance.now() + wait_ms;
    if (this.over || (this.timer && this.due <= due)) return;
    clearTimeout(this.timer);
    this.due = due;
    this.timer = setTimeout(async () => {
      if (document.hidden) await new Promise((seen) => document.addEventListener("visibilitychange", seen, { once: true }));
      this.timer = 0;
      await this.draw();
    }, wait_ms);
  }

  /** Replace the previous page with these elements, or patch the current one. */
  show(nodes) {
    if (this.over) return;
    if (this.drawn) patch(this.main, nodes);
    else this.main.replaceChildren(...nodes);
    this.main.removeAttribute("aria-busy");
  }

  async draw() {
    if (this.over) return;
    if (this.drawing) { this.stale = true; return; }
    this.drawing = true;
    const began = performance.now();
    try {
      const nodes = await this.page(this);
      this.cost = performance.now() - began;
      this.show(nodes.flat(3).filter(Boolean));
      this.drawn = true;
    } catch (fault) {
      if (!(fault instanceof Fault)) {
        if (!this.drawn) this.show(faulty({ message: "This page cannot be shown.", hint: "Reload the page. If the error persists, use the `hw` command." }));
        throw fault;
      }
      const isTold = fault.status === 401 || (this.drawn && (fault.code === "no_answer" || fault.status === 503)); // by the banner
      if (!isTold) this.show(faulty(fault));
      if (isTold || !this.drawn) setTimeout(() => this.soon(), 2000);
    } finally {
      this.drawing = false;
    }
    if (this.stale) { this.stale = false; this.soon(); }
  }
}
