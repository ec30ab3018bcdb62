// A unit's log viewer. It opens at the end, loads lines on scrolling, and searches all stored output. It follows new output only
// while the end is visible; otherwise new lines are appended or counted without moving the view. The DOM holds at most ROWS_MAX
// rows.

import { coloured, lineClass } from "./ansi.js";
import { remember, remembered } from "./choices.js";
import { follow, get, known, on } from "./connection.js";
import { clock, command, count, h, nothing, runNumber, short, time, when } from "./parts.js";
import { timeField } from "./times.js";

const PART = 300;
const ROWS_MAX = 1500;
const FAR = 3000; // when this many lines behind, skip to the end
const COSTS = 5; // the delay before the next fetch, as a multiple of the last one's duration
const WAIT_MS_MAX = 2000;
const NEAR_PX = 400;
const KINDS = { "": "All output", stderr: "Standard error", warning: "Warnings and errors", error: "Errors" };

export class Log {
  /** `name` is an instance. The filter and the selected line are stored in the URL of `view`. */
  constructor(view, name) {
    Object.assign(this, { view, name, ends: new Map(), begin: 0, end: 0, first: 0, last: 0, following: true, turn: 0, cost: 0, timer: 0 });
    this.box = h("div", { class: "log", tabindex: "0", role: "log", "aria-live": "off", "aria-label": `Output of ${short(name)}`, onscroll: () => this.scrolled(), onkeydown: (event) => this.jump(event) });
    this.told = h("span", { class: "soft small", role: "status" });
    this.line = h("span", {});
    this.more = h("button", { type: "button", class: "more", hidden: true, onclick: () => this.toEnd() });
    this.node = h("section", { class: "panel output" }, this.tools(), h("div", { class: "pane" }, this.box, this.more), h("footer", { class: "tools" }, this.line, h("button", { type: "button", class: "quiet", title: "Home", onclick: () => this.toStart() }, "Beginning"), timeField("Go to", null, (at) => { if (at !== null) this.toTime(at); }), this.told, h("span", { class: "tools saves" }, this.download, this.timed)));
    view.leave(on("output", (message) => { if (message.name === this.name) this.grown(message.end); }));
    view.leave(on("state", () => this.grown(this.last)));
    const seen = () => this.grown(this.last);
    document.addEventListener("visibilitychange", seen);
    view.leave(() => { document.removeEventListener("visibilitychange", seen); clearTimeout(this.typing); clearTimeout(this.timer); this.turn++; follow(""); });
    this.setWrap(remembered("log-wrap", true));
    follow(name); // first, so that nothing is missed
    this.open();
  }

  tools() {
    const { query } = this.view;
    const toggle = (text, pressed, press) => h("button", { type: "button", "aria-pressed": pressed, onclick: (event) => {
      const value = event.currentTarget.getAttribute("aria-pressed") !== "true";
      event.currentTarget.setAttribute("aria-pressed", value);
      press(value);
    } }, text);
    this.search = h("input", { type: "search", value: query.find ?? "", placeholder: "Search all output", "aria-label": "Search all output", oninput: (event) => {
      clearTimeout(this.typing);
      const words = event.currentTarget.value;
      this.typing = setTimeout(() => this.filter({ find: words }), 250);
    } });
    this.kind = h("select", { "aria-label": "Output filter", onchange: (event) => this.filter({ kind: event.currentTarget.value }) },
      Object.entries(KINDS).map(([key, text]) => h("option", { value: key, selected: (query.kind ?? "") === key }, text)));
    this.followButton = h("button", { type: "button", "aria-pressed": true, onclick: () => (this.following ? this.setFollowing(false) : this.toEnd()) }, "Follow");
    this.download = h("a", { class: "button", download: "" }, "Download");
    this.timed = h("a", { class: "button", download: "", title: `Download with timestamps in ${known.zone}` }, "With timestamps");
    return h("header", {}, h("h2", {}, "Output"), h("div", { class: "tools" }, this.search, this.kind, this.followButton,
      toggle("Wrap", remembered("log-wrap", true), (value) => { remember("log-wrap", value); this.setWrap(value); }),
      toggle("Expand", remembered("log-large"), (value) => { remember("log-large", value); this.view.draw(); })));
  }

  get filters() {
    const { find = "", kind = "" } = this.view.query;
    return { ...(find && { find }), ...(kind === "stderr" ? { stream: kind } : kind && { level: kind }) };
  }

  ask(place) {
    return get(`v1/logs/${this.name.split("/").map(encodeURIComponent).join("/")}?${new URLSearchParams({ ...this.filters, limit: PART, ...place })}`);
  }

  filter(change) {
    this.view.set({ ...change, line: "" });
    this.open();
  }

  /** Show the end, the line in the URL, or the lines from a position: `{ after: 0 }`, `{ since: time }`. */
  async open(from = null) {
    const turn = ++this.turn;
    this.loaded = false;
    const { find, kind, line } = this.view.query;
    this.download.href = `download/${this.name}?${new URLSearchParams(this.filters)}`;
    this.timed.href = `download/${this.name}?${new URLSearchParams({ ...this.filters, times: 1 })}`;
    this.line.replaceChildren(command(`hw logs ${short(this.name)}${kind === "stderr" ? " --stderr" : kind ? ` --level ${kind}` : ""}${find ? ` --find '${find.replaceAll("'", "'\\''")}'` : ""}`));
    const part = await this.patiently(() => this.ask(from ?? (line ? { after: Math.max(0, line - PART / 2) } : {})), turn);
    if (!part) return;
    Object.assign(this, { begin: part.begin, end: part.end, first: part.first, last: Math.max(part.last, part.end) });
    this.box.replaceChildren(...this.rows(part.lines, null));
    this.loaded = true;
    this.setFollowing(!line && !from);
    if (from) this.box.scrollTop = 0;
    else if (line) this.box.querySelector(`[data-offset="${line}"]`)?.scrollIntoView({ block: "center" });
    else this.box.scrollTop = this.box.scrollHeight;
    this.tell();
    if (part.lines.length < PART && !from) await this.loadOlder();
    if (from && this.below() < NEAR_PX) await this.loadNewer(); // a slow search returns partial results
    if (this.following) await this.loadNewer(); // lines that arrived meanwhile
  }

  /** Retry a request while the console is unavailable. Returns null if it has been superseded. */
  async patiently(ask, turn) {
    while (turn === this.turn) {
      try {
        const part = await ask();
        return turn === this.turn ? part : null;
      } catch (fault) {
        if (fault.status && fault.status !== 503) { this.box.replaceChildren(nothing(fault.message, fault.hint)); return null; }
        await new Promise((done) => setTimeout(done, 1000));
      }
    }
    return null;
  }

  async loadOlder() {
    if (!this.loaded || this.loading || this.begin <= this.first) return;
    this.loading = true;
    const { turn } = this;
    try {
      do {
        const part = await this.patiently(() => this.ask({ before: this.begin }), turn);
        if (!part) return;
        const { scrollHeight, scrollTop } = this.box;
        this.box.querySelector(".run")?.remove();
        this.box.prepend(...this.rows(part.lines, this.box.querySelector(".line")));
        this.box.scrollTop = this.following ? this.box.scrollHeight : scrollTop + this.box.scrollHeight - scrollHeight;
        this.begin = part.begin;
        this.first = part.first;
        this.trim(false);
        this.tell();
      } while (this.begin > this.first && this.box.scrollTop < NEAR_PX && this.box.childElementCount < PART);
    } finally {
      this.loading = false;
      this.tell();
    }
  }

  async loadNewer() {
    if (!this.loaded || this.adding || this.end >= this.last || document.hidden) return;
    if (this.following && this.last - this.end > FAR) { await this.open(); return; }
    this.adding = true;
    const { turn } = this;
    const began = performance.now();
    try {
      do {
        const part = await this.patiently(() => this.ask({ after: this.end }), turn);
        if (!part) return;
        if (this.following) this.scrolled(); // the event of a scroll may not have been delivered yet
        this.box.querySelector(".run.last")?.remove();
        this.box.append(...this.rows(part.lines, null, this.lastLine()));
        this.end = part.end;
        this.last = Math.max(this.last, part.last);
        this.trim(true);
        if (this.following) this.box.scrollTop = this.box.scrollHeight;
        this.tell();
      } while (this.end < this.last && (this.following || this.below() < NEAR_PX));
    } finally {
      this.cost = performance.now() - began;
      this.adding = false;
    }
  }

  lastLine() {
    let row = this.box.lastElementChild;
    while (row && !row.classList.contains("line")) row = row.previousElementSibling;
    return row;
  }

  /** Remove rows at the far end, preserving the scroll position. They are reloaded when the user scrolls back. */
  trim(fromTop) {
    const rows = [...this.box.children];
    const over = rows.length - ROWS_MAX;
    if (over <= 0) return;
    const left = fromTop ? rows.slice(over) : rows.slice(0, -over);
    const gone = fromTop ? rows.slice(0, over) : rows.slice(-over);
    const { scrollHeight, scrollTop } = this.box;
    for (const row of gone) row.remove();
    if (fromTop) {
      this.begin = Number(left.find((row) => row.dataset.offset).dataset.offset);
      if (!this.following) this.box.scrollTop = scrollTop + this.box.scrollHeight - scrollHeight;
    } else {
      this.end = Number(left.findLast((row) => row.dataset.offset).dataset.offset) + 1;
    }
  }

  /** Handle new output, which ends at the offset `end`. */
  grown(end) {
    this.last = Math.max(this.last, end);
    if (!this.following) { this.tell(); return; }
    this.timer ||= setTimeout(() => { this.timer = 0; this.loadNewer(); }, Math.min(WAIT_MS_MAX, COSTS * this.cost));
  }

  below() {
    return this.box.scrollHeight - this.box.scrollTop - this.box.clientHeight;
  }

  scrolled() {
    const { scrollTop, scrollHeight, clientHeight } = this.box;
    const below = scrollHeight - scrollTop - clientHeight;
    if (this.following && below > 30 && scrollTop < (this.top ?? 0)) this.setFollowing(false);
    else if (!this.following && below < 4 && this.end >= this.last) this.setFollowing(true);
    this.top = scrollTop;
    if (scrollTop < NEAR_PX) this.loadOlder();
    if (below < NEAR_PX && !this.following) this.loadNewer();
  }

  setFollowing(value) {
    this.following = value;
    this.followButton.setAttribute("aria-pressed", value);
    this.tell();
  }

  /** Home and End apply to the whole log, not only to the loaded rows. */
  jump(event) {
    if (!["Home", "End"].includes(event.key) || event.ctrlKey || event.metaKey || event.altKey || event.shiftKey) return;
    event.preventDefault();
    if (event.key === "Home") this.toStart();
    else this.toEnd();
  }

  async toStart() {
    this.view.set({ line: "" });
    this.setFollowing(false);
    if (this.begin > this.first) await this.open({ after: 0 });
    this.box.scrollTop = 0;
  }

  /** Show the output from this time on. */
  async toTime(at) {
    this.view.set({ line: "" });
    await this.open({ since: at });
  }

  async toEnd() {
    this.view.set({ line: "" });
    this.setFollowing(true);
    if (this.end < this.last) await this.open();
    this.box.scrollTop = this.box.scrollHeight;
  }

  setWrap(value) {
    this.box.classList.toggle("wrap", value);
  }

  /** Set the outcomes of runs, by name. They are shown between runs. */
  setEnds(ends) {
    this.ends = ends;
    for (const row of this.box.querySelectorAll(".run")) row.replaceChildren(...this.between(row.dataset.run));
    this.tell();
  }

  between(run) {
    const end = this.ends.get(run);
    return end ? [h("b", {}, `${runNumber(run)} ${end.text}`), " ", time(end.at)] : [h("b", {}, `${runNumber(run)} ended`)];
  }

  rows(lines, next, previous = null) {
    const rows = [];
    let run = previous?.dataset.run;
    let day = previous?.dataset.day;
    for (const line of lines) {
      if (run && run !== line.run) rows.push(h("div", { class: "run", "data-run": run }, this.between(run)));
      run = line.run;
      const today = when(line.at).replace(clock(line.at), "");
      if (today !== (day ?? today)) rows.push(h("div", { class: "day" }, today || "Today"));
      day = today;
      rows.push(this.row(line, day));
    }
    if (next && run && next.dataset.run !== run) rows.push(h("div", { class: "run", "data-run": run }, this.between(run)));
    return rows;
  }

  row(line, day) {
    const is = String(line.offset) === String(this.view.query.line);
    return h("div", { class: `line ${lineClass(line)} ${is ? "is" : ""}`, "data-offset": line.offset, "data-run": line.run, "data-day": day },
      h("button", { type: "button", class: "plain at", title: `${when(line.at)}: link to this line`, tabindex: "-1", onclick: () => this.choose(line.offset) }, clock(line.at)),
      h("code", {}, line.stream === "stderr" && h("span", { class: "hidden" }, "stderr: "), coloured(line.text, this.view.query.find)));
  }

  /** Store the selected line in the URL. For a search result, show its context. */
  choose(offset) {
    const searching = Object.keys(this.filters).length > 0;
    this.view.set({ line: offset, ...(searching && { find: "", kind: "" }) });
    if (searching) {
      this.search.value = this.kind.value = "";
      this.open();
      return;
    }
    this.setFollowing(false);
    for (const row of this.box.querySelectorAll(".line")) row.classList.toggle("is", row.dataset.offset === String(offset));
  }

  tell() {
    if (!this.loaded) return;
    const unseen = this.last - this.end;
    this.more.hidden = this.following || unseen <= 0;
    this.more.textContent = `${count(Math.max(0, unseen))} newer ${unseen === 1 ? "line" : "lines"} ↓`;
    const lines = this.box.querySelectorAll(".line");
    const run = [...lines].at(-1)?.dataset.run;
    const ended = run && this.end >= this.last && this.ends.has(run);
    this.box.querySelector(".run.last")?.remove();
    if (ended) {
      this.box.append(h("div", { class: "run last", "data-run": run }, this.between(run)));
      if (this.following) this.box.scrollTop = this.box.scrollHeight;
    }
    const searching = Object.keys(this.filters).length > 0;
    const searched = this.last > this.first ? (this.end - this.begin) / (this.last - this.first) : 1;
    this.told.textContent = !searching ? "" : `${count(lines.length)} found, ${searched > 0.999 ? "all" : `${Math.floor(searched * 100)} %`} of ${count(this.last - this.first)} lines searched`;
    if (!lines.length && this.begin <= this.first && !this.box.querySelector(".none")) this.box.replaceChildren(nothing(searching ? "No matching lines." : "No output yet."));
    else if (lines.length) this.box.querySelector(".none")?.remove();
  }
}
